//! The application's sessions in a play.

use holdfast_postgres_testing::Server;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio_postgres::error::SqlState;

use crate::Result;
use crate::finding::{Finding, FindingKind};
use crate::group::Group;
use crate::script::{BUG_SESSION, SESSIONS, Statement};
use crate::servers::DATABASE;
use crate::session::{APPLICATION, Session, SqlError};

/// The rows that a session has written in each table: in its transaction, and perhaps shortly before.
const COUNTS: &str =
    "SELECT relid::regclass, n_tup_ins + n_tup_upd + n_tup_del FROM pg_stat_xact_user_tables
    WHERE n_tup_ins + n_tup_upd + n_tup_del > 0";

/// The DDL by which a table can lose its replica identity, or leave the log.
const UNPUBLISHABLE: [&str; 3] = [" DROP ", "REPLICA IDENTITY", "SET UNLOGGED"];

/// A transaction that has written and committed.
#[derive(Debug, Clone)]
pub(crate) struct Transaction {
    pub(crate) number: String,
    /// For each table, at least the number of rows that it has written.
    pub(crate) writes: BTreeMap<String, usize>,
}

/// A transaction of [`BUG_SESSION`] that has changed rows.
#[derive(Debug, Clone)]
pub(crate) struct BugTransaction {
    /// The number of commits up to its own.
    pub(crate) commits: u32,
    pub(crate) number: String,
    pub(crate) groups: BTreeSet<Group>,
}

#[derive(Debug)]
struct OpenTransaction {
    session: usize,
    /// The groups that have a statement in it.
    groups: BTreeSet<Group>,
}

/// What became of a statement.
pub(crate) enum Effect {
    AsRehearsed,
    /// It failed for a reason that is not Holdfast's, or that the script has accepted.
    Excused(&'static str),
    Harm(Finding),
}

#[derive(Debug)]
pub(crate) struct Application {
    sessions: Vec<Session>,
    /// A session without a transaction, which reads states and watches the others.
    pub(crate) observer: Session,
    /// The oldest is first.
    open: Vec<OpenTransaction>,
    /// The number of statements that have run.
    pub(crate) statements: u32,
    /// The number of transactions that have committed.
    pub(crate) commits: u32,
    /// The last of those, if it began with `BEGIN`.
    pub(crate) last_transaction: Option<Transaction>,
    pub(crate) bug: Vec<BugTransaction>,
    /// The groups that have left the course of the rehearsal, so that their statements may fail.
    diverged_groups: BTreeSet<Group>,
    /// The sessions whose transaction has committed before the script ends it.
    ended_early: BTreeSet<usize>,
    /// Whether the script has asked for a publication, and so has accepted what the server then rejects.
    has_publication: bool,
    /// The groups with DDL that a published table may not bear.
    unpublishable_groups: BTreeSet<Group>,
    max_wait: Duration,
}

impl Application {
    pub(crate) fn connect(
        server: &Server,
        has_publication: bool,
        max_wait: Duration,
    ) -> Result<Self> {
        let open = || -> Result<Session> {
            let session = Session::open(server, DATABASE)?;
            limit_waits(&session, max_wait)?;
            Ok(session)
        };
        Ok(Self {
            sessions: (0..SESSIONS).map(|_| open()).collect::<Result<_>>()?,
            observer: open()?,
            open: Vec::new(),
            statements: 0,
            commits: 0,
            last_transaction: None,
            bug: Vec::new(),
            diverged_groups: BTreeSet::new(),
            ended_early: BTreeSet::new(),
            has_publication,
            unpublishable_groups: BTreeSet::new(),
            max_wait,
        })
    }

    /// Connects again after a crash.
    pub(crate) fn reconnect(&mut self, server: &Server) -> Result<()> {
        *self = Self {
            statements: self.statements,
            commits: self.commits,
            diverged_groups: std::mem::take(&mut self.diverged_groups),
            unpublishable_groups: std::mem::take(&mut self.unpublishable_groups),
            ..Self::connect(server, self.has_publication, self.max_wait)?
        };
        self.note_unknown_change();
        Ok(())
    }

    /// Says that the database has changed, and not by one transaction.
    pub(crate) fn note_unknown_change(&mut self) {
        self.statements += 1;
        self.commits += 2;
        self.last_transaction = None;
    }

    pub(crate) fn run(&mut self, statement: &Statement) -> Result<Effect> {
        let group = Group::named_in(&statement.sql);
        if UNPUBLISHABLE.iter().any(|ddl| statement.sql.contains(ddl)) {
            self.unpublishable_groups.extend(group);
        }
        if statement.fails {
            let session = &self.sessions[statement.session];
            limit_waits(session, Duration::from_millis(50))?;
            // It may get further than in the rehearsal, or less far.
            let _ = session.run(&statement.sql);
            limit_waits(session, self.max_wait)?;
            self.diverged_groups.extend(group);
            self.note_unknown_change();
            return Ok(Effect::AsRehearsed);
        }
        let affected = self.track(statement, group);
        let mut blocker = None;
        let watch = || blocker = find_blocker(&self.observer);
        let Err(error) = self.sessions[statement.session].run_watched(&statement.sql, watch) else {
            return Ok(Effect::AsRehearsed);
        };
        if error.state.is_none() {
            return Err(format!("the server ended: {error}").into());
        }
        let has_diverged = group.is_some_and(|group| self.diverged_groups.contains(&group));
        let may_be_rejected = self.has_publication
            && group.is_some_and(|group| self.unpublishable_groups.contains(&group));
        self.diverged_groups.extend(affected);
        self.last_transaction = None;
        let (message, detail) = match blocker {
            Some(query) if error.is_lock_timeout() => (
                "a statement waits too long for Holdfast".to_owned(),
                format!("{}; Holdfast's last statement: {query}", statement.sql),
            ),
            // Which rows it meets, and so which locks, can depend on sequences and on OIDs.
            _ if error.is_lock_timeout() || error.is_about_rows() => {
                return Ok(Effect::Excused("it met other rows"));
            }
            _ if error.has_class("25")
                && error.state != Some(SqlState::READ_ONLY_SQL_TRANSACTION) =>
            {
                return Ok(Effect::Excused("its transaction had ended"));
            }
            // A transaction that had failed could not set the savepoint.
            _ if error.has_class("3B") => return Ok(Effect::Excused("its transaction had ended")),
            _ if may_be_rejected && is_rejected_for_publication(&error) => {
                return Ok(Effect::Excused("the script asked for a publication"));
            }
            _ if has_diverged && !is_conflict(&error) => {
                return Ok(Effect::Excused("its group had taken another course"));
            }
            _ => (format!("a statement fails: {error}"), statement.sql.clone()),
        };
        let finding = Finding::new(FindingKind::Harm, &message).with_detail(&detail);
        Ok(Effect::Harm(Finding { group, ..finding }))
    }

    /// Counts a statement that is about to run. Returns the groups that its failure would affect.
    fn track(&mut self, statement: &Statement, group: Option<Group>) -> BTreeSet<Group> {
        let session = statement.session;
        self.statements += 1;
        if statement.begins_transaction() || statement.ends_transaction() {
            self.ended_early.remove(&session);
        } else if self.ended_early.contains(&session) {
            // The script may roll it back, and now cannot.
            self.diverged_groups.extend(group);
        }
        // An open transaction sees the new name of a schema only when it next takes a lock.
        if statement.sql.starts_with("ALTER SCHEMA") {
            let mut others = self
                .open
                .iter()
                .filter(|transaction| transaction.session != session);
            let is_in_use =
                |group: &Group| others.any(|transaction| transaction.groups.contains(group));
            self.diverged_groups.extend(group.filter(is_in_use));
        }
        let Some(place) = self
            .open
            .iter()
            .position(|transaction| transaction.session == session)
        else {
            if statement.begins_transaction() {
                self.open.push(OpenTransaction {
                    session,
                    groups: BTreeSet::new(),
                });
            } else if !statement.controls_transaction() {
                self.commits += 1;
                self.last_transaction = None;
            }
            return group.into_iter().collect();
        };
        if statement.sql == "COMMIT" {
            self.commits += 1;
            self.last_transaction = read_transaction(&self.sessions[session]);
            let own = self
                .last_transaction
                .iter()
                .filter(|transaction| session == BUG_SESSION && !transaction.writes.is_empty());
            self.bug.extend(own.map(|transaction| BugTransaction {
                commits: self.commits,
                number: transaction.number.clone(),
                groups: self.open[place].groups.clone(),
            }));
        }
        if statement.ends_transaction() {
            return self.open.remove(place).groups;
        }
        self.open[place].groups.extend(group);
        self.open[place].groups.clone()
    }

    pub(crate) fn commit_all(&mut self) -> Result<()> {
        while self.commit_oldest()? {}
        Ok(())
    }

    /// Commits a transaction before the script does. Returns whether one was open.
    pub(crate) fn commit_oldest(&mut self) -> Result<bool> {
        let Some(oldest) = self.open.first() else {
            return Ok(false);
        };
        self.diverged_groups.extend(&oldest.groups);
        let session = oldest.session;
        self.run(&Statement::new(session, "COMMIT"))?;
        self.ended_early.insert(session);
        Ok(true)
    }

    /// Whether a session of Holdfast waits for the end of a transaction.
    pub(crate) fn is_awaited(&self) -> Result<bool> {
        let sql = format!(
            "SELECT FROM pg_stat_activity WHERE wait_event = 'transactionid' AND application_name <> '{APPLICATION}'"
        );
        Ok(!self.observer.rows::<0>(&sql)?.is_empty())
    }
}

/// Describes a session's open transaction, unless it has failed or has not written.
fn read_transaction(session: &Session) -> Option<Transaction> {
    let number = session
        .value("SELECT pg_current_xact_id_if_assigned()")
        .ok();
    let counts = session.rows(COUNTS).ok()?.into_iter();
    let writes = counts.map(|[table, count]| Some((table, count.parse().ok()?)));
    Some(Transaction {
        number: number.filter(|number| !number.is_empty())?,
        writes: writes.collect::<Option<_>>()?,
    })
}

fn limit_waits(session: &Session, limit: Duration) -> Result<()> {
    Ok(session.run(&format!("SET lock_timeout = {}", limit.as_millis()))?)
}

/// Returns the last statement of a session of Holdfast that one of the application's waits for.
fn find_blocker(observer: &Session) -> Option<String> {
    let sql = format!(
        "SELECT left(blocker.query, 200) FROM pg_stat_activity waiter, pg_stat_activity blocker
         WHERE waiter.application_name = '{APPLICATION}' AND blocker.application_name <> '{APPLICATION}'
            AND blocker.pid = ANY (pg_blocking_pids(waiter.pid))"
    );
    // The statement that waits may keep this one from reading a catalog.
    match observer.column(&sql) {
        Ok(mut queries) => queries.pop(),
        Err(error) => Some(format!("unknown: {error}")),
    }
}

/// Whether only another session can have caused an error: a deadlock, or a lack of resources.
fn is_conflict(error: &SqlError) -> bool {
    ["40", "53", "57"]
        .iter()
        .any(|class| error.has_class(class))
}

/// Whether a table needs a replica identity, or must stay logged, because it is published.
fn is_rejected_for_publication(error: &SqlError) -> bool {
    let message = &error.message;
    error.state == Some(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE)
        && (message.contains("and publishes") || message.contains("part of a publication"))
}
