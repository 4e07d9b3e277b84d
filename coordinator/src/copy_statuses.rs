//! How current the schedules' second collections are, as far as this leader knows.

use holdfast_types::{JobId, ScheduleId, Timestamp};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// How far the layers or the logs of a copy have got.
#[derive(Debug, Clone, Default)]
pub(crate) struct CopyStatus {
    /// When the first collection got something that the second lacks. `None` if it lacks nothing.
    pub(crate) behind_since: Option<Timestamp>,
    pub(crate) error: Option<String>,
    pub(crate) job: Option<JobId>,
}

/// The statuses of each schedule's layers and logs, once they are known.
#[derive(Debug, Default)]
pub(crate) struct CopyStatuses(pub(crate) Mutex<BTreeMap<ScheduleId, [Option<CopyStatus>; 2]>>);
