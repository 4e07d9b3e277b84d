//! Maps the members of a backup to the members of the destination source.

use holdfast_format::{Chain, Manifest, ManifestMember, MemberPlan, RestorePlan};
use holdfast_types::{
    ErrorCode, ExclusionPatterns, Fault, Lsn, MemberName, MemberRecord, RestoreMember,
    SourceRecord, TableName, Target,
};
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// A member of the backup to restore, and its destination member, if specified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MemberMapping {
    from: MemberName,
    onto: Option<MemberName>,
}

impl FromStr for MemberMapping {
    type Err = Fault;

    /// Parses `NAME` or `NAME=MEMBER`.
    fn from_str(text: &str) -> Result<Self, Fault> {
        Ok(match text.split_once('=') {
            None => Self {
                from: text.parse()?,
                onto: None,
            },
            Some((from, onto)) => Self {
                from: from.parse()?,
                onto: Some(onto.parse()?),
            },
        })
    }
}

/// Parses member choices. No member may appear twice on either side.
///
/// # Errors
/// `InvalidArgument`.
pub(super) fn read_choices(texts: &[String]) -> Result<Vec<MemberMapping>, Fault> {
    let choices: Vec<MemberMapping> = texts
        .iter()
        .map(|text| text.parse())
        .collect::<Result<_, _>>()?;
    let mut from = BTreeSet::new();
    let mut onto = BTreeSet::new();
    for choice in &choices {
        let twice =
            |name: &MemberName| Err(Fault::invalid(format!("member {name} is named twice")));
        if !from.insert(&choice.from) {
            return twice(&choice.from);
        }
        if let Some(name) = &choice.onto {
            let is_new = onto.insert(name);
            if !is_new {
                return twice(name);
            }
        }
    }
    Ok(choices)
}

/// Returns the chosen members of the backup. An empty list means all.
pub(super) fn chosen_members(choices: &[MemberMapping]) -> Vec<&MemberName> {
    choices.iter().map(|choice| &choice.from).collect()
}

/// Returns the member whose log an LSN refers to: the chosen member, or the only one.
///
/// # Errors
/// `InvalidArgument` if there are several.
pub(super) fn member_of_log<'a>(
    chain: &'a Chain,
    choices: &'a [MemberMapping],
    place: Lsn,
) -> Result<&'a MemberName, Fault> {
    let members: Vec<&MemberName> = match choices {
        [] => chain.members().collect(),
        chosen => chosen.iter().map(|choice| &choice.from).collect(),
    };
    match *members {
        [member] => Ok(member),
        _ => {
            let names: Vec<&str> = members.iter().map(|name| name.as_str()).collect();
            Err(Fault::invalid(format!(
                "{place} is an LSN of one server, but the restore covers several members: {}",
                names.join(", ")
            ))
            .hint("choose one member, or restore as_of a time"))
        }
    }
}

/// Refuses a named target if the backup was made without a part of it. Members may each have their
/// own table under one name, and a pattern does not reveal what is missing. A restore of whole
/// databases reports their missing tables instead, and one of a whole source its missing databases.
///
/// # Errors
/// `NotCovered`, with the reason. `InvalidArgument` if the request excludes the only database that it names.
pub(super) fn check_missing(
    newest: &Manifest,
    target: &Target,
    choices: &[MemberMapping],
    exclude: &ExclusionPatterns,
) -> Result<(), Fault> {
    if let Target::Databases(names) = target
        && let [only] = names.as_slice()
        && exclude.has_database(only)
    {
        let message = format!("database {only} is both named and excluded");
        return Err(Fault::invalid(message).hint("leave exclude_databases out"));
    }
    let is_asked_for = |missing: &TableName| match target {
        Target::Source => false,
        Target::Databases(names) => missing.is_database() && names.contains(&missing.database),
        Target::Tables(names) => names.iter().any(|name| {
            let is_of_it = missing.is_database() && name.database == missing.database;
            is_of_it || name.covers(missing)
        }),
    };
    let is_restored = |member: &&ManifestMember| {
        let mut chosen = choices.iter().map(|choice| &choice.from);
        choices.is_empty() || chosen.any(|name| *name == member.name)
    };
    for member in newest.members.iter().filter(is_restored) {
        let mut missing = newest.missing_on(member).into_iter();
        let found = missing.find(|(name, _)| is_asked_for(name) && !exclude.covers(name));
        let Some((name, why)) = found else {
            continue;
        };
        let what = if name.is_database() {
            "database"
        } else {
            "table"
        };
        return Err(Fault::new(
            ErrorCode::NotCovered,
            format!(
                "the backup was made without {what} \"{name}\" of member {}: {why}",
                member.name
            ),
        )
        .hint("exclude it, restore only members that have it, or choose another as_of"));
    }
    Ok(())
}

/// Narrows the plan to the chosen members, or keeps all if none is chosen. Members of a log-based
/// source are dropped if nothing of them is restored, because they would be asked for data that
/// they never had. A member for which the backup lacks a database is kept, so that it reports this.
///
/// # Errors
/// `NotFound` for a member that is not in the backup or has nothing of the target, and for a part
/// of the target that no chosen member has.
pub(super) fn choose(
    mut plan: RestorePlan,
    newest: &Manifest,
    target: &Target,
    choices: &[MemberMapping],
) -> Result<RestorePlan, Fault> {
    for choice in choices {
        let found = plan.members.iter().find(|held| held.name == choice.from);
        let what = match found {
            None => "the backup has no such member".to_owned(),
            Some(held) if held.relations.is_empty() => format!("it contains no data for {target}"),
            Some(_) => continue,
        };
        return Err(Fault::not_found(format!(
            "member {} of the backup cannot be restored: {what}",
            choice.from
        ))
        .hint(format!(
            "the members of the backup are {}",
            list(newest.members.iter().map(|member| &member.name))
        )));
    }
    if !choices.is_empty() {
        let is_chosen = |held: &MemberPlan| choices.iter().any(|choice| choice.from == held.name);
        plan.members.retain(is_chosen);
        check_all_there(&plan, target)?;
    } else if newest.kind.is_logged() {
        let tells = |held: &MemberPlan| {
            let members = newest.members.iter();
            let mut own = members.filter(|member| member.name == held.name);
            *target == Target::Source && own.any(|member| !newest.missing_on(member).is_empty())
        };
        plan.members
            .retain(|held| !held.relations.is_empty() || tells(held));
        if plan.members.is_empty() {
            return Err(Fault::not_found(format!(
                "the backup contains no data for {target} at that time"
            ))
            .hint("list the backup's contents with `holdfast backups show`"));
        }
    }
    Ok(plan)
}

fn list<T: fmt::Display>(items: impl Iterator<Item = T>) -> String {
    items
        .map(|item| item.to_string())
        .collect::<Vec<_>>()
        .join(", ")
}

/// Checks that every named object is on one of the chosen members.
fn check_all_there(plan: &RestorePlan, target: &Target) -> Result<(), Fault> {
    let held = || {
        let members = plan.members.iter().flat_map(|member| &member.relations);
        members.map(|held| &held.relation.name)
    };
    let missing = match target {
        Target::Source => None,
        Target::Databases(names) => names
            .iter()
            .find(|name| !held().any(|held| held.database == **name))
            .map(|name| format!("database \"{name}\"")),
        Target::Tables(names) => {
            let held: BTreeSet<&TableName> = held().collect();
            let is_there = |name: &TableName| {
                if name.is_pattern() {
                    held.iter().any(|held| name.covers(held))
                } else {
                    held.contains(name)
                }
            };
            let missing = names.iter().find(|name| !is_there(name));
            missing.map(|name| format!("table \"{name}\""))
        }
    };
    match missing {
        None => Ok(()),
        Some(what) => Err(
            Fault::not_found(format!("{what} is on none of the selected members"))
                .hint("choose the member that has it, or restore all members"),
        ),
    }
}

/// Maps each member of a plan to the chosen member, or to the one with the same name, or else to
/// the first other one in the same locality.
///
/// # Errors
/// `FailedPrecondition` for a member without a counterpart. `NotFound` for a chosen member that
/// does not exist.
pub(super) fn map_members(
    plan: &RestorePlan,
    newest: &Manifest,
    source: &SourceRecord,
    choices: &[MemberMapping],
) -> Result<Vec<RestoreMember>, Fault> {
    let mut free: Vec<&MemberRecord> = source.members.iter().collect();
    let mut mapped = Vec::new();
    let mut left = Vec::new();
    for choice in choices {
        let Some(onto) = &choice.onto else { continue };
        let Some(index) = free.iter().position(|member| member.name == *onto) else {
            return Err(no_member(onto, source));
        };
        mapped.push(RestoreMember {
            member: free.remove(index).clone(),
            from: choice.from.clone(),
        });
    }
    let is_mapped = |mapped: &[RestoreMember], name: &MemberName| {
        mapped.iter().any(|member| member.from == *name)
    };
    for from in &plan.members {
        if is_mapped(&mapped, &from.name) {
            continue;
        }
        match free.iter().position(|member| member.name == from.name) {
            Some(index) => mapped.push(RestoreMember {
                member: free.remove(index).clone(),
                from: from.name.clone(),
            }),
            None => left.push(from),
        }
    }
    for from in left {
        let held = newest.members.iter().find(|held| held.name == from.name);
        let place = held.map(|held| &held.locality);
        match free
            .iter()
            .position(|member| Some(&member.locality) == place)
        {
            Some(index) => mapped.push(RestoreMember {
                member: free.remove(index).clone(),
                from: from.name.clone(),
            }),
            // The member has nothing to restore or report, so it needs no counterpart.
            None if from.relations.is_empty() && !newest.kind.is_logged() => {}
            None => return Err(no_counterpart(&from.name, held, source)),
        }
    }
    if mapped.is_empty() {
        return Err(Fault::precondition(format!(
            "source {} has no member that could receive the backup",
            source.name
        )));
    }
    // Use the order of the backup's members, regardless of how each was matched.
    let order = |member: &RestoreMember| {
        plan.members
            .iter()
            .position(|held| held.name == member.from)
    };
    mapped.sort_by_key(order);
    Ok(mapped)
}

fn list_members(source: &SourceRecord) -> String {
    list(
        source
            .members
            .iter()
            .map(|member| format!("{} ({})", member.name, member.locality)),
    )
}

fn no_member(name: &MemberName, source: &SourceRecord) -> Fault {
    Fault::not_found(format!("source {} has no member {name}", source.name))
        .hint(format!("its members are {}", list_members(source)))
}

fn no_counterpart(
    member: &MemberName,
    held: Option<&ManifestMember>,
    source: &SourceRecord,
) -> Fault {
    let place = held.map(|held| held.locality.to_string());
    Fault::precondition(format!(
            "member {member} ({}) of the backup has no counterpart in source {}, neither by name nor by locality",
            place.unwrap_or_default(),
            source.name
        ),
    )
    .hint(format!(
        "the members of {} are {}; choose one with {member}=NAME, or register one named {member}",
        source.name,
        list_members(source)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_format::{LayerRelation, LayerTotals, RestoreRelation};
    use holdfast_types::{
        ClusterId, Exclusions, Hlc, JobId, LayerPath, Lsn, MissingObjects, Relation, RelationId,
        SourceKind, TableName, Timestamp, Window,
    };

    fn name(text: &str) -> MemberName {
        text.parse().expect("a name")
    }

    /// Returns a backup of `m1` (`bank.public.accounts`) in eu, and of `m2` (`shop.public.orders`)
    /// in us.
    fn backup(kind: SourceKind) -> (RestorePlan, Manifest) {
        let table = |text: &str| text.parse::<TableName>().expect("a table");
        let members = [
            ("m1", "region=eu", "bank.public.accounts"),
            ("m2", "region=us", "shop.public.orders"),
        ];
        let held = |at: usize| RestoreRelation {
            relation: Relation {
                id: RelationId(at as u64),
                name: table(members[at].2),
                created_at: Lsn::ZERO.into(),
                dropped_at: None,
                definition: Vec::new(),
            },
            first_layer: 0,
        };
        let manifest = Manifest {
            cluster: ClusterId([1; 16]),
            job: JobId(1),
            source: "fleet".parse().expect("a name"),
            kind,
            path: LayerPath::full("x"),
            parent: None,
            target: Target::Source,
            complete: vec!["bank".into(), "shop".into()],
            end: Hlc::ZERO,
            history: false,
            revision_start: None,
            members: members
                .iter()
                .map(|(member, place, _)| ManifestMember {
                    name: name(member),
                    locality: place.parse().expect("a locality"),
                    window: Window {
                        after: None,
                        upto: Lsn::ZERO.into(),
                        history: false,
                    },
                    complete_until: None,
                    relations: Vec::new(),
                })
                .collect(),
            totals: LayerTotals::default(),
            parts: Vec::new(),
            tiers: Vec::new(),
            options: Default::default(),
        };
        let plan = RestorePlan {
            at: Hlc::ZERO.into(),
            layers: Vec::new(),
            databases: Vec::new(),
            members: (0..members.len())
                .map(|at| MemberPlan {
                    name: name(members[at].0),
                    index: at as u16,
                    position: Lsn::ZERO.into(),
                    relations: vec![held(at)],
                })
                .collect(),
        };
        (plan, manifest)
    }

    fn source(members: &[(&str, &str)]) -> SourceRecord {
        SourceRecord {
            name: "other".parse().expect("a name"),
            kind: SourceKind::Postgres,
            members: members
                .iter()
                .map(|(member, place)| MemberRecord {
                    name: name(member),
                    locality: place.parse().expect("a locality"),
                    address: "postgres://a@h/d".into(),
                    secret: None,
                    replica: None,
                    login: holdfast_types::LoginStrength::default(),
                    limits: holdfast_types::MemberLimits::default(),
                })
                .collect(),
            registered_at: Timestamp::default(),
        }
    }

    /// Resolves a request to its mapping, as `from>onto` for each member.
    fn mapping(
        target: &Target,
        choices: &[&str],
        onto: &[(&str, &str)],
    ) -> Result<Vec<String>, Fault> {
        let (mut plan, newest) = backup(SourceKind::Postgres);
        for member in &mut plan.members {
            let covered = |held: &RestoreRelation| target.covers(&held.relation.name);
            member.relations.retain(covered);
        }
        let texts: Vec<String> = choices.iter().map(ToString::to_string).collect();
        let choices = read_choices(&texts)?;
        let plan = choose(plan, &newest, target, &choices)?;
        let mapped = map_members(&plan, &newest, &source(onto), &choices)?;
        let shown = mapped.iter();
        Ok(shown
            .map(|member| format!("{}>{}", member.from, member.member.name))
            .collect())
    }

    const SAME: &[(&str, &str)] = &[("m1", "region=eu"), ("m2", "region=us")];
    const ELSEWHERE: &[(&str, &str)] = &[("a", "region=us"), ("b", "region=ap")];

    /// A target, the choices, the existing members, and the expected result.
    type Case<'a, T> = (&'a Target, &'a [&'a str], &'a [(&'a str, &'a str)], T);

    #[test]
    fn members_find_their_counterparts() {
        let shop = Target::Databases(vec!["shop".into()]);
        let cases: [Case<'_, &[&str]>; 7] = [
            (&Target::Source, &[], SAME, &["m1>m1", "m2>m2"]),
            (&Target::Source, &["m2"], SAME, &["m2>m2"]),
            (&Target::Source, &["m2"], ELSEWHERE, &["m2>a"]),
            (&Target::Source, &["m1=b"], ELSEWHERE, &["m1>b"]),
            (
                &Target::Source,
                &["m2=b", "m1=a"],
                ELSEWHERE,
                &["m1>a", "m2>b"],
            ),
            (
                &Target::Source,
                &["m1=m2", "m2=m1"],
                SAME,
                &["m1>m2", "m2>m1"],
            ),
            // A member that has nothing of the target is left out.
            (&shop, &[], SAME, &["m2>m2"]),
        ];
        for (target, choices, onto, expected) in cases {
            let found = mapping(target, choices, onto).expect("a mapping");
            assert_eq!(found, expected, "{target} {choices:?}");
        }
    }

    #[test]
    fn what_does_not_fit_is_refused_by_name() {
        let shop = Target::Databases(vec!["shop".into()]);
        let tables = Target::Tables(vec![
            "shop.public.*".parse().expect("a pattern"),
            "bank.public.accounts".parse().expect("a table"),
        ]);
        let cases: [Case<'_, &str>; 9] = [
            (
                &Target::Source,
                &[],
                ELSEWHERE,
                "member m1 (region=eu) of the backup has no counterpart",
            ),
            (
                &Target::Source,
                &["m3"],
                SAME,
                "member m3 of the backup cannot be restored",
            ),
            (
                &Target::Source,
                &["m1=m3"],
                SAME,
                "source other has no member m3",
            ),
            (
                &Target::Source,
                &["m1", "m1=m2"],
                SAME,
                "member m1 is named twice",
            ),
            (
                &Target::Source,
                &["m1=a", "m2=a"],
                ELSEWHERE,
                "member a is named twice",
            ),
            (&Target::Source, &["m 1"], SAME, "not a legal name"),
            (&Target::Source, &["m1=b=c"], SAME, "not a legal name"),
            (
                &shop,
                &["m1"],
                SAME,
                "it contains no data for DATABASE shop",
            ),
            (
                &tables,
                &["m2"],
                SAME,
                "table \"bank.public.accounts\" is on none of the selected members",
            ),
        ];
        for (target, choices, onto, text) in cases {
            let fault = mapping(target, choices, onto).expect_err(text);
            assert!(fault.message.contains(text), "{fault}");
        }
    }

    #[test]
    fn members_without_tables_of_other_kinds_stay() {
        let (mut plan, newest) = backup(SourceKind::Mvcc);
        plan.members[0].relations.clear();
        let chosen = choose(plan.clone(), &newest, &Target::Source, &[]).expect("all");
        assert_eq!(chosen, plan);
        let mapped = map_members(&chosen, &newest, &source(&[("a", "region=us")]), &[]);
        assert_eq!(mapped.expect("one is enough").len(), 1);
    }

    /// Both members have a database `shop`. The layer lacks that database on `m2`, and one of its
    /// tables on `m1`.
    #[test]
    fn what_a_member_lacks_is_refused_by_name_and_told_of_a_whole_source() {
        let (mut plan, mut newest) = backup(SourceKind::Postgres);
        for (member, missing) in newest.members.iter_mut().zip(["public.bad", ""]) {
            let missing = [(missing.to_owned(), "invalid page".to_owned())];
            member.relations.push(LayerRelation {
                relation: Relation {
                    id: RelationId(7),
                    name: TableName::of_database("shop"),
                    created_at: Lsn::ZERO.into(),
                    dropped_at: None,
                    definition: MissingObjects(missing.into()).definition(),
                },
                introduced: true,
            });
        }
        let shop = Target::Databases(vec!["shop".into()]);
        let tables = |name: &str| Target::Tables(vec![name.parse().expect("a table")]);
        let pattern = tables("shop.public.*");
        let other = tables("shop.public.orders");
        let without_bad = Exclusions {
            tables: vec!["public.bad".into()],
            ..Exclusions::default()
        };
        let all = Exclusions::default();
        for (target, choices, exclude, refused) in [
            (&shop, &["m1"][..], &all, None),
            (&shop, &[], &all, Some("database \"shop\" of member m2")),
            (&Target::Source, &[], &all, None),
            (&pattern, &["m1"], &all, Some("table \"shop.public.bad\"")),
            (&pattern, &["m1"], &without_bad, None),
            (&other, &["m1"], &all, None),
            (&other, &[], &all, Some("database \"shop\" of member m2")),
        ] {
            let choices: Vec<String> = choices.iter().map(ToString::to_string).collect();
            let choices = read_choices(&choices).expect("legal");
            let exclude = exclude.read().expect("patterns");
            let fault = check_missing(&newest, target, &choices, &exclude).err();
            let message = fault.map(|fault| fault.message).unwrap_or_default();
            assert_eq!(message.is_empty(), refused.is_none(), "{target}: {message}");
            assert!(message.contains(refused.unwrap_or_default()), "{message}");
        }
        plan.members[1].relations.clear();
        let chosen = choose(plan.clone(), &newest, &Target::Source, &[]).expect("both");
        assert_eq!(chosen, plan);
        let chosen = choose(plan, &newest, &shop, &[]).expect("one");
        assert_eq!(chosen.members.len(), 1);
    }
}
