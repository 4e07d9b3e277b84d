//! Authenticates callers, checks their rights, and records their calls in the audit log.
//!
//! [`login`] turns a caller's credentials into a [`CallerOrigin`]. [`Guard`] is the `ControlApi` of
//! one session. The guard has a [`rule::Rule`] for every call (see [`calls`]), and checks the rule
//! against the ledger each time. While an admitted call runs, [`call`] adds the caller's name to
//! ledger commands and to requests to the leader.

mod answers;
pub(crate) mod audit;
pub(crate) mod call;
mod calls;
mod guard;
pub(crate) mod last_admin;
pub(crate) mod login;
mod lookup;
pub(crate) mod manage;
mod pending_entries;
mod prefix;
mod request_rules;
mod rights;
mod rule;
mod shares;
pub(crate) mod state;
mod throttle;

use std::sync::Arc;

pub(crate) use guard::Guard;
pub(crate) use rights::CallerOrigin;
pub(crate) use shares::HostShares;

use crate::core::Core;

/// Confines local paths, and starts the tasks that run until the coordinator closes.
pub(crate) fn start(core: &Arc<Core>) {
    let is_confined = core.config.confines_paths;
    core.env.paths.confine_while(move || is_confined);
    let closing = || core.closing.clone();
    tokio::spawn(closing().run_until_cancelled_owned(audit::keep_flushing(Arc::clone(core))));
    tokio::spawn(closing().run_until_cancelled_owned(audit::feed_sink(Arc::clone(core))));
}
