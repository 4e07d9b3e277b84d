//! Decides whether a restore test gives objects to their owners.
//!
//! A backup role can read everything, and is usually not a member of the owners. Its test still
//! proves the definitions and rows.

use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::Fault;
use std::borrow::Cow;

use super::Restorer;
use super::plan::{TargetFacts, owners};
use super::select::Selection;

impl Restorer {
    /// Returns the restore as this role can perform it. Only a test can differ from its request.
    pub(super) async fn fit_to_role<'a>(
        &self,
        restore: &'a LoggedRestore,
        selection: &Selection,
        layer_reader: &dyn LayerReader,
    ) -> Result<Cow<'a, LoggedRestore>, Fault> {
        let mut restore = Cow::Borrowed(restore);
        if restore.job_options.scratch.is_none() {
            return Ok(restore);
        }
        let ask = async || {
            let target = TargetFacts::read(&self.target.maintenance().await?).await?;
            let mut strangers = target.roles.difference(&target.member_of);
            if target.is_superuser {
                return Ok::<_, Fault>(true);
            }
            let owners = owners(selection, layer_reader).await?;
            Ok(!strangers.any(|role| owners.contains(role)))
        };
        if !*Box::pin(selection.may_assign_owners.get_or_try_init(ask)).await? {
            restore.to_mut().options.owners = false;
        }
        Ok(restore)
    }
}
