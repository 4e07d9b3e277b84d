//! Reads the stamps of relations.

pub(crate) mod excuses;

use holdfast_postgres_layer::catalog::{
    NameStamp, PublicationMark, RelationStamp, RowHashes, SchemaContent, StampContent, from_json,
};
use holdfast_postgres_log::hold::is_narrowed;
use holdfast_postgres_server::layout::{FileNode, Oid};
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use std::collections::BTreeMap;

/// A relation's stamp, and the transaction that last changed its row in `pg_class`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StampedRelation {
    /// The relation's stamp.
    pub(crate) standing: RelationStamp,
    /// The low 32 bits of the transaction id.
    pub(crate) file_node_xid: u32,
    /// Whether that transaction also made the file, by a `TRUNCATE`.
    pub(crate) ends_with_truncation: bool,
    /// Whether any part of the stamp may have changed after the slot was created.
    pub(crate) is_recent: bool,
}

/// The stamps of a database's relations, and the state of its publication.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DatabaseStamps {
    /// The publication, if it exists.
    pub(crate) publication: Option<PublicationMark>,
    /// The tables, by OID.
    pub(crate) relations: BTreeMap<Oid, StampedRelation>,
}

/// Computes the stamps. Each includes a digest of the transactions that wrote the columns' catalog
/// rows, because a column that was added and dropped again leaves no other trace. It also covers
/// the components of their types, because changing an enum label or a composite's attribute changes
/// the binary format without touching the table.
///
/// A key is known by its constraint. Under replica identity `FULL`, or without a publication, the
/// log does not show that it was dropped for a while, and only the names of its columns tell them
/// from the others.
///
/// The slot retains catalog rows from its start, so a row that is not older than its `catalog_xmin`
/// may be newer than the slot. A relation with a row filter or column list (`$NARROWED`)
/// counts as unpublished. Transaction ids that are too old to compare count as new, which only
/// causes an unnecessary full copy.
const STAMPS: &str = "
WITH RECURSIVE part(whole, oid) AS (
    SELECT d.oid, d.typbasetype FROM pg_catalog.pg_type d WHERE d.typtype = 'd'
    UNION ALL
    SELECT a.oid, a.typelem FROM pg_catalog.pg_type a WHERE a.typelem <> 0 AND a.typcategory = 'A'
    UNION ALL
    SELECT r.rngtypid, r.rngsubtype FROM pg_catalog.pg_range r
    UNION ALL
    SELECT r.rngmultitypid, r.rngtypid FROM pg_catalog.pg_range r
    UNION ALL
    SELECT t.oid, a.atttypid FROM pg_catalog.pg_type t JOIN pg_catalog.pg_attribute a ON a.attrelid = t.typrelid
    WHERE t.typtype = 'c' AND a.attnum > 0 AND NOT a.attisdropped AND t.oid >= 16384
), used(relation, oid) AS (
    SELECT a.attrelid, a.atttypid FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_class c ON c.oid = a.attrelid
    WHERE c.relkind = 'r' AND c.relpersistence <> 't' AND c.oid >= 16384 AND a.attnum > 0 AND a.atttypid >= 16384
    UNION
    SELECT u.relation, p.oid FROM used u JOIN part p ON p.whole = u.oid WHERE p.oid >= 16384
), made(relation, name, xid, type) AS (
    SELECT u.relation, 'a' || t.oid || '.' || a.attnum, a.xmin, t.oid
    FROM used u JOIN pg_catalog.pg_type t ON t.oid = u.oid AND t.typtype = 'c'
    JOIN pg_catalog.pg_attribute a ON a.attrelid = t.typrelid AND a.attnum > 0
    UNION ALL
    SELECT u.relation, 't' || t.oid, t.xmin, t.oid
    FROM used u JOIN pg_catalog.pg_type t ON t.oid = u.oid AND t.typtype = 'b' AND t.typcategory <> 'A'
    UNION ALL
    SELECT a.attrelid, 'c' || a.attnum, a.xmin, NULL
    FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_class c ON c.oid = a.attrelid
    WHERE c.relkind = 'r' AND a.attrelid >= 16384 AND a.attnum > 0
), form(relation, digest, age) AS (
    SELECT relation, pg_catalog.encode(pg_catalog.sha256(pg_catalog.string_agg(
               name || ':' || xid::pg_catalog.text, ',' ORDER BY name COLLATE \"C\")::pg_catalog.bytea), 'hex'), min(pg_catalog.age(xid))
    FROM made GROUP BY relation
), labels(relation, labels, age) AS (
    SELECT u.relation, pg_catalog.jsonb_object_agg(e.oid::pg_catalog.text, e.xmin::pg_catalog.text)::pg_catalog.text, min(pg_catalog.age(e.xmin))
    FROM used u JOIN pg_catalog.pg_enum e ON e.enumtypid = u.oid GROUP BY u.relation
), types(relation, types) AS (
    SELECT relation, pg_catalog.jsonb_object_agg(type::pg_catalog.text, digest)::pg_catalog.text
    FROM (SELECT relation, type, pg_catalog.sum(pg_catalog.hashtextextended(name || ':' || xid, 0))::pg_catalog.text
          FROM made WHERE type IS NOT NULL GROUP BY relation, type) AS one(relation, type, digest)
    GROUP BY relation
), keys(relation, key, age) AS (
    SELECT c.oid, pg_catalog.concat_ws(' ', c.relreplident, coalesce(o.oid, i.indexrelid), CASE c.relreplident WHEN 'i' THEN i.xmin END,
           CASE WHEN c.relreplident = 'f' OR $1::pg_catalog.name IS NULL
             THEN (SELECT pg_catalog.string_agg(a.xmin::pg_catalog.text, ' ' ORDER BY a.attnum) FROM pg_catalog.pg_attribute a
                   WHERE a.attrelid = c.oid AND a.attnum = ANY (i.indkey)) END),
         CASE WHEN c.relreplident <> 'd' OR $1 IS NULL THEN pg_catalog.age(i.xmin) END
  FROM pg_catalog.pg_class c
    JOIN pg_catalog.pg_index i ON i.indrelid = c.oid AND CASE c.relreplident WHEN 'i' THEN i.indisreplident ELSE i.indisprimary END
    LEFT JOIN pg_catalog.pg_constraint o ON o.conindid = i.indexrelid AND o.contype IN ('p', 'u')
    WHERE c.oid >= 16384
)
SELECT c.oid,
       CASE WHEN NOT $NARROWED THEN r.oid END,
       coalesce(f.digest, ''), coalesce(l.labels, '{}'), c.xmin::pg_catalog.text::pg_catalog.int8,
       coalesce(least(pg_catalog.age(c.xmin), pg_catalog.age(r.xmin), pg_catalog.age(p.xmin), f.age, l.age, k.age,
                      pg_catalog.age(t.xmin), pg_catalog.age(n.xmin))
                <= pg_catalog.age(s.catalog_xmin), false),
       coalesce(y.types, '{}'), coalesce(k.key, ''),
       t.xmin::pg_catalog.text::pg_catalog.int8, n.xmin::pg_catalog.text::pg_catalog.int8, c.relfilenode, c.reltoastrelid,
       e.relation IS NOT NULL,
       pg_catalog.hashtextextended(ROW(c.relname, c.relnamespace, c.relowner, c.relfilenode, c.relnatts, c.relchecks, c.relhasrules,
         c.relhastriggers, c.relrowsecurity, c.relforcerowsecurity, c.relispartition, c.relacl, c.reloptions)::pg_catalog.text, 0),
       g.attnum, coalesce(e.xid = c.xmin, false)
FROM pg_catalog.pg_class c
LEFT JOIN pg_catalog.pg_type t ON t.oid = c.reltype AND $1 IS NULL AND c.relpersistence = 'p'
LEFT JOIN pg_catalog.pg_namespace n ON n.oid = t.typnamespace
LEFT JOIN (SELECT i.indrelid, x.relfilenode::pg_catalog.int8 - 1, x.xmin FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class x ON x.oid = i.indexrelid
           WHERE i.indrelid >= 16384) AS e(relation, file, xid) ON e.relation = c.oid AND e.file = c.relfilenode::pg_catalog.int8
LEFT JOIN pg_catalog.pg_publication p ON p.pubname = $1
LEFT JOIN pg_catalog.pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid
LEFT JOIN pg_catalog.pg_replication_slots s ON s.slot_name = $2
LEFT JOIN (SELECT attrelid, max(attnum) FROM pg_catalog.pg_attribute WHERE attgenerated <> '' AND NOT attisdropped
           GROUP BY attrelid) AS g(relation, attnum) ON g.relation = c.oid
LEFT JOIN form f ON f.relation = c.oid
LEFT JOIN labels l ON l.relation = c.oid
LEFT JOIN types y ON y.relation = c.oid
LEFT JOIN keys k ON k.relation = c.oid
WHERE c.relkind = 'r' AND c.relpersistence <> 't' AND c.oid >= 16384";

/// Reads the stamps of all tables under the session's snapshot. Without a publication, they are for
/// `test_decoding`.
///
/// # Errors
/// A query fails.
pub(crate) async fn read(
    session: &Session,
    publication: Option<&str>,
    slot: &str,
) -> Result<DatabaseStamps, Fault> {
    let publication_mark = match publication {
        Some(name) => self::publication(session, name).await?,
        None => None,
    };
    let sql = STAMPS.replace("$NARROWED", is_narrowed(session));
    let rows = session.query(&sql, &[&publication, &slot]).await?;
    let contents = read_contents(session).await?;
    let seen = |row: &tokio_postgres::Row| {
        let seen = StampedRelation {
            standing: RelationStamp {
                membership: row.get::<_, Option<u32>>(1).map(Oid),
                columns: row.get(2),
                labels: from_json(row.get::<_, &str>(3).as_bytes())?,
                types: from_json(row.get::<_, &str>(6).as_bytes())?,
                key: row.get(7),
                last_generated: row.get(14),
                lag: None,
                content: contents.get(&Oid(row.get(0))).copied(),
                named: row.get::<_, Option<i64>>(8).map(|name_xid| NameStamp {
                    name_xid: xid_of(name_xid),
                    schema_xid: row.get::<_, Option<i64>>(9).map_or(0, xid_of),
                    class_xid: xid_of(row.get(4)),
                    class: row.get(13),
                    file: FileNode(row.get(10)),
                    toast: Oid(row.get(11)),
                    is_emptied: row.get(12),
                }),
            },
            file_node_xid: xid_of(row.get(4)),
            ends_with_truncation: row.get(15),
            is_recent: row.get(5),
        };
        Ok((Oid(row.get(0)), seen))
    };
    Ok(DatabaseStamps {
        publication: publication_mark,
        relations: rows.iter().map(seen).collect::<Result<_, Fault>>()?,
    })
}

async fn read_contents(session: &Session) -> Result<BTreeMap<Oid, StampContent>, Fault> {
    let rows = session
        .query(include_str!("stamps/contents.sql"), &[])
        .await?;
    let contents = rows.iter().map(|row| {
        let read_hashes = |meaning: &str, settings: &str| RowHashes {
            meaning: row.get(meaning),
            settings: row.get(settings),
        };
        let content = StampContent {
            columns: read_hashes("columns_meaning", "columns_settings"),
            row_type: read_hashes("type_meaning", "type_settings"),
            schema: SchemaContent {
                row: read_hashes("schema_meaning", "schema_settings"),
                grant_xid: row.get::<_, Option<i64>>("grant_xid").map(xid_of),
            },
        };
        (Oid(row.get("oid")), content)
    });
    Ok(contents.collect())
}

/// Reads a publication's mark, if it exists.
///
/// # Errors
/// The query fails.
pub(crate) async fn publication(
    session: &Session,
    name: &str,
) -> Result<Option<PublicationMark>, Fault> {
    let rows = session
        .query(
            "SELECT oid, xmin::pg_catalog.text::pg_catalog.int8 FROM pg_catalog.pg_publication WHERE pubname = $1",
            &[&name],
        )
        .await?;
    Ok(rows.first().map(|row| PublicationMark {
        oid: Oid(row.get(0)),
        xid: xid_of(row.get(1)),
    }))
}

fn xid_of(wide: i64) -> u32 {
    u32::try_from(wide).unwrap_or_default()
}

/// The kinds of catalog rows that changed in a database since a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CatalogChanges {
    /// Whether schemas changed, so that a table may be found under another's name.
    pub(crate) are_schemas: bool,
    /// Whether relations, columns or enum labels changed.
    are_relations: bool,
}

impl CatalogChanges {
    pub(crate) fn is_empty(self) -> bool {
        !self.are_schemas && !self.are_relations
    }
}

/// Checks whether a transaction that is not older than `oldest`, a 32-bit id, wrote catalog rows
/// that affect how rows are read. This is far cheaper than [`read`]. Ids that are too old to
/// compare count as new.
///
/// # Errors
/// The query fails.
pub(crate) async fn changed_since(session: &Session, oldest: u32) -> Result<CatalogChanges, Fault> {
    const CHANGES: &str = "
WITH since(age) AS (SELECT pg_catalog.age($1::pg_catalog.text::pg_catalog.xid))
SELECT EXISTS (SELECT FROM pg_catalog.pg_namespace n, since WHERE pg_catalog.age(n.xmin) <= since.age AND n.nspname !~ '^pg_(toast_)?temp_'),
       EXISTS (SELECT FROM pg_catalog.pg_class c, since WHERE pg_catalog.age(c.xmin) <= since.age AND c.relpersistence <> 't')
       OR EXISTS (SELECT FROM pg_catalog.pg_attribute a, since WHERE pg_catalog.age(a.xmin) <= since.age AND a.attnum > 0)
       OR EXISTS (SELECT FROM pg_catalog.pg_enum e, since WHERE pg_catalog.age(e.xmin) <= since.age)";
    let row = session.query_one(CHANGES, &[&oldest.to_string()]).await?;
    Ok(CatalogChanges {
        are_schemas: row.get(0),
        are_relations: row.get(1),
    })
}

/// Whether no row of `pg_class` has changed since a slot's window began.
///
/// # Errors
/// The query fails.
pub(crate) async fn is_older_than_slot(session: &Session, slot: &str) -> Result<bool, Fault> {
    let rows = session
        .query(
            "SELECT NOT EXISTS (SELECT FROM pg_catalog.pg_class c
                WHERE c.relpersistence <> 't' AND pg_catalog.age(c.xmin) <= pg_catalog.age(s.catalog_xmin))
             FROM pg_catalog.pg_replication_slots s WHERE s.slot_name = $1",
            &[&slot],
        )
        .await?;
    Ok(rows
        .first()
        .is_some_and(|row| row.get::<_, Option<bool>>(0) == Some(true)))
}
