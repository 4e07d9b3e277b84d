//! Roles and the audit log, as every front end shows them.

use holdfast_proto::v1;
use holdfast_types::{Fault, Timestamp};
use std::cmp::Reverse;

use crate::ControlApi;

/// The most entries that one call returns.
const AUDIT_PAGE: u32 = 1000;

/// Describes a role of the protocol, in which an empty source means the whole cluster.
#[must_use]
pub fn describe_role(role: &str, source: &str) -> String {
    match source {
        "" => format!("{role} on the cluster"),
        source => format!("{role} on source {source}"),
    }
}

/// Reads up to `most` matching entries, newest first, in as many calls as that takes. The result's
/// `next` is 0 if no older entries remain.
///
/// # Errors
/// Those of [`ControlApi::list_audit`].
pub async fn read_audit_log(
    api: &dyn ControlApi,
    mut filter: v1::ListAuditRequest,
    most: u64,
) -> Result<v1::ListAuditResponse, Fault> {
    let mut all = v1::ListAuditResponse::default();
    while (all.entries.len() as u64) < most {
        let missing = most - all.entries.len() as u64;
        filter.limit = u32::try_from(missing).map_or(AUDIT_PAGE, |missing| missing.min(AUDIT_PAGE));
        let page = api.list_audit(filter.clone()).await?;
        all.entries.extend(page.entries);
        (all.next, filter.before) = (page.next, page.next);
        if page.next == 0 {
            break;
        }
    }
    // Refused attempts reach the log in batches, after later changes.
    all.entries
        .sort_by_cached_key(|entry| Reverse(entry.time.parse::<Timestamp>().ok()));
    Ok(all)
}
