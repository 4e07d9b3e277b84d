//! Selects tables by patterns. A table includes its partitions.

use holdfast_types::{Fault, NamePattern};
use std::collections::BTreeSet;

use super::windows::DatabaseHistory;
use crate::layer::catalog::Partitions;

/// Some patterns, applied to one database.
pub(super) struct TablePatterns {
    database: String,
    patterns: Vec<NamePattern>,
    /// The partitions of the tables that match.
    partitions: BTreeSet<String>,
}

impl TablePatterns {
    pub(super) fn new(history: &DatabaseHistory<'_>, patterns: &[String]) -> Result<Self, Fault> {
        let mut own = Self {
            database: history.name.clone(),
            patterns: patterns
                .iter()
                .map(|it| it.parse())
                .collect::<Result<_, _>>()?,
            partitions: BTreeSet::new(),
        };
        let catalogs = history
            .windows
            .iter()
            .map(|window| history.catalog(window.place));
        for catalog in catalogs.filter(|it| !patterns.is_empty() && !it.partitions.is_empty()) {
            let partitions = Partitions::new(catalog);
            for layout in catalog.relations.iter().map(|entry| &entry.layout) {
                if own.has(&layout.display_name()) {
                    let names = partitions
                        .of(layout.oid)
                        .into_iter()
                        .map(|it| it.layout.display_name());
                    own.partitions.extend(names);
                }
            }
        }
        Ok(own)
    }

    /// Whether a pattern matches a `schema.table`.
    pub(super) fn has(&self, table: &str) -> bool {
        // Either name may contain a dot.
        let mut splits = table
            .match_indices('.')
            .map(|(at, _)| [self.database.as_str(), &table[..at], &table[at + 1..]]);
        self.partitions.contains(table)
            || splits.any(|name| self.patterns.iter().any(|it| it.matches(&name)))
    }

    /// Like [`Self::has`], but no pattern at all selects every table.
    pub(super) fn selects(&self, table: &str) -> bool {
        self.patterns.is_empty() || self.has(table)
    }
}
