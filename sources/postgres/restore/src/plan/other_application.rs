//! Notices that the database to replace belongs to another application, as after a wrong address.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_log::summary::is_orm_table;
use holdfast_postgres_schema::{Archive, Kind};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_source::ShortfallKind;
use holdfast_types::Fault;
use std::collections::BTreeSet;

use super::Finding;
use super::needed_roles::is_original;
use crate::RestoreServer;
use crate::select::SelectedDatabase;

/// Selects the lasting tables, without partitions and those of extensions.
const TABLES: &str = "SELECT c.relname FROM pg_catalog.pg_class AS c
    WHERE c.oid >= 16384 AND c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND NOT c.relispartition
        AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend AS d
            WHERE d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.objid = c.oid AND d.deptype = 'e')";

/// Selects one table that has or has had rows.
const USED_TABLE: &str = "SELECT c.relname FROM pg_catalog.pg_class AS c
    WHERE c.oid >= 16384 AND c.relkind = 'r' AND c.relpersistence <> 't' AND pg_catalog.pg_relation_size(c.oid) > 0
    LIMIT 1";

/// The prefixes of the tables that a framework gives to every application.
const FRAMEWORK_PREFIXES: [&str; 5] = ["django_", "auth_", "active_storage_", "solid_", "AspNet"];

/// Two applications share at most one table in so many, such as `users`.
const TABLES_PER_SHARED_ONE: usize = 4;

/// Returns a shortfall if the database with the restored one's name has rows, and next to none of the backup's tables.
pub(super) async fn find_other_application(
    server: &RestoreServer,
    selected: &SelectedDatabase,
    archive: &Archive,
    maintenance: &Session,
) -> Result<Option<Finding>, Fault> {
    let name = &selected.name;
    if !server.has_database(maintenance, name).await?
        || is_original(maintenance, &selected.newest()?.catalog, name).await?
    {
        return Ok(None);
    }
    let session = match server.local_session(name).await {
        Ok(session) => session,
        Err(fault) if fault.is_retryable() => return Err(fault),
        // No application uses a closed database, and it is kept in any case.
        Err(_) => return Ok(None),
    };
    let rows = query_rows(
        &session,
        "cannot list the tables of the existing database",
        TABLES,
    )
    .await?;
    let present: Vec<String> = rows.iter().map(|row| row.text(0)).collect();
    let present = list_own_tables(present.iter().map(String::as_str));
    let tables = archive
        .entries
        .iter()
        .filter(|entry| entry.kind() == Kind::Table);
    if !are_unrelated(
        &present,
        &list_own_tables(tables.map(|entry| entry.name.as_str())),
    ) {
        return Ok(None);
    }
    if query_rows(
        &session,
        "cannot measure the tables of the existing database",
        USED_TABLE,
    )
    .await?
    .is_empty()
    {
        return Ok(None);
    }
    let foreign: Vec<&str> = present.into_iter().collect();
    let why = format!(
        "it seems to be another application's, because the backup has next to none of its tables: {}",
        list(&foreign)
    );
    let object = format!("database {}", name.escape_debug());
    let kind = ShortfallKind::OtherApplication(name.clone());
    Ok(Some(
        Finding::flawed(kind, object, why).help("check the address"),
    ))
}

fn list_own_tables<'a>(names: impl Iterator<Item = &'a str>) -> BTreeSet<&'a str> {
    let is_common = |name: &str| {
        is_orm_table(name)
            || FRAMEWORK_PREFIXES
                .iter()
                .any(|prefix| name.starts_with(prefix))
    };
    names.filter(|name| !is_common(name)).collect()
}

/// Compares with the smaller schema, because an accident drops tables, and deploys add them.
fn are_unrelated(present: &BTreeSet<&str>, restored: &BTreeSet<&str>) -> bool {
    let shared = present.intersection(restored).count();
    !present.is_empty() && shared * TABLES_PER_SHARED_ONE <= present.len().min(restored.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_common_tables_do_not_make_one_application() {
        let shop = "users orders items carts prices schema_migrations auth_group";
        for (present, is_other) in [
            ("", false),
            ("schema_migrations", false),
            ("orders", false),
            ("users orders a b c d e f g h i j", false),
            ("invoices schema_migrations auth_group", true),
            ("users invoices payments taxes", true),
        ] {
            let [present, shop] =
                [present, shop].map(|names| list_own_tables(names.split_whitespace()));
            assert_eq!(are_unrelated(&present, &shop), is_other, "{present:?}");
        }
    }
}
