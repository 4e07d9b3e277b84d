//! Marks: states that the source had, with the way to ask a reader for them.

use holdfast_postgres_testing::Server;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::application::Transaction;
use crate::Result;
use crate::check::{postgres_tool, queries};
use crate::group::Group;
use crate::program;
use crate::script::{Address, MarkName, Reader};
use crate::servers::DATABASE;
use crate::session::Session;
use crate::state::State;

/// The tables, each with whether it is so ordinary that the log must have its rows. Any type that is not
/// built in may contain one that the log cannot give.
const TABLES: &str = "
    SELECT c.oid::regclass, relpersistence = 'p' AND relam = 2 AND relreplident = 'd'
        AND EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate)
        AND NOT EXISTS (SELECT FROM pg_attribute JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_type e ON e.oid = t.typelem
            WHERE attrelid = c.oid AND attnum > 0 AND (t.oid >= 16384 OR t.typname ~ '^_?reg' OR 0 IN (t.typsend, e.typsend)))
    FROM pg_class c WHERE relkind = 'r'";

/// A state of the source, according to the server.
#[derive(Debug)]
pub(crate) struct Truth {
    pub(crate) state: State,
    /// The groups whose tables are all so ordinary that the log must have their rows.
    pub(crate) logged_groups: BTreeSet<Group>,
    /// The archive of `pg_dump`.
    pub(crate) dump: PathBuf,
    pub(crate) queries: BTreeMap<Reader, queries::Query>,
}

#[derive(Debug)]
pub(crate) struct Mark {
    /// The state. If a transaction committed during a backup, it is either of two.
    pub(crate) truths: Vec<Truth>,
    /// It is missing for the end of a backup.
    pub(crate) address: Option<Address>,
    /// The options that select the state.
    pub(crate) options: Vec<String>,
    /// The place of its step.
    pub(crate) step: usize,
    /// The number of commits before it.
    pub(crate) commits: u32,
    /// The transaction just before it, if that is known.
    pub(crate) transaction: Option<Transaction>,
    /// Whether no statement ran between it and the state that a reader gives.
    pub(crate) is_quiet: bool,
    /// The server's time.
    pub(crate) time: String,
}

/// A mark whose state is read later, when the writes that follow it are over.
#[derive(Debug)]
pub(crate) struct PendingMark {
    pub(crate) name: MarkName,
    pub(crate) mark: Mark,
    /// A session that still sees the mark's rows.
    pub(crate) snapshot: Session,
}

impl Mark {
    /// Whether only the log can give the state.
    pub(crate) fn needs_log(&self) -> bool {
        !matches!(self.address, None | Some(Address::Point | Address::Latest))
    }
}

impl Truth {
    /// Reads the source, with the answers that `readers` will have to give.
    pub(crate) fn read(
        source: &Server,
        session: &Session,
        readers: &[Reader],
        directory: &Path,
    ) -> Result<Self> {
        let mut state = State::read(session)?;
        let dump = tempfile::NamedTempFile::new_in(directory)?.keep()?.1;
        let mut pg_dump = postgres_tool(source, "pg_dump");
        pg_dump.args([
            "--format=custom",
            "--compress=0",
            "--no-publications",
            "--no-sync",
        ]);
        pg_dump.args(["--lock-wait-timeout=60s", "--dbname", &source.dsn(DATABASE)]);
        pg_dump.args(session.snapshot().map(|name| format!("--snapshot={name}")));
        let output = program::run(pg_dump.arg("--file").arg(&dump))?;
        if !output.is_ok() {
            return Err(format!("pg_dump fails on the source: {}", output.stderr.trim()).into());
        }
        let mut pg_restore = postgres_tool(source, "pg_restore");
        pg_restore.args(["--schema-only", "--file=-"]).arg(&dump);
        state.add_definitions(&program::run(&mut pg_restore)?.stdout);
        let mut queries = BTreeMap::new();
        for reader in readers {
            queries.extend(queries::ask(source, *reader)?.map(|query| (*reader, query)));
        }
        let tables = session.rows(TABLES)?;
        let find_groups = |is_logged: &str| -> BTreeSet<_> {
            let tables = tables.iter().filter(|[_, own]| own == is_logged);
            tables
                .filter_map(|[name, _]| Group::named_in(name))
                .collect()
        };
        Ok(Self {
            state,
            logged_groups: &find_groups("t") - &find_groups("f"),
            dump,
            queries,
        })
    }
}
