//! Scripts: a history of a database, with the steps of Holdfast and the checks in between.
//!
//! `docs/internals/HUNT.md` describes their text.

mod text;

use std::collections::BTreeSet;

use crate::group::Group;

pub(crate) use text::SESSIONS;

/// If several transactions commit between two marks, an undo takes back those of this session.
pub(crate) const BUG_SESSION: usize = 1;

/// Everything that one run does.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Script {
    pub(crate) setup: Setup,
    pub(crate) steps: Vec<Step>,
}

/// What is chosen before the first step.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Setup {
    /// A release of PostgreSQL, such as `17.4`. The default is this machine's.
    pub(crate) release: Option<String>,
    /// The source's `lc_messages`. The default is English.
    pub(crate) language: Option<String>,
    /// The options of `CREATE DATABASE`.
    pub(crate) database_options: Option<String>,
    /// The role of the backups. The default is the superuser.
    pub(crate) role: Option<String>,
    /// The size up to which Holdfast treats a table as small, in bytes. The default is its own.
    pub(crate) small_bytes: Option<String>,
    /// The options of each backup.
    pub(crate) backup_options: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    Sql(Statement),
    /// Ends all transactions, and runs a job. The mark is the end of its layer.
    Run(Job, Option<MarkName>),
    /// Starts a job. The mark is the end of its layer, if at most one transaction commits meanwhile.
    Start(Job, Option<MarkName>),
    Event(Event),
    /// Records the present state, and how to ask for it.
    Mark(MarkName, Address),
    Check(Reader, MarkName),
}

/// A statement of the application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Statement {
    pub(crate) session: usize,
    pub(crate) sql: String,
    /// Whether it fails without Holdfast too, and is kept for what it leaves behind.
    pub(crate) fails: bool,
}

pub(crate) type MarkName = String;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Job {
    Full,
    Incremental,
    /// An incremental with revision history.
    History,
    Compaction,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    /// Waits a moment for Holdfast to wait for a transaction.
    AwaitWaiting,
    /// Holds up the next `pg_dump` of a snapshot, until `AwaitJobs` or for two seconds.
    PauseDump,
    /// Waits a moment for that `pg_dump`.
    AwaitDump,
    /// Waits for the jobs that were started. It ends the transactions that keep them from ending.
    AwaitJobs,
    /// Kills Holdfast. The next step that needs it starts it again.
    Kill,
    /// Kills the server, and starts it again.
    Crash,
    /// Kills the server, starts it as a standby, and promotes it.
    Failover,
    /// Happens to the source's replica, which the first such event starts.
    Replica(ReplicaEvent),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplicaEvent {
    /// It replays each commit at once.
    Follow,
    /// It replays each commit a second late.
    Lag,
    /// It replays no further commit.
    Stall,
    /// It is killed, and starts again.
    Crash,
    /// It leaves the source's history. The next event starts a new replica.
    Promote,
}

/// The way in which a reader is asked for a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Address {
    /// A named point, which the mark creates.
    Point,
    /// `latest`, after a point that the mark creates.
    Latest,
    Time,
    Lsn,
    /// Just after the last transaction.
    Commit,
    /// Just before the next transaction. The mark only takes a snapshot, so the next writes follow at once.
    Before,
    /// A microsecond after the end of the last backup.
    AfterBackup,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reader {
    /// Restores the database.
    Restore,
    /// Restores its tables into another database.
    Tables,
    /// Copies the collection, and restores from the copy.
    Copy,
    /// Exports an archive, and loads it with `pg_restore`.
    Export,
    /// Exports a script, and loads it with `psql`.
    Plain,
    /// Queries the rows of tables and views.
    Query,
    /// Queries the rows of tables, grouped by their keys.
    Grouped,
    /// Reads the tables of a standby, which the first such check starts. The mark must be the present state.
    Standby,
    /// Promotes that standby.
    Promotion,
    /// Verifies the chain.
    Verify,
    /// Lists the transaction between the mark and the one before it.
    Changes,
    /// Undoes that transaction.
    Undo,
}

impl Setup {
    pub(crate) const PUBLICATION: &str = "--publication";

    pub(crate) fn has_publication(&self) -> bool {
        self.backup_options
            .iter()
            .any(|option| option == Self::PUBLICATION)
    }
}

impl Script {
    pub(crate) fn statements(&self) -> impl Iterator<Item = &Statement> {
        self.steps.iter().filter_map(Step::statement)
    }

    pub(crate) fn groups(&self) -> BTreeSet<Group> {
        self.steps.iter().filter_map(Step::group).collect()
    }

    /// Returns a script with the same setup.
    pub(crate) fn with_steps(&self, steps: impl IntoIterator<Item = Step>) -> Self {
        Self {
            setup: self.setup.clone(),
            steps: steps.into_iter().collect(),
        }
    }

    /// Returns the script without the statements of other groups.
    pub(crate) fn keep_groups(&self, groups: &BTreeSet<Group>) -> Self {
        let is_kept = |step: &&Step| step.group().is_none_or(|group| groups.contains(&group));
        self.with_steps(self.steps.iter().filter(is_kept).cloned())
    }
}

impl Step {
    pub(crate) fn statement(&self) -> Option<&Statement> {
        match self {
            Self::Sql(statement) => Some(statement),
            _ => None,
        }
    }

    pub(crate) fn group(&self) -> Option<Group> {
        Group::named_in(&self.statement()?.sql)
    }

    pub(crate) fn checked_mark(&self) -> Option<&MarkName> {
        match self {
            Self::Check(_, mark) => Some(mark),
            _ => None,
        }
    }

    /// Returns the mark that this step makes.
    pub(crate) fn mark(&self) -> Option<&MarkName> {
        match self {
            Self::Run(_, mark) | Self::Start(_, mark) => mark.as_ref(),
            Self::Mark(mark, _) => Some(mark),
            _ => None,
        }
    }
}

impl Statement {
    /// Gives a transaction its number. A backup waits only for those that have one.
    pub(crate) const TAKE_NUMBER: &str = "SELECT pg_current_xact_id()";

    pub(crate) fn new(session: usize, sql: impl Into<String>) -> Self {
        Self {
            session,
            sql: sql.into(),
            fails: false,
        }
    }

    fn first_word(&self) -> &str {
        self.sql.split(' ').next().unwrap_or(&self.sql)
    }

    pub(crate) fn begins_transaction(&self) -> bool {
        ["BEGIN", "START"].contains(&self.first_word())
    }

    pub(crate) fn ends_transaction(&self) -> bool {
        ["COMMIT", "ROLLBACK"].contains(&self.sql.as_str())
    }

    pub(crate) fn controls_transaction(&self) -> bool {
        self.begins_transaction()
            || ["COMMIT", "ROLLBACK", "SAVEPOINT", "RELEASE"].contains(&self.first_word())
    }

    /// Whether it may do more than to read and write rows.
    pub(crate) fn is_ddl(&self) -> bool {
        let of_rows = ["INSERT", "UPDATE", "DELETE", "MERGE", "WITH", "SELECT"];
        !self.controls_transaction() && !of_rows.contains(&self.first_word())
    }
}
