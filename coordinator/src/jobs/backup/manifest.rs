//! Builds a layer's manifest and the parts of its file list. They are pure functions of the ledger
//! and of the cluster key, which decrypts the bounds. Two leaders that commit one layer therefore
//! write the same bytes.

use bytes::Bytes;
use holdfast_format::{
    LayerRelation, LayerTotals, Manifest, ManifestEntry, ManifestMember, PartRef, PartSummary,
    PartWriter,
};
use holdfast_ledger::Job;
use holdfast_node::ClusterKey;
use holdfast_types::{
    BackupSpec, ClusterId, DatabaseName, Fault, KeyRange, Lsn, MemberName, Options, ParentLayer,
    Position, PositionKind, Relation, SourceKind, Target, Window,
};
use std::collections::BTreeSet;

/// A part, ready to be stored.
#[derive(Debug)]
pub(crate) struct PreparedPart {
    /// The encoded bytes.
    pub(crate) chunks: Vec<Bytes>,
    /// The summary of those bytes.
    pub(crate) summary: PartSummary,
}

/// Makes a part of objects in their order.
///
/// # Errors
/// A bound does not open with the cluster key.
pub(crate) fn write_part(
    key: &ClusterKey,
    sealed: &[holdfast_ledger::ManifestEntry],
) -> Result<PreparedPart, Fault> {
    let mut writer = PartWriter::new();
    let mut chunks = Vec::new();
    for entry in sealed {
        writer.push(&ManifestEntry {
            member: u16::try_from(entry.member).map_err(|_| {
                Fault::internal(format!(
                    "member number {} is too large for a file list",
                    entry.member
                ))
            })?,
            relation: entry.relation,
            range: KeyRange {
                start: key.open_bound(&entry.from)?.into(),
                end: key.open_bound(&entry.to)?.into(),
            },
            object: entry.object.clone(),
        })?;
        let ready = writer.take();
        if !ready.is_empty() {
            chunks.push(ready);
        }
    }
    let (rest, summary) = writer.finish();
    chunks.push(rest);
    Ok(PreparedPart { chunks, summary })
}

/// Builds the manifest of a backup whose parts are all durable. `parent` is the manifest of the
/// layer that it continues. It is needed only if members have their own position counters
/// ([`needs_parent`]).
pub(crate) fn manifest_of(
    cluster: ClusterId,
    job: &Job,
    spec: &BackupSpec,
    parent: Option<&Manifest>,
) -> Manifest {
    let relations: Vec<_> = (0u32..)
        .zip(&spec.members)
        .map(|(index, _)| job.held_relations(index))
        .collect();
    let end = job.end(spec);
    let counters = job.counters();
    Manifest {
        cluster,
        job: job.id(),
        source: spec.source.clone(),
        kind: spec.kind,
        path: spec.path.clone(),
        parent: spec.parent.clone(),
        target: spec.target.clone(),
        complete: complete(
            &spec.target,
            relations.iter().flat_map(|relations| relations.iter()),
        ),
        end,
        history: spec.history,
        revision_start: None,
        members: (0u32..)
            .zip(&spec.members)
            .zip(&relations)
            .map(|((index, member), relations)| {
                let name = &member.member.name;
                let start = member_start(spec, parent, name);
                let before = parent.and_then(|parent| member_of(parent, name));
                let upto = match job.settled(index) {
                    Some(settled) => settled.position,
                    // The member had none of the backed-up data.
                    None if spec.kind.is_logged() => start.unwrap_or(Lsn::ZERO.into()),
                    None => end.into(),
                };
                ManifestMember {
                    name: name.clone(),
                    locality: member.member.locality.clone(),
                    window: Window {
                        after: start,
                        upto,
                        history: spec.history,
                    },
                    complete_until: job.complete_until(index),
                    relations: list_relations(spec.kind, start, before, relations),
                }
            })
            .collect(),
        totals: LayerTotals {
            rows: counters.object_rows,
            logical: counters.logical,
            stored: counters.stored,
            objects: counters.objects,
        },
        parts: job
            .parts()
            .iter()
            .map(|part| PartRef {
                name: part.name.clone(),
                length: part.length,
                digest: part.digest,
                entries: part.entries,
                store: part.store,
            })
            .collect(),
        tiers: spec.access.tiers(),
        options: spec.options.recorded(),
    }
}

/// Returns an error if a layer would contain none of the requested data, because none of it could
/// be read.
pub(crate) fn nothing_held(manifest: &Manifest) -> Option<Fault> {
    let is_of_tables = matches!(manifest.target, Target::Tables(_));
    let members = || manifest.members.iter();
    let is_held = members().flat_map(|member| &member.relations).any(|held| {
        let relation = &held.relation;
        relation.dropped_at.is_none() && relation.name.is_database() != is_of_tables
    });
    if is_held {
        return None;
    }
    let mut missing = members().flat_map(|member| manifest.missing_on(member));
    let (name, why) = missing.next()?;
    let message = format!("none of the requested objects could be read: {name}: {why}");
    Some(Fault::precondition(message))
}

/// Returns the parent layer if its manifest is needed to find where the members start. This applies
/// to members with their own position counters, which no clock determines.
pub(crate) fn needs_parent(spec: &BackupSpec) -> Option<&ParentLayer> {
    let own_count = spec.kind.position_kind() != PositionKind::Hlc;
    if own_count {
        spec.parent.as_ref()
    } else {
        None
    }
}

/// Returns the start of a member's part of an incremental.
fn member_start(
    spec: &BackupSpec,
    parent: Option<&Manifest>,
    name: &MemberName,
) -> Option<Position> {
    match parent {
        Some(parent) => member_of(parent, name).map(|member| member.window.upto),
        None => spec.parent.as_ref().map(|parent| parent.end.into()),
    }
}

fn member_of<'a>(manifest: &'a Manifest, name: &MemberName) -> Option<&'a ManifestMember> {
    manifest.members.iter().find(|member| member.name == *name)
}

/// Returns a member's relations, sorted by id. A relation created since the layer's start is
/// included from its beginning. If a member's databases end at different positions, positions
/// cannot decide this, and a relation is new if the layer `before` lacks it.
fn list_relations(
    kind: SourceKind,
    start: Option<Position>,
    before: Option<&ManifestMember>,
    relations: &[Relation],
) -> Vec<LayerRelation> {
    let was_there = |before: &ManifestMember, relation: &Relation| {
        let held = before.relation(relation.id);
        held.is_some_and(|held| held.relation.dropped_at.is_none())
    };
    let is_new = |relation: &Relation| {
        if kind.is_logged() {
            before.is_none_or(|before| !was_there(before, relation))
        } else {
            start.is_none_or(|start| relation.created_at > start)
        }
    };
    let mut held: Vec<LayerRelation> = relations
        .iter()
        .map(|relation| LayerRelation {
            introduced: is_new(relation),
            relation: relation.clone(),
        })
        .collect();
    held.sort_by_key(|held| held.relation.id);
    held
}

/// Returns the databases that the layer contains completely.
fn complete<'a>(
    target: &Target,
    relations: impl Iterator<Item = &'a Relation>,
) -> Vec<DatabaseName> {
    let names: BTreeSet<DatabaseName> = match target {
        Target::Source => relations
            .filter(|relation| relation.dropped_at.is_none())
            .map(|relation| relation.name.database.clone())
            .collect(),
        Target::Databases(names) => names.iter().cloned().collect(),
        Target::Tables(_) => BTreeSet::new(),
    };
    names.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{Hlc, JobId, LayerPath, MissingObjects, RelationId, TableName};

    /// The missing parts of a database: nothing, or the whole database.
    const NOTHING: &[(&str, &str)] = &[];
    const ITSELF: &[(&str, &str)] = &[("", "its files are damaged")];

    /// Builds a layer of `shop` and `bank` with their missing parts, and optionally one table of
    /// `shop`.
    fn layer(target: Target, missing: [&[(&str, &str)]; 2], has_table: bool) -> Manifest {
        let place = Position::Lsn(Lsn::at(5));
        let held = |id: u64, name: TableName, missing: &[(&str, &str)]| {
            let pairs = missing.iter();
            let pairs = pairs.map(|(name, why)| ((*name).to_owned(), (*why).to_owned()));
            LayerRelation {
                relation: Relation {
                    id: RelationId(id),
                    name,
                    created_at: place,
                    dropped_at: missing
                        .iter()
                        .any(|(name, _)| name.is_empty())
                        .then_some(place),
                    definition: MissingObjects(pairs.collect()).definition(),
                },
                introduced: true,
            }
        };
        let [shop, bank] = missing;
        let mut relations = vec![
            held(1, TableName::of_database("shop"), shop),
            held(2, TableName::of_database("bank"), bank),
        ];
        if has_table {
            relations.push(held(3, "shop.public.t".parse().expect("a table"), &[]));
        }
        Manifest {
            cluster: ClusterId([1; 16]),
            job: JobId(1),
            source: "fleet".parse().expect("a name"),
            kind: SourceKind::Postgres,
            path: LayerPath::full("x"),
            parent: None,
            target,
            complete: Vec::new(),
            end: Hlc::ZERO,
            history: false,
            revision_start: None,
            members: vec![ManifestMember {
                name: "m1".parse().expect("a name"),
                locality: "region=eu".parse().expect("a locality"),
                window: Window {
                    after: None,
                    upto: place,
                    history: false,
                },
                complete_until: None,
                relations,
            }],
            totals: LayerTotals::default(),
            parts: Vec::new(),
            tiers: Vec::new(),
            options: Default::default(),
        }
    }

    #[test]
    fn a_layer_without_anything_that_was_asked_for_is_refused() {
        let all = NOTHING;
        let gone = ITSELF;
        let table: &[(&str, &str)] = &[("public.u", "invalid page")];
        let tables = Target::Tables(vec!["shop.public.*".parse().expect("a pattern")]);
        for (target, missing, has_table, refused) in [
            (Target::Source, [all, all], false, None),
            (Target::Source, [gone, all], false, None),
            (Target::Source, [table, gone], false, None),
            (Target::Source, [gone, gone], false, Some("shop: its")),
            (tables.clone(), [table, all], true, None),
            (tables, [table, all], false, Some("shop.public.u: invalid")),
        ] {
            let fault = nothing_held(&layer(target, missing, has_table));
            let message = fault.map(|fault| fault.message).unwrap_or_default();
            assert_eq!(message.is_empty(), refused.is_none(), "{message}");
            assert!(message.contains(refused.unwrap_or_default()), "{message}");
        }
    }

    #[test]
    fn what_the_layer_before_was_made_without_is_held_from_its_beginning() {
        let now = layer(Target::Source, [NOTHING; 2], false);
        let relations = [now.members[0].relations[0].relation.clone()];
        for (missing, introduced) in [(NOTHING, false), (ITSELF, true)] {
            let before = layer(Target::Source, [missing, NOTHING], false);
            let member = Some(&before.members[0]);
            let held = list_relations(SourceKind::Postgres, None, member, &relations);
            assert_eq!(held[0].introduced, introduced, "{missing:?}");
        }
    }
}
