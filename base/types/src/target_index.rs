//! An index for checking many tables against one target.

use std::collections::BTreeSet;

use crate::source::{DatabaseName, TableName, Target};

/// The sorted names of a [`Target`]. Lookups are fast regardless of the number of names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TargetIndex<'a> {
    is_source: bool,
    databases: BTreeSet<&'a str>,
    /// Tables and patterns as they are written, each with its database.
    tables: BTreeSet<(&'a str, &'a str)>,
    /// The table name prefixes of patterns, each with its database.
    prefixes: BTreeSet<(&'a str, &'a str)>,
}

impl<'a> TargetIndex<'a> {
    /// Builds the index of a target.
    #[must_use]
    pub fn of(target: &'a Target) -> Self {
        let (databases, tables): (&[DatabaseName], &[TableName]) = match target {
            Target::Source => (&[], &[]),
            Target::Databases(databases) => (databases, &[]),
            Target::Tables(tables) => (&[], tables),
        };
        let prefix = |name: &'a TableName| Some((name.database.as_str(), name.prefix()?));
        Self {
            is_source: matches!(target, Target::Source),
            databases: databases.iter().map(String::as_str).collect(),
            tables: (tables.iter())
                .map(|name| (name.database.as_str(), name.table.as_str()))
                .collect(),
            prefixes: tables.iter().filter_map(prefix).collect(),
        }
    }

    /// Returns the same as [`Target::covers`].
    #[must_use]
    pub fn covers(&self, name: &TableName) -> bool {
        let database = name.database.as_str();
        let table = name.table.as_str();
        self.is_source
            || self.databases.contains(database)
            || self.tables.contains(&(database, table))
            || !name.is_database() && self.has_pattern_of(database, table)
    }

    fn has_pattern_of(&self, database: &str, table: &str) -> bool {
        // A pattern's prefix is either empty or ends with a dot.
        let dots = table.match_indices('.');
        let beginnings = dots.filter_map(|(dot, _)| table.get(..=dot));
        let mut beginnings = std::iter::once("").chain(beginnings);
        !self.prefixes.is_empty()
            && beginnings.any(|beginning| self.prefixes.contains(&(database, beginning)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_covers_what_its_target_does() {
        let names = [
            "shop.orders",
            "shop.*",
            "shop.public.*",
            "shop.public.orders",
            "shop.public.orders.old",
            "shop.publicity.orders",
            "shop.ord*",
            "bank.public.orders",
        ];
        let names = names.map(|name| name.parse::<TableName>().expect("a table"));
        let asked = names.iter().cloned();
        let asked: Vec<TableName> = asked.chain([TableName::of_database("shop")]).collect();
        let one = names.iter().map(|name| Target::Tables(vec![name.clone()]));
        let others = [
            Target::Source,
            Target::Databases(vec!["shop".to_owned()]),
            Target::Tables(vec![names[3].clone(), names[7].clone()]),
            Target::Tables(Vec::new()),
        ];
        for target in one.chain(others) {
            let index = TargetIndex::of(&target);
            for name in &asked {
                assert_eq!(index.covers(name), target.covers(name), "{target}: {name}");
            }
        }
    }
}
