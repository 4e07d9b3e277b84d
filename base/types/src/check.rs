//! The results of a member's preflight check.

use serde::{Deserialize, Serialize};

use crate::{Shortfall, Timestamp};

/// The result of checking a member before any work starts.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MemberCheck {
    /// The server, in one line: version, role, mode.
    pub server: String,
    /// The mode that a backup would use, and why.
    pub mode: String,
    /// Why the member's log cannot be followed, if it cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why_no_log: Option<String>,
    /// The findings, in display order.
    pub findings: Vec<CheckFinding>,
    /// All Holdfast holds on the member, from any cluster. A coordinator keeps its own cluster's
    /// holds here and turns the others into findings.
    pub holds: Vec<HoldStatus>,
    /// The amount of data to back up. Empty if it is unknown until it is read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sizes: Vec<DatabaseSize>,
    /// What keeps the member from being protected as well as it could be, the most serious first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lacks: Vec<Lack>,
    /// For a large restore, the time to expect, and then the settings that would shorten it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub advice: Vec<String>,
    /// For the check of a schedule, what it takes of the server at its peak, in sentences.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub costs: Vec<String>,
    /// For a restore, the roles that it would create without a password.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles_without_password: Vec<String>,
    /// For a restore, the objects among the findings that it would leave out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_objects: Vec<String>,
    /// For a restore, the time that its rows would have, if that is not the requested one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_as_of: Option<Timestamp>,
    /// For a restore, the shortfalls that would stop it, one for each name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shortfalls: Vec<Shortfall>,
}

/// A schedule for whose whole life a member is checked.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ScheduleScope {
    /// The databases that it covers. Empty: all.
    pub databases: Vec<String>,
    /// Whether their log is followed.
    pub is_followed: bool,
    /// Whether its chains read the log through a publication.
    pub has_publication: bool,
}

/// What something that a member lacks is needed for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Need {
    /// A complete backup.
    Backup,
    /// Incrementals and continuous protection.
    Log,
    /// A limit on the WAL that a slot keeps while Holdfast does not run. Only the check of a schedule reports it.
    SlotLimit,
    /// Restore tests on the member itself.
    RestoreTest,
    /// Following a table in the log, instead of scanning it.
    FollowedTable,
    /// Restores and undos on the member itself. Only the check of a schedule reports it.
    Restore,
    /// The server's safety from the slots of others. Only the check of a schedule reports it.
    Safety,
    /// A backup of pg_cron's jobs, which row-level security hides from most roles.
    CronJobs,
}

/// A right, a setting or a key that is missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lack {
    /// What it is needed for.
    pub need: Need,
    /// The only database that it concerns, if it does not concern all.
    pub database: Option<String>,
    /// The first object that shows it, and how.
    pub what: String,
    /// The statement or step that supplies it.
    pub remedy: Option<String>,
}

/// The size of a whole database's backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseSize {
    /// The database's name.
    pub database: String,
    /// The number of tables with rows.
    pub tables: u64,
    /// The size of those tables on the server's disk, in bytes.
    pub bytes: u64,
}

impl MemberCheck {
    /// Returns the findings that prevent a backup of everything.
    pub fn blocking(&self) -> impl Iterator<Item = &CheckFinding> {
        let blocks = |finding: &&CheckFinding| finding.level == CheckLevel::Blocks;
        self.findings.iter().filter(blocks)
    }
}

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckLevel {
    /// Nothing is wrong.
    Fine,
    /// The object is backed up, but in a way or at a cost that the user should know about.
    Handled,
    /// A backup that includes the object is impossible.
    Blocks,
}

/// One row in the report of a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckFinding {
    /// The checked object: a setting, role, program, database or relation
    /// (`database.schema.table`).
    pub object: String,
    /// The severity.
    pub level: CheckLevel,
    /// A description of the finding and how Holdfast handles it.
    pub what: String,
    /// The statement or step that fixes it.
    pub remedy: Option<String>,
}

impl CheckFinding {
    /// The object of a finding about the state that a restore gives. A database's name precedes it.
    pub const RESTORE_POINT: &str = "restore point";

    /// The object of the finding that refuses a restore for [its shortfalls](MemberCheck::shortfalls).
    pub const SHORTFALLS: &str = "the result";

    /// Precedes a slot's name in the object of a finding. Coordinators find their own slots by it.
    pub const SLOT: &str = "replication slot ";

    /// Whether the finding is about the state that a restore gives.
    #[must_use]
    pub fn is_of_restore_point(&self) -> bool {
        self.object.ends_with(&format!(": {}", Self::RESTORE_POINT))
    }
}

/// The status of a hold, as the member's server reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldStatus {
    /// The hold's name on the server.
    pub name: String,
    /// The database whose log the hold retains.
    pub database: String,
    /// The size of the retained log on the server's disk, in bytes.
    pub wal_retained_bytes: u64,
    /// The limit for the retained log, in bytes. A hold that exceeds it is dropped.
    pub wal_budget_bytes: u64,
    /// The server's own status for whether the retained log is complete.
    pub wal_status: String,
    /// The age, in transactions, of the oldest catalog rows that the hold protects from vacuum.
    pub xmin_age: u64,
    /// Whether a session is reading from the hold.
    pub active: bool,
}
