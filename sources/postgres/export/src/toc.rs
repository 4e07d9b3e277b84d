//! The table of contents of an export. It has the backup's own entries, and those that pg_dump adds
//! to them for data, in pg_dump's order.

use holdfast_postgres_schema::globals::grants;
use holdfast_postgres_schema::large_objects::LargeObject;
use holdfast_postgres_schema::{Entry, EntryId, Kind, Section};
use holdfast_postgres_server::backslashes::to_escaped;
use holdfast_postgres_server::identifier::{Spelling, literal, qualified, quote};
use holdfast_postgres_server::layout::Oid;
use std::collections::{BTreeMap, BTreeSet};

use crate::contents::{Contents, ExportedTable};

/// The OID of `pg_largeobject`.
const PG_LARGEOBJECT: Oid = Oid(2613);

/// The data of an entry.
#[derive(Debug, Clone, Copy)]
pub(crate) enum EntryData<'a> {
    None,
    Rows(&'a ExportedTable),
    LargeObjects,
}

struct TocBuilder<'a> {
    entries: Vec<(Entry, EntryData<'a>)>,
    last_id: EntryId,
}

/// Lists the entries in the order in which they are restored, except that privileges come in place.
pub(crate) fn list_entries(contents: &Contents) -> Vec<(Entry, EntryData<'_>)> {
    let own = &contents.archive.entries;
    // New IDs must also exceed those in `needs`, which may name entries that were not dumped.
    let ids = own
        .iter()
        .flat_map(|entry| entry.needs.iter().chain([&entry.id]));
    let mut builder = TocBuilder {
        entries: Vec::new(),
        last_id: ids.max().copied().unwrap_or_default(),
    };
    let (before, after) = own.split_at(
        own.iter()
            .position(|entry| entry.section == Section::After)
            .unwrap_or(own.len()),
    );
    builder
        .entries
        .extend(before.iter().map(|entry| (adapt(entry), EntryData::None)));
    if contents.lacks_public_comment {
        let entry = builder.add("COMMENT", Section::None, "SCHEMA public", EntryData::None);
        "COMMENT ON SCHEMA public IS NULL;\n".clone_into(&mut entry.definition);
    }
    for object in &contents.large_objects {
        builder.add_large_object(object);
    }
    builder.add_data(contents);
    builder.add_after_rows(after);

    builder.add_refreshes(contents);
    if contents.has_backslash_escapes() {
        for (entry, _) in &mut builder.entries {
            entry.definition = to_escaped(&entry.definition);
        }
    }
    builder.entries
}

/// Adapts one of the backup's entries to the archive format that is written.
fn adapt(entry: &Entry) -> Entry {
    let mut entry = entry.clone();
    if entry.relation_kind != Some('p') {
        return entry;
    }
    if let Some(method) = entry.access_method.take() {
        let table = qualified(entry.schema.as_deref().unwrap_or_default(), &entry.name);
        entry.definition += &format!(
            "ALTER TABLE {table} SET ACCESS METHOD {};\n",
            quote(&method)
        );
    }
    entry
}

impl<'a> TocBuilder<'a> {
    /// Adds an entry without a definition, and returns it.
    fn add(
        &mut self,
        label: &str,
        section: Section,
        name: &str,
        data: EntryData<'a>,
    ) -> &mut Entry {
        self.last_id += 1;
        let entry = Entry {
            id: self.last_id,
            catalog: Oid(0),
            oid: Oid(0),
            name: name.to_owned(),
            label: label.to_owned(),
            section,
            definition: String::new(),
            drop: String::new(),
            schema: None,
            tablespace: None,
            access_method: None,
            relation_kind: None,
            owner: None,
            needs: Vec::new(),
        };
        &mut self.entries.push_mut((entry, data)).0
    }

    /// Adds the entries that follow the rows. A table is among them if its default calls a function
    /// that needs a constraint. Its data then moves behind it.
    fn add_after_rows(&mut self, after: &[Entry]) {
        let mut missing: BTreeSet<_> = after.iter().map(|entry| entry.id).collect();
        let mut waiting = Vec::new();
        for (entry, data) in std::mem::take(&mut self.entries) {
            let needs_missing = entry.needs.iter().any(|id| missing.contains(id));
            if entry.section == Section::Rows && needs_missing {
                missing.insert(entry.id);
                waiting.push((entry, data));
            } else {
                self.entries.push((entry, data));
            }
        }
        for entry in after {
            let mut next = Some((adapt(entry), EntryData::None));
            while let Some((mut entry, data)) = next {
                if entry.section != Section::None {
                    entry.section = Section::After;
                }
                missing.remove(&entry.id);
                self.entries.push((entry, data));
                let is_ready =
                    |(entry, _): &(Entry, _)| !entry.needs.iter().any(|id| missing.contains(id));
                next = waiting
                    .iter()
                    .position(is_ready)
                    .map(|place| waiting.remove(place));
            }
        }
    }

    fn add_large_object(&mut self, object: &LargeObject) {
        let oid = object.oid;
        let owner = Some(object.owner.clone());
        let entry = self.add("BLOB", Section::Before, &oid.to_string(), EntryData::None);
        entry.catalog = PG_LARGEOBJECT;
        entry.oid = oid;
        entry.owner = owner.clone();
        entry.definition = format!("SELECT pg_catalog.lo_create('{oid}');\n");
        entry.drop = format!("SELECT pg_catalog.lo_unlink('{oid}');\n");
        let id = entry.id;
        let name = format!("LARGE OBJECT {oid}");
        let comment = object
            .comment
            .as_ref()
            .map(|text| format!("COMMENT ON {name} IS {};\n", literal(text)));
        let rights = object
            .grants
            .as_ref()
            .map(|given| grants(&name, Some(&object.owner), given).join(";\n") + ";\n");
        for (label, definition) in [("COMMENT", comment), ("ACL", rights)] {
            if let Some(definition) = definition {
                let entry = self.add(label, Section::None, &name, EntryData::None);
                entry.definition = definition;
                entry.owner = owner.clone();
                entry.needs = vec![id];
            }
        }
    }

    fn add_data(&mut self, contents: &'a Contents) {
        // Large objects come first, because a table's rows may need them.
        if !contents.large_objects.is_empty() {
            self.add("BLOBS", Section::Rows, "BLOBS", EntryData::LargeObjects);
        }

        let relations = contents.archive.relations();
        let mut loads = BTreeMap::new();
        let mut last_of_extension = None;
        // A table that reads others waits for all before it, also under `pg_restore -j`.
        let mut awaited = Vec::new();
        for table in &contents.tables {
            let layout = &table.layout;
            let own = relations.get(&table.layout.oid);
            let entry = self.add(
                "TABLE DATA",
                Section::Rows,
                &layout.name,
                EntryData::Rows(table),
            );
            entry.oid = layout.oid;
            entry.schema = Some(layout.schema.clone());
            entry.owner = own.and_then(|relation| relation.owner.clone());
            // `pg_restore` takes the first dependency of a data entry for its table.
            entry.needs = own
                .map(|relation| relation.id)
                .into_iter()
                .chain(last_of_extension)
                .collect();
            if table.reads_tables {
                entry.needs.append(&mut awaited);
            }
            awaited.push(entry.id);
            if table.root.is_some() {
                // With this, `pg_restore -j` does not empty the partition first.
                "-- load via partition root \n".clone_into(&mut entry.definition);
            }
            if table.is_of_extension() {
                last_of_extension = Some(entry.id);
            }
            loads.insert((&layout.schema, &layout.name), entry.id);
        }
        if Spelling::of(&contents.facts.locale.encoding) == Spelling::Escaped {
            // Under `--single-transaction`, the encoding of the rows would stay in force.
            let entry = self.add(
                "SEQUENCE SET",
                Section::Rows,
                "client_encoding",
                EntryData::None,
            );
            "SET client_encoding = 'UTF8';\n".clone_into(&mut entry.definition);
        }
        for sequence in &contents.sequences {
            let own = relations.get(&sequence.oid);
            let load = sequence
                .table
                .as_ref()
                .and_then(|(schema, name)| loads.get(&(schema, name)));
            let entry = self.add(
                "SEQUENCE SET",
                Section::Rows,
                &sequence.name,
                EntryData::None,
            );
            entry.schema = Some(sequence.schema.clone());
            entry.definition = sequence.statements.clone();
            entry.owner = own.and_then(|relation| relation.owner.clone());
            entry.needs = own
                .map(|relation| relation.id)
                .into_iter()
                .chain(load.copied())
                .collect();
        }
    }

    /// Adds the refresh of each materialised view that is populated, as are all that it reads.
    fn add_refreshes(&mut self, contents: &Contents) {
        let filled = contents.matviews.iter().filter(|view| view.is_filled);
        let filled: BTreeSet<_> = filled
            .map(|view| (Some(&view.schema), &view.name))
            .collect();
        // The refreshes that the readers of an entry wait for. `None` is one that does not happen.
        let mut awaited: BTreeMap<EntryId, BTreeSet<Option<EntryId>>> = BTreeMap::new();
        for view in contents
            .archive
            .entries
            .iter()
            .filter(|entry| matches!(entry.kind(), Kind::View | Kind::MaterializedView))
        {
            let mut needed: BTreeSet<_> = view
                .needs
                .iter()
                .filter_map(|id| awaited.get(id))
                .flatten()
                .copied()
                .collect();
            if view.kind() == Kind::MaterializedView {
                let is_refreshed =
                    filled.contains(&(view.schema.as_ref(), &view.name)) && !needed.contains(&None);
                let refresh = if is_refreshed {
                    let entry = self.add(
                        "MATERIALIZED VIEW DATA",
                        Section::After,
                        &view.name,
                        EntryData::None,
                    );
                    entry.oid = view.oid;
                    entry.schema = view.schema.clone();
                    entry.owner = view.owner.clone();
                    let name = qualified(view.schema.as_deref().unwrap_or_default(), &view.name);
                    entry.definition = format!("REFRESH MATERIALIZED VIEW {name};\n");
                    entry.needs = [view.id]
                        .into_iter()
                        .chain(needed.iter().flatten().copied())
                        .collect();
                    Some(entry.id)
                } else {
                    None
                };
                needed = [refresh].into();
            }
            awaited.insert(view.id, needed);
        }
    }
}
