//! Keeps admins from locking everybody out of the cluster.

use holdfast_ledger::{Ledger, Principal};
use holdfast_types::{Fault, Role, RoleGrant, UserName};

use super::call;
use crate::core::Core;

/// The role that lets a user manage users.
pub(super) const CLUSTER_ADMIN: RoleGrant = RoleGrant {
    role: Role::Admin,
    source: None,
};

/// Fails if the cluster would have no admin left who can log in, once this user is none. Tokens do
/// not count, because they expire. The holder of the cluster key always gets in, and is not stopped.
pub(crate) async fn require_another(core: &Core, leaving: &UserName) -> Result<(), Fault> {
    let caller = call::current().map(|call| call.rights.principal.clone());
    let Some(caller) = caller.filter(|caller| core.config.secure && *caller != Principal::Root)
    else {
        return Ok(());
    };
    core.replica.linearizable().await?;
    let is_last = core.replica.read(|ledger| {
        let others = ledger.users().filter(|user| user.name != *leaving);
        let mut others = others.filter(|user| is_admin(ledger, &user.name));
        // A caller without a password has just shown a certificate that works.
        is_admin(ledger, leaving)
            && !others
                .any(|user| user.has_password() || caller == Principal::User(user.name.clone()))
    });
    if is_last {
        let message = format!("{leaving} is the last admin who can log in");
        return Err(Fault::precondition(message)
            .hint("first give another user a password and the role admin"));
    }
    Ok(())
}

fn is_admin(ledger: &Ledger, user: &UserName) -> bool {
    let grants = ledger.grants_of(user);
    grants.is_some_and(|grants| grants.contains(&CLUSTER_ADMIN))
}
