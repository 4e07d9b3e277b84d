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
            "SELECT a.attrelid, a.attnum,
                    pg_catalog.convert_to(a.attname, CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END), a.atttypid, a.atttypmod,
                    pg_catalog.format_type(a.atttypid, a.atttypmod), a.attnotnull, a.attgenerated <> '',
                    CASE WHEN a.attcollation <> t.typcollation THEN (
                        SELECT pg_catalog.quote_ident(cn.nspname) || '.' || pg_catalog.quote_ident(co.collname)
                        FROM pg_catalog.pg_collation co JOIN pg_catalog.pg_namespace cn ON cn.oid = co.collnamespace
                        WHERE co.oid = a.attcollation) END
             FROM pg_catalog.pg_attribute a
             JOIN pg_catalog.pg_class c ON c.oid = a.attrelid
             JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
             JOIN pg_catalog.pg_type t ON t.oid = a.atttypid
             WHERE c.relkind = 'r' AND n.nspname !~ '^pg_' AND n.nspname <> 'information_schema'
               AND a.attnum > 0 AND NOT a.attisdropped AND ($1::oid IS NULL OR c.oid = $1)
             ORDER BY a.attrelid, a.attnum",
            &[&only.map(|oid| oid.0)],
        )
        .await?;
    let used = rows.iter().map(|row| row.get(3)).collect();
    let types = Types::read(session, used).await?;
    let mut by_relation: BTreeMap<u32, Columns> = BTreeMap::new();
    for row in rows {
        let columns = by_relation.entry(row.get(0)).or_default();
        // A name that is not valid UTF-8 must not keep the other tables from being read.
        let name = String::from_utf8_lossy(row.get(2)).into_owned();
        if row.get(7) {
            columns.generated.push(name);
            continue;
        }
        let type_oid = Oid(row.get(3));
        let form = types.value_format(type_oid);
        if form == ValueFormat::CopyOnly {
            columns.copy_only.push(name.clone());
        }
        columns.stored.push(Column {
            attnum: row.get(1),
            name,
            type_oid,
            typmod: row.get(4),
            type_name: row.get(5),
            not_null: row.get(6),
            collation: row.get(8),
            as_text: form != ValueFormat::Binary,
        });
    }
    Ok(by_relation)
}
