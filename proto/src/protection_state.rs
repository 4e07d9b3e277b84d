//! The values of `DatabaseProtection.state`.

use crate::v1;

/// Whether a database's newest restorable time is as recent as promised.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProtectionState {
    /// The time is within the recovery point, or else the schedule's interval.
    Protected,
    /// The time is older, and the grace before an alert has not ended.
    Behind,
    /// The grace has ended, or the newest backup is damaged.
    Unprotected,
    /// The database has a backup, but neither a schedule nor a follow job.
    Unscheduled,
    /// The coordinator cannot tell.
    Unknown,
}

impl ProtectionState {
    const ALL: [Self; 5] = [
        Self::Protected,
        Self::Behind,
        Self::Unprotected,
        Self::Unscheduled,
        Self::Unknown,
    ];

    /// Returns the spelling in the protocol.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Protected => "protected",
            Self::Behind => "behind",
            Self::Unprotected => "unprotected",
            Self::Unscheduled => "unscheduled",
            Self::Unknown => "unknown",
        }
    }
}

impl v1::DatabaseProtection {
    /// Returns the state. A state of a newer release is unknown.
    #[must_use]
    pub fn state(&self) -> ProtectionState {
        let mut all = ProtectionState::ALL.into_iter();
        all.find(|state| state.as_str() == self.state)
            .unwrap_or(ProtectionState::Unknown)
    }

    /// Whether it has a recovery point, and its newest restorable time is older than that.
    #[must_use]
    pub fn misses_recovery_point(&self) -> bool {
        self.recovery_point_seconds > 0.0 && self.age_seconds > self.recovery_point_seconds
    }
}
