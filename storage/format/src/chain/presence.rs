//! Finds the layer ends at which a target exists, and suggests names similar to a missing one.

use holdfast_types::{DatabaseName, Hlc, MemberName, Position, TableName, Target};
use std::collections::{BTreeMap, BTreeSet};

use super::restore::LayerContents;
use super::{Chain, Layer};

/// The minimum similarity, from 0 to 1, of a suggested name.
const MIN_NAME_SIMILARITY: f64 = 0.8;

/// The maximum number of suggested names.
const MAX_SUGGESTED_NAMES: usize = 3;

impl Chain {
    /// Returns the newest layer end at which the members together have the whole target. If one
    /// member has lost tables that others keep, it is the last end at which that member had them.
    /// An empty `members` means all members.
    #[must_use]
    pub fn newest_with(&self, target: &Target, members: &[&MemberName]) -> Option<Hlc> {
        let newest = |members: &[&MemberName]| {
            let mut layers = self.all_layers().rev();
            let found = layers.find(|layer| self.has_all(layer, target, members));
            found.map(|layer| layer.manifest.end)
        };
        let together = newest(members)?;
        let is_chosen = |name: &&MemberName| members.is_empty() || members.contains(name);
        let chosen = self.members().filter(is_chosen);
        let own = chosen.filter(|_| matches!(target, Target::Tables(_)));
        let own = own.filter_map(|member| newest(&[member]));
        Some(own.filter(|end| *end < together).max().unwrap_or(together))
    }

    /// Returns the last layer end at or before `at` that has the whole target, or else the first
    /// such end after it.
    pub(super) fn nearest_with(&self, target: &Target, at: Hlc) -> Option<Hlc> {
        let ends = self
            .all_layers()
            .filter(|layer| self.has_all(layer, target, &[]));
        let ends: Vec<Hlc> = ends.map(|layer| layer.manifest.end).collect();
        let before = ends.iter().rfind(|end| **end <= at);
        before.or(ends.first()).copied()
    }

    fn has_all(&self, layer: &Layer, target: &Target, members: &[&MemberName]) -> bool {
        let manifest = &layer.manifest;
        let there = LayerContents {
            chain: self,
            manifest,
            before: None,
            at: Position::Hlc(manifest.end),
        };
        let chosen = manifest.members.iter().enumerate();
        let chosen =
            chosen.filter(|(_, member)| members.is_empty() || members.contains(&&member.name));
        let held = chosen.flat_map(|(index, _)| there.relations_of(index));
        let held: BTreeSet<&TableName> = held.map(|relation| &relation.name).collect();
        match target {
            Target::Source => manifest.target == Target::Source,
            Target::Databases(names) => {
                let whole = there.databases();
                let is_held =
                    |name: &DatabaseName| held.iter().any(|relation| relation.database == *name);
                let mut names = names.iter();
                names.all(|name| whole.contains(name) && (members.is_empty() || is_held(name)))
            }
            Target::Tables(names) => names.iter().all(|name| {
                if name.is_pattern() {
                    held.iter().any(|table| name.covers(table))
                } else {
                    held.contains(name)
                }
            }),
        }
    }

    /// Returns names in the chain that resemble a missing name, most similar first.
    pub(super) fn names_like(&self, name: &TableName) -> Vec<String> {
        let members = self.all_layers().flat_map(|layer| &layer.manifest.members);
        let held = members.flat_map(|member| &member.relations);
        // Maps each full name to the part that is compared.
        let mut names: BTreeMap<String, &str> = BTreeMap::new();
        for held in held.map(|held| &held.relation.name) {
            let (schema, table) = held.table.rsplit_once('.').unwrap_or_default();
            if name.is_database() {
                names.insert(held.database.clone(), &held.database);
            } else if name.is_pattern() && !schema.is_empty() {
                names.insert(format!("{}.{schema}.*", held.database), schema);
            } else if !name.is_pattern() && !held.is_database() {
                let own = if table.is_empty() {
                    held.table.as_str()
                } else {
                    table
                };
                names.insert(held.to_string(), own);
            }
        }
        let meant = name.table.trim_end_matches(".*");
        let meant = match meant.rsplit('.').next() {
            _ if name.is_database() => name.database.as_str(),
            own => own.unwrap_or_default(),
        };
        let alike = names.into_iter().map(|(name, own)| {
            let likeness = strsim::jaro_winkler(&meant.to_lowercase(), &own.to_lowercase());
            (likeness, name)
        });
        let mut alike: Vec<(f64, String)> = alike
            .filter(|(likeness, _)| *likeness >= MIN_NAME_SIMILARITY)
            .collect();
        alike.sort_by(|(left, _), (right, _)| right.total_cmp(left));
        let alike = alike.into_iter().take(MAX_SUGGESTED_NAMES);
        alike.map(|(_, name)| name).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{at, full, incremental, relation, sealed, table};
    use super::*;

    /// A full at 10 with `shop.orders` and `shop.old`, and an incremental at 20 without the latter.
    fn chain() -> Chain {
        let mut base = full(10);
        let old = relation(2, "shop.old", 2, None);
        base.manifest.members[0].relations.push(old);
        let base = sealed(base);
        let mut next = incremental(&base, 20);
        next.manifest.members[0].relations.truncate(1);
        Chain::assemble(vec![base, sealed(next)]).expect("a chain")
    }

    #[test]
    fn the_last_state_that_has_a_table_is_found() {
        let tables =
            |names: &[&str]| Target::Tables(names.iter().map(|name| table(name)).collect());
        for (names, end) in [
            (&["shop.orders"][..], Some(at(20))),
            (&["shop.orders", "shop.old"], Some(at(10))),
            (&["shop.none"], None),
        ] {
            assert_eq!(chain().newest_with(&tables(names), &[]), end, "{names:?}");
        }
        let orders = tables(&["shop.orders"]);
        for (asked, nearest) in [(5, 10), (15, 10), (20, 20), (25, 20)] {
            let found = chain().nearest_with(&orders, at(asked));
            assert_eq!(found, Some(at(nearest)), "{asked}");
        }
        let own = "m1".parse().expect("a name");
        let other = "m2".parse().expect("a name");
        assert_eq!(chain().newest_with(&orders, &[&own]), Some(at(20)));
        assert_eq!(chain().newest_with(&orders, &[&other]), None);
    }

    #[test]
    fn misspelt_names_are_told_from_others() {
        for (name, alike) in [
            ("shop.order", &["shop.orders"][..]),
            ("shop.public.ORDERS", &["shop.orders"]),
            ("shop.customers", &[]),
        ] {
            assert_eq!(chain().names_like(&table(name)), alike, "{name}");
        }
        let database = TableName::of_database("shopp");
        assert_eq!(chain().names_like(&database), ["shop"]);
    }

    #[test]
    fn a_table_that_one_member_of_two_has_lost_is_found_where_that_one_had_it() {
        let mut base = full(10);
        let mut second = base.manifest.members[0].clone();
        second.name = "m2".parse().expect("a name");
        base.manifest.members.push(second);
        let base = sealed(base);
        let mut next = incremental(&base, 20);
        next.manifest.members[1].relations.clear();
        let chain = Chain::assemble(vec![base, sealed(next)]).expect("a chain");
        let orders = Target::Tables(vec![table("shop.orders")]);
        let first = "m1".parse().expect("a name");
        assert_eq!(chain.newest_with(&orders, &[]), Some(at(10)));
        assert_eq!(chain.newest_with(&orders, &[&first]), Some(at(20)));
    }
}
