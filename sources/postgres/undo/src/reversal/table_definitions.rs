//! Finds the statements that create a dropped table again, with everything that was dropped as a part of it.

use holdfast_postgres_schema::{Entry, Kind, OWN_PUBLICATIONS, Section};
use holdfast_postgres_server::identifier::{qualified, quote};
use holdfast_postgres_server::layout::{Layout, Oid};

use super::{SchemaDifference, is_relation, join_lines, write_restart};

/// A table just before its drop.
pub(crate) struct TableDefinition {
    pub(crate) layout: Layout,
    pub(crate) owner: Option<String>,
    /// The statements that precede its rows.
    pub(crate) creation: Vec<String>,
    /// Its indexes, constraints, triggers and privileges, and the statements that move its sequences past its rows.
    pub(crate) completion: Vec<String>,
    /// Its foreign keys and publications, which depend on other objects.
    pub(crate) references: Vec<String>,
    /// Its sequences, with their quoted names.
    pub(crate) sequences: Vec<(Oid, String)>,
}

impl SchemaDifference<'_> {
    /// Lists the plain tables that the migration has dropped. Partitions, parents and heirs are left out, and so are
    /// tables with a tablespace.
    pub(crate) fn list_dropped_tables(&self) -> Vec<TableDefinition> {
        let entries = self.before.archive.entries.iter();
        let dropped = entries.filter(|entry| {
            entry.kind() == Kind::Table
                && self.after.catalog.relation(entry.oid).is_none()
                && self.is_written(entry, &self.before)
        });
        dropped
            .filter_map(|entry| self.define_table(entry))
            .collect()
    }

    fn define_table(&self, table: &Entry) -> Option<TableDefinition> {
        let state = &self.before;
        let catalog = &state.catalog.catalog;
        let layout = &state.catalog.relation(table.oid)?.layout;
        let mut needs = table.needs.iter().filter_map(|id| state.by_id.get(id));
        let is_plain = layout.handling.has_rows()
            && !layout.columns.is_empty()
            && table.tablespace.as_deref().is_none_or(str::is_empty)
            && table
                .access_method
                .as_deref()
                .is_none_or(|name| name == "heap")
            && catalog
                .partitions
                .iter()
                .all(|(child, _)| *child != table.oid)
            && !needs.any(|place| is_relation(&state.archive.entries[*place]));
        if !is_plain {
            return None;
        }
        let mut own = TableDefinition {
            layout: layout.clone(),
            owner: table.owner.clone(),
            creation: Vec::new(),
            completion: Vec::new(),
            references: Vec::new(),
            sequences: Vec::new(),
        };
        let is_part = |entry: &&Entry| {
            state
                .find_home(entry)
                .is_some_and(|home| home.id == table.id)
        };
        for part in state.archive.entries.iter().filter(is_part) {
            let list = match (part.kind(), part.section) {
                (Kind::Rows, _) => continue,
                (Kind::Publication, _) if part.name.starts_with(OWN_PUBLICATIONS) => continue,
                (Kind::ForeignKey | Kind::Publication, _) => &mut own.references,
                (_, Section::Before) => &mut own.creation,
                _ => &mut own.completion,
            };
            let sql = part.definition.trim();
            list.push(join_lines(sql).unwrap_or_else(|| sql.to_owned()));
            own.completion
                .extend(write_restart(part).map(|sql| sql.trim().to_owned()));
            if part.label == "SEQUENCE" {
                own.sequences
                    .push((part.oid, qualified(part.schema.as_deref()?, &part.name)));
            }
        }
        if let Some(owner) = &own.owner {
            let name = qualified(&layout.schema, &layout.name);
            own.creation
                .push(format!("ALTER TABLE {name} OWNER TO {};", quote(owner)));
        }
        Some(own)
    }
}
