//! The descriptions of a point's large objects. Their pages are scanned like a table.

use holdfast_postgres_layer::catalog::{LargeObjectParts, RelationStamp, to_json};
use holdfast_postgres_layer::point::PG_LARGEOBJECT;
use holdfast_postgres_schema::large_objects::{self, LISTED_AT_ONCE};
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::{Column, FileNode, Handling, Layout, Oid, WholeReason};
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;

use super::definitions::{CatalogDigest, PointDefinitions};
use super::meter::{Meter, SharedObject};
use super::table_reads::{ScanTraits, TableToScan};

/// The name and the type of each column of `pg_largeobject`.
const COLUMNS: [(&str, &str, u32); 3] = [
    ("loid", "oid", 26),
    ("pageno", "integer", 23),
    ("data", "bytea", 17),
];

/// Hashes the list of large objects. The result is null if there are no large objects.
const DIGEST: &str = "SELECT sum(pg_catalog.hashtextextended(ROW(oid, xmin)::text, 0))::text
FROM pg_catalog.pg_largeobject_metadata";

/// Describes `pg_largeobject` as a table, if the role may read it.
pub(super) async fn find_pages(session: &Session) -> Result<Option<TableToScan>, Fault> {
    if !large_objects::can_read_pages(session).await? {
        return Ok(None);
    }
    let file = "SELECT relfilenode FROM pg_catalog.pg_class WHERE oid = $1";
    let file = session.query_one(file, &[&PG_LARGEOBJECT.0]).await?;
    let columns = (1..)
        .zip(COLUMNS)
        .map(|(attnum, (name, type_name, oid))| Column {
            attnum,
            name: name.to_owned(),
            type_oid: Oid(oid),
            typmod: -1,
            type_name: type_name.to_owned(),
            collation: None,
            not_null: true,
            as_text: false,
        });
    Ok(Some(TableToScan {
        layout: Layout {
            oid: PG_LARGEOBJECT,
            schema: "pg_catalog".to_owned(),
            name: "pg_largeobject".to_owned(),
            file_node: FileNode(file.get(0)),
            columns: columns.collect(),
            key: Vec::new(),
            generated: Vec::new(),
            filter: None,
            handling: Handling::Whole(WholeReason::NoKey),
        },
        stamp: RelationStamp::default(),
        traits: ScanTraits::default(),
        advice: "large objects are not in the change log; store them as bytea".to_owned(),
    }))
}

/// The stored descriptions.
#[derive(Default)]
pub(super) struct LargeObjectList {
    /// The digests of the objects and of the other catalogs when they were listed, and the result.
    listed: Option<(String, CatalogDigest, LargeObjectParts)>,
    lists: Vec<SharedObject>,
}

impl LargeObjectList {
    /// Stores the descriptions under the session's snapshot, as far as they have changed.
    pub(super) async fn store(
        &mut self,
        session: &Session,
        definitions: &PointDefinitions,
        meter: &mut Meter<'_>,
    ) -> Result<LargeObjectParts, Fault> {
        let began = meter.cost();
        let mut parts = LargeObjectParts::default();
        let Some(digest) = session
            .query_one(DIGEST, &[])
            .await?
            .get::<_, Option<String>>(0)
        else {
            return Ok(parts);
        };
        if definitions.large_object_pages.is_none() {
            let grant = format!(
                "run GRANT pg_read_all_data TO {};",
                quote(&session.info().user)
            );
            return Err(Fault::precondition("the role may not read pg_largeobject").hint(grant));
        }
        if let Some((objects, catalogs, parts)) = &self.listed
            && (objects, catalogs) == (&digest, &definitions.digest)
        {
            return Ok(parts.clone());
        }
        let mut after = Oid(0);
        for number in 0.. {
            let list = large_objects::list(session, after, LISTED_AT_ONCE).await?;
            let Some(last) = list.last() else { break };
            after = last.oid;
            if self.lists.len() == number {
                self.lists.push(SharedObject::default());
            }
            parts.count += list.len() as u64;
            parts
                .descriptions
                .push(self.lists[number].store(to_json(&list)?, meter).await?);
        }
        meter.note(began, "the list of large objects", "there are many");
        self.listed = Some((digest, definitions.digest.clone(), parts.clone()));
        Ok(parts)
    }
}
