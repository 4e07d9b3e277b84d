//! The admitted call that the current task works on.
//!
//! Code behind the guard needs the caller in a few places, and finds it here. Without a call, the
//! work is the cluster's own or that of a one-shot command, and nothing is restricted.

use holdfast_ledger::{AuditEntry, Job, Principal};
use holdfast_types::{Fault, Role, SourceName};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tonic::Request;
use tonic::metadata::MetadataValue;

use super::CallerOrigin;
use super::rights::{Rights, require, sees_job};

/// The header in which a coordinator names the caller of a request that it passes on.
pub(super) const CALLER: &str = "holdfast-caller-bin";

tokio::task_local! {
    pub(super) static CALL: Arc<Call>;
}

/// An admitted call.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) session: CallerOrigin,
    pub(super) rights: Rights,
    /// The audit entry of a change.
    pub(super) entry: Option<AuditEntry>,
    /// Whether a command has carried the entry into the ledger.
    pub(super) is_recorded: AtomicBool,
}

pub(super) fn current() -> Option<Arc<Call>> {
    CALL.try_with(Arc::clone).ok()
}

/// Returns the caller, if there is one.
pub(crate) fn find_principal() -> Option<Principal> {
    Some(current()?.rights.principal.clone())
}

/// The audit entry for the next command to carry.
pub(crate) fn unrecorded_entry() -> Option<Box<AuditEntry>> {
    let call = current().filter(|call| !call.is_recorded.load(Ordering::Relaxed))?;
    call.entry.clone().map(Box::new)
}

/// Notes that the change is in the audit log.
pub(crate) fn note_recorded() {
    if let Some(call) = current() {
        call.is_recorded.store(true, Ordering::Relaxed);
    }
}

/// Names the caller in a request to the leader, which then applies the same rules.
pub(crate) fn name_caller<T>(request: &mut Request<T>) {
    if let Some(call) = current() {
        // The leader refuses an empty value.
        let session = serde_json::to_vec(&call.session).unwrap_or_default();
        let value = MetadataValue::from_bytes(&session);
        request.metadata_mut().insert_bin(CALLER, value);
    }
}

/// Returns a test for the jobs that the caller may see. A list applies it before its limit.
pub(crate) fn visible_jobs() -> impl Fn(&Job) -> bool {
    let call = current();
    move |job| call.as_ref().is_none_or(|call| sees_job(&call.rights, job))
}

/// Checks the source that a restore writes to. It may be known only from the backup.
pub(crate) fn check_restore_into(source: &SourceName) -> Result<(), Fault> {
    current().map_or(Ok(()), |call| {
        require(&call.rights, &[Role::Restorer], Some(source.as_str()))
    })
}

/// Checks that the caller may name servers that are not registered.
pub(crate) fn check_admin() -> Result<(), Fault> {
    current().map_or(Ok(()), |call| require(&call.rights, &[Role::Admin], None))
}

/// Checks the source that an undo writes to.
pub(crate) fn check_undo_into(source: &SourceName) -> Result<(), Fault> {
    current().map_or(Ok(()), |call| {
        require(&call.rights, &[Role::Undoer], Some(source.as_str()))
    })
}

/// Checks the source whose standby is promoted.
pub(crate) fn check_promotion_on(source: &SourceName) -> Result<(), Fault> {
    current().map_or(Ok(()), |call| {
        require(&call.rights, &[Role::Promoter], Some(source.as_str()))
    })
}

/// Returns whether a caller has the right to the keys of this source's schedules. Work without a call has
/// none, because it may be done for somebody who lacks that right.
pub(crate) fn has_source_keys(source: &SourceName) -> bool {
    current().is_some() && check_schedule_keys(source).is_ok()
}

/// Checks the right to use the keys that a schedule of this source stores.
pub(crate) fn check_schedule_keys(source: &SourceName) -> Result<(), Fault> {
    current().map_or(Ok(()), |call| {
        require(&call.rights, &[Role::Admin], Some(source.as_str()))
    })
}
