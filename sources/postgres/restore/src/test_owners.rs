//! Decides whether a restore test or a masked copy gives objects to their owners.
//!
//! A backup role can read everything, and is usually not a member of the owners. Its test still
//! proves the definitions and rows. The role of a staging server has nothing to do with production's.

use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::Fault;

use crate::RestoreServer;
use crate::plan::{TargetFacts, owners};
use crate::select::Selection;

/// Returns a restore test or a masked copy without owners, if this role cannot assign them all.
pub(crate) async fn fit_to_role(
    server: &RestoreServer,
    restore: &LoggedRestore,
    selection: &Selection,
    layer_reader: &dyn LayerReader,
) -> Result<Option<Box<LoggedRestore>>, Fault> {
    let is_masked = restore.options.mask.is_some();
    if !restore.purpose.is_test() && !(is_masked && restore.options.rights.owners) {
        return Ok(None);
    }
    let ask = async || {
        let target = TargetFacts::read(&server.maintenance().await?).await?;
        let mut strangers = target.roles.difference(&target.member_of);
        if target.is_superuser {
            return Ok::<_, Fault>(true);
        }
        let mut owners = owners(selection, layer_reader).await?;
        let share = selection.source().find_share(false, layer_reader).await?;
        owners.retain(|role| !share.has_role(role));
        let needs_new_roles = is_masked
            && !restore.options.rights.skip_missing_roles
            && !owners.is_subset(&target.roles);
        Ok(!needs_new_roles && !strangers.any(|role| owners.contains(role)))
    };
    if *Box::pin(selection.may_assign_owners.get_or_try_init(ask)).await? {
        return Ok(None);
    }
    let mut fitted = Box::new(restore.clone());
    fitted.options.rights.owners = false;
    fitted.options.rights.skip_missing_roles = true;
    Ok(Some(fitted))
}

/// Notes what a restore test leaves out, so that nobody takes it for more than it is.
pub(crate) fn note_untested(restore: &LoggedRestore) {
    if restore.options.mask.is_some() && !restore.options.rights.owners {
        restore
            .notes
            .add("the restoring role owns all objects of the copy".to_owned());
    }
    if !restore.purpose.is_test() {
        return;
    }
    restore.notes.add(if restore.purpose.is_private() {
        "not tested: the roles' logins and settings, and tablespaces"
    } else if restore.options.rights.owners {
        "not tested: creating the roles and tablespaces, as on an empty server"
    } else {
        "not tested: creating the roles and tablespaces, and giving the objects to their owners; \
         a real restore needs a role that is a member of those owners"
    }.to_owned());
}
