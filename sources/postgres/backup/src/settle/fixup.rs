//! The fix-up under the final snapshot. It finds the relations whose changes do not fit them, and
//! rereads incomplete rows by key.

use futures::{StreamExt, TryStreamExt, pin_mut};
use holdfast_env::Env;
use holdfast_postgres_log::changes::ChangePosition;
use holdfast_postgres_log::fold::{
    FoldEntry, FoldedRows, LastTruncation, NetChanges, Op, Sorter, Version,
};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::pages::lock_unchanged;
use holdfast_postgres_schema::system_catalog::read_key_operators;
use holdfast_postgres_server::identifier::Spelling;
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::session::{
    STATEMENT_DEADLINE, Session, fault, is_permanent_read_error, is_undefined_function, sql_state,
};
use holdfast_postgres_server::throttle::MemberThrottle;
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_types::{ErrorCode, Fault, fail_point};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::Write as _;
use std::sync::Arc;
use tokio_postgres::Statement;
use tokio_postgres::types::{FromSql, IsNull, ToSql, Type, to_sql_checked};

/// The number of keys that one statement reads.
const BATCH_KEYS: usize = 128;

const UNDEFINED_OBJECT: &str = "42704";

/// The size of the reread rows that are passed to the fold at once, in bytes.
const BATCH_BYTES: usize = 1 << 20;

/// Whether a planned relation's page ranges and changes may not be exact, because it was rewritten,
/// or its columns or key changed. `file_node_xid` is the `xmin` of its `pg_class` row in the final
/// snapshot.
///
/// A new filenode is harmless if a TRUNCATE has made the file, and its transaction was the last to
/// write the `pg_class` row. A TRUNCATE never excuses a change of the columns or the key.
#[must_use]
pub fn must_be_read_whole(
    planned: &Layout,
    in_snapshot: &Layout,
    file_node_xid: u32,
    truncated: Option<&LastTruncation>,
) -> bool {
    let is_explained = truncated.is_some_and(|truncation| truncation.xid == file_node_xid)
        || fail_point::is_active("trusts-new-files");
    !planned.same_form(in_snapshot)
        || planned.handling != in_snapshot.handling
        || (planned.file_node != in_snapshot.file_node && !is_explained)
}

/// A relation as the final snapshot shows it.
#[derive(Debug, Clone)]
pub struct SnapshotRelation {
    /// The relation's columns, names and file.
    pub layout: Arc<Layout>,
    /// The transaction that last changed its row in `pg_class`.
    pub file_node_xid: u32,
}

/// Returns the planned relations whose page ranges and changes must be discarded, because they were
/// dropped or altered. `changed` lists the relations whose definitions were written, even if they are
/// as planned again.
#[must_use]
pub fn replaced(
    planned: &BTreeMap<Oid, Arc<Layout>>,
    in_snapshot: &BTreeMap<Oid, SnapshotRelation>,
    folded: &NetChanges,
    changed: &BTreeSet<Oid>,
) -> BTreeSet<Oid> {
    let is_replaced = |(oid, planned): &(&Oid, &Arc<Layout>)| {
        let truncated = folded.truncated().get(oid);
        in_snapshot.get(oid).is_none_or(|now| {
            changed.contains(oid)
                || folded.reshaped().contains_key(oid)
                || must_be_read_whole(planned, &now.layout, now.file_node_xid, truncated)
        })
    };
    planned
        .iter()
        .filter(is_replaced)
        .map(|(oid, _)| *oid)
        .collect()
}

/// The limits of a fix-up's reads.
#[derive(Default)]
pub struct FixUpLimits<'a> {
    /// The relations that were dropped or are read elsewhere. Their rows are removed from the fold.
    pub replaced: BTreeSet<Oid>,
    /// The relations whose [linked](FoldEntry::is_linked) rows stay incomplete, because the previous layer
    /// has their values.
    pub linkable: BTreeSet<Oid>,
    pub throttle: Option<&'a MemberThrottle>,
}

/// Rereads the incomplete changed rows.
///
/// `session` must be a data session under the final snapshot, whose LSN is `f`.
///
/// `layouts` must come from the final snapshot, because names may have changed since the plan.
/// `fixes` is an empty sorter with [`holdfast_postgres_log::fold::KeepVersions::Last`].
///
/// Also returns the relations whose rows cannot be found or read by key, for example because of a
/// damaged index, each with the reason. They are removed from the fold too, and must be copied in
/// full.
///
/// # Errors
/// [`ErrorCode::HistoryGone`] if a relation was truncated, altered or dropped after the
/// snapshot, which then no longer sees its rows. The fold is lost, so take a newer snapshot and
/// read the window again. Otherwise, any server error.
pub async fn fix_up(
    env: &Env,
    session: &Session,
    layouts: &BTreeMap<Oid, Arc<Layout>>,
    folded: NetChanges,
    limits: FixUpLimits<'_>,
    fixes: Sorter,
    f: WalPosition,
) -> Result<(NetChanges, BTreeMap<Oid, Fault>), Fault> {
    let reader = RowRereader {
        env,
        session,
        throttle: limits.throttle,
    };
    let mut replaced = limits.replaced;
    let linkable = Arc::new(limits.linkable);
    let mut failed = BTreeMap::new();
    let mut unresolved = folded.rows();
    let mut prepared: Option<KeyQuery> = None;
    let mut fixes = Some(fixes);
    let mut read = BTreeSet::new();
    loop {
        let (rows, batch) =
            next_batch(env, unresolved, replaced.clone(), Arc::clone(&linkable)).await?;
        unresolved = rows;
        let Some(relation) = batch.first().map(|entry| entry.version.relation) else {
            break;
        };
        let layout = layouts
            .get(&relation)
            .ok_or_else(|| Fault::internal(format!("relation {relation} was not planned")))?;
        let keys: Vec<_> = batch.into_iter().map(|entry| entry.version.key).collect();
        let is_new = read.insert(relation);
        if is_new {
            // An error in one relation must not abort the transaction. The rollback releases the
            // previous relation's lock, so that only one is held at a time.
            let savepoint = match read.len() {
                1 => "SAVEPOINT holdfast",
                _ => "ROLLBACK TO SAVEPOINT holdfast",
            };
            session.execute(savepoint).await?;
        }
        let known = prepared.take();
        let again = async {
            if is_new {
                lock_unchanged(session, layout).await?;
            }
            let statement = match known {
                Some(ready) if ready.is_for(relation, keys.len()) => ready,
                _ => prepare(session, layout, keys.len()).await?,
            };
            let reading = reread(&reader, layout, &statement, keys, &mut fixes, f).await;
            reading.map_err(|fault| fault.context(layout.display_name()))?;
            Ok::<_, Fault>(statement)
        };
        match again.await {
            Ok(statement) => prepared = Some(statement),
            Err(fault) if needs_copy(&fault) => {
                session.execute("ROLLBACK TO SAVEPOINT holdfast").await?;
                replaced.insert(relation);
                failed.insert(relation, fault);
            }
            Err(fault) => return Err(fault),
        }
    }
    let fixes = fixes.ok_or_else(lost)?;
    let overlaying = move || folded.overlay(fixes, &replaced);
    Ok((env.blocking(overlaying).await?, failed))
}

/// Whether a table's rows cannot be read by their keys, however often that is tried. A data session also
/// fails on a type whose name or labels are not UTF-8, in the server or in the driver.
fn needs_copy(fault: &Fault) -> bool {
    use ErrorCode::{FailedPrecondition, Internal, InvalidArgument};
    match sql_state(fault) {
        Some(UNDEFINED_OBJECT) => true,
        Some(_) => {
            is_permanent_read_error(fault) || is_undefined_function(fault) || fault.code == Internal
        }
        None => matches!(fault.code, Internal | InvalidArgument | FailedPrecondition),
    }
}

fn lost() -> Fault {
    Fault::internal("a sorter is unusable after an error")
}

/// Returns the next batch of rows to reread, all from one relation.
async fn next_batch(
    env: &Env,
    mut rows: FoldedRows,
    replaced: BTreeSet<Oid>,
    linkable: Arc<BTreeSet<Oid>>,
) -> Result<(FoldedRows, Vec<FoldEntry>), Fault> {
    env.blocking(move || {
        let mut batch: Vec<FoldEntry> = Vec::new();
        while batch.len() < BATCH_KEYS {
            let relation = batch.first().map(|entry| entry.version.relation);
            match rows.next_unresolved(&replaced, relation)? {
                Some(entry) if entry.is_linked() && linkable.contains(&entry.version.relation) => {}
                Some(entry) => batch.push(entry),
                None => break,
            }
        }
        Ok((rows, batch))
    })
    .await
}

/// A prepared statement that reads a fixed number of keys from a relation.
struct KeyQuery {
    relation: Oid,
    keys: usize,
    statement: Statement,
}

impl KeyQuery {
    fn is_for(&self, relation: Oid, keys: usize) -> bool {
        self.relation == relation && self.keys == keys
    }
}

/// What the statements of a fix-up share.
struct RowRereader<'a> {
    env: &'a Env,
    session: &'a Session,
    throttle: Option<&'a MemberThrottle>,
}

/// Rereads the rows with these keys. All of them must exist.
async fn reread(
    reader: &RowRereader<'_>,
    layout: &Layout,
    prepared: &KeyQuery,
    keys: Vec<Key>,
    fixes: &mut Option<Sorter>,
    f: WalPosition,
) -> Result<(), Fault> {
    let RowRereader {
        env,
        session,
        throttle,
    } = *reader;
    let parts: Vec<_> = keys.iter().flat_map(Key::parts).map(BinaryValue).collect();
    let query = session.client().query_raw(&prepared.statement, parts);
    let rows = session.within(STATEMENT_DEADLINE, query).await?;
    let rows = rows.map_err(|error| fault(&error));
    pin_mut!(rows);
    let mut pending_keys: BTreeSet<_> = keys.iter().collect();
    let mut batch = Vec::new();
    let mut bytes = 0;
    loop {
        let row = rows.next().await.transpose()?;
        let is_over = row.is_none();
        if let Some(row) = row {
            let row = values(&row, layout)?;
            let key = Key::of(&row, &layout.key)?;
            // A row whose key is equal but has different bytes belongs to another version.
            if pending_keys.remove(&key) {
                bytes += row.bytes().len();
                batch.push((key, row));
            }
        }
        if is_over || bytes >= BATCH_BYTES {
            let rows = std::mem::take(&mut batch);
            let relation = layout.oid;
            if let Some(throttle) = throttle {
                // The server reads a page for each row, besides its large values.
                let page_bytes = rows.len() as u64 * session.info().page_bytes;
                throttle.pass(page_bytes + bytes as u64).await;
            }
            bytes = 0;
            let mut sorter = fixes.take().ok_or_else(lost)?;
            let storing = move || {
                store(&mut sorter, relation, rows, f)?;
                Ok::<_, Fault>(sorter)
            };
            *fixes = Some(env.blocking(storing).await?);
        }
        if is_over {
            break;
        }
    }
    let missing = pending_keys.len();
    if missing == 0 {
        return Ok(());
    }
    Err(Fault::internal(format!(
        "{missing} rows that were changed before the snapshot are missing from it"
    )))
}

fn store(
    fixes: &mut Sorter,
    relation: Oid,
    rows: Vec<(Key, Tuple)>,
    f: WalPosition,
) -> Result<(), Fault> {
    let position = ChangePosition::just_before(f);
    for (key, row) in rows {
        let version = Version {
            relation,
            key,
            position,
        };
        fixes.push(version, Op::Put { row, origin: None })?;
    }
    Ok(())
}

async fn prepare(session: &Session, layout: &Layout, keys: usize) -> Result<KeyQuery, Fault> {
    let operators = key_operators(session, layout).await?;
    let sql = statement(layout, &operators, keys, session.spelling());
    let statement = session.client().prepare(&sql);
    let statement = session.within(STATEMENT_DEADLINE, statement).await;
    Ok(KeyQuery {
        relation: layout.oid,
        keys,
        statement: statement.map_err(|fault| fault.context(layout.display_name()))?,
    })
}

/// Builds `SELECT … FROM (VALUES ($1::type, …), …) JOIN ONLY table ON …`. It uses the operators of
/// the key's index, because the search path is empty and a type may define its own `=`.
fn statement(layout: &Layout, operators: &[String], keys: usize, spelling: Spelling) -> String {
    let mut sql = String::from("SELECT ");
    for (index, column) in layout.columns.iter().enumerate() {
        let comma = if index == 0 { "" } else { ", " };
        let cast = if column.as_text {
            "::pg_catalog.text"
        } else {
            ""
        };
        // The driver reads the names of a result as UTF-8. Writing to a `String` cannot fail.
        let name = spelling.identifier(&column.name);
        let _ = write!(sql, "{comma}t.{name}{cast} AS c{index}");
    }
    sql.push_str(" FROM (VALUES ");
    let mut parameter = 0;
    for row in 0..keys {
        sql.push_str(if row == 0 { "(" } else { ", (" });
        for (index, column) in layout.key_columns().enumerate() {
            parameter += 1;
            let comma = if index == 0 { "" } else { ", " };
            let _ = write!(sql, "{comma}${parameter}::{}", column.type_name);
        }
        sql.push(')');
    }
    sql.push_str(") AS k(");
    let names: Vec<_> = (0..layout.key.len())
        .map(|index| format!("k{index}"))
        .collect();
    sql.push_str(&names.join(", "));
    let table = spelling.qualified(&layout.schema, &layout.name);
    let _ = write!(sql, ") JOIN ONLY {table} AS t ON ");
    for (index, (column, operator)) in layout.key_columns().zip(operators).enumerate() {
        let and = if index == 0 { "" } else { " AND " };
        let name = spelling.identifier(&column.name);
        let _ = write!(sql, "{and}t.{name} {operator} k.k{index}");
    }
    sql
}

/// Returns an operator for each column of the key.
async fn key_operators(session: &Session, layout: &Layout) -> Result<Vec<String>, Fault> {
    let operators = read_key_operators(session, layout.oid).await?;
    if operators.len() == layout.key.len() {
        return Ok(operators);
    }
    Err(Fault::new(
        ErrorCode::HistoryGone,
        format!("the key of {} was changed", layout.display_name()),
    )
    .hint("the final step is retried with a newer snapshot"))
}

/// Converts a result row to its stored form.
fn values(row: &tokio_postgres::Row, layout: &Layout) -> Result<Tuple, Fault> {
    let mut fields = Vec::with_capacity(layout.columns.len());
    for index in 0..layout.columns.len() {
        let value: Option<RawValue<'_>> = row.try_get(index).map_err(|error| fault(&error))?;
        fields.push(value.map_or(Field::Null, |raw| Field::Value(raw.0)));
    }
    Tuple::build(fields.into_iter())
}

/// A value of any type, as the server sent it.
struct RawValue<'a>(&'a [u8]);

impl<'a> FromSql<'a> for RawValue<'a> {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn Error + Sync + Send>> {
        Ok(Self(raw))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

/// A value of any type, in its binary format.
struct BinaryValue<'a>(&'a [u8]);

impl std::fmt::Debug for BinaryValue<'_> {
    /// Omits the bytes, because keys are row data and must never reach a log.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Part({} bytes)", self.0.len())
    }
}

impl ToSql for BinaryValue<'_> {
    fn to_sql(
        &self,
        _: &Type,
        out: &mut bytes::BytesMut,
    ) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        out.extend_from_slice(self.0);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}
