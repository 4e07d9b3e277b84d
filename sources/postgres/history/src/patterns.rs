//! Selects tables by patterns. A table includes its partitions.

use holdfast_postgres_layer::catalog::Partitions;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::{Fault, NamePattern};
use std::collections::{BTreeMap, BTreeSet};

use crate::chains::JoinedHistory;

/// Some patterns, applied to one database.
pub struct TablePatterns {
    database: String,
    patterns: Vec<NamePattern>,
    /// The partitions of the tables that match, and perhaps their other names.
    others: BTreeSet<QualifiedName>,
}

impl TablePatterns {
    pub fn new(history: &JoinedHistory<'_>, patterns: &[String]) -> Result<Self, Fault> {
        let database = &history.last().name;
        let is_known = |pattern: &NamePattern| {
            let mut layouts = history.list_layouts();
            layouts.any(|layout| pattern.matches(&[database, &layout.schema, &layout.name]))
        };
        // Lists print `public.Task` without quotes, and people type it so.
        let read = |text: &String| {
            let (folded, typed) = (text.parse()?, NamePattern::as_typed(text)?);
            let is_typed = folded != typed && !is_known(&folded) && is_known(&typed);
            Ok::<_, Fault>(if is_typed { typed } else { folded })
        };
        let mut own = Self {
            database: database.clone(),
            patterns: patterns.iter().map(read).collect::<Result<_, _>>()?,
            others: BTreeSet::new(),
        };
        let catalogs = history.list_catalogs();
        for catalog in
            catalogs.filter(|catalog| !patterns.is_empty() && !catalog.partitions.is_empty())
        {
            let partitions = Partitions::new(catalog);
            for layout in catalog.relations.iter().map(|entry| &entry.layout) {
                if own.has(&layout.qualified_name()) {
                    let names = partitions
                        .of(layout.oid)
                        .into_iter()
                        .map(|partition| partition.layout.qualified_name());
                    own.others.extend(names);
                }
            }
        }
        Ok(own)
    }

    /// Also selects the other names of the tables that match, unless several tables had such a name.
    pub fn follow_renames(&mut self, history: &JoinedHistory<'_>) {
        if self.patterns.is_empty() {
            return;
        }
        let mut owners: BTreeMap<QualifiedName, BTreeSet<Oid>> = BTreeMap::new();
        for layout in history.list_layouts() {
            owners
                .entry(layout.qualified_name())
                .or_default()
                .insert(layout.oid);
        }
        let matching = owners.iter().filter(|(name, _)| self.has(name));
        let matching: BTreeSet<_> = matching
            .flat_map(|(_, oids)| oids.iter().copied())
            .collect();
        let others = owners
            .into_iter()
            .filter(|(_, oids)| oids.len() == 1 && oids.is_subset(&matching));
        self.others.extend(others.map(|(name, _)| name));
    }

    /// Makes [`Self::has`] true for a table.
    pub fn add(&mut self, table: QualifiedName) {
        self.others.insert(table);
    }

    /// Whether a pattern matches a table.
    pub fn has(&self, table: &QualifiedName) -> bool {
        let parts = [self.database.as_str(), &table.schema, &table.name];
        self.others.contains(table) || self.patterns.iter().any(|pattern| pattern.matches(&parts))
    }

    /// Like [`Self::has`], but no pattern at all selects every table.
    pub fn selects(&self, table: &QualifiedName) -> bool {
        self.patterns.is_empty() || self.has(table)
    }

    pub fn selects_all(&self) -> bool {
        self.patterns.is_empty()
    }

    /// Whether the patterns select any table whose name a summary prints as `printed`.
    pub fn may_select(&self, printed: &str) -> bool {
        self.patterns.is_empty()
            || QualifiedName::list_readings(printed).any(|table| self.has(&table))
    }
}
