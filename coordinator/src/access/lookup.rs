//! Looks a caller up in this coordinator's state.

use holdfast_ledger::AuditEntry;
use holdfast_types::{Fault, UserName};
use std::collections::BTreeSet;

use super::last_admin::CLUSTER_ADMIN;
use super::rights::{CallerOrigin, Rights, Subject, expired, no_credentials, not_accepted};
use crate::core::Core;

impl Subject {
    /// Looks the rights up in this coordinator's state.
    pub(super) fn rights(&self, core: &Core) -> Result<Rights, Fault> {
        let required = core.config.secure;
        let now = core.env.clock.now();
        core.replica.read(|ledger| {
            let admin = BTreeSet::from([CLUSTER_ADMIN]);
            let of_user = |name: &UserName| {
                ledger.user(name).ok_or_else(not_accepted)?;
                Ok::<_, Fault>(ledger.grants_of(name).cloned())
            };
            let granted = match self {
                Self::Anonymous | Self::Trusted if required => return Err(no_credentials()),
                Self::Anonymous | Self::Trusted => None,
                Self::Root => Some(admin.clone()),
                Self::Certificate(name) => of_user(name)?,
                Self::Password(name, since) => match ledger.user(name) {
                    Some(user) if user.changed_at == *since => of_user(name)?,
                    _ => return Err(not_accepted()),
                },
                Self::Token(digest) => {
                    let token = ledger.token(digest).ok_or_else(not_accepted)?;
                    if now >= token.expires_at {
                        return Err(expired(token.expires_at));
                    }
                    match &token.user {
                        Some(name) => of_user(name)?,
                        None => Some(token.grants.clone()),
                    }
                }
            };
            let by_default = granted.is_none() && !required;
            Ok(Rights {
                principal: self.principal(ledger),
                grants: granted.or(by_default.then_some(admin)).unwrap_or_default(),
                by_default,
            })
        })
    }
}

impl CallerOrigin {
    /// Begins the audit entry of a call.
    pub(super) fn entry(&self, core: &Core, action: &str) -> AuditEntry {
        AuditEntry {
            at: core.env.clock.now(),
            caller: core.replica.read(|ledger| self.subject.principal(ledger)),
            method: self.subject.method().to_owned(),
            address: self.host().to_owned(),
            interface: self.interface.clone(),
            action: action.to_owned(),
            count: 1,
            ..AuditEntry::default()
        }
    }
}
