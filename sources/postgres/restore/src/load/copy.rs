//! Loads rows with `COPY … (FORMAT binary)`, each part exactly once.

use super::loadable_values::{Detour, LoadableValues};
use super::rejected_rows::copy_leniently;
use crate::destination::fallbacks::try_in_savepoint;
use crate::destination::marks::{Marks, leave_transaction};
use crate::destination::search_paths::set_path;
use crate::plan::condition::enclose;
use bytes::Bytes;
use futures::{SinkExt, Stream, StreamExt, TryStreamExt};
use holdfast_postgres_schema::globals::DatabaseFacts;
use holdfast_postgres_server::copy::CopyWriter;
use holdfast_postgres_server::event_triggers;
use holdfast_postgres_server::identifier::{Spelling, literal, qualified, quote};
use holdfast_postgres_server::layout::{Column, Layout};
use holdfast_postgres_server::session::{
    Session, fault as session_fault, hide_row_values, sql_state,
};
use holdfast_postgres_server::text_row::{LONG_DEADLINE, query_rows, run};
use holdfast_postgres_server::value_shape::{ValueShape, read_shapes};
use holdfast_postgres_state::RowBlock;
use holdfast_types::{ErrorCode, Fault};
use std::collections::{BTreeMap, BTreeSet};

/// The size of one message, in bytes. It is large enough that framing is negligible, and small
/// enough that the server parses one while the next is in transit. It also stays below the server's
/// message limit, which a single row may exceed.
const MESSAGE_BYTES: usize = 256 * 1024;

/// The temporary table for rows whose values take a detour.
const HALFWAY: &str = "holdfast_halfway";

/// The SQLSTATE of an error that user code in the database raised.
const RAISED: &str = "P0001";

/// A table to load rows into.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadTarget {
    /// The table's current schema.
    pub schema: String,
    /// The table's current name.
    pub table: String,
    /// The columns of the rows, in their order.
    pub columns: Vec<Column>,
    /// The encoding of text in the rows, which is that of the source database.
    pub encoding: String,
    /// The search path for the functions of its columns and checks. `None` uses the session's.
    pub search_path: Option<String>,
    /// Whether rows that the server rejects are left out and counted. Otherwise their part fails.
    pub is_lenient: bool,
    /// The checked SQL condition that selects the rows to keep.
    pub condition: Option<String>,
    /// Whether one part has all of the table's rows, so that they may be written frozen.
    pub freezes: bool,
    /// Converts the values that binary input may reject.
    pub values: LoadableValues,
}

impl LoadTarget {
    /// Creates the target for a layout's table, under its own name.
    #[must_use]
    pub fn of(layout: &Layout, facts: &DatabaseFacts) -> Self {
        Self {
            schema: layout.schema.clone(),
            table: layout.name.clone(),
            columns: layout.columns.clone(),
            encoding: facts.locale.encoding.clone(),
            search_path: None,
            is_lenient: false,
            condition: None,
            freezes: false,
            values: LoadableValues::default(),
        }
    }
}

/// The outcome of loading a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoadOutcome {
    /// The rows were loaded and are durable.
    Loaded {
        /// The number of rows.
        rows: u64,
    },
    /// The part was already loaded, so nothing was read.
    AlreadyLoaded,
}

/// Loads one part of a table in its own transaction, together with its mark. Loading it again,
/// concurrently or later, changes nothing. If the future is dropped, the part is rolled back when
/// the session is closed or reused.
///
/// After the last row it calls `note`, and keeps the result with the part until the restore ends.
///
/// # Errors
/// A server error, which never contains a row value, or an error from `rows`.
pub async fn load_noted(
    session: &Session,
    marks: &Marks,
    target: &LoadTarget,
    part: &str,
    rows: impl Stream<Item = Result<RowBlock, Fault>> + Send,
    note: impl FnOnce() -> Option<String> + Send,
) -> Result<LoadOutcome, Fault> {
    load_parts_noted(session, marks, target, (part, None), rows, note).await
}

/// Like [`load_noted`]. The rows may be those of two parts, which then both get their marks. The note is the first's.
pub(crate) async fn load_parts_noted(
    session: &Session,
    marks: &Marks,
    target: &LoadTarget,
    (part, second): (&str, Option<&str>),
    rows: impl Stream<Item = Result<RowBlock, Fault>> + Send,
    note: impl FnOnce() -> Option<String> + Send,
) -> Result<LoadOutcome, Fault> {
    let mark = format!("part/{part}");
    let table = LoadFacts::read(session, target).await?;
    let target = &LoadTarget {
        freezes: target.freezes && table.may_be_replaced && !target.is_lenient,
        ..target.clone()
    };
    let begun = if table.is_unlogged {
        marks.begin_fleeting(session, &mark).await?
    } else {
        marks.begin(session, &mark).await?
    };
    if !begun {
        return Ok(LoadOutcome::AlreadyLoaded);
    }
    let context = format!("cannot load {}.{}", target.schema, target.table);
    let loaded = if target.is_lenient {
        Box::pin(copy_leniently(session, marks, part, target, rows, &context)).await
    } else {
        copy(session, target, rows, &context).await
    };
    match loaded {
        Ok(rows) => {
            let noted = note().map_or(String::new(), |note| marks.note_statement(part, &note));
            let second = second
                .map(|part| marks.adding_statement(&format!("part/{part}"), table.is_unlogged));
            let end = format!("{}{noted} COMMIT", second.unwrap_or_default());
            run(session, &context, &end).await?;
            Ok(LoadOutcome::Loaded { rows })
        }
        Err(fault) => {
            let _ = run(session, &context, "ROLLBACK").await;
            Err(fault)
        }
    }
}

/// Like [`load_noted`], but only reads the rows. The mark and the note record that they were read.
///
/// # Errors
/// As [`load_noted`].
pub(crate) async fn verify_noted(
    session: &Session,
    marks: &Marks,
    part: &str,
    rows: impl Stream<Item = Result<RowBlock, Fault>> + Send,
    note: impl FnOnce() -> Option<String> + Send,
) -> Result<LoadOutcome, Fault> {
    let context = "cannot record the verification result";
    let mark = format!("part/{part}");
    if marks.with_prefix(session, &mark).await?.contains(&mark) {
        return Ok(LoadOutcome::AlreadyLoaded);
    }
    // Read the rows outside a transaction, because the collection may be slow and nothing is
    // written until the end.
    let mut rows = std::pin::pin!(rows);
    let mut count = 0;
    while let Some(block) = rows.try_next().await? {
        count += block.rows;
    }
    if !marks.begin(session, &mark).await? {
        return Ok(LoadOutcome::AlreadyLoaded);
    }
    let noted = note().map_or(String::new(), |note| marks.note_statement(part, &note));
    let end = format!("{noted} COMMIT");
    run(session, context, &end).await?;
    Ok(LoadOutcome::Loaded { rows: count })
}

/// Selects LZ4 for the session's TOAST compression, if the server supports it and the default was
/// not changed. PGLZ takes several times as long for about the same size. A column with its own
/// method keeps it, and readers see no difference.
///
/// # Errors
/// The server returns an error.
pub async fn prefer_fast_compression(session: &Session) -> Result<(), Fault> {
    let sql = "SELECT pg_catalog.set_config(name, 'lz4', false) FROM pg_catalog.pg_settings \
         WHERE name = 'default_toast_compression' AND source = 'default' AND 'lz4' = ANY (enumvals)";
    run(session, "cannot set up a session", sql).await
}

/// What decides how a part is loaded into a table.
struct LoadFacts {
    /// Whether a server crash discards its rows.
    is_unlogged: bool,
    /// Whether it can get a new file, without losing a row or firing a trigger.
    may_be_replaced: bool,
}

impl LoadFacts {
    async fn read(session: &Session, target: &LoadTarget) -> Result<Self, Fault> {
        leave_transaction(session).await?;
        let sql = format!(
            "SELECT relpersistence = 'u', relkind = 'r' AND NOT relhastriggers AND pg_catalog.pg_relation_size(oid) = 0 \
             AND relam = (SELECT oid FROM pg_catalog.pg_am WHERE amname = 'heap') AND pg_catalog.has_table_privilege(oid, 'TRUNCATE') \
             FROM pg_catalog.pg_class WHERE oid = {}::pg_catalog.regclass",
            literal(&qualified(&target.schema, &target.table))
        );
        let rows = query_rows(session, "cannot find the table to load", &sql).await?;
        let flag = |place| rows.first().is_some_and(|row| row.flag(place));
        Ok(Self {
            is_unlogged: flag(0),
            may_be_replaced: flag(1),
        })
    }
}

/// Copies rows into a table, in the session's transaction. Returns their number.
pub async fn copy(
    session: &Session,
    target: &LoadTarget,
    rows: impl Stream<Item = Result<RowBlock, Fault>> + Send,
    context: &str,
) -> Result<u64, Fault> {
    let table = qualified(&target.schema, &target.table);
    // The statement of a `COPY` is read in the rows' encoding.
    let is_foreign =
        |name: &String| !name.is_ascii() && Spelling::of(&target.encoding) == Spelling::Escaped;
    let detours = target.values.list_detours(&target.columns);
    let rows = rows.map(|block| target.values.convert(block?));
    if detours.iter().any(|detour| *detour != Detour::None)
        || target.condition.as_ref().is_some_and(is_foreign)
        || !find_binary_rejecters(session, &[target], context)
            .await?
            .is_empty()
    {
        run(
            session,
            context,
            &halfway_statement(target, &detours, &table),
        )
        .await?;
        let halfway = format!("pg_temp.{}", quote(HALFWAY));
        let all = LoadTarget {
            condition: None,
            freezes: false,
            ..target.clone()
        };
        copy_into(session, &halfway, &all, rows, context).await?;
        let sql = onward_statement(session, target, &detours, &table, context).await?;
        // An error from a text cast quotes the value.
        let moving = session.within(LONG_DEADLINE, session.client().execute(&sql, &[]));
        let count = moving
            .await
            .map_err(|fault| without_values(fault.context(context)))?;
        drop_quietly(session, &halfway, context).await?;
        return Ok(count);
    }
    copy_into(session, &table, target, rows, context).await
}

/// Returns the indexes of the targets that have a generated column without a binary form. A binary
/// `COPY` wants the input function of every column, even of one that it does not fill.
pub(super) async fn find_binary_rejecters(
    session: &Session,
    targets: &[&LoadTarget],
    context: &str,
) -> Result<BTreeSet<usize>, Fault> {
    let names = targets
        .iter()
        .map(|target| literal(&qualified(&target.schema, &target.table)));
    let sql = format!(
        "SELECT n.place - 1 FROM pg_catalog.unnest(ARRAY[{}]::pg_catalog.text[]) WITH ORDINALITY AS n (name, place) \
         WHERE (SELECT pg_catalog.bool_or(t.typreceive::pg_catalog.oid = 0) \
           FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_type t ON t.oid = a.atttypid \
           WHERE a.attrelid = pg_catalog.to_regclass(n.name) AND a.attgenerated <> '')",
        names.collect::<Vec<_>>().join(", ")
    );
    let rows = query_rows(session, context, &sql).await?;
    rows.iter().map(|row| row.number(0)).collect()
}

impl LoadTarget {
    /// Makes the target accept every value that its types accept as text.
    pub async fn accept_all_values(&mut self, session: &Session) -> Result<(), Fault> {
        let sql = format!(
            "SELECT attname, atttypid FROM pg_catalog.pg_attribute WHERE attrelid = {}::pg_catalog.regclass",
            literal(&qualified(&self.schema, &self.table))
        );
        let mut types = BTreeMap::new();
        for row in query_rows(session, "cannot read the types of columns", &sql).await? {
            types.insert(row.text(0), row.oid(1)?);
        }
        let shapes = read_shapes(session, types.values().copied().collect()).await?;
        let shape_of = |column: &Column| {
            if column.as_text {
                return ValueShape::Plain;
            }
            let own = types.get(&column.name).and_then(|oid| shapes.get(oid));
            own.cloned().unwrap_or(ValueShape::Plain)
        };
        self.values = LoadableValues::new(self.columns.iter().map(shape_of).collect());
        Ok(())
    }
}

/// Drops a table without firing event triggers, if the role may prevent that. An extension's trigger
/// may object to a database whose checks are still missing.
async fn drop_quietly(session: &Session, table: &str, context: &str) -> Result<(), Fault> {
    let drop = format!("DROP TABLE {table}");
    if event_triggers::exist(session).await? {
        let before: String = session
            .query_one("SHOW session_replication_role", &[])
            .await?
            .get(0);
        let quiet = format!(
            "SET LOCAL session_replication_role = replica; {drop}; SET LOCAL session_replication_role = {before}"
        );
        if try_in_savepoint(session, context, &quiet).await?.is_none() {
            return Ok(());
        }
    }
    run(session, context, &drop).await
}

async fn copy_into(
    session: &Session,
    table: &str,
    target: &LoadTarget,
    rows: impl Stream<Item = Result<RowBlock, Fault>> + Send,
    context: &str,
) -> Result<u64, Fault> {
    let fault =
        |error: tokio_postgres::Error| without_values(session_fault(&error).context(context));
    if target.columns.is_empty() {
        return insert_empty(session, table, rows, context).await;
    }
    // Until the rows end, the server also reads statements in the rows' encoding.
    let spelling = Spelling::of(&target.encoding);
    let names: Vec<String> = target
        .columns
        .iter()
        .map(|column| spelling.identifier(&column.name))
        .collect();
    let place = if table.starts_with("pg_temp.") {
        table.to_owned()
    } else {
        spelling.qualified(&target.schema, &target.table)
    };
    let path = target
        .search_path
        .as_deref()
        .map_or(String::new(), set_path);
    let encoding = literal(&target.encoding);
    // Frozen rows need no hint bits and no vacuum later, and under `wal_level = minimal` no WAL.
    let (replace, freeze) = if target.freezes {
        (format!("TRUNCATE ONLY {table}; "), ", FREEZE")
    } else {
        (String::new(), "")
    };
    let settings = format!("{replace}{path}SET LOCAL client_encoding = {encoding}");
    run(session, context, &settings).await?;
    let sql = format!(
        "COPY {place} ({}) FROM STDIN (FORMAT binary{freeze}){}",
        names.join(", "),
        where_clause(target)
    );
    let sink = session.client().copy_in::<_, Bytes>(&sql);
    let sink = sink.await.map_err(fault)?;
    let mut sink = std::pin::pin!(sink);
    let mut rows = std::pin::pin!(rows);
    let mut writer = CopyWriter::new();
    sink.as_mut().feed(writer.take()).await.map_err(fault)?;
    while let Some(RowBlock { mut bytes, .. }) = rows.try_next().await? {
        while !bytes.is_empty() {
            let message = bytes.split_to(bytes.len().min(MESSAGE_BYTES));
            sink.as_mut().feed(message).await.map_err(fault)?;
        }
    }
    sink.as_mut().feed(writer.finish()).await.map_err(fault)?;
    let count = sink.as_mut().finish().await.map_err(fault)?;
    run(session, context, "SET LOCAL client_encoding = 'UTF8'").await?;
    Ok(count)
}

/// Inserts rows that have no columns, because `COPY` does not accept an empty column list.
async fn insert_empty(
    session: &Session,
    table: &str,
    rows: impl Stream<Item = Result<RowBlock, Fault>> + Send,
    context: &str,
) -> Result<u64, Fault> {
    let mut rows = std::pin::pin!(rows);
    let mut count = 0u64;
    while let Some(block) = rows.try_next().await? {
        count += block.rows;
    }
    let sql = format!("INSERT INTO {table} SELECT FROM pg_catalog.generate_series(1, {count})");
    run(session, context, &sql).await?;
    Ok(count)
}

fn where_clause(target: &LoadTarget) -> String {
    let condition = target.condition.as_deref();
    condition.map_or(String::new(), |condition| {
        format!(" WHERE {}", enclose(condition))
    })
}

fn names(columns: &[Column]) -> String {
    let names: Vec<String> = columns.iter().map(|column| quote(&column.name)).collect();
    names.join(", ")
}

/// Builds the statement that creates a temporary table like the target, with text-format columns as
/// `text`.
fn halfway_statement(target: &LoadTarget, detours: &[Detour], table: &str) -> String {
    let columns: Vec<String> = target
        .columns
        .iter()
        .zip(detours)
        .map(|(column, detour)| {
            let name = quote(&column.name);
            if *detour == Detour::Text {
                format!("{name}::pg_catalog.text AS {name}")
            } else {
                name
            }
        })
        .collect();
    format!(
        "CREATE TEMPORARY TABLE {} ON COMMIT DROP AS SELECT {} FROM ONLY {table} WITH NO DATA",
        quote(HALFWAY),
        columns.join(", ")
    )
}

/// Builds the statement that moves the rows from the temporary table to the target, casting text
/// through the input functions of its types.
async fn onward_statement(
    session: &Session,
    target: &LoadTarget,
    detours: &[Detour],
    table: &str,
    context: &str,
) -> Result<String, Fault> {
    let sql = format!(
        "SELECT attname, pg_catalog.format_type(atttypid, atttypmod) FROM pg_catalog.pg_attribute \
         WHERE attrelid = {}::pg_catalog.regclass AND attnum > 0 AND NOT attisdropped",
        literal(table)
    );
    let rows = query_rows(session, context, &sql).await?;
    let types: BTreeMap<String, String> = rows
        .into_iter()
        .map(|row| (row.text(0), row.text(1)))
        .collect();
    let values: Vec<String> = target
        .columns
        .iter()
        .zip(detours)
        .map(|(column, detour)| {
            let name = quote(&column.name);
            match types.get(&column.name) {
                Some(own) => format!("{} AS {name}", detour.convert(&name, own)),
                None => name,
            }
        })
        .collect();
    Ok(format!(
        "INSERT INTO {table} ({}) OVERRIDING SYSTEM VALUE SELECT * FROM (SELECT {} FROM pg_temp.{}) AS loaded{}",
        names(&target.columns),
        values.join(", "),
        quote(HALFWAY),
        where_clause(target)
    ))
}

/// Removes row values from an error. A failed cast to a reference type quotes the value, and user
/// code may put anything from a row in its message.
pub fn without_values(fault: Fault) -> Fault {
    let Some(state) = sql_state(&fault) else {
        return fault;
    };
    let why = match fault.code {
        ErrorCode::NotFound => "a value refers to an object that does not exist on the target",
        _ if state == RAISED => {
            "user-defined code rejected a row; see the server's log for its message"
        }
        _ => return hide_row_values(fault),
    };
    let place = fault.message.split(':').next().unwrap_or_default();
    Fault::precondition(format!("{place}: {why} ({state})")).caused_by(fault.cause)
}
