//! A transaction that locks all tables of the old database against writes. Readers go on.
//!
//! Definitions and large objects have no such lock, and the role may not get that of an extension's table. A
//! change of those makes the cutover give up.

use holdfast_postgres_schema::definition_marks::{self, DefinitionMark, ObjectKey};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::{
    Purpose, Session, is_lock_timeout, name_holders, sql_state,
};
use holdfast_postgres_server::text_row::{LONG_DEADLINE, ask_within};
use holdfast_types::Fault;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio_postgres::error::SqlState;

use super::POLL_INTERVAL;
use super::old_database::{OldDatabase, ask};
use crate::standby::readers::read_pid;

/// How long a table's open writes may take. Later ones wait meanwhile.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// How often the fence gives way in a deadlock. Afterwards it ends the other session, as it soon would anyway.
const POLITE_ATTEMPTS: usize = 20;

/// How long the fence of a frozen process outlasts the longest pause.
const GRACE: Duration = Duration::from_secs(15);

const PG_DATABASE: Oid = Oid(1262);

/// Selects the tables, each with whether the role may lock it. Those of extensions may be a superuser's.
const TABLES: &str = "SELECT c.oid, c.oid::regclass, may_lock FROM pg_class c,
    LATERAL (SELECT has_table_privilege(c.oid, 'UPDATE, DELETE, TRUNCATE') AND has_schema_privilege(relnamespace, 'USAGE')) AS p (may_lock)
WHERE relkind = 'r' AND relpersistence <> 't' AND c.oid >= 16384
  AND (may_lock OR NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e')))
ORDER BY c.oid";

/// Selects a query for each table that is backed up although it is left out there.
const SUM_EXTENSION_ROWS: &str = "SELECT format('SELECT sum(hashtextextended(concat(ctid, xmin), 0)) FROM ONLY %s;', c.oid::regclass)
FROM pg_extension JOIN pg_class c ON c.oid = ANY (extconfig) AND relkind = 'r'
WHERE NOT (has_table_privilege(c.oid, 'UPDATE, DELETE, TRUNCATE') AND has_schema_privilege(relnamespace, 'USAGE')) ORDER BY c.oid";

const LARGE_OBJECTS: &str = "SELECT concat(oid, ' ', xmin) FROM pg_largeobject_metadata";

/// Only a superuser may see which pages of them were written.
const PAGE_VERSIONS: &str = "SELECT concat(loid, ' ', pageno, ' ', xmin) FROM pg_largeobject";

/// Another role must read them. It does so by the MiB, because no value can have more than a GiB.
const PIECE_DIGESTS: &str = "WITH RECURSIVE pieces (oid, size, is_last, digest) AS (
    SELECT oid, 0::int8, false, ''::bytea FROM pg_largeobject_metadata
    UNION ALL SELECT oid, size + length(piece), length(piece) < 1 << 20, sha256(piece)
    FROM (SELECT * FROM pieces WHERE NOT is_last) AS open, lo_get(oid, size, 1 << 20) AS piece
) SELECT concat(oid, ' ', size, digest) FROM pieces";

#[derive(Debug, Clone, PartialEq, Eq)]
struct Table {
    oid: Oid,
    name: String,
}

async fn list_tables(session: &Session) -> Result<Vec<Table>, Fault> {
    let rows = ask(session, TABLES).await?;
    if let Some(row) = rows.iter().find(|row| !row.flag(2)) {
        let message = format!(
            "the role may not lock table {} of the old database",
            row.text(1).escape_debug()
        );
        return Err(Fault::precondition(message)
            .hint("make it a member of that table's owner, or of pg_write_all_data"));
    }
    rows.iter()
        .map(|row| {
            Ok(Table {
                oid: row.oid(0)?,
                name: row.text(1),
            })
        })
        .collect()
}

async fn sum_texts(session: &Session, query: &str) -> Result<String, Fault> {
    let sql = format!("SELECT sum(hashtextextended(x, 0)) FROM ({query}) AS texts (x)");
    let rows = ask_within(LONG_DEADLINE, session, "the old server", &sql).await?;
    Ok(rows.iter().map(|row| row.text(0)).collect())
}

/// Sums the contents of all large objects, which takes as long as reading them.
async fn sum_contents(session: &Session) -> Result<String, Fault> {
    let query = if session.info().superuser {
        PAGE_VERSIONS
    } else {
        PIECE_DIGESTS
    };
    sum_texts(session, query).await
}

/// What can change in spite of the locks, apart from those contents.
#[derive(Debug)]
struct UnlockedObjects {
    definitions: BTreeMap<ObjectKey, DefinitionMark>,
    large_objects: String,
    extension_rows: Vec<String>,
}

impl UnlockedObjects {
    async fn read(session: &Session) -> Result<Self, Fault> {
        let mut definitions = definition_marks::read(session).await?;
        // Closing the database changes this.
        definitions.retain(|key, _| {
            key.parts()
                .is_none_or(|(catalog, _)| catalog != PG_DATABASE)
        });
        let queries = String::from_iter(
            ask(session, SUM_EXTENSION_ROWS)
                .await?
                .iter()
                .map(|row| row.text(0)),
        );
        Ok(Self {
            definitions,
            extension_rows: ask(session, &queries)
                .await?
                .iter()
                .map(|row| row.text(0))
                .collect(),
            large_objects: sum_texts(session, LARGE_OBJECTS).await?,
        })
    }
}

fn explain_change(what: &str) -> Fault {
    Fault::precondition(format!(
        "{what} of the old database was changed during the cutover"
    ))
    .hint("stop what does that, and try again")
}

#[derive(Debug)]
pub(super) struct Fence {
    pub(super) session: Session,
    pub(super) pid: i32,
    unlocked: UnlockedObjects,
    /// The sum of the large objects' contents.
    contents: String,
}

impl Fence {
    /// Checks the role's privileges, and that the pause suffices to read the large objects twice.
    pub(super) async fn check(database: &OldDatabase, pause: Duration) -> Result<(), Fault> {
        let session = database.enter(Purpose::Control).await?;
        list_tables(&session).await?;
        UnlockedObjects::read(&session).await?;
        let Ok(summed) = tokio::time::timeout(pause / 2, sum_contents(&session)).await else {
            let message = format!(
                "the old database's large objects cannot be read twice within {} s",
                pause.as_secs()
            );
            return Err(Fault::precondition(message).hint("raise --max-pause"));
        };
        summed.map(drop)
    }

    pub(super) async fn raise(database: &OldDatabase, pause: Duration) -> Result<Self, Fault> {
        let session = database.enter(Purpose::Control).await?;
        let watcher = database.enter(Purpose::Control).await?;
        let pid = read_pid(&session).await?;
        let settings = format!(
            "SET lock_timeout = {}; SET idle_in_transaction_session_timeout = {}",
            LOCK_TIMEOUT.as_millis(),
            (pause + GRACE).as_millis()
        );
        session.execute(&settings).await?;
        let tables = list_tables(&session).await?;
        lock_tables(&session, pid, &watcher, tables.clone()).await?;
        let unlocked = UnlockedObjects::read(&session).await?;
        let contents = sum_contents(&session).await?;
        if list_tables(&session).await? != tables {
            return Err(explain_change("a definition"));
        }
        Ok(Self {
            session,
            pid,
            unlocked,
            contents,
        })
    }

    /// Checks that nothing has changed since it was raised. Its session would have ended with its locks.
    pub(super) async fn check_held(&self) -> Result<(), Fault> {
        self.check_quickly().await?;
        if sum_contents(&self.session).await? != self.contents {
            return Err(explain_change("a large object"));
        }
        Ok(())
    }

    /// Like [`Self::check_held`], but misses a write into an existing large object.
    pub(super) async fn check_quickly(&self) -> Result<(), Fault> {
        let then = &self.unlocked;
        let now = UnlockedObjects::read(&self.session).await?;
        let mut marks = now.definitions.values().zip(then.definitions.values());
        if !now.definitions.keys().eq(then.definitions.keys())
            || !marks.all(|(now, then)| now.is_same(*then))
        {
            return Err(explain_change("a definition"));
        }
        if now.extension_rows != then.extension_rows {
            return Err(explain_change("an extension's table"));
        }
        if now.large_objects != then.large_objects {
            return Err(explain_change("a large object"));
        }
        Ok(())
    }
}

/// Begins a transaction that has all locks. It learns the application's order from deadlocks, which the watcher
/// finds long before the server would fail one of the application's statements.
async fn lock_tables(
    session: &Session,
    pid: i32,
    watcher: &Session,
    mut tables: Vec<Table>,
) -> Result<(), Fault> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let victim = if attempts <= POLITE_ATTEMPTS {
            "pg_cancel_backend(l.pid)"
        } else {
            "pg_terminate_backend(w.pid)"
        };
        let watch = format!(
            "WITH RECURSIVE waits AS (SELECT pid, pg_blocking_pids(pid) AS blockers, relation FROM pg_locks WHERE NOT granted), \
             behind (pid) AS (SELECT {pid} UNION SELECT waits.pid FROM waits JOIN behind ON behind.pid = ANY (blockers)) \
             SELECT relation, (SELECT {victim} FROM behind w WHERE w.pid = ANY (l.blockers) LIMIT 1) \
             FROM waits l WHERE pid = {pid} AND relation IS NOT NULL"
        );
        let locks = String::from_iter(
            tables
                .iter()
                .map(|it| format!("LOCK ONLY {} IN SHARE ROW EXCLUSIVE MODE;", it.name)),
        );
        let sql = format!("BEGIN ISOLATION LEVEL READ COMMITTED; {locks}");
        let mut locking = std::pin::pin!(session.execute(&sql));
        let mut awaited = Oid(0);
        let fault = loop {
            match tokio::time::timeout(POLL_INTERVAL, &mut locking).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(fault)) => break fault,
                Err(_) => {
                    awaited = ask(watcher, &watch)
                        .await?
                        .first()
                        .map_or(Ok(awaited), |row| row.oid(0))?
                }
            }
        };
        session.execute("ROLLBACK").await?;
        if is_lock_timeout(&fault) {
            let fault = name_holders(session, &[awaited.0], fault)
                .await
                .context("an open transaction has written to the old database");
            return Err(fault.hint("try again when it has ended"));
        }
        if ![SqlState::QUERY_CANCELED, SqlState::T_R_DEADLOCK_DETECTED]
            .iter()
            .any(|it| sql_state(&fault) == Some(it.code()))
        {
            return Err(fault);
        }
        tables.sort_by_key(|it| it.oid != awaited);
    }
}
