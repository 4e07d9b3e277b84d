//! The ownership of staged tables. Unless the caller is a superuser, PostgreSQL only assigns an
//! object to a role that may create objects in its schema.

use holdfast_postgres_schema::{Archive, Entry, Kind, PlanOptions};
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::session::Session;
use std::collections::BTreeSet;

/// Makes the restoring role the owner of an archive's schemas, and lets the owners of their objects
/// create objects there. Returns those owners as a `GRANT` list, if there are any besides the role
/// itself. Does nothing for a superuser.
pub(super) fn open_schemas(
    session: &Session,
    archive: &mut Archive,
    options: &PlanOptions,
) -> Option<String> {
    let info = session.info();
    if info.superuser {
        return None;
    }
    let entries = archive.entries.iter();
    let entries = entries.filter(|entry| options.owners && entry.kind() != Kind::Schema);
    let owners = entries.filter_map(Entry::own_owner);
    let owners: BTreeSet<&str> = owners.filter(|owner| *owner != info.user).collect();
    let owners: Vec<String> = owners.into_iter().map(quote).collect();
    let owners = (!owners.is_empty()).then(|| owners.join(", "));
    let schemas = archive.entries.iter_mut();
    for schema in schemas.filter(|entry| entry.kind() == Kind::Schema) {
        schema.owner = None;
        if let Some(owners) = &owners {
            schema.definition += &format!("\n{}", grant(&schema.name, owners));
        }
    }
    owners
}

/// Builds the statement that lets roles create objects in a schema.
pub(crate) fn grant(schema: &str, roles: &str) -> String {
    format!(
        "GRANT CREATE, USAGE ON SCHEMA {} TO {roles};",
        quote(schema)
    )
}
