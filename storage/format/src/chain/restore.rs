//! Resolves a restore's target in a chain, as in CockroachDB.

use holdfast_types::{
    DatabaseName, ErrorCode, Fault, Hlc, LayerPath, MemberName, Position, Relation, TableName,
    Target, TargetIndex,
};
use std::collections::BTreeSet;

use super::{Chain, ChosenPoint, Layer, RestorePoint, show_position};
use crate::manifest::Manifest;

/// A relation to be restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreRelation {
    /// The relation as the chain describes it.
    pub relation: Relation,
    /// The index of the first relevant layer in [`RestorePlan::layers`]. Older layers hold nothing
    /// of the relation, or only an earlier table of the same name.
    pub first_layer: usize,
}

/// The restore plan for one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberPlan {
    /// The member of the backup.
    pub name: MemberName,
    /// Its number in the file lists of every layer.
    pub index: u16,
    /// The position to restore to. Inside a layer this is the requested instant, regardless of the
    /// member's kind of position.
    pub position: Position,
    /// Its relations, sorted by id.
    pub relations: Vec<RestoreRelation>,
}

/// The layers and relations that a restore reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestorePlan {
    /// The position to restore: an instant, or an LSN in one member's log.
    pub at: Position,
    /// The layers to merge, oldest first, with the digest of each manifest.
    pub layers: Vec<(LayerPath, holdfast_types::Digest)>,
    /// The databases that are restored whole, sorted. Empty if the target names tables.
    pub databases: Vec<DatabaseName>,
    /// The plan for each member, in manifest order. Includes members without relations.
    pub members: Vec<MemberPlan>,
}

const SHOW_BACKUP: &str = "list the backup's contents with `holdfast backups show`";

impl Chain {
    /// Resolves a target as of an instant, or as of the end of the chain.
    ///
    /// A pattern matches the tables that existed then. Inside a layer whose positions carry no
    /// time, it matches the tables at the layer's end, because only the catalog files have more
    /// detail.
    ///
    /// # Errors
    /// `NotCovered` if no layer covers the instant or the target did not exist then. `NotFound` if
    /// the chain never held the target. `FailedPrecondition` if it holds only part of it.
    pub fn resolve_restore(
        &self,
        target: &Target,
        as_of: Option<Hlc>,
    ) -> Result<RestorePlan, Fault> {
        self.plan_restore(&self.resolve_as_of(as_of)?, target)
    }

    /// Resolves a target at a chosen point.
    ///
    /// # Errors
    /// As [`Self::resolve_restore`].
    pub fn plan_point(
        &self,
        point: &ChosenPoint<'_>,
        target: &Target,
    ) -> Result<RestorePlan, Fault> {
        let later = self.list_later_tables(point, target);
        let mut earlier = target.clone();
        if let Target::Tables(names) = &mut earlier {
            names.retain(|name| later.iter().all(|(_, relation)| relation.name != *name));
        }
        let mut plan = self
            .plan_restore(&point.base, &earlier)
            .map_err(|fault| self.explain_newer_table(fault, point, target))?;
        plan.at = point.at;
        for (name, relation) in later {
            if let Some(member) = plan.members.iter_mut().find(|own| own.name == *name) {
                member.relations.push(RestoreRelation {
                    first_layer: 0,
                    relation: relation.clone(),
                });
            }
        }
        if let Some(member) = &point.member {
            // The LSN does not apply to other members, which have their own logs.
            plan.members.retain(|held| held.name == *member);
        }
        Ok(plan)
    }

    /// Adds to the error for an unknown table that the table may be newer than every layer.
    fn explain_newer_table(&self, fault: Fault, point: &ChosenPoint<'_>, target: &Target) -> Fault {
        let end_of = |layer: &Layer| layer.manifest.end;
        let is_after_layers = !point.segments.is_empty()
            && point.base.layers.last().map(|layer| end_of(layer)) == self.last().map(end_of);
        let is_of_tables = matches!(target, Target::Tables(_));
        if fault.code != ErrorCode::NotFound || !is_of_tables || !is_after_layers {
            return fault;
        }
        let hint = fault.hint.clone().unwrap_or_default();
        fault.hint(format!(
            "{hint}; if it was created or renamed just now, wait for the next incremental, or restore its whole database as of a time at which it existed"
        ))
    }

    /// Lists the named tables that only the layer after a point in the log has, each with its member. The source
    /// finds out whether they existed at that point.
    fn list_later_tables(
        &self,
        point: &ChosenPoint<'_>,
        target: &Target,
    ) -> Vec<(&MemberName, &Relation)> {
        let (Target::Tables(names), Some(base)) = (target, point.base.layers.last()) else {
            return Vec::new();
        };
        let base = &base.manifest;
        if point.segments.is_empty() || !base.kind.is_logged() || base.members.len() > 1 {
            return Vec::new();
        }
        let is_new = |name: &TableName| {
            let mut held = base.members.iter().flat_map(|member| &member.relations);
            !held.any(|own| own.relation.name == *name)
        };
        let mut layers = self.all_layers().map(|layer| &layer.manifest);
        let next = layers.find(|manifest| manifest.end > base.end);
        let mut found = Vec::new();
        for member in next.into_iter().flat_map(|manifest| &manifest.members) {
            let relations = member.relations.iter().map(|held| &held.relation);
            let named =
                relations.filter(|own| own.dropped_at.is_none() && names.contains(&own.name));
            found.extend(
                named
                    .filter(|own| is_new(&own.name))
                    .map(|own| (&member.name, own)),
            );
        }
        found
    }

    fn plan_restore(
        &self,
        point: &RestorePoint<'_>,
        target: &Target,
    ) -> Result<RestorePlan, Fault> {
        let Some(layer) = point.layers.last() else {
            return Err(super::no_layer());
        };
        let there = LayerContents {
            chain: self,
            manifest: &layer.manifest,
            before: point
                .layers
                .iter()
                .rev()
                .nth(1)
                .map(|layer| &layer.manifest),
            at: point.at,
        };
        let selected = there.resolve(target)?;
        let covered = TargetIndex::of(&selected);
        let members = layer.manifest.members.iter().enumerate();
        let members = members
            .map(|(index, member)| MemberPlan {
                name: member.name.clone(),
                // Manifest entries use 16-bit member numbers, so the index always fits.
                index: u16::try_from(index).unwrap_or(u16::MAX),
                position: there.cut(member.window.upto),
                relations: there
                    .relations_of(index)
                    .filter(|relation| covered.covers(&relation.name))
                    .map(|relation| RestoreRelation {
                        first_layer: first_layer(point, index, relation),
                        relation: relation.clone(),
                    })
                    .collect(),
            })
            .collect();
        Ok(RestorePlan {
            at: point.at,
            layers: point
                .layers
                .iter()
                .map(|layer| (layer.manifest.path.clone(), layer.digest))
                .collect(),
            databases: match &selected {
                Target::Databases(names) => names.clone(),
                Target::Source => there.databases().into_iter().collect(),
                Target::Tables(_) => Vec::new(),
            },
            members,
        })
    }
}

/// Returns the index of the newest layer that holds the relation from its beginning.
pub(super) fn first_layer(point: &RestorePoint<'_>, member: usize, relation: &Relation) -> usize {
    let holds = |layer: &&&Layer| {
        let members = layer.manifest.members.get(member);
        members
            .and_then(|member| member.relation(relation.id))
            .is_some_and(|held| held.introduced)
    };
    let introduced = point.layers.iter().rposition(|layer| holds(&layer));
    introduced.unwrap_or(0)
}

/// The objects that a layer holds at an instant that it covers.
pub(super) struct LayerContents<'chain> {
    pub(super) chain: &'chain Chain,
    pub(super) manifest: &'chain Manifest,
    /// The previous layer.
    pub(super) before: Option<&'chain Manifest>,
    pub(super) at: Position,
}

impl<'chain> LayerContents<'chain> {
    /// Returns the position at which a member is cut.
    fn cut(&self, upto: Position) -> Position {
        if self.is_end() { upto } else { self.at }
    }

    /// Returns whether the restore point is the layer's end.
    fn is_end(&self) -> bool {
        self.at == Position::Hlc(self.manifest.end)
    }

    pub(super) fn relations_of(
        &self,
        member: usize,
    ) -> impl Iterator<Item = &'chain Relation> + use<'chain> {
        let found = self.manifest.members.get(member);
        let cut = found.map(|member| self.cut(member.window.upto));
        let is_logged = self.manifest.kind.is_logged();
        let relations = found.map(|member| member.relations.as_slice());
        relations
            .unwrap_or_default()
            .iter()
            .map(|held| &held.relation)
            .filter(move |relation| {
                let dropped = relation.dropped_at;
                // Log positions cannot be compared with an instant, or with another database's end.
                is_logged && dropped.is_none()
                    || cut.is_some_and(|cut| {
                        relation.created_at <= cut && dropped.is_none_or(|dropped| dropped > cut)
                    })
            })
    }

    fn relations(&self) -> impl Iterator<Item = &'chain Relation> + '_ {
        (0..self.manifest.members.len()).flat_map(|member| self.relations_of(member))
    }

    /// Returns the databases that are held whole at the instant: those that have a table then, and
    /// those that exist both before the layer and at its end. A database without tables that was
    /// created in the window is visible only at the end.
    pub(super) fn databases(&self) -> BTreeSet<DatabaseName> {
        let target = &self.manifest.target;
        let has_database = |name: &&Relation| match target {
            Target::Source => true,
            Target::Databases(names) => names.contains(&name.name.database),
            Target::Tables(_) => false,
        };
        let lasting = self.manifest.complete.iter().filter(|name| {
            let was_there = || {
                self.before
                    .is_some_and(|before| before.holds_complete(name))
            };
            self.is_end() || was_there()
        });
        let alive = self.relations().filter(has_database);
        alive
            .map(|relation| relation.name.database.clone())
            .chain(lasting.cloned())
            .collect()
    }

    /// Expands the target's wildcards, and checks that all of it exists.
    fn resolve(&self, target: &Target) -> Result<Target, Fault> {
        match target {
            Target::Source if self.manifest.target == Target::Source => Ok(Target::Source),
            Target::Source => Err(Fault::precondition(format!(
                "the whole source cannot be restored from a backup of {}",
                self.manifest.target
            ))
            .hint("name the databases or tables to restore")),
            Target::Databases(names) => {
                names
                    .iter()
                    .try_for_each(|name| self.check_database(name))?;
                let mut names = names.clone();
                names.sort();
                names.dedup();
                Ok(Target::Databases(names))
            }
            Target::Tables(names) => self.resolve_tables(names),
        }
    }

    fn check_database(&self, name: &DatabaseName) -> Result<(), Fault> {
        let own = TableName::of_database(name);
        let is_there = self.relations().any(|held| held.name.database == *name);
        let is_missing = !is_there && self.manifest.why_missing(&own).is_some();
        if self.databases().contains(name) && !is_missing {
            return Ok(());
        }
        if is_there {
            return Err(Fault::precondition(format!(
                "the backup holds only some tables of database \"{name}\""
            ))
            .hint("restore its tables by name"));
        }
        let known = |manifest: &Manifest| {
            let relations = manifest.members.iter().flat_map(|member| &member.relations);
            manifest.holds_complete(name)
                || relations
                    .map(|held| &held.relation.name.database)
                    .any(|held| held == name)
        };
        Err(self.missing(&own, known))
    }

    fn resolve_tables(&self, names: &[TableName]) -> Result<Target, Fault> {
        let held = self.relations().map(|held| &held.name);
        let held: BTreeSet<&TableName> = held.filter(|name| !name.is_database()).collect();
        let mut selected: BTreeSet<&TableName> = BTreeSet::new();
        for name in names {
            let before = selected.len();
            if name.is_pattern() {
                selected.extend(held.iter().filter(|table| name.covers(table)))
            } else {
                selected.extend(held.get(name))
            }
            if name.is_pattern() && !self.holds_all_of(name) {
                if selected.len() == before {
                    self.check_database(&name.database)?;
                }
                return Err(Fault::precondition(format!(
                    "the backup holds only some tables of {name}"
                ))
                .hint("restore its tables by name"));
            }
            let is_there = if name.is_pattern() {
                // A pattern for a whole database may match no tables.
                name.table == "*" || held.iter().any(|table| name.covers(table))
            } else {
                selected.contains(name)
            };
            if !is_there {
                let known = |manifest: &Manifest| {
                    let relations = manifest.members.iter().flat_map(|member| &member.relations);
                    relations
                        .map(|held| &held.relation.name)
                        .any(|held| name.covers(held))
                };
                return Err(self.missing(name, known));
            }
        }
        Ok(Target::Tables(selected.into_iter().cloned().collect()))
    }

    /// Returns whether the layer holds every table that matches a pattern.
    fn holds_all_of(&self, pattern: &TableName) -> bool {
        let target = &self.manifest.target;
        let is_asked_for = matches!(target, Target::Tables(_)) && target.covers(pattern);
        is_asked_for || self.databases().contains(&pattern.database)
    }

    /// Returns the name at the instant of the table that has `name` at another time.
    fn find_other_name(&self, name: &TableName) -> Option<&TableName> {
        for layer in self.chain.all_layers() {
            for (number, member) in layer.manifest.members.iter().enumerate() {
                let mut relations = member.relations.iter().map(|held| &held.relation);
                if let Some(named) = relations.find(|relation| relation.name == *name)
                    && let Some(same) = self
                        .relations_of(number)
                        .find(|relation| relation.id == named.id)
                {
                    return Some(&same.name);
                }
            }
        }
        None
    }

    /// Returns a hint that gives the missing object's other name, or a time at which it exists.
    fn other_time_hint(&self, name: &TableName) -> String {
        if let Some(other) = self.find_other_name(name).filter(|other| *other != name) {
            return format!("it was renamed: at that time its name is {other}");
        }
        let target = if name.is_database() {
            Target::Databases(vec![name.database.clone()])
        } else {
            Target::Tables(vec![name.clone()])
        };
        let nearest = match self.at {
            Position::Hlc(at) => self.chain.nearest_with(&target, at),
            _ => self.chain.newest_with(&target, &[]),
        };
        match nearest {
            Some(end) => format!(
                "restore as_of {}, the nearest backup that contains it",
                end.wall
            ),
            None => "the backup contains it at other times: choose another as_of".to_owned(),
        }
    }

    /// Builds the error for an object that is missing at this instant, or from the whole chain.
    fn missing(&self, name: &TableName, known: impl Fn(&Manifest) -> bool) -> Fault {
        let what = if name.is_database() {
            "database"
        } else {
            "table"
        };
        let holds = |manifest: &Manifest| known(manifest) && manifest.why_missing(name).is_none();
        let fault = if self.chain.all_layers().any(|layer| holds(&layer.manifest)) {
            Fault::new(
                ErrorCode::NotCovered,
                format!(
                    "{what} \"{name}\" is in the chain, but not as of {}",
                    show_position(self.at)
                ),
            )
            .hint(self.other_time_hint(name))
        } else {
            Fault::not_found(format!("the backup has no {what} \"{name}\"")).hint(
                match self.chain.names_like(name).as_slice() {
                    names @ [_, ..] if self.manifest.why_missing(name).is_none() => {
                        format!("similar names: {}; {SHOW_BACKUP}", names.join(", "))
                    }
                    _ => SHOW_BACKUP.to_owned(),
                },
            )
        };
        match self.manifest.why_missing(name) {
            Some(why) => Fault {
                message: format!("the backup was made without {what} \"{name}\": {why}"),
                ..fault
            },
            None => fault,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{at, full, incremental, relation, sealed, table, with_history};
    use super::*;
    use holdfast_types::{Lsn, MissingObjects};

    fn databases(names: &[&str]) -> Target {
        Target::Databases(names.iter().map(ToString::to_string).collect())
    }

    fn tables(names: &[&str]) -> Target {
        Target::Tables(names.iter().map(|name| table(name)).collect())
    }

    fn ids(plan: &RestorePlan) -> Vec<u64> {
        let relations = plan.members.iter().flat_map(|member| &member.relations);
        relations.map(|held| held.relation.id.0).collect()
    }

    /// A full of the source at 10 has `shop.orders` (1) and `shop.old` (2). An incremental with
    /// history ends at 30: `shop.old` is dropped at 15 and recreated at 25 (3), and `bank.accounts`
    /// (4) is created at 22. An incremental at 40 has no `bank`.
    fn chain() -> Chain {
        let mut base = full(10);
        base.manifest.members[0]
            .relations
            .push(relation(2, "shop.old", 2, None));
        let base = sealed(base);
        let mut history = with_history(incremental(&base, 30), None);
        let introduced = |mut held: crate::LayerRelation| {
            held.introduced = true;
            held
        };
        history.manifest.members[0].relations = vec![
            relation(1, "shop.orders", 1, None),
            relation(2, "shop.old", 2, Some(15)),
            introduced(relation(3, "shop.old", 25, None)),
            introduced(relation(4, "bank.accounts", 22, None)),
        ];
        history.manifest.complete = vec!["bank".to_owned(), "shop".to_owned()];
        let history = sealed(history);
        let mut last = incremental(&history, 40);
        last.manifest.members[0].relations = vec![
            relation(1, "shop.orders", 1, None),
            relation(3, "shop.old", 25, None),
        ];
        last.manifest.complete = vec!["shop".to_owned()];
        Chain::assemble(vec![base, history, sealed(last)]).expect("a chain")
    }

    /// A full at 10 with `shop.public.orders` and `shop.audit.log`, and history up to 20 in which
    /// `shop.public.items` is created. The two databases end one after the other, so the first
    /// one's position precedes the start of the second.
    fn logged(target: Target) -> Chain {
        let place = |lsn| Position::from(Lsn::at(lsn));
        let mut base = full(10);
        let mut next = with_history(incremental(&base, 20), None);
        let is_whole = target == Target::Source;
        for (layer, after, upto) in [(&mut base, None, 7), (&mut next, Some(7), 9)] {
            layer.manifest.kind = holdfast_types::SourceKind::Postgres;
            layer.manifest.target = target.clone();
            layer.manifest.complete.retain(|_| is_whole);
            let member = &mut layer.manifest.members[0];
            member.window.after = after.map(place);
            member.window.upto = place(upto);
            member.complete_until = Some(layer.manifest.end);
            let names = ["shop.public.orders", "shop.audit.log", "shop.public.items"];
            let there = 2 + usize::from(upto == 9);
            let held = (1..).zip(&names[..there]);
            member.relations = held.map(|(id, name)| relation(id, name, 1, None)).collect();
            for held in &mut member.relations {
                held.relation.created_at = place(8 + upto);
            }
        }
        let base = sealed(base);
        if let Some(parent) = &mut next.manifest.parent {
            parent.manifest = base.digest;
        }
        Chain::assemble(vec![base, sealed(next)]).expect("a chain")
    }

    #[test]
    fn a_layer_of_log_positions_is_restored_at_its_end_and_inside_its_history() {
        let place = |lsn| Position::from(Lsn::at(lsn));
        let chain = logged(Target::Source);
        for (as_of, layers, position, expected) in [
            (None, 2, place(9), &[1, 2, 3][..]),
            (Some(at(20)), 2, place(9), &[1, 2, 3]),
            (Some(at(10)), 1, place(7), &[1, 2]),
            // Only the catalog files record which tables existed.
            (Some(at(15)), 2, at(15).into(), &[1, 2, 3]),
        ] {
            let plan = chain
                .resolve_restore(&Target::Source, as_of)
                .expect("covered");
            assert_eq!(plan.layers.len(), layers, "{as_of:?}");
            assert_eq!(plan.members[0].position, position);
            assert_eq!(ids(&plan), expected);
            assert_eq!(plan.databases, ["shop"]);
        }
        for outside in [5, 9, 21] {
            let fault = chain
                .resolve_restore(&Target::Source, Some(at(outside)))
                .expect_err("outside");
            assert_eq!(fault.code, ErrorCode::NotCovered, "{fault}");
            assert!(fault.hint.is_some_and(|hint| hint.contains("nearest")));
        }
    }

    /// The full has `bank` and `shop`. The incremental skipped `bank` and one table of `shop`.
    #[test]
    fn what_a_layer_was_made_without_is_refused_with_the_reason() {
        let place = |lsn| Position::from(Lsn::at(lsn));
        let held = |id: u64, name: TableName, missing: Option<(&str, &str)>| {
            let missing = missing.map(|(name, why)| (name.to_owned(), why.to_owned()));
            let is_there = missing.as_ref().is_none_or(|(name, _)| !name.is_empty());
            crate::LayerRelation {
                relation: Relation {
                    id: holdfast_types::RelationId(id),
                    name,
                    created_at: place(5),
                    dropped_at: (!is_there).then(|| place(5)),
                    definition: MissingObjects(missing.into_iter().collect()).definition(),
                },
                introduced: id > 1,
            }
        };
        let bank = TableName::of_database("bank");
        let shop = TableName::of_database("shop");
        let mut base = full(10);
        let mut next = incremental(&base, 20);
        for (layer, after, upto) in [(&mut base, None, 7), (&mut next, Some(7), 9)] {
            layer.manifest.kind = holdfast_types::SourceKind::Postgres;
            let member = &mut layer.manifest.members[0];
            member.window.after = after.map(place);
            member.window.upto = place(upto);
        }
        base.manifest.complete = vec!["bank".to_owned(), "shop".to_owned()];
        base.manifest.members[0].relations = vec![
            held(1, bank.clone(), None),
            held(2, table("bank.public.accounts"), None),
            held(3, shop.clone(), None),
            held(4, table("shop.public.orders"), None),
        ];
        next.manifest.members[0].relations = vec![
            held(1, bank, Some(("", "its files are damaged"))),
            held(3, shop, Some(("public.orders", "invalid page"))),
        ];
        let base = sealed(base);
        if let Some(parent) = &mut next.manifest.parent {
            parent.manifest = base.digest;
        }
        let chain = Chain::assemble(vec![base, sealed(next)]).expect("a chain");
        for (target, what, why) in [
            (databases(&["bank"]), "database \"bank\"", "files"),
            (tables(&["bank.public.accounts"]), "table \"bank.", "files"),
            (tables(&["shop.public.orders"]), "table \"shop.", "page"),
        ] {
            let fault = chain.resolve_restore(&target, None).expect_err(what);
            assert_eq!(fault.code, ErrorCode::NotCovered, "{fault}");
            let begins = format!("the backup was made without {what}");
            assert!(fault.message.starts_with(&begins), "{fault}");
            assert!(fault.message.contains(why), "{fault}");
            let before = chain.resolve_restore(&target, Some(at(10)));
            assert!(before.is_ok(), "{target}: {before:?}");
        }
        let rest = chain.resolve_restore(&Target::Source, None).expect("there");
        assert_eq!(
            (ids(&rest), rest.databases),
            (vec![3], vec!["shop".to_owned()])
        );
        let mut manifest = chain.last().expect("a layer").manifest.clone();
        for (target, held) in [
            (databases(&["bank", "shop"]), databases(&["shop"])),
            (
                tables(&["shop.public.*", "shop.public.orders"]),
                tables(&["shop.public.*"]),
            ),
        ] {
            manifest.target = target;
            assert_eq!(manifest.held_target(), held);
        }
    }

    #[test]
    fn patterns_stand_for_the_tables_of_a_schema() {
        let found = |target: Target, names: &[&str], as_of: Option<u64>| {
            logged(target).resolve_restore(&tables(names), as_of.map(at))
        };
        let of = |names: &[&str]| tables(names);
        for (target, names, as_of, expected) in [
            (Target::Source, &["shop.public.*"][..], None, &[1, 3][..]),
            (Target::Source, &["shop.public.*"], Some(10), &[1]),
            (Target::Source, &["shop.*"], None, &[1, 2, 3]),
            (of(&["shop.public.*"]), &["shop.public.*"], None, &[1, 3]),
            (of(&["shop.*"]), &["shop.audit.*"], None, &[2]),
            (of(&["shop.public.*"]), &["shop.public.items"], None, &[3]),
        ] {
            let plan = found(target, names, as_of).expect("there");
            assert_eq!(ids(&plan), expected, "{names:?} {as_of:?}");
        }
        for (target, name, as_of, code) in [
            (
                of(&["shop.public.*"]),
                "shop.*",
                None,
                ErrorCode::FailedPrecondition,
            ),
            (
                of(&["shop.public.orders"]),
                "shop.public.*",
                None,
                ErrorCode::FailedPrecondition,
            ),
            (Target::Source, "shop.nothing.*", None, ErrorCode::NotFound),
            (Target::Source, "bank.public.*", None, ErrorCode::NotFound),
            (
                Target::Source,
                "shop.public.items",
                Some(10),
                ErrorCode::NotCovered,
            ),
        ] {
            let fault = found(target, &[name], as_of).expect_err(name);
            assert_eq!(fault.code, code, "{name}: {fault}");
            assert!(fault.hint.is_some(), "{fault}");
        }
    }

    #[test]
    fn a_member_is_asked_for_what_it_has() {
        let chain = logged(Target::Source);
        let manifest = &chain.last().expect("a layer").manifest;
        let m1 = "m1".parse().expect("a name");
        let narrow = |target: &Target| manifest.narrow(&m1, target);
        assert_eq!(narrow(&Target::Source), Target::Source);
        assert_eq!(narrow(&databases(&["bank", "shop"])), databases(&["shop"]));
        let asked = tables(&["bank.public.t", "shop.public.items", "shop.public.nothing"]);
        assert_eq!(narrow(&asked), tables(&["shop.public.items"]));
        let other = "m2".parse().expect("a name");
        assert_eq!(
            manifest.narrow(&other, &databases(&["shop"])),
            databases(&[])
        );
    }

    #[test]
    fn relations_are_those_that_existed_at_the_instant() {
        let chain = chain();
        let cases: [(u64, &[u64]); 8] = [
            (10, &[1, 2]),
            (12, &[1, 2]),
            (15, &[1]),
            (21, &[1]),
            (22, &[1, 4]),
            (25, &[1, 3, 4]),
            (30, &[1, 3, 4]),
            (40, &[1, 3]),
        ];
        for (seconds, expected) in cases {
            let plan = chain
                .resolve_restore(&Target::Source, Some(at(seconds)))
                .expect("covered");
            assert_eq!(ids(&plan), expected, "at {seconds}");
            assert_eq!(plan.members[0].position, at(seconds).into());
        }
    }

    #[test]
    fn a_table_made_again_is_restored_from_its_own_layers_only() {
        let plan = chain()
            .resolve_restore(&tables(&["shop.old"]), None)
            .expect("there");
        assert_eq!(ids(&plan), [3]);
        assert_eq!(plan.members[0].relations[0].first_layer, 1);
        assert_eq!(plan.layers.len(), 3);
        assert!(plan.databases.is_empty());
        let before = chain()
            .resolve_restore(&tables(&["shop.old"]), Some(at(12)))
            .expect("there");
        assert_eq!(
            (ids(&before), before.members[0].relations[0].first_layer),
            (vec![2], 0)
        );
    }

    #[test]
    fn databases_follow_the_instant_too() {
        let chain = chain();
        let plan = chain
            .resolve_restore(&databases(&["bank"]), Some(at(30)))
            .expect("there");
        assert_eq!(
            (ids(&plan), plan.databases),
            (vec![4], vec!["bank".to_owned()])
        );
        let plan = chain.resolve_restore(&Target::Source, None).expect("there");
        assert_eq!(plan.databases, ["shop"]);
        let plan = chain
            .resolve_restore(&tables(&["shop.*"]), None)
            .expect("there");
        assert_eq!(ids(&plan), [1, 3]);
    }

    #[test]
    fn what_is_not_there_is_refused_by_name() {
        let mut base = full(10);
        base.manifest.target = tables(&["shop.orders"]);
        base.manifest.complete.clear();
        let of_tables = Chain::assemble(vec![sealed(base)]).expect("a chain");
        let of_source = chain();
        let cases = [
            (
                &of_tables,
                Target::Source,
                None,
                ErrorCode::FailedPrecondition,
                "the whole source cannot be restored",
            ),
            (
                &of_tables,
                databases(&["shop"]),
                None,
                ErrorCode::FailedPrecondition,
                "holds only some tables of database",
            ),
            (
                &of_tables,
                tables(&["shop.*"]),
                None,
                ErrorCode::FailedPrecondition,
                "holds only some tables of shop.*",
            ),
            (
                &of_source,
                tables(&["shop.nothing"]),
                None,
                ErrorCode::NotFound,
                "the backup has no table \"shop.nothing\"",
            ),
            (
                &of_source,
                tables(&["nothing.*"]),
                None,
                ErrorCode::NotFound,
                "the backup has no database \"nothing\"",
            ),
            (
                &of_source,
                databases(&["nothing"]),
                None,
                ErrorCode::NotFound,
                "the backup has no database \"nothing\"",
            ),
            (
                &of_source,
                databases(&["bank"]),
                Some(at(21)),
                ErrorCode::NotCovered,
                "is in the chain, but not as of",
            ),
            (
                &of_source,
                tables(&["bank.accounts"]),
                None,
                ErrorCode::NotCovered,
                "is in the chain, but not as of",
            ),
            (
                &of_source,
                Target::Source,
                Some(at(35)),
                ErrorCode::NotCovered,
                "cannot restore as of",
            ),
        ];
        for (chain, target, as_of, code, text) in cases {
            let fault = chain.resolve_restore(&target, as_of).expect_err(text);
            assert_eq!(fault.code, code, "{target}: {fault}");
            assert!(fault.message.contains(text), "{target}: {fault}");
            assert!(fault.hint.is_some(), "{fault}");
        }
    }

    #[test]
    fn the_hint_for_a_renamed_table_gives_its_name_at_that_time() {
        let base = full(10);
        let mut later = incremental(&base, 20);
        later.manifest.members[0].relations = vec![relation(1, "shop.purchases", 1, None)];
        let chain = Chain::assemble(vec![base, sealed(later)]).expect("a chain");
        let fault = chain
            .resolve_restore(&tables(&["shop.purchases"]), Some(at(10)))
            .expect_err("another name");
        assert_eq!(
            fault.hint.as_deref(),
            Some("it was renamed: at that time its name is shop.orders")
        );
    }
}
