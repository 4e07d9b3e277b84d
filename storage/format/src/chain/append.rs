//! The rules for continuing a chain, as in CockroachDB.

use holdfast_types::{
    ClusterId, ErrorCode, Fault, Hlc, MemberName, ParentLayer, SourceKind, SourceName, TableName,
    Target, TargetIndex, Tier,
};
use std::collections::BTreeSet;

use super::{Chain, Layer, show};
use crate::manifest::Manifest;

/// A request to append an incremental.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppendRequest {
    /// The requesting cluster.
    pub cluster: ClusterId,
    /// The source to be read.
    pub source: SourceName,
    /// The source's kind.
    pub kind: SourceKind,
    /// The source's members, in task order.
    pub members: Vec<MemberName>,
    /// The databases or tables to back up.
    pub target: Target,
    /// The layer's inclusive end.
    pub end: Hlc,
    /// The tiers that have their own stores.
    pub tiers: Vec<Tier>,
}

fn rule(message: String) -> Fault {
    Fault::new(ErrorCode::ChainRule, message)
}

/// The hint for violations that no incremental can fix.
const NEW_FULL: &str = "take a new full backup instead";

impl Chain {
    /// Checks an incremental against the chain, and returns the layer that it continues.
    ///
    /// # Errors
    /// `ChainRule` if the incremental does not fit the chain.
    pub fn check_append(&self, request: &AppendRequest) -> Result<ParentLayer, Fault> {
        let Some(last) = self.last() else {
            return Err(super::no_layer());
        };
        check_identity(last, request)?;
        let previous = &last.manifest;
        if request.end <= previous.end {
            return Err(rule(format!(
                "this backup would end at {}, which is not after the end of the chain at {}",
                show(request.end),
                show(previous.end)
            ))
            .hint(
                "choose a later time; if none was given, a coordinator's clock is behind: \
                 synchronise the clocks",
            ));
        }
        check_target(last, &request.target)?;
        Ok(ParentLayer {
            path: previous.path.clone(),
            manifest: last.digest,
            end: previous.end,
        })
    }
}

fn check_identity(last: &Layer, request: &AppendRequest) -> Result<(), Fault> {
    let previous = &last.manifest;
    if previous.cluster != request.cluster {
        return Err(rule(format!(
            "the chain was written by cluster {}, but this is cluster {}",
            previous.cluster, request.cluster
        ))
        .hint("take a full backup into a collection that only this cluster uses"));
    }
    if (&previous.source, previous.kind) != (&request.source, request.kind) {
        return Err(rule(format!(
            "the chain belongs to source {} ({}), but this backup is of source {} ({})",
            previous.source, previous.kind, request.source, request.kind
        ))
        .hint(NEW_FULL));
    }
    if !super::members(previous).eq(&request.members) {
        let list = |names: Vec<&str>| names.join(", ");
        return Err(rule(format!(
            "this backup has members [{}], but the chain has members [{}]",
            list(request.members.iter().map(MemberName::as_str).collect()),
            list(super::members(previous).map(MemberName::as_str).collect())
        ))
        .hint(NEW_FULL));
    }
    if previous.tiers != request.tiers {
        let list = |tiers: &[Tier]| {
            let names: Vec<String> = tiers.iter().map(ToString::to_string).collect();
            names.join(", ")
        };
        return Err(rule(format!(
            "this backup has stores for localities [{}], but the chain has them for [{}]",
            list(&request.tiers),
            list(&previous.tiers)
        ))
        .hint("use stores for the same localities in every layer of a chain, or take a new full backup"));
    }
    Ok(())
}

fn check_target(last: &Layer, target: &Target) -> Result<(), Fault> {
    let previous = &last.manifest;
    match (&previous.target, target) {
        (Target::Source, Target::Source) => Ok(()),
        (Target::Source, Target::Databases(_) | Target::Tables(_)) => Err(rule(
            "the chain covers the whole source, but this backup covers only some tables or \
             databases"
                .into(),
        )
        .hint("omit the target, or take a new full backup of it in another collection")),
        (Target::Databases(_) | Target::Tables(_), Target::Source) => Err(rule(
            "the chain covers only some tables or databases, but this backup covers the whole \
             source"
                .into(),
        )
        .hint(format!(
            "name what the chain covers, which is {}, or take a new full backup",
            previous.target
        ))),
        (_, Target::Databases(databases)) => {
            match databases.iter().find(|name| !previous.holds_complete(name)) {
                None => Ok(()),
                Some(name) => Err(rule(format!(
                    "the chain does not cover all of database \"{name}\""
                ))
                .hint(NEW_FULL)),
            }
        }
        (_, Target::Tables(tables)) => {
            let held = previous.members.iter().flat_map(|member| &member.relations);
            let held = held.filter(|held| held.relation.dropped_at.is_none());
            let held: BTreeSet<&TableName> = held.map(|held| &held.relation.name).collect();
            let logged = previous
                .kind
                .is_logged()
                .then(|| TargetIndex::of(&previous.target));
            let is_there = |name: &TableName| {
                // A table that was recreated under the same name is a new relation, which the
                // incremental reads in full.
                (!name.is_pattern() && held.contains(name))
                    // The log has all changes to its target, even though relations without rows are
                    // not listed.
                    || logged.as_ref().is_some_and(|target| target.covers(name))
                    || covers_future_tables(previous, name)
            };
            match tables.iter().find(|name| !is_there(name)) {
                None => Ok(()),
                Some(name) => {
                    Err(rule(format!("the chain does not cover table \"{name}\"")).hint(NEW_FULL))
                }
            }
        }
    }
}

/// Returns whether a layer covers a table, or all matches of a pattern, regardless of when they are
/// created.
fn covers_future_tables(previous: &Manifest, name: &TableName) -> bool {
    let is_of_pattern = |target: &Target| match target {
        Target::Tables(tables) => {
            let mut patterns = tables.iter().filter(|table| table.is_pattern());
            patterns.any(|pattern| pattern.covers(name))
        }
        Target::Source | Target::Databases(_) => false,
    };
    previous.holds_complete(&name.database) || is_of_pattern(&previous.target)
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{at, full, incremental, sealed, table, with_history};
    use super::*;

    fn request() -> AppendRequest {
        AppendRequest {
            cluster: ClusterId([7; 16]),
            source: "fleet".parse().expect("a name"),
            kind: SourceKind::Mvcc,
            members: vec!["m1".parse().expect("a name")],
            target: Target::Source,
            end: at(100),
            tiers: Vec::new(),
        }
    }

    fn chain_of(target: Target, complete: &[&str]) -> Chain {
        let mut base = full(10);
        base.manifest.target = target;
        base.manifest.complete = complete.iter().map(ToString::to_string).collect();
        let base = sealed(base);
        let next = incremental(&base, 20);
        Chain::assemble(vec![base, next]).expect("a chain")
    }

    fn databases(names: &[&str]) -> Target {
        Target::Databases(names.iter().map(ToString::to_string).collect())
    }

    fn tables(names: &[&str]) -> Target {
        Target::Tables(names.iter().map(|name| table(name)).collect())
    }

    #[test]
    fn an_incremental_starts_at_the_end_of_the_last_layer() {
        let chain = chain_of(Target::Source, &["shop"]);
        let parent = chain.check_append(&request()).expect("legal");
        assert_eq!(parent.end, at(20));
        assert_eq!(
            Some(&parent.path),
            chain.last().map(|layer| &layer.manifest.path)
        );
    }

    #[test]
    fn every_layer_has_the_same_localities() {
        let tiers = || vec!["region=eu".parse::<Tier>().expect("a tier")];
        let mut base = full(10);
        base.manifest.tiers = tiers();
        let chain = Chain::assemble(vec![sealed(base)]).expect("a chain");
        let fault = chain
            .check_append(&request())
            .expect_err("other localities");
        assert_eq!(fault.code, ErrorCode::ChainRule);
        assert!(
            fault.message.contains("the chain has them for [region=eu]"),
            "{fault}"
        );
        let same = AppendRequest {
            tiers: tiers(),
            ..request()
        };
        chain.check_append(&same).expect("legal");
    }

    #[test]
    fn history_on_a_chain_without_is_allowed() {
        let base = full(10);
        let next = with_history(incremental(&base, 20), None);
        let chain = Chain::assemble(vec![base, next]).expect("a chain");
        chain.check_append(&request()).expect("legal");
    }

    /// The previous target, its complete databases, a change to the request, and a key phrase of
    /// the error.
    type Case = (
        Target,
        &'static [&'static str],
        fn(&mut AppendRequest),
        Option<&'static str>,
    );

    #[test]
    fn every_rule_of_the_table_holds() {
        let cases: Vec<Case> = vec![
            (
                Target::Source,
                &["shop"],
                |request| request.end = at(20),
                Some("not after the end of the chain"),
            ),
            (
                Target::Source,
                &["shop"],
                |request| request.end = at(20).next(),
                None,
            ),
            (
                Target::Source,
                &["shop"],
                |request| request.cluster = ClusterId([8; 16]),
                Some("the chain was written by cluster 0707"),
            ),
            (
                Target::Source,
                &["shop"],
                |request| request.source = "other".parse().expect("a name"),
                Some("the chain belongs to source fleet"),
            ),
            (
                Target::Source,
                &["shop"],
                |request| request.members.push("m2".parse().expect("a name")),
                Some("this backup has members [m1, m2], but"),
            ),
            (
                Target::Source,
                &["shop"],
                |request| request.target = databases(&["shop"]),
                Some(
                    "the chain covers the whole source, but this backup covers only some tables or databases",
                ),
            ),
            (
                Target::Source,
                &["shop"],
                |request| request.target = tables(&["shop.orders"]),
                Some(
                    "the chain covers the whole source, but this backup covers only some tables or databases",
                ),
            ),
            (
                databases(&["shop"]),
                &["shop"],
                |_| (),
                Some("but this backup covers the whole source"),
            ),
            (
                databases(&["shop"]),
                &["shop"],
                |request| request.target = databases(&["shop"]),
                None,
            ),
            (
                databases(&["shop"]),
                &["shop"],
                |request| request.target = databases(&["shop", "bank"]),
                Some("the chain does not cover all of database \"bank\""),
            ),
            (
                tables(&["shop.orders"]),
                &[],
                |request| request.target = databases(&["shop"]),
                Some("the chain does not cover all of database \"shop\""),
            ),
            (
                tables(&["shop.orders"]),
                &[],
                |request| request.target = tables(&["shop.orders"]),
                None,
            ),
            (
                tables(&["shop.orders"]),
                &[],
                |request| request.target = tables(&["shop.orders", "shop.items"]),
                Some("the chain does not cover table \"shop.items\""),
            ),
            (
                databases(&["shop"]),
                &["shop"],
                |request| request.target = tables(&["shop.items"]),
                None,
            ),
            (
                databases(&["shop"]),
                &["shop"],
                |request| request.target = tables(&["shop.public.*"]),
                None,
            ),
            (
                tables(&["shop.orders"]),
                &[],
                |request| request.target = tables(&["shop.*"]),
                Some("the chain does not cover table \"shop.*\""),
            ),
            (
                tables(&["shop.public.*"]),
                &[],
                |request| request.target = tables(&["shop.public.*", "shop.public.new"]),
                None,
            ),
            (
                tables(&["shop.public.*"]),
                &[],
                |request| request.target = tables(&["shop.*"]),
                Some("the chain does not cover table \"shop.*\""),
            ),
        ];
        for (target, complete, change, expected) in cases {
            let chain = chain_of(target.clone(), complete);
            let mut asked = request();
            change(&mut asked);
            match (chain.check_append(&asked), expected) {
                (Ok(_), None) => {}
                (Err(fault), Some(text)) => {
                    assert!(fault.message.contains(text), "{target}: {fault}");
                    assert_eq!(fault.code, ErrorCode::ChainRule);
                    assert!(fault.hint.is_some(), "{fault}");
                }
                (outcome, _) => panic!("{target} {asked:?}: {outcome:?}"),
            }
        }
    }

    #[test]
    fn a_table_dropped_in_the_previous_layer_is_not_contained_in_it() {
        let mut base = full(10);
        base.manifest.target = tables(&["shop.orders"]);
        base.manifest.complete.clear();
        base.manifest.members[0].relations[0].relation.dropped_at = Some(at(9).into());
        let chain = Chain::assemble(vec![sealed(base)]).expect("a chain");
        let mut asked = request();
        asked.target = tables(&["shop.orders"]);
        let fault = chain.check_append(&asked).expect_err("dropped");
        assert!(fault.message.contains("does not cover table"), "{fault}");
    }
}
