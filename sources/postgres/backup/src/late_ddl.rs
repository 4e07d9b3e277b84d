//! Detects DDL that commits after a snapshot and still shows in what is read under it.
//!
//! The server prints definitions, enum labels, composite values and `reg…` values from its current
//! catalogs, whatever the snapshot. Table locks do not prevent such DDL. So each check compares the
//! catalogs in the snapshot with the current ones, after the read that it protects. A difference is
//! `HistoryGone`, and the work is repeated under a newer snapshot.

use futures::try_join;
use holdfast_postgres_log::snapshot::oldest_running;
use holdfast_postgres_server::layout::{FIRST_USER_OID, Layout};
use holdfast_postgres_server::session::Session;
use holdfast_types::{ErrorCode, Fault};
use std::collections::{BTreeMap, BTreeSet};

/// Returns a hash of what other definitions print of each object: mostly its name. The server also
/// prints triggers and parts of functions from the current catalogs.
///
/// Only recently changed rows are returned. In the snapshot those have an `xmax`, and now they have
/// an `xmin` that is not older than `$1`. Roles have no such columns, so all are returned.
const NAMES: &str = include_str!("late_ddl/names.sql");

/// Follows the types in `$1` to their components. Returns a mark for each enum label and composite
/// type, which any change to it alters, and whether any value is the name of an object.
const TYPES: &str = include_str!("late_ddl/types.sql");

/// An object's catalog, OID and column number, and the OID of an enum label.
type ObjectAddress = (u32, u32, i32, u32);

/// Checks that no object in the snapshot of `then` has another name now. `now` must be outside a
/// transaction.
///
/// # Errors
/// `HistoryGone` if an object was renamed, or any server error.
pub(crate) async fn check_names(then: &Session, now: &Session) -> Result<(), Fault> {
    let (oldest, next) = try_join!(oldest_running(then), next_transaction(now))?;
    // No transaction has ended since the snapshot.
    if oldest == next {
        return Ok(());
    }
    let (old, new) = try_join!(names(then, oldest), names(now, oldest))?;
    let mut renamed = old
        .iter()
        .filter(|(object, name)| new.get(*object).is_some_and(|new_name| new_name != *name));
    let Some(((class, oid, part, _), _)) = renamed.next() else {
        return Ok(());
    };
    if *part > 0
        && let Some(column) = name_dropped_column(then, now, *oid, *part).await
    {
        return Err(describe_late(&format!("{column} was dropped")));
    }
    // This fails for a name that is not valid text.
    let described = "SELECT pg_catalog.pg_describe_object($1, $2, $3)";
    let described = now.query_one(described, &[class, oid, part]).await.ok();
    let object = described.and_then(|row| row.get::<_, Option<String>>(0));
    Err(altered(object.as_deref().unwrap_or("an object")))
}

/// Describes a column by its name in the snapshot, if it was dropped since. The server has given it a
/// placeholder for a name then.
async fn name_dropped_column(
    then: &Session,
    now: &Session,
    table: u32,
    number: i32,
) -> Option<String> {
    const COLUMN: &str = "SELECT attisdropped, pg_catalog.format('column %I of table %s', attname, attrelid::pg_catalog.regclass)
        FROM pg_catalog.pg_attribute WHERE attrelid = $1 AND attnum = $2::pg_catalog.int4";
    let is_dropped = format!("SELECT attisdropped FROM ({COLUMN}) AS named");
    if !now
        .query_one(&is_dropped, &[&table, &number])
        .await
        .ok()?
        .get::<_, bool>(0)
    {
        return None;
    }
    // This fails for a name that is not valid text.
    let named = then.query_one(COLUMN, &[&table, &number]).await;
    Some(named.map_or("a column".to_owned(), |row| row.get(1)))
}

/// Returns the low 32 bits of the first transaction id after all that have ended.
async fn next_transaction(session: &Session) -> Result<u32, Fault> {
    const NEXT: &str = "SELECT pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())::pg_catalog.text::pg_catalog.int8 & 4294967295";
    let row = session.query_one(NEXT, &[]).await?;
    Ok(u32::try_from(row.get::<_, i64>(0)).unwrap_or_default())
}

async fn names(session: &Session, oldest: u32) -> Result<BTreeMap<ObjectAddress, i64>, Fault> {
    let rows = session.query(NAMES, &[&oldest.to_string()]).await?;
    let entry = |row: &tokio_postgres::Row| {
        let address = (
            row.get("class"),
            row.get("object"),
            row.get("part"),
            row.get("label"),
        );
        (address, row.get("hash"))
    };
    Ok(rows.iter().map(entry).collect())
}

/// The state of the types that the columns of some relations use.
#[derive(Debug, Default)]
pub(crate) struct ColumnTypes {
    oids: Vec<u32>,
    marks: BTreeSet<String>,
    /// Whether values can be names of objects, so that a read also needs [`check_names`].
    pub(crate) has_names: bool,
}

impl ColumnTypes {
    /// Reads the types under the snapshot of `then`.
    ///
    /// # Errors
    /// The query fails.
    pub(crate) async fn of<'a>(
        then: &Session,
        layouts: impl IntoIterator<Item = &'a Layout>,
    ) -> Result<Self, Fault> {
        let columns = layouts.into_iter().flat_map(|layout| &layout.columns);
        let columns = columns.filter(|column| column.as_text || column.type_oid >= FIRST_USER_OID);
        let oids: BTreeSet<u32> = columns.map(|column| column.type_oid.0).collect();
        Self::read(then, oids.into_iter().collect()).await
    }

    async fn read(session: &Session, oids: Vec<u32>) -> Result<Self, Fault> {
        if oids.is_empty() {
            return Ok(Self::default());
        }
        let row = session.query_one(TYPES, &[&oids]).await?;
        Ok(Self {
            oids,
            marks: row.get::<_, Vec<String>>("marks").into_iter().collect(),
            has_names: row.get("has_names"),
        })
    }

    /// Checks that the types are unchanged, apart from new enum labels. `now` must be outside a
    /// transaction.
    ///
    /// # Errors
    /// `HistoryGone` if a type was altered, or any server error.
    pub(crate) async fn check(&self, now: &Session) -> Result<(), Fault> {
        if self.marks.is_empty() {
            return Ok(());
        }
        let current = Self::read(now, self.oids.clone()).await?;
        if self.marks.is_subset(&current.marks) {
            Ok(())
        } else {
            Err(altered("the type of a column"))
        }
    }
}

fn altered(object: &str) -> Fault {
    describe_late(&format!("{object} was altered"))
}

fn describe_late(change: &str) -> Fault {
    Fault::new(
        ErrorCode::HistoryGone,
        format!("{change} after the snapshot was taken"),
    )
    .hint("the final step is retried with a newer snapshot")
}
