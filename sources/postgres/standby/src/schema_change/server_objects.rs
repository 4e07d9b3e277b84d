//! The objects that somebody else has put into a standby, such as a provider's monitoring. The standby's role cannot
//! change them, and no model has them. So a schema change does not look at them.

use holdfast_postgres_schema::{Archive, DumpExclusions, Kind};
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;
use std::collections::BTreeSet;

use crate::source_objects::{SourceObjects, write_extension_title};

const CONTEXT: &str = "cannot list the objects of the standby's server";

const EXTENSIONS: &str = "SELECT extname FROM pg_catalog.pg_extension
    WHERE oid >= 16384 AND NOT pg_catalog.pg_has_role(extowner, 'USAGE')";

/// Selects the relations that pg_dump could not lock.
const RELATIONS: &str = "SELECT nspname, relname FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace
    WHERE c.oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence <> 't' AND NOT pg_catalog.pg_has_role(relowner, 'USAGE')
      AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e'))";

const ROLES: &str =
    "SELECT rolname FROM pg_catalog.pg_roles WHERE NOT pg_catalog.pg_has_role(oid, 'USAGE')";

pub(super) struct ServerObjects {
    /// A provider also owns the extensions that it has created for the standby. The source has those.
    extensions: BTreeSet<String>,
    tables: Vec<(String, String)>,
    /// The roles whose objects the standby's role cannot change.
    other_roles: BTreeSet<String>,
}

impl ServerObjects {
    /// `sources` are the source's objects before and after the change.
    pub(super) async fn read(
        session: &Session,
        sources: [&SourceObjects; 2],
    ) -> Result<Self, Fault> {
        let is_of_source = |name: &String| {
            let title = write_extension_title(name);
            sources
                .iter()
                .any(|source| source.oids.contains_key(&title))
        };
        let extensions = query_rows(session, CONTEXT, EXTENSIONS).await?;
        let tables = query_rows(session, CONTEXT, RELATIONS).await?;
        let roles = query_rows(session, CONTEXT, ROLES).await?;
        Ok(Self {
            extensions: extensions
                .iter()
                .map(|row| row.text(0))
                .filter(|name| !is_of_source(name))
                .collect(),
            tables: tables
                .iter()
                .map(|row| (row.text(0), row.text(1)))
                .collect(),
            other_roles: roles.iter().map(|row| row.text(0)).collect(),
        })
    }

    pub(super) fn list_exclusions(&self) -> DumpExclusions {
        DumpExclusions {
            schemas: Vec::new(),
            tables: self.tables.clone(),
        }
    }

    /// Removes them from a dump, with their parts that have no OID.
    pub(super) fn remove_from(&self, archive: &mut Archive) {
        let mut removed = BTreeSet::new();
        for entry in &archive.entries {
            let is_of_server = match (entry.kind(), &entry.owner) {
                (Kind::Extension, _) => self.extensions.contains(&entry.name),
                (_, Some(owner)) if !owner.is_empty() => {
                    entry.oid != Oid(0) && self.other_roles.contains(owner)
                }
                _ => false,
            };
            if is_of_server {
                removed.insert(entry.id);
            }
        }
        archive.entries.retain(|entry| {
            let is_part =
                entry.oid == Oid(0) && entry.needs.iter().any(|need| removed.contains(need));
            !removed.contains(&entry.id) && !is_part
        });
    }

    /// Returns the names of the extensions as an SQL array.
    pub(super) fn quote_extensions(&self) -> String {
        let names: Vec<String> = self.extensions.iter().map(|name| literal(name)).collect();
        format!("ARRAY[{}]::name[]", names.join(", "))
    }
}
