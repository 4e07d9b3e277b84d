//! Cluster settings: typed, named, bounded.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;

use holdfast_types::{Fault, Millis};
use serde::{Deserialize, Serialize};

/// A setting. Append variants at the end only: their order is part of the encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Setting {
    /// How long a worker may be silent before its leases end.
    LeaseTtl,
    /// How often a task of release 0.1.0 could fail. It is not offered, and only its stored logs use it.
    MaxTaskAttempts,
    /// How long a failed task backs off before it is leased again; doubled with each failure in a
    /// row.
    TaskBackoff,
    /// Logical bytes after which a worker closes a part and checkpoints it.
    PartSize,
    /// The target size of a span, in logical bytes.
    SpanSize,
    /// The number of objects from finished tasks at which they move from the ledger to a part of
    /// the file list.
    PartListThreshold,
    /// How long terminal jobs are kept.
    JobRetention,
    /// The maximum number of concurrent jobs.
    MaxJobs,
    /// The number of similarly sized incrementals at which a schedule's chain is compacted; 0 means
    /// never.
    CompactAfter,
    /// How long a job waits for an unreachable, slow or full party before it fails.
    OutageLimit,
    /// Has no effect, and is not offered. Stored logs and snapshots have it.
    RequireAuthentication,
}

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const TIB: u64 = 1 << 40;
const DAY_MS: u64 = 24 * 3600 * 1000;

impl Setting {
    /// Every setting that users see.
    pub const ALL: [Self; 9] = [
        Self::LeaseTtl,
        Self::TaskBackoff,
        Self::PartSize,
        Self::SpanSize,
        Self::PartListThreshold,
        Self::JobRetention,
        Self::MaxJobs,
        Self::CompactAfter,
        Self::OutageLimit,
    ];

    /// Returns its name, which ends in its unit.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::LeaseTtl => "lease_ttl_ms",
            Self::MaxTaskAttempts => "max_task_attempts",
            Self::TaskBackoff => "task_backoff_ms",
            Self::PartSize => "part_size_bytes",
            Self::SpanSize => "span_size_bytes",
            Self::PartListThreshold => "part_list_threshold",
            Self::JobRetention => "job_retention_ms",
            Self::MaxJobs => "max_jobs",
            Self::CompactAfter => "compact_at_layers",
            Self::OutageLimit => "outage_limit_ms",
            Self::RequireAuthentication => "require_authentication",
        }
    }

    /// Returns its default value.
    #[must_use]
    pub fn default_value(self) -> u64 {
        match self {
            Self::LeaseTtl => 10_000,
            Self::MaxTaskAttempts => 5,
            Self::TaskBackoff => 2_000,
            Self::PartSize => 16 * MIB,
            Self::SpanSize => 64 * MIB,
            Self::PartListThreshold => 8_192,
            Self::JobRetention => 14 * DAY_MS,
            Self::MaxJobs => 1_000,
            Self::CompactAfter | Self::RequireAuthentication => 0,
            Self::OutageLimit => DAY_MS,
        }
    }

    /// Returns its valid range.
    #[must_use]
    pub fn range(self) -> RangeInclusive<u64> {
        match self {
            Self::LeaseTtl => 500..=600_000,
            Self::MaxTaskAttempts => 1..=1_000_000,
            Self::TaskBackoff => 0..=600_000,
            Self::PartSize => KIB..=1024 * MIB,
            Self::SpanSize => KIB..=TIB,
            Self::PartListThreshold => 1..=1_000_000,
            Self::JobRetention => 60_000..=3_650 * DAY_MS,
            Self::MaxJobs => 1..=10_000,
            Self::CompactAfter => 0..=1_000,
            Self::OutageLimit => 0..=3_650 * DAY_MS,
            Self::RequireAuthentication => 0..=1,
        }
    }

    /// Looks up a setting by name.
    ///
    /// # Errors
    /// [`ErrorCode::NotFound`](holdfast_types::ErrorCode::NotFound), listing the valid names.
    pub fn from_name(name: &str) -> Result<Self, Fault> {
        Self::ALL
            .into_iter()
            .find(|setting| setting.name() == name)
            .ok_or_else(|| {
                let names: Vec<_> = Self::ALL.into_iter().map(Self::name).collect();
                Fault::not_found(format!("there is no setting \"{}\"", name.escape_debug()))
                    .hint(format!("the settings are {}", names.join(", ")))
            })
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The values of all settings.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Settings {
    changed: BTreeMap<Setting, u64>,
}

impl Settings {
    /// Returns the value of a setting, in the unit that its name ends in.
    #[must_use]
    pub fn get(&self, setting: Setting) -> u64 {
        self.changed
            .get(&setting)
            .copied()
            .unwrap_or_else(|| setting.default_value())
    }

    /// Iterates over all settings and their values.
    pub fn iter(&self) -> impl Iterator<Item = (Setting, u64)> + '_ {
        Setting::ALL
            .into_iter()
            .map(|setting| (setting, self.get(setting)))
    }

    /// Returns how long a worker may be silent before its leases end.
    #[must_use]
    pub fn lease_ttl(&self) -> Millis {
        Millis(self.get(Setting::LeaseTtl))
    }

    /// Returns a task's backoff after `attempts` consecutive failures. It doubles with each, up to
    /// [`MAX_BACKOFF`].
    #[must_use]
    pub fn backoff(&self, attempts: u32) -> Millis {
        let Some(doublings) = attempts.checked_sub(1) else {
            return Millis(0);
        };
        let base = self.get(Setting::TaskBackoff);
        // The largest base shifted this far stays below 2^64.
        Millis(
            (base << doublings.min(MAX_DOUBLINGS))
                .min(MAX_BACKOFF.0)
                .max(base),
        )
    }

    /// Sets a value, and returns whether it changed.
    pub(crate) fn set(&mut self, name: &str, value: u64) -> Result<bool, Fault> {
        let mut retired = [Setting::MaxTaskAttempts, Setting::RequireAuthentication].into_iter();
        let setting = match retired.find(|setting| setting.name() == name) {
            Some(setting) => setting,
            None => Setting::from_name(name)?,
        };
        let range = setting.range();
        if !range.contains(&value) {
            return Err(Fault::invalid(format!(
                "{value} is out of range for the setting {setting}"
            ))
            .hint(format!(
                "its range is {} to {}, and its default is {}",
                range.start(),
                range.end(),
                setting.default_value()
            )));
        }
        let before = self.get(setting);
        if value == setting.default_value() {
            self.changed.remove(&setting);
        } else {
            self.changed.insert(setting, value);
        }
        Ok(before != value)
    }
}

/// The longest backoff of a failed task: long enough to spare a source that is down, short enough
/// to notice its return.
pub const MAX_BACKOFF: Millis = Millis(60_000);

/// The longest backoff of a follower. While it waits, commits are in no backup.
pub(crate) const MAX_FOLLOWER_BACKOFF: Millis = Millis(10_000);

const MAX_DOUBLINGS: u32 = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_every_setting() {
        let manual = include_str!("../../docs/reference/COMMANDS.md");
        for setting in Setting::ALL {
            assert!(manual.contains(&format!("\n| `{setting}` | ")), "{setting}");
        }
    }

    #[test]
    fn defaults_lie_in_their_ranges() {
        for setting in Setting::ALL {
            assert!(
                setting.range().contains(&setting.default_value()),
                "{setting}"
            );
            assert_eq!(Setting::from_name(setting.name()), Ok(setting));
        }
    }

    #[test]
    fn unknown_names_and_bad_values_are_named() {
        let mut settings = Settings::default();
        let fault = settings.set("part_size", 1).expect_err("unknown");
        assert!(fault.hint.expect("a hint").contains("part_size_bytes"));
        let fault = settings.set("max_jobs", 0).expect_err("out of range");
        assert!(fault.message.contains("max_jobs"));
        assert_eq!(settings.set("max_jobs", 7), Ok(true));
        assert_eq!(settings.get(Setting::MaxJobs), 7);
        assert_eq!(settings.set("max_jobs", 1_000), Ok(true));
        assert_eq!(settings, Settings::default());
    }

    #[test]
    fn backoff_doubles_up_to_its_bound() {
        let settings = Settings::default();
        assert_eq!(settings.backoff(0), Millis(0));
        assert_eq!(settings.backoff(1), Millis(2_000));
        assert_eq!(settings.backoff(3), Millis(8_000));
        assert_eq!(settings.backoff(u32::MAX), MAX_BACKOFF);
    }
}
