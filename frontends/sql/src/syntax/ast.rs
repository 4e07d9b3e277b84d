//! The syntax tree of statements.

use holdfast_types::Role;

use super::expression::{Expr, Query, Str};
use super::options::Options;

/// A statement.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Statement {
    Backup(Backup),
    Restore(Restore),
    Verify(Verify),
    CreatePoint(CreatePoint),
    /// `SHOW POINTS IN collection`
    ShowPoints(Vec<Str>),
    /// SHOW CHANGES.
    ShowChanges(ChangeScope),
    /// SHOW ROW, with `column=value` for each column of the key.
    ShowRow(Vec<Str>, ChangeScope),
    Undo(Undo),
    Compact(Compact),
    Expire(Expire),
    ShowBackups(ShowBackups),
    ShowBackup(ShowBackup),
    AlterBackup(AlterBackup),
    ShowJobs(ShowJobs),
    ControlJobs(ControlJobs),
    AlterJobOwner {
        job: Expr,
        owner: String,
    },
    CreateSchedule(CreateSchedule),
    AlterSchedule(AlterSchedule),
    ShowSchedules(ShowSchedules),
    CreateRestoreTest(CreateRestoreTest),
    /// `SHOW SCHEDULES FOR RESTORE TEST`, with or without a state.
    ShowRestoreTests(Option<ScheduleState>),
    /// `SHOW SCHEDULE id`
    ShowSchedule(Expr),
    /// `SHOW CREATE SCHEDULE id`, or all schedules if `None`.
    ShowCreateSchedules(Option<Expr>),
    ControlSchedules {
        verb: ScheduleVerb,
        schedules: Query,
    },
    CreateConnection(CreateConnection),
    AlterConnection(AlterConnection),
    DropConnection(Str),
    /// `SHOW EXTERNAL CONNECTION name`, or all connections if `None`.
    ShowConnections(Option<Str>),
    /// `SHOW CREATE EXTERNAL CONNECTION name`, or all connections if `None`.
    ShowCreateConnections(Option<Str>),
    CheckConnection {
        name: Str,
        options: Options,
    },
    CreateSource(CreateSource),
    AlterSource(AlterSource),
    DropSource {
        name: String,
        if_exists: bool,
    },
    /// `SHOW SOURCE name`, or all sources if `None`.
    ShowSources(Option<String>),
    ShowCreateSource(String),
    CheckSource {
        name: String,
        members: Vec<String>,
    },
    ShowHolds,
    /// `SHOW HEALTH`.
    ShowHealth,
    /// `SHOW PROTECTION`.
    ShowProtection,
    DropHold {
        hold: Expr,
        force: bool,
    },
    ShowStandbys,
    ShowWorkers,
    ShowCluster,
    ShowCoordinators,
    SetClusterSetting {
        name: String,
        value: Expr,
    },
    /// `SHOW CLUSTER SETTING name`, or all settings if `None`.
    ShowClusterSettings(Option<String>),
    CreateUser(User),
    AlterUser(User),
    DropUser {
        name: String,
        if_exists: bool,
    },
    ShowUsers,
    Grant(Grant),
    Revoke(Grant),
    ShowGrants {
        /// `None`: the grants of every scope.
        scope: Option<Scope>,
        user: Option<String>,
    },
    CreateToken(CreateToken),
    DropToken {
        name: String,
        if_exists: bool,
    },
    ShowTokens,
    AllowStore(AllowedStore),
    DisallowStore(AllowedStore),
    ShowAllowedStores,
    CreateChannel(CreateChannel),
    DropChannel {
        name: String,
        if_exists: bool,
    },
    TestChannel(String),
    ShowChannels,
    ShowNotifications,
    ShowAuditLog {
        limit: Option<Expr>,
    },
    Set {
        variable: String,
        value: String,
    },
    Reset(String),
    ShowVariable(String),
    Begin,
    Commit,
    Rollback,
    Discard,
    /// `DEALLOCATE name`, or all statements if `None`.
    Deallocate(Option<String>),
    Query(Query),
    Explain(Box<Statement>),
}

/// A table name or wildcard: `db.t`, `db.schema.t`, `db.*`, `*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TablePattern {
    /// The name parts, outermost first. Empty for `*`.
    pub(crate) parts: Vec<String>,
    /// Whether it ends in `*`.
    pub(crate) is_all: bool,
    /// The table's new name, for restores only.
    pub(crate) rename: Option<String>,
}

/// The objects that a backup or restore covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Targets {
    /// The whole source.
    All,
    Tables(Vec<TablePattern>),
    Databases(Vec<String>),
    /// `SYSTEM USERS`, for restores only.
    SystemUsers,
}

/// Where a backup goes in its collection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum IntoClause {
    /// A new full backup.
    Full,
    /// An incremental on the newest full.
    Latest,
    /// An incremental on the full in this directory.
    Subdir(Str),
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Backup {
    pub(crate) targets: Targets,
    pub(crate) source: Option<String>,
    pub(crate) into: IntoClause,
    pub(crate) collection: Vec<Str>,
    pub(crate) as_of: Option<Expr>,
    pub(crate) options: Options,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Restore {
    pub(crate) targets: Targets,
    pub(crate) subdir: Str,
    pub(crate) collection: Vec<Str>,
    pub(crate) as_of: Option<Expr>,
    /// The source to restore into.
    pub(crate) source: Option<String>,
    pub(crate) options: Options,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Verify {
    /// `None`: all chains.
    pub(crate) subdir: Option<Str>,
    pub(crate) collection: Vec<Str>,
    /// The end time of the only layer to verify.
    pub(crate) layer: Option<Str>,
    pub(crate) options: Options,
}

/// CREATE POINT. It has a source, a collection, or neither.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct CreatePoint {
    pub(crate) name: Str,
    pub(crate) source: Option<String>,
    pub(crate) collection: Vec<Str>,
    pub(crate) options: Options,
}

/// The changes that a statement is about.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ChangeScope {
    pub(crate) transaction: Option<Expr>,
    pub(crate) tables: Vec<Str>,
    pub(crate) collection: Vec<Str>,
    pub(crate) since: Option<Expr>,
    pub(crate) until: Option<Expr>,
    pub(crate) options: Options,
}

/// UNDO.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Undo {
    pub(crate) scope: ChangeScope,
    pub(crate) source: Option<String>,
    pub(crate) is_dry_run: bool,
}

/// COMPACT BACKUP, which merges a chain's incrementals into one additional layer.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Compact {
    pub(crate) subdir: Str,
    pub(crate) collection: Vec<Str>,
    pub(crate) options: Options,
}

/// EXPIRE BACKUPS. At least one of the two rules is set.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Expire {
    pub(crate) collection: Vec<Str>,
    /// An age or a time.
    pub(crate) older_than: Option<Str>,
    /// The number of full backups to keep.
    pub(crate) keep_fulls: Option<Expr>,
    /// Whether to report only, without removing anything.
    pub(crate) is_dry_run: bool,
    pub(crate) options: Options,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ShowBackups {
    pub(crate) collection: Vec<Str>,
    pub(crate) newer_than: Option<Expr>,
    pub(crate) older_than: Option<Expr>,
    /// Whether to list individual backups by id, regardless of the session setting.
    pub(crate) has_index: bool,
    pub(crate) has_revision_start: bool,
}

/// The view of a chain that SHOW BACKUP shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BackupDetail {
    Contents,
    Schemas,
    Files,
    Ranges,
    Validate,
    Windows,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ShowBackup {
    pub(crate) detail: BackupDetail,
    pub(crate) subdir: Str,
    pub(crate) collection: Vec<Str>,
    pub(crate) options: Options,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct AlterBackup {
    pub(crate) subdir: Str,
    pub(crate) collection: Option<Str>,
    pub(crate) new_kms: Vec<Str>,
    pub(crate) old_kms: Vec<Str>,
}

/// A selection of jobs.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum JobSet {
    /// The jobs whose ids a query returns.
    Query(Query),
    /// The jobs of the schedules whose ids a query returns.
    ForSchedules(Query),
    /// All jobs of a type.
    All(JobType),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JobType {
    Backup,
    Restore,
    Verify,
    Expire,
    Follow,
}

impl JobType {
    pub(crate) const ALL: [Self; 5] = [
        Self::Backup,
        Self::Restore,
        Self::Verify,
        Self::Expire,
        Self::Follow,
    ];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Backup => "BACKUP",
            Self::Restore => "RESTORE",
            Self::Verify => "VERIFY",
            Self::Expire => "EXPIRE",
            Self::Follow => "FOLLOW",
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ShowJobs {
    pub(crate) is_automatic: bool,
    pub(crate) when_complete: bool,
    /// `None` selects the default list.
    pub(crate) jobs: Option<JobSet>,
    pub(crate) options: Options,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JobVerb {
    Pause,
    Resume,
    Cancel,
}

impl JobVerb {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Pause => "PAUSE",
            Self::Resume => "RESUME",
            Self::Cancel => "CANCEL",
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ControlJobs {
    pub(crate) verb: JobVerb,
    pub(crate) jobs: JobSet,
    pub(crate) reason: Option<Str>,
}

/// How often a full backup is taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FullCadence {
    Always,
    Cron(Str),
}

/// `name` or `name = 'value'`.
pub(crate) type ScheduleOption = (String, Option<Str>);

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct CreateSchedule {
    pub(crate) if_not_exists: bool,
    pub(crate) label: Option<Str>,
    pub(crate) targets: Targets,
    pub(crate) source: Option<String>,
    pub(crate) collection: Vec<Str>,
    pub(crate) options: Options,
    pub(crate) recurring: Str,
    pub(crate) full: Option<FullCadence>,
    pub(crate) schedule_options: Vec<ScheduleOption>,
}

/// `CREATE SCHEDULE FOR RESTORE TEST`
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct CreateRestoreTest {
    pub(crate) if_not_exists: bool,
    /// The backup schedule whose backups are tested.
    pub(crate) schedule: ScheduleName,
    /// The scratch source.
    pub(crate) into: Option<String>,
    pub(crate) recurring: Str,
}

/// A reference to a schedule.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ScheduleName {
    /// The digits of its id.
    Id(String),
    Label(Str),
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct AlterSchedule {
    pub(crate) name: ScheduleName,
    pub(crate) commands: Vec<ScheduleCommand>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum ScheduleCommand {
    Label(Str),
    Into(Vec<Str>),
    /// Exactly one option.
    With(Options),
    Recurring(Str),
    FullBackup(FullCadence),
    Option(ScheduleOption),
    Execute {
        is_full: bool,
    },
    ExecuteRestoreTest,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScheduleVerb {
    Pause,
    Resume,
    Drop,
    Execute,
}

impl ScheduleVerb {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Pause => "PAUSE",
            Self::Resume => "RESUME",
            Self::Drop => "DROP",
            Self::Execute => "EXECUTE",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ShowSchedules {
    /// Restricts the list to running or to paused schedules.
    pub(crate) state: Option<ScheduleState>,
    pub(crate) is_for_backup: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScheduleState {
    Running,
    Paused,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CreateConnection {
    pub(crate) if_not_exists: bool,
    pub(crate) name: Str,
    pub(crate) uri: Str,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AlterConnection {
    pub(crate) if_exists: bool,
    /// Whether to create the connection if it does not exist.
    pub(crate) if_not_exists: bool,
    pub(crate) name: Str,
    pub(crate) uri: Str,
}

/// A member of a source.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) address: Str,
    pub(crate) options: Options,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct CreateSource {
    pub(crate) if_not_exists: bool,
    pub(crate) name: String,
    /// `None` infers the kind from the members' addresses.
    pub(crate) kind: Option<String>,
    pub(crate) members: Vec<Member>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct AlterSource {
    pub(crate) name: String,
    pub(crate) members: Vec<Member>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) name: String,
    /// Used only by CREATE.
    pub(crate) if_not_exists: bool,
    pub(crate) password: Option<Str>,
}

/// The source that a role applies to. `None` is the whole cluster.
pub(crate) type Scope = Option<String>;

/// The operands of GRANT and REVOKE.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Grant {
    pub(crate) rights: Vec<Right>,
    pub(crate) scope: Scope,
    pub(crate) users: Vec<String>,
}

/// A role, as the statement spelled it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Right {
    pub(crate) role: Role,
    /// The privilege of CockroachDB that stands for the role, such as `BACKUP`.
    pub(crate) privilege: Option<&'static str>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CreateToken {
    pub(crate) name: String,
    pub(crate) roles: Vec<Role>,
    pub(crate) scope: Scope,
    pub(crate) lifetime: Option<Str>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AllowedStore {
    pub(crate) prefix: Str,
    pub(crate) scope: Scope,
}

/// CREATE NOTIFICATION CHANNEL.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct CreateChannel {
    pub(crate) or_replace: bool,
    pub(crate) name: String,
    pub(crate) url: Str,
    pub(crate) options: Options,
}
