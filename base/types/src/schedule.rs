//! Schedules, which submit backups repeatedly.

use crate::copy::{CopyChange, ScheduleCopy};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

use crate::access::CollectionAccess;
use crate::added;
use crate::error::Fault;
use crate::ids::{JobId, ScheduleId, SourceName};
use crate::locality::Locality;
use crate::options::BackupOptions;
use crate::schedule_keys::ScheduleKeys;
use crate::source::Target;
use crate::time::Timestamp;

/// The specification of a schedule's backups, without their time or layer type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupTemplate {
    /// The source.
    pub source: SourceName,
    /// The objects to back up.
    pub target: Target,
    /// The address of the collection's default store.
    pub collection: String,
    /// The access data of the collection.
    pub access: CollectionAccess,
    /// Whether incrementals keep every version since their parent's end.
    pub history: bool,
    /// Only workers whose locality contains this run the jobs.
    pub execution_locality: Locality,
    /// The keys for new chains. `None` leaves them unencrypted.
    pub keys: Option<ScheduleKeys>,
    /// Further options of the backups.
    #[serde(rename = "job_options")]
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub options: BackupOptions,
    /// The second collection of the backups.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub copy: Option<Box<ScheduleCopy>>,
}

/// The type of layer that a schedule's backups write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ScheduledLayer {
    /// A new full each time.
    Full,
    /// An incremental on the newest full each time.
    Incremental,
}

impl ScheduledLayer {
    /// Returns the name used in views and on the wire.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Incremental => "incremental",
        }
    }
}

/// The action when a schedule's backup fails, is cancelled or cannot be submitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum OnFailure {
    /// Run again soon.
    Retry,
    /// Run again at the next scheduled time.
    #[default]
    Reschedule,
    /// Pause the schedule.
    Pause,
}

/// The action when a run is due while the previous one is still running.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum OnPrevious {
    /// Run both.
    Start,
    /// Skip the new run.
    Skip,
    /// Wait for the previous run to end.
    #[default]
    Wait,
}

macro_rules! words {
    ($type:ident, $option:literal, $($variant:ident => $word:literal),+) => {
        impl $type {
            /// Returns the name used in options, views and on the wire.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $word),+
                }
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl FromStr for $type {
            type Err = Fault;

            /// Parses the option's value, ignoring case.
            fn from_str(text: &str) -> Result<Self, Fault> {
                match text.to_ascii_lowercase().as_str() {
                    $($word => Ok(Self::$variant),)+
                    _ => Err(Fault::invalid(format!("\"{}\" is not a valid value for {}", text.escape_debug(), $option),
                    )
                    .hint(concat!("it takes ", $($word, " "),+))),
                }
            }
        }
    };
}

words!(OnFailure, "on_execution_failure", Retry => "retry", Reschedule => "reschedule", Pause => "pause");
words!(OnPrevious, "on_previous_running", Start => "start", Skip => "skip", Wait => "wait");

/// The scheduled run that a job belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ScheduledRun {
    /// The schedule.
    pub schedule: ScheduleId,
    /// The time at which the run was due.
    pub due: Timestamp,
}

/// An operator's command for a schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScheduleVerb {
    /// Stop running until resumed.
    Pause,
    /// Resume running, starting at `next`.
    Resume {
        /// The next scheduled time, by the proposer's clock.
        next: Timestamp,
    },
    /// Run now, and then as usual.
    RunNow,
    /// Remove the schedule. Dropping a full schedule also drops its incremental schedule. Jobs keep
    /// running.
    Drop,
    /// Stop running until the source's servers have a newer major version. The leader then resumes.
    PauseForUpgrade,
}

/// A request to create a full schedule and, unless every run is a full, an incremental schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSchedule {
    /// The user's name for it. Labels need not be unique.
    pub label: String,
    /// The specification of the backups.
    pub template: BackupTemplate,
    /// The id of the full schedule.
    pub full: ScheduleId,
    /// When fulls are taken.
    pub full_cadence: Cadence,
    /// The id and cron expression of the incremental schedule. It has no next time yet, because it
    /// waits for the first full.
    pub incremental: Option<(ScheduleId, String)>,
    /// The action when either schedule fails.
    pub on_failure: OnFailure,
    /// The action when a full is due while another is running. An incremental always waits.
    pub on_previous: OnPrevious,
}

/// The outcome of a run that was due.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunResult {
    /// The run was submitted as this job.
    Job(JobId),
    /// The run was skipped, because the previous one is still running or a full replaces it.
    Skipped,
    /// The run could not be submitted.
    Refused(Fault),
}

/// Changes to a schedule or its pair. `None` leaves a value unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ScheduleChange {
    /// The label of both schedules.
    pub label: Option<String>,
    /// When fulls are taken, and their next time.
    pub full: Option<Cadence>,
    /// When incrementals are taken, and their next time.
    pub incremental: Option<Cadence>,
    /// Whether there are incrementals.
    pub pairing: Option<Pairing>,
    /// The new collection's address and access data. Incrementals wait for a full there.
    pub collection: Option<(String, CollectionAccess)>,
    /// Whether incrementals keep every version.
    pub history: Option<bool>,
    /// The action after a failure.
    pub on_failure: Option<OnFailure>,
    /// The action when a full is due while another is running. It does not apply to incrementals.
    pub on_previous: Option<OnPrevious>,
    /// The keys for new chains.
    pub keys: Option<ScheduleKeys>,
    /// The locality of the workers that run the backups.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub execution_locality: Option<Locality>,
    /// The options of the backups. They replace all earlier ones.
    #[serde(rename = "job_options")]
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub options: Option<BackupOptions>,
    /// The second collection of the backups.
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub copy: Option<CopyChange>,
}

/// Whether a full schedule has an incremental schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pairing {
    /// Every run is a full, and the incremental schedule is removed.
    Single,
    /// Creates an incremental schedule with this id and cron expression, if there is none.
    Pair(ScheduleId, String),
}

/// When a schedule runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cadence {
    /// Five-field cron. It is in UTC, unless it begins with [`Self::ZONE_PREFIX`] and a zone.
    pub cron: String,
    /// The next run time, by the proposer's clock.
    pub next: Timestamp,
}

impl Cadence {
    /// Precedes the name of a time zone.
    pub const ZONE_PREFIX: &str = "CRON_TZ=";

    /// Returns whether it names a time zone.
    #[must_use]
    pub fn has_zone(&self) -> bool {
        self.cron.starts_with(Self::ZONE_PREFIX)
    }
}
