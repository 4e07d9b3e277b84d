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
const STAMPS: &str = include_str!("stamps/stamps.sql");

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
                membership: row.get::<_, Option<u32>>("membership").map(Oid),
                columns: row.get("columns"),
                labels: from_json(row.get::<_, &str>("labels").as_bytes())?,
                types: from_json(row.get::<_, &str>("types").as_bytes())?,
                key: row.get("key"),
                last_generated: row.get("last_generated"),
                lag: None,
                content: contents.get(&Oid(row.get("oid"))).copied(),
                named: row
                    .get::<_, Option<i64>>("name_xid")
                    .map(|name_xid| NameStamp {
                        name_xid: xid_of(name_xid),
                        schema_xid: row.get::<_, Option<i64>>("schema_xid").map_or(0, xid_of),
                        class_xid: xid_of(row.get("class_xid")),
                        class: row.get("class_hash"),
                        file: FileNode(row.get("file")),
                        toast: Oid(row.get("toast")),
                        is_emptied: row.get("is_emptied"),
                    }),
            },
            file_node_xid: xid_of(row.get("class_xid")),
            ends_with_truncation: row.get("ends_with_truncation"),
            is_recent: row.get("is_recent"),
        };
        Ok((Oid(row.get("oid")), seen))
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
    const CHANGES: &str = include_str!("stamps/changes.sql");
    let row = session.query_one(CHANGES, &[&oldest.to_string()]).await?;
    Ok(CatalogChanges {
        are_schemas: row.get("are_schemas"),
        are_relations: row.get("are_relations"),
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
