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
const NAMES: &str = "
SELECT class, object, part, label, pg_catalog.hashtextextended(printed, 0) FROM (
    SELECT tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, oid, ROW(nspname)::pg_catalog.text FROM pg_catalog.pg_namespace
    UNION ALL
    SELECT tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, relnamespace, ROW(relname, relnamespace)::pg_catalog.text FROM pg_catalog.pg_class
    UNION ALL
    SELECT 'pg_catalog.pg_class'::pg_catalog.regclass::pg_catalog.oid, attrelid, attnum::pg_catalog.int4, 0::pg_catalog.oid, xmin, xmax,
           (SELECT relnamespace FROM pg_catalog.pg_class WHERE oid = attrelid), ROW(attname)::pg_catalog.text FROM pg_catalog.pg_attribute WHERE attnum > 0
    UNION ALL
    SELECT tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, typnamespace, ROW(typname, typnamespace)::pg_catalog.text FROM pg_catalog.pg_type
    UNION ALL
    SELECT 'pg_catalog.pg_type'::pg_catalog.regclass::pg_catalog.oid, enumtypid, 0, oid, xmin, xmax, 0::pg_catalog.oid, ROW(enumlabel)::pg_catalog.text FROM pg_catalog.pg_enum
    UNION ALL
    SELECT tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, pronamespace,
           ROW(proname, pronamespace, proargnames, proargdefaults, prosqlbody)::pg_catalog.text FROM pg_catalog.pg_proc
    UNION ALL
    SELECT tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, 0::pg_catalog.oid,
           ROW(tgname, tgfoid, tgtype, tgattr, tgargs, tgqual, tgoldtable, tgnewtable)::pg_catalog.text FROM pg_catalog.pg_trigger WHERE NOT tgisinternal
    UNION ALL
    SELECT tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, collnamespace, ROW(collname, collnamespace)::pg_catalog.text FROM pg_catalog.pg_collation
    UNION ALL
    SELECT tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, oprnamespace, ROW(oprnamespace)::pg_catalog.text FROM pg_catalog.pg_operator
    UNION ALL
    SELECT tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, opcnamespace, ROW(opcname, opcnamespace)::pg_catalog.text FROM pg_catalog.pg_opclass
    UNION ALL
    SELECT tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, stxnamespace, ROW(stxname, stxnamespace)::pg_catalog.text FROM pg_catalog.pg_statistic_ext
    UNION ALL
    SELECT tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, cfgnamespace, ROW(cfgname, cfgnamespace)::pg_catalog.text FROM pg_catalog.pg_ts_config
    UNION ALL
    SELECT tableoid, oid, 0, 0::pg_catalog.oid, xmin, xmax, dictnamespace, ROW(dictname, dictnamespace)::pg_catalog.text FROM pg_catalog.pg_ts_dict
) AS named(class, object, part, label, written, removed, schema, printed)
WHERE (removed <> 0 OR pg_catalog.age(written) <= pg_catalog.age($1::pg_catalog.text::pg_catalog.xid))
  AND schema <> 'pg_toast'::pg_catalog.regnamespace AND NOT pg_catalog.pg_is_other_temp_schema(schema)
UNION ALL
SELECT 'pg_catalog.pg_authid'::pg_catalog.regclass::pg_catalog.oid, oid, 0, 0::pg_catalog.oid, pg_catalog.hashtextextended(rolname::pg_catalog.text, 0) FROM pg_catalog.pg_roles";

/// Follows the types in `$1` to their components. Returns a mark for each enum label and composite
/// type, which any change to it alters, and whether any value is the name of an object.
const TYPES: &str = "
WITH RECURSIVE used(oid) AS (
    SELECT pg_catalog.unnest($1::pg_catalog.oid[])
    UNION
    SELECT part.oid FROM used u JOIN pg_catalog.pg_type t ON t.oid = u.oid, LATERAL (
        VALUES (t.typbasetype), (t.typelem)
        UNION ALL SELECT rngsubtype FROM pg_catalog.pg_range WHERE t.oid IN (rngtypid, rngmultitypid)
        UNION ALL SELECT atttypid FROM pg_catalog.pg_attribute WHERE attrelid = t.typrelid AND attnum > 0
    ) AS part(oid)
)
SELECT ARRAY(
           SELECT e.oid || ':' || e.xmin FROM used u JOIN pg_catalog.pg_enum e ON e.enumtypid = u.oid
           UNION ALL
           SELECT t.oid || ':' || pg_catalog.string_agg(a.xmin::pg_catalog.text, ',' ORDER BY a.attnum)
           FROM used u JOIN pg_catalog.pg_type t ON t.oid = u.oid
           JOIN pg_catalog.pg_attribute a ON a.attrelid = t.typrelid AND a.attnum > 0 GROUP BY t.oid),
       EXISTS (SELECT FROM used u JOIN pg_catalog.pg_type t ON t.oid = u.oid
               WHERE t.typnamespace = 'pg_catalog'::pg_catalog.regnamespace AND t.typname ~ '^(reg|aclitem)')";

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
    let entry =
        |row: &tokio_postgres::Row| ((row.get(0), row.get(1), row.get(2), row.get(3)), row.get(4));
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
            marks: row.get::<_, Vec<String>>(0).into_iter().collect(),
            has_names: row.get(1),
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
