//! A transaction that locks all tables of the old database against writes. Readers go on.
//!
//! Definitions and large objects have no such lock, and the role may not get that of a table that an extension
//! or the provider has made. A change of those makes the cutover give up.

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

/// How long a table's open writes may take. Later ones wait meanwhile.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// How often the fence gives way in a deadlock. Afterwards it ends the other session, as it soon would anyway.
const POLITE_ATTEMPTS: usize = 20;

/// How long the fence of a frozen process outlasts the longest pause.
const GRACE: Duration = Duration::from_secs(15);

const TABLES: &str = include_str!("fence_tables.sql");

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

/// What a role can do with a table, and whose table that is.
#[derive(Debug, Clone, Copy)]
struct TableTraits {
    may_lock: bool,
    may_read: bool,
    /// Whether the table's rows move to the new database.
    has_customers_rows: bool,
    /// Whether an extension or the provider has made it, so that the user cannot get more rights on it.
    is_given: bool,
}

/// How a fence makes sure that a table does not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Guard {
    Lock,
    /// The versions of its rows are compared.
    Watch,
    None,
    Impossible,
}

fn choose_guard(table: TableTraits) -> Guard {
    if !table.has_customers_rows {
        Guard::None
    } else if table.may_lock {
        Guard::Lock
    } else if !table.is_given {
        Guard::Impossible
    } else if table.may_read {
        Guard::Watch
    } else {
        Guard::None
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct GuardedTables {
    locked: Vec<Table>,
    watched: Vec<Table>,
}

async fn list_tables(session: &Session, database: &OldDatabase) -> Result<GuardedTables, Fault> {
    let mut tables = GuardedTables::default();
    for row in ask(session, TABLES).await? {
        let table = Table {
            oid: row.oid("oid")?,
            name: row.text("reference"),
        };
        let schema = row.text("schema");
        let name = row.text("name");
        let owner = row.text("owner");
        let is_of_extension = row.flag("is_of_extension");
        let is_configuration = row.flag("is_configuration");
        let traits = TableTraits {
            may_lock: row.flag("may_lock"),
            may_read: row.flag("may_read"),
            has_customers_rows: !database.is_providers(&schema, &name)
                && (!is_of_extension || is_configuration),
            is_given: is_of_extension || database.is_providers_role(&owner),
        };
        match choose_guard(traits) {
            Guard::Lock => tables.locked.push(table),
            Guard::Watch => tables.watched.push(table),
            Guard::None => {}
            Guard::Impossible => {
                let message = format!(
                    "the role may not lock table {} of the old database",
                    table.name.escape_debug()
                );
                return Err(Fault::precondition(message)
                    .hint("make it a member of that table's owner, or of pg_write_all_data"));
            }
        }
    }
    Ok(tables)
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
    async fn read(session: &Session, watched: &[Table]) -> Result<Self, Fault> {
        let mut definitions = definition_marks::read(session).await?;
        // Closing the database changes this.
        definitions.retain(|key, _| !key.is_database());
        let queries = watched.iter().map(|table| {
            format!(
                "SELECT sum(hashtextextended(concat(ctid, xmin), 0)) FROM ONLY {};",
                table.name
            )
        });
        let queries: String = queries.collect();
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

/// The sessions of a fence. They are opened before the pause.
#[derive(Debug)]
pub(super) struct FencePosts {
    session: Session,
    watcher: Session,
    tables: GuardedTables,
    /// How long the fence's own looks at the database take together.
    pub(super) cost: Duration,
}

impl FencePosts {
    /// Checks the role's privileges, and that the pause suffices to read the large objects twice.
    pub(super) async fn open(database: &OldDatabase, pause: Duration) -> Result<Self, Fault> {
        let session = database.enter(Purpose::Control).await?;
        let clock = &database.server.env().clock;
        let began = clock.monotonic();
        let tables = list_tables(&session, database).await?;
        UnlockedObjects::read(&session, &tables.watched).await?;
        let Ok(summed) = tokio::time::timeout(pause / 2, sum_contents(&session)).await else {
            let message = format!(
                "the old database's large objects cannot be read twice within {} s",
                pause.as_secs()
            );
            return Err(Fault::precondition(message).hint("raise --max-pause"));
        };
        summed?;
        let cost = clock.monotonic().saturating_sub(began) * 2;
        let settings = format!(
            "SET lock_timeout = {}; SET idle_in_transaction_session_timeout = {}",
            LOCK_TIMEOUT.as_millis(),
            (pause + GRACE).as_millis()
        );
        session.execute(&settings).await?;
        Ok(Self {
            session,
            watcher: database.enter(Purpose::Control).await?,
            tables,
            cost,
        })
    }

    pub(super) async fn raise(self, database: &OldDatabase) -> Result<Fence, Fault> {
        let Self {
            session,
            watcher,
            tables,
            ..
        } = self;
        let pid = session.info().pid;
        lock_tables(&session, pid, &watcher, tables.locked.clone()).await?;
        let unlocked = UnlockedObjects::read(&session, &tables.watched).await?;
        let contents = sum_contents(&session).await?;
        if list_tables(&session, database).await? != tables {
            return Err(explain_change("a definition"));
        }
        Ok(Fence {
            session,
            watched: tables.watched,
            unlocked,
            contents,
        })
    }
}

#[derive(Debug)]
pub(super) struct Fence {
    pub(super) session: Session,
    watched: Vec<Table>,
    unlocked: UnlockedObjects,
    /// The sum of the large objects' contents.
    contents: String,
}

impl Fence {
    /// Checks that nothing has changed since the fence was raised. The fence can lose its locks only with its
    /// session.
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
        let now = UnlockedObjects::read(&self.session, &self.watched).await?;
        let mut marks = now.definitions.values().zip(then.definitions.values());
        if !now.definitions.keys().eq(then.definitions.keys())
            || !marks.all(|(now, then)| now.is_same(*then))
        {
            return Err(explain_change("a definition"));
        }
        if now.extension_rows != then.extension_rows {
            return Err(explain_change("an extension's table or a provider's table"));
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
        let locks = tables
            .iter()
            .map(|table| format!("LOCK ONLY {} IN SHARE ROW EXCLUSIVE MODE;", table.name));
        let locks: String = locks.collect();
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
            .any(|state| sql_state(&fault) == Some(state.code()))
        {
            return Err(fault);
        }
        tables.sort_by_key(|table| table.oid != awaited);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_locked_if_possible_and_only_a_given_one_is_excused() {
        for (may_lock, may_read, has_customers_rows, is_given, expected) in [
            (true, true, true, false, Guard::Lock),
            (true, true, true, true, Guard::Lock),
            (true, true, false, true, Guard::None),
            (false, true, true, false, Guard::Impossible),
            (false, true, true, true, Guard::Watch),
            (false, false, true, true, Guard::None),
        ] {
            let traits = TableTraits {
                may_lock,
                may_read,
                has_customers_rows,
                is_given,
            };
            assert_eq!(choose_guard(traits), expected, "{traits:?}");
        }
    }
}
