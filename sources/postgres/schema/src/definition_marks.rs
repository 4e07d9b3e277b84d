//! Detects whether an object's definition changed between the ends of two layers, from the
//! transactions that wrote its system catalog rows.
//!
//! The change log does not contain DDL. An object that was altered and then altered back has the
//! same text, but other transactions wrote its rows.

use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_types::{Fault, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use crate::OWN_PUBLICATIONS;

/// The state of a database's definitions in the final snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinitionState {
    /// A time, by the server's clock, before which everything in the final snapshot was committed.
    pub taken_at: Timestamp,
    /// The transactions that are visible in the final snapshot. If this is equal for two layers,
    /// nothing was committed anywhere on the server in between.
    pub snapshot: String,
    /// The objects, each including its parts. A table includes its columns, indexes, constraints,
    /// triggers, rules, policies and sequences.
    pub objects: BTreeMap<ObjectKey, DefinitionMark>,
    /// The relations among them that the backup excludes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub excluded: BTreeSet<ObjectKey>,
}

/// Identifies a database object by its system catalog and OID, as in `1259.16384`. All built-in
/// objects share the key `0.0`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ObjectKey(String);

impl ObjectKey {
    /// Builds the key for a row of a system catalog.
    #[must_use]
    pub fn new(catalog: Oid, row: Oid) -> Self {
        Self(format!("{catalog}.{row}"))
    }

    /// Returns the system catalog and the row.
    #[must_use]
    pub fn parts(&self) -> Option<(Oid, Oid)> {
        let (catalog, row) = self.0.split_once('.')?;
        Some((Oid(catalog.parse().ok()?), Oid(row.parse().ok()?)))
    }

    /// Returns whether it stands for the database's own settings and comment.
    #[must_use]
    pub fn is_database(&self) -> bool {
        self.0.starts_with("1262.")
    }

    /// Describes an object that pg_dump does not name.
    #[must_use]
    pub fn describe(&self) -> &'static str {
        match self.0.split_once('.') {
            Some(("0", _)) => "built-in PostgreSQL objects",
            Some(("1262", _)) => "database settings",
            Some(("6100", _)) => "subscriptions",
            _ => "an unnamed object",
        }
    }
}

/// Hashes of an object's rows in the system catalogs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinitionMark(
    /// A hash of the transactions that wrote the rows. For `pg_class` it hashes the content
    /// instead, without the fields that `VACUUM` or a new file change.
    i64,
    /// A hash of the transactions that wrote the rows of `pg_class`. It omits materialised views,
    /// because `REFRESH CONCURRENTLY` writes their row and keeps their file.
    i64,
    /// A hash of the filenodes in those rows.
    i64,
);

impl DefinitionMark {
    /// Whether a relation or one of its indexes got a new file since `then`.
    pub fn has_new_file(self, then: Self) -> bool {
        self.2 != then.2
    }

    /// Whether the definition was unchanged throughout. `TRUNCATE`, `REFRESH` and `REINDEX` also
    /// write `pg_class` rows, but change only the file.
    pub fn is_same(self, then: Self) -> bool {
        self.0 == then.0 && (self.1 == then.1 || self.has_new_file(then))
    }
}

impl DefinitionState {
    /// Returns the objects that were created, altered or dropped since `then`, except those that
    /// neither state backs up.
    #[must_use]
    pub fn changed_since(&self, then: &Self) -> BTreeSet<ObjectKey> {
        let keys = self.objects.keys().chain(then.objects.keys());
        let is_changed = |key: &&ObjectKey| match (self.objects.get(*key), then.objects.get(*key)) {
            (Some(now), Some(then)) => !now.is_same(*then),
            _ => true,
        };
        let keys = keys.filter(|key| self.backs_up(key) || then.backs_up(key));
        keys.filter(is_changed).cloned().collect()
    }

    fn backs_up(&self, key: &ObjectKey) -> bool {
        self.objects.contains_key(key) && !self.excluded.contains(key)
    }
}

/// The catalogs of standalone objects: the name and a row filter.
const OBJECTS: [(&str, &str); 22] = [
    (
        "pg_type",
        "x.typrelid = 0 AND NOT EXISTS (SELECT FROM pg_catalog.pg_type e WHERE e.typarray = x.oid)
         AND x.typnamespace NOT IN (SELECT oid FROM passing)",
    ),
    ("pg_proc", "x.pronamespace NOT IN (SELECT oid FROM passing)"),
    ("pg_namespace", "x.oid NOT IN (SELECT oid FROM passing)"),
    ("pg_publication", "NOT starts_with(x.pubname, '{own}')"),
    ("pg_extension", "true"),
    ("pg_collation", "true"),
    ("pg_conversion", "true"),
    ("pg_operator", "true"),
    ("pg_opclass", "true"),
    ("pg_opfamily", "true"),
    ("pg_am", "true"),
    ("pg_cast", "true"),
    ("pg_language", "true"),
    ("pg_transform", "true"),
    ("pg_ts_config", "true"),
    ("pg_ts_dict", "true"),
    ("pg_ts_parser", "true"),
    ("pg_ts_template", "true"),
    ("pg_foreign_data_wrapper", "true"),
    ("pg_foreign_server", "true"),
    ("pg_event_trigger", "true"),
    ("pg_default_acl", "true"),
];

/// The catalogs whose rows belong to a relation: the name, the column that refers to the relation,
/// an expression that identifies a row, and a row filter.
const OF_RELATIONS: [(&str, &str, &str, &str); 13] = [
    ("pg_attribute", "attrelid", "x.attnum", "x.attnum > 0"),
    ("pg_attrdef", "adrelid", "x.oid", "true"),
    ("pg_constraint", "conrelid", "x.oid", "true"),
    ("pg_trigger", "tgrelid", "x.oid", "NOT x.tgisinternal"),
    ("pg_rewrite", "ev_class", "x.oid", "true"),
    ("pg_policy", "polrelid", "x.oid", "true"),
    ("pg_inherits", "inhrelid", "x.inhparent", "true"),
    ("pg_partitioned_table", "partrelid", "0", "true"),
    ("pg_statistic_ext", "stxrelid", "x.oid", "true"),
    ("pg_sequence", "seqrelid", "x.seqrelid", "true"),
    ("pg_foreign_table", "ftrelid", "0", "true"),
    ("pg_index", "indexrelid", "x.indexrelid", "true"),
    ("pg_type", "typrelid", "x.oid", "true"),
];

/// The catalogs whose rows belong to an object in another catalog: the name, that catalog, the
/// column that refers to the object, and an expression that identifies a row.
const OF_OBJECTS: [(&str, &str, &str, &str); 8] = [
    ("pg_enum", "pg_type", "enumtypid", "x.oid"),
    ("pg_range", "pg_type", "rngtypid", "0"),
    ("pg_constraint", "pg_type", "contypid", "x.oid"),
    ("pg_aggregate", "pg_proc", "aggfnoid", "0"),
    ("pg_amop", "pg_opfamily", "amopfamily", "x.oid"),
    ("pg_amproc", "pg_opfamily", "amprocfamily", "x.oid"),
    (
        "pg_ts_config_map",
        "pg_ts_config",
        "mapcfg",
        "x.maptokentype || '.' || x.mapseqno",
    ),
    ("pg_publication_rel", "pg_publication", "prpubid", "x.oid"),
];

/// The result columns that form an object's mark.
const MARK: &str =
    "bit_xor(p.mark) AS mark, bit_xor(p.version) AS version, bit_xor(p.file) AS file";

/// The result column that lists the writers of an object's rows, from the transaction `$1` on.
const WRITERS: &str = "array_agg(DISTINCT p.writer::text::int8)
    FILTER (WHERE pg_catalog.age(p.writer) BETWEEN 0 AND pg_catalog.age($1::text::xid)) AS writers";

/// The first `PostgreSQL` version that can publish whole schemas.
const PUBLISHES_SCHEMAS: u32 = 15;

/// Builds a query with one row for each object: its key, and the aggregates in `result` over its catalog rows.
fn statement(major: u32, result: &str) -> String {
    format!(
        include_str!("definition_marks/marks.sql"),
        regular_parts = select_regular_parts(major),
        result = result
    )
}

/// Builds a `UNION ALL` branch for each catalog whose rows are simply hashed by the transaction that wrote them.
fn select_regular_parts(major: u32) -> String {
    let mut sql = String::new();
    let mut add = |catalog: &str, home: &str, name: &str, which: &str, from: &str, rows: &str| {
        // Writing to a string cannot fail.
        let _ = write!(
            sql,
            "
    UNION ALL
    SELECT {catalog}, {home}, hashtextextended('{name} ' || {which} || ' ' || x.xmin, 0), 0, 0, x.xmin
    FROM pg_catalog.{name} x {from} WHERE {rows}"
        );
    };
    let of = |catalog: &str| format!("'pg_catalog.{catalog}'::pg_catalog.regclass");
    for (name, rows) in OBJECTS {
        let rows = rows.replace("{own}", OWN_PUBLICATIONS);
        add(&of(name), "x.oid", name, "x.oid", "", &rows);
    }
    for (name, column, which, rows) in OF_RELATIONS {
        let from = format!("JOIN relation r ON r.oid = x.{column}");
        add("r.catalog", "r.home", name, which, &from, rows);
    }
    let ours = format!(
        "x.{{}} NOT IN (SELECT p.oid FROM pg_catalog.pg_publication p WHERE starts_with(p.pubname, '{OWN_PUBLICATIONS}'))"
    );
    for (name, catalog, column, which) in OF_OBJECTS {
        let rows = match catalog {
            "pg_publication" => ours.replace("{}", column),
            _ => format!("x.{column} <> 0"),
        };
        add(&of(catalog), &format!("x.{column}"), name, which, "", &rows);
    }
    if major >= PUBLISHES_SCHEMAS {
        let rows = ours.replace("{}", "pnpubid");
        let catalog = of("pg_publication");
        add(
            &catalog,
            "x.pnpubid",
            "pg_publication_namespace",
            "x.oid",
            "",
            &rows,
        );
    }
    // Comments and security labels. Those on a relation or its columns belong to the relation. A
    // hold may temporarily comment its own publication, so that is excluded.
    let from = "LEFT JOIN relation r ON r.oid = x.objoid AND x.classoid = 'pg_catalog.pg_class'::pg_catalog.regclass";
    let rows = format!(
        "(r.oid IS NOT NULL OR x.classoid <> 'pg_catalog.pg_class'::pg_catalog.regclass)
      AND (x.classoid <> 'pg_catalog.pg_publication'::pg_catalog.regclass OR {})",
        ours.replace("{}", "objoid")
    );
    let catalog = "coalesce(r.catalog, x.classoid)";
    let home = "coalesce(r.home, x.objoid)";
    for (name, which) in [
        ("pg_description", "x.objoid || '.' || x.objsubid"),
        ("pg_seclabel", "x.objoid || '.' || x.objsubid || x.provider"),
    ] {
        add(catalog, home, name, which, from, &rows);
    }
    sql
}

/// Reads the marks of all objects under the session's snapshot.
///
/// # Errors
/// The query fails.
pub async fn read(session: &Session) -> Result<BTreeMap<ObjectKey, DefinitionMark>, Fault> {
    let rows = session
        .query(&statement(session.info().major(), MARK), &[])
        .await?;
    let object = |row: &tokio_postgres::Row| {
        (
            ObjectKey::new(Oid(row.get("catalog")), Oid(row.get("object"))),
            DefinitionMark(row.get("mark"), row.get("version"), row.get("file")),
        )
    };
    Ok(rows.iter().map(object).collect())
}

/// Reads, for each object, the transactions from `oldest` on that wrote its rows last. A subtransaction
/// has a number of its own, and a deleted row leaves no trace.
///
/// # Errors
/// The query fails.
pub async fn read_writers(
    session: &Session,
    oldest: u32,
) -> Result<BTreeMap<ObjectKey, BTreeSet<u32>>, Fault> {
    let sql = statement(session.info().major(), WRITERS);
    let mut writers = BTreeMap::new();
    for row in session.query(&sql, &[&oldest.to_string()]).await? {
        let Some(numbers) = row.get::<_, Option<Vec<i64>>>("writers") else {
            continue;
        };
        let numbers = numbers.into_iter().filter_map(|xid| xid.try_into().ok());
        let key = ObjectKey::new(Oid(row.get("catalog")), Oid(row.get("object")));
        writers.insert(key, numbers.collect());
    }
    Ok(writers)
}

/// The catalogs that the marks read beside those in the tables above.
const OTHER_CATALOGS: [&str; 7] = [
    "pg_class",
    "pg_depend",
    "pg_description",
    "pg_seclabel",
    "pg_database",
    "pg_db_role_setting",
    "pg_shdescription",
];

/// Returns the condition that a catalog's row is not about a temporary table, which no backup has.
fn select_lasting(catalog: &str) -> String {
    let is_lasting = |column: &str| format!("{column} NOT IN (SELECT oid FROM temporary)");
    match catalog {
        "pg_namespace" => "nspname !~ '^pg_(toast_)?temp_'".to_owned(),
        "pg_class" => is_lasting("oid"),
        // A table's array type has no `typrelid`.
        "pg_type" => "typnamespace NOT IN (SELECT relnamespace FROM temporary)".to_owned(),
        // Any other dependency changes only with its object's own row.
        "pg_depend" => format!(
            "deptype IN ('e', 'x') OR classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND {}",
            is_lasting("objid")
        ),
        _ => match OF_RELATIONS.iter().find(|(name, ..)| *name == catalog) {
            Some((_, column, ..)) => is_lasting(column),
            None => "true".to_owned(),
        },
    }
}

/// Returns a digest of all catalog rows that the marks depend on, and of the rows of Holdfast's own
/// publications. If the digest is unchanged, the marks are unchanged. The query needs no joins, so
/// it is much cheaper than [`read`].
///
/// # Errors
/// The query fails.
pub async fn digest(session: &Session) -> Result<String, Fault> {
    let mut names = BTreeSet::from(OTHER_CATALOGS);
    names.extend(OBJECTS.map(|(name, ..)| name));
    names.extend(OF_RELATIONS.map(|(name, ..)| name));
    names.extend(OF_OBJECTS.map(|(name, ..)| name));
    if session.info().major() >= PUBLISHES_SCHEMAS {
        names.insert("pg_publication_namespace");
    }
    let hash_writers = |name| {
        format!(
            ",\n(SELECT pg_catalog.hash_array_extended(pg_catalog.array_agg(xmin), 0) FROM pg_catalog.{name} WHERE {})",
            select_lasting(name)
        )
    };
    let sql = format!(
        include_str!("definition_marks/digest.sql"),
        catalogs = names.into_iter().map(hash_writers).collect::<String>()
    );
    Ok(session.query_one(&sql, &[]).await?.get(0))
}

/// Returns the session's snapshot as text.
///
/// # Errors
/// The query fails.
pub async fn snapshot(session: &Session) -> Result<String, Fault> {
    let row = session
        .query_one("SELECT pg_catalog.pg_current_snapshot()::text", &[])
        .await?;
    Ok(row.get(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(objects: &[(u32, [i64; 3])]) -> DefinitionState {
        let object = |(row, [mark, version, file]): &(u32, [i64; 3])| {
            let key = ObjectKey::new(Oid(1259), Oid(*row));
            (key, DefinitionMark(*mark, *version, *file))
        };
        DefinitionState {
            taken_at: Timestamp::default(),
            snapshot: String::new(),
            objects: objects.iter().map(object).collect(),
            excluded: BTreeSet::new(),
        }
    }

    #[test]
    fn an_object_stood_still_if_nothing_but_its_file_changed() {
        let then = state(&[
            (1, [1, 1, 1]),
            (2, [2, 2, 2]),
            (3, [3, 3, 3]),
            (4, [4, 4, 4]),
            (5, [5, 5, 5]),
        ]);
        let now = state(&[
            (1, [1, 1, 1]),
            // Truncated.
            (2, [2, 9, 9]),
            // Altered, and altered back.
            (3, [3, 9, 3]),
            (4, [9, 9, 9]),
            (6, [6, 6, 6]),
        ]);
        let key = |row| ObjectKey::new(Oid(1259), Oid(row));
        assert_eq!(now.changed_since(&then), [3, 4, 5, 6].map(key).into());
        assert!(now.changed_since(&now).is_empty());
    }

    #[test]
    fn an_object_that_neither_state_backs_up_may_change() {
        let key = |row| ObjectKey::new(Oid(1259), Oid(row));
        let mut then = state(&[(1, [1; 3]), (2, [2; 3]), (4, [4; 3]), (5, [5; 3])]);
        let mut now = state(&[(1, [9; 3]), (3, [3; 3]), (4, [9; 3]), (5, [9; 3])]);
        // The last two were renamed into and out of the exclusion.
        then.excluded = [1, 2, 5].map(key).into();
        now.excluded = [1, 3, 4].map(key).into();
        assert_eq!(now.changed_since(&then), [4, 5].map(key).into());
    }
}
