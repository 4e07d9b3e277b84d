//! The columns of relations.

use holdfast_postgres_server::layout::{Column, Oid};
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use std::collections::BTreeMap;

use super::types::{Types, ValueFormat};

/// The columns of one relation.
#[derive(Default)]
pub(super) struct Columns {
    /// The columns whose values are stored.
    pub(super) stored: Vec<Column>,
    /// The names of the generated columns.
    pub(super) generated: Vec<String>,
    /// The names of the stored columns whose format in the change log differs from a copy.
    pub(super) copy_only: Vec<String>,
}

/// Reads the columns of all ordinary tables, or of `only`, grouped by relation.
pub(super) async fn columns(
    session: &Session,
    only: Option<Oid>,
) -> Result<BTreeMap<u32, Columns>, Fault> {
    let rows = session
        .query(
            include_str!("columns/columns.sql"),
            &[&only.map(|oid| oid.0)],
        )
        .await?;
    let used = rows.iter().map(|row| row.get("type_oid")).collect();
    let types = Types::read(session, used).await?;
    let mut by_relation: BTreeMap<u32, Columns> = BTreeMap::new();
    for row in rows {
        let columns = by_relation.entry(row.get("relation")).or_default();
        // A name that is not valid UTF-8 must not keep the other tables from being read.
        let name = String::from_utf8_lossy(row.get("name")).into_owned();
        if row.get("is_generated") {
            columns.generated.push(name);
            continue;
        }
        let type_oid = Oid(row.get("type_oid"));
        let form = types.value_format(type_oid);
        if form == ValueFormat::CopyOnly {
            columns.copy_only.push(name.clone());
        }
        columns.stored.push(Column {
            attnum: row.get("attnum"),
            name,
            type_oid,
            typmod: row.get("typmod"),
            type_name: row.get("type_name"),
            not_null: row.get("not_null"),
            collation: row.get("collation_name"),
            as_text: form != ValueFormat::Binary,
        });
    }
    Ok(by_relation)
}
