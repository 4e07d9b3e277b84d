//! Pairs the standby's objects with the model's, and guesses which must be dropped or created.

use holdfast_postgres_schema::{Entry, Kind};
use holdfast_postgres_server::layout::Oid;
use std::collections::{BTreeMap, BTreeSet};

use super::dumped_schema::{DumpedObject, DumpedSchema};
use super::table_change::TableChange;
use crate::source_objects::{SourceObjects, is_alterable};

/// The place of a pair in its guess.
pub(super) type PairId = usize;

/// One object before and after the change.
struct Pair<'a> {
    /// The new entry, or else the old one.
    entry: &'a Entry,
    old: Option<&'a DumpedObject>,
    new: Option<&'a DumpedObject>,
    table: Option<&'a TableChange>,
    /// What the old object needs, except for its schema.
    needs: BTreeSet<PairId>,
    new_needs: BTreeSet<PairId>,
}

/// An object that is not replaced.
#[derive(Clone, Copy)]
pub(super) struct KeptObject<'a> {
    pub(super) id: PairId,
    pub(super) old: &'a DumpedObject,
    pub(super) new: &'a DumpedObject,
    pub(super) table: Option<&'a TableChange>,
}

impl KeptObject<'_> {
    pub(super) fn kind(&self) -> Kind {
        self.new.entry.kind()
    }

    pub(super) fn has_changed(&self) -> bool {
        self.old.text != self.new.text
    }
}

pub(super) struct Guess<'a> {
    /// The pairs with an old object come first, in the order of the old schema.
    pairs: Vec<Pair<'a>>,
    new_order: Vec<PairId>,
    replaced: BTreeSet<PairId>,
}

fn is_view(entry: &Entry) -> bool {
    matches!(entry.kind(), Kind::View | Kind::MaterializedView) || entry.label == "RULE"
}

/// Whether a text has the name of an entry as a word.
fn mentions(text: &str, entry: &Entry) -> bool {
    let name = entry
        .name
        .split('(')
        .next()
        .unwrap_or_default()
        .to_lowercase();
    let text = text.to_lowercase();
    let is_letter = |character: char| character.is_alphanumeric() || character == '_';
    text.match_indices(&name).any(|(start, _)| {
        let (before, rest) = text.split_at(start);
        !before.ends_with(is_letter) && !rest.split_at(name.len()).1.starts_with(is_letter)
    })
}

/// Returns the old partner of each new object: the one with its OID at the source, or else one that is like it.
fn find_partners(
    [old, new]: [&DumpedSchema; 2],
    [then, now]: [&SourceObjects; 2],
) -> Vec<Option<PairId>> {
    let identify = |object: &DumpedObject, source: &SourceObjects| {
        Some((object.entry.label.clone(), *source.oids.get(&object.title)?))
    };
    let olds = || old.objects.iter().enumerate();
    let mut by_oid: BTreeMap<_, _> = olds()
        .filter_map(|(id, object)| Some((identify(object, then)?, id)))
        .collect();
    let mut partners: Vec<_> = new
        .objects
        .iter()
        .map(|object| by_oid.remove(&identify(object, now)?))
        .collect();
    let taken: BTreeSet<_> = partners.iter().flatten().copied().collect();
    let mut by_title: BTreeMap<_, _> = olds()
        .filter(|(id, _)| !taken.contains(id))
        .map(|(id, object)| (&object.title, id))
        .collect();
    for (partner, object) in partners.iter_mut().zip(&new.objects) {
        if partner.is_none() && object.entry.kind() != Kind::Table {
            *partner = by_title
                .remove(&object.title)
                .filter(|id| old.objects[*id].text == object.text);
        }
    }
    partners
}

/// Returns what each object of a schema needs. `ids` are those of its objects.
fn resolve_needs(
    schema: &DumpedSchema,
    ids: impl Iterator<Item = PairId>,
) -> Vec<BTreeSet<PairId>> {
    let entries = || schema.objects.iter().map(|object| &object.entry);
    let needed = entries()
        .zip(ids)
        .filter(|(entry, _)| entry.kind() != Kind::Schema);
    let ids: BTreeMap<_, _> = needed.map(|(entry, id)| (entry.id, id)).collect();
    entries()
        .map(|entry| {
            entry
                .needs
                .iter()
                .filter_map(|need| ids.get(need).copied())
                .collect()
        })
        .collect()
}

impl<'a> Guess<'a> {
    pub(super) fn make_first(
        schemas: [&'a DumpedSchema; 2],
        sources: [&SourceObjects; 2],
        tables: &'a BTreeMap<Oid, TableChange>,
    ) -> Self {
        let mut guess = Self::pair(schemas, sources, tables);
        let schemas = guess.map_schemas();
        let is_alterable = |kept: &KeptObject<'_>| match kept.kind() {
            Kind::Table => kept.table.is_some_and(|table| !table.is_rewritten),
            Kind::Function if kept.old.entry.name != kept.new.entry.name => false,
            Kind::Function
                if schemas.get(kept.old.schema()).unwrap_or(&kept.old.schema())
                    != &kept.new.schema() =>
            {
                false
            }
            _ => is_alterable(&kept.new.entry) || !kept.has_changed(),
        };
        let kept: BTreeSet<_> = guess
            .list_kept()
            .filter(is_alterable)
            .map(|kept| kept.id)
            .collect();
        let reshaped = guess.select(|pair| {
            pair.table
                .is_some_and(|change| change.is_retyped || !change.dropped.is_empty())
        });
        let mut replaced =
            guess.select(|pair| is_view(pair.entry) && !pair.needs.is_disjoint(&reshaped));
        replaced.extend((0..guess.pairs.len()).filter(|id| !kept.contains(id)));
        replaced.extend(guess.find_stale());
        guess.replace(replaced);
        guess
    }

    fn pair(
        [old, new]: [&'a DumpedSchema; 2],
        sources: [&SourceObjects; 2],
        tables: &'a BTreeMap<Oid, TableChange>,
    ) -> Self {
        let start = |object: &'a DumpedObject| Pair {
            entry: &object.entry,
            old: None,
            new: None,
            table: None,
            needs: BTreeSet::new(),
            new_needs: BTreeSet::new(),
        };
        let olds = old.objects.iter().zip(resolve_needs(old, 0..));
        let mut pairs: Vec<_> = olds
            .map(|(object, needs)| Pair {
                old: Some(object),
                needs,
                ..start(object)
            })
            .collect();
        let mut new_order = Vec::new();
        for (object, partner) in new.objects.iter().zip(find_partners([old, new], sources)) {
            new_order.push(partner.unwrap_or(pairs.len()));
            if partner.is_none() {
                pairs.push(start(object));
            }
        }
        let needs = resolve_needs(new, new_order.iter().copied());
        for ((object, id), needs) in new.objects.iter().zip(&new_order).zip(needs) {
            let oid = if object.entry.kind() == Kind::Table {
                sources[1].oids.get(&object.title)
            } else {
                None
            };
            let pair = &mut pairs[*id];
            pair.entry = &object.entry;
            pair.new = Some(object);
            pair.table = oid.and_then(|oid| tables.get(oid));
            pair.new_needs = needs;
        }
        Self {
            pairs,
            new_order,
            replaced: BTreeSet::new(),
        }
    }

    /// Returns the pairs that pass a test, among those that are not replaced yet.
    fn select(&self, test: impl Fn(&Pair<'a>) -> bool) -> BTreeSet<PairId> {
        (0..self.pairs.len())
            .filter(|id| !self.replaced.contains(id) && test(&self.pairs[*id]))
            .collect()
    }

    /// Finds the indexes and tables that store results of code which has changed. No dump would show that. The
    /// server does not know what the body of a function calls, so a name in it counts.
    fn find_stale(&self) -> BTreeSet<PairId> {
        let is_code = |entry: &Entry| {
            entry.kind() == Kind::Function
                || ["TEXT SEARCH", "OPERATOR", "CAST"]
                    .iter()
                    .any(|prefix| entry.label.starts_with(prefix))
        };
        let mut changed = BTreeSet::new();
        let mut found = self.select(|pair| {
            is_code(pair.entry) && pair.old.map(|old| &old.text) != pair.new.map(|new| &new.text)
        });
        let names = |text: &str, ids: &BTreeSet<PairId>| {
            ids.iter().any(|id| mentions(text, self.pairs[*id].entry))
        };
        while !found.is_empty() {
            changed.extend(&found);
            let callers = self.select(|pair| {
                is_code(pair.entry)
                    && (!pair.needs.is_disjoint(&found) || names(&pair.entry.definition, &found))
            });
            found = &callers - &changed;
        }
        self.select(|pair| {
            let used = &pair.needs & &changed;
            match pair.entry.kind() {
                Kind::Index | Kind::Constraint => !used.is_empty(),
                Kind::Table => pair
                    .entry
                    .find_generations()
                    .is_some_and(|rest| names(rest, &used)),
                _ => false,
            }
        })
    }

    /// Also replaces their dependents. A table may only have needed one for a default or a dropped column.
    fn replace(&mut self, mut ids: BTreeSet<PairId>) {
        while !ids.is_empty() {
            self.replaced.extend(&ids);
            ids = self
                .select(|pair| pair.entry.kind() != Kind::Table && !pair.needs.is_disjoint(&ids));
        }
    }

    /// Replaces the cheapest objects that may be in the way of the culprits. Returns whether there are any.
    pub(super) fn widen(&mut self, culprits: &BTreeSet<PairId>) -> bool {
        let is_user = |pair: &Pair<'_>| {
            !pair.needs.is_disjoint(culprits) || !pair.new_needs.is_disjoint(culprits)
        };
        let used = culprits
            .iter()
            .flat_map(|id| &self.pairs[*id].needs | &self.pairs[*id].new_needs);
        let used = &used.collect::<BTreeSet<_>>() - &self.replaced;
        let tables = self.select(|pair| pair.entry.kind() == Kind::Table);
        let choices = [
            &(culprits - &tables) - &self.replaced,
            self.select(|pair| is_view(pair.entry) && is_user(pair)),
            culprits & &tables,
            self.select(is_user),
            &used - &tables,
            used,
        ];
        choices
            .into_iter()
            .find(|choice| !choice.is_empty())
            .map(|ids| self.replace(ids))
            .is_some()
    }

    pub(super) fn find_titles(&self, titles: &BTreeSet<String>) -> BTreeSet<PairId> {
        let olds = self
            .pairs
            .iter()
            .enumerate()
            .filter_map(|(id, pair)| Some((id, pair.old?)));
        let ids: BTreeMap<_, _> = olds
            .chain(self.list_new())
            .map(|(id, object)| (&object.title, id))
            .collect();
        titles
            .iter()
            .filter_map(|title| ids.get(title).copied())
            .collect()
    }

    /// Returns the objects to drop, each before what it needs.
    pub(super) fn list_dropped(&self) -> impl Iterator<Item = (PairId, &'a DumpedObject)> {
        self.replaced
            .iter()
            .rev()
            .filter_map(|id| Some((*id, self.pairs[*id].old?)))
    }

    /// Returns the model's objects, each after what it needs.
    pub(super) fn list_new(&self) -> impl Iterator<Item = (PairId, &'a DumpedObject)> {
        self.new_order
            .iter()
            .filter_map(|id| Some((*id, self.pairs[*id].new?)))
    }

    pub(super) fn list_created(&self) -> impl Iterator<Item = (PairId, &'a DumpedObject)> {
        self.list_new().filter(|(id, _)| self.replaced.contains(id))
    }

    pub(super) fn list_kept(&self) -> impl Iterator<Item = KeptObject<'a>> {
        self.new_order.iter().filter_map(|id| self.find_kept(*id))
    }

    fn find_kept(&self, id: PairId) -> Option<KeptObject<'a>> {
        if self.replaced.contains(&id) {
            return None;
        }
        let pair = &self.pairs[id];
        Some(KeptObject {
            id,
            old: pair.old?,
            new: pair.new?,
            table: pair.table,
        })
    }

    /// Returns the table of a kept constraint.
    pub(super) fn find_table(&self, id: PairId) -> Option<KeptObject<'a>> {
        self.pairs[id]
            .needs
            .iter()
            .filter_map(|need| self.find_kept(*need))
            .find(|kept| kept.kind() == Kind::Table)
    }

    pub(super) fn needs_replaced(&self, id: PairId) -> bool {
        !self.pairs[id].needs.is_disjoint(&self.replaced)
    }

    /// Returns the new names of the kept schemas by their old ones.
    fn map_schemas(&self) -> BTreeMap<&'a str, &'a str> {
        let schemas = self.list_kept().filter(|kept| kept.kind() == Kind::Schema);
        schemas
            .map(|schema| {
                (
                    schema.old.entry.name.as_str(),
                    schema.new.entry.name.as_str(),
                )
            })
            .collect()
    }
}
