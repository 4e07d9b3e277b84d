//! Finds tables that were partitions only between two known states of a database.
//!
//! No backup has them as partitions, so their parent cannot be restored as of a point at which it
//! had their rows. The change log shows them if they were written to, unless their parent is missing
//! from the publication. But it does not say which table the parent is.

use holdfast_postgres_layer::catalog::{DatabaseCatalog, Partitions};
use holdfast_postgres_layer::description::{Details, PartitionState};
use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_log::changes::UnplannedRelation;
use holdfast_postgres_schema::PG_CLASS;
use holdfast_postgres_schema::definition_marks::{DefinitionMark, ObjectKey};
use holdfast_postgres_server::layout::{DefinitionReason, Handling, Layout, Oid};
use holdfast_postgres_state::instant::before;
use holdfast_postgres_state::logged_state::LogSelection;
use holdfast_postgres_state::segment::SegmentState;
use holdfast_source::LogReader;
use holdfast_types::{Fault, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use super::SelectedDatabase;
use super::unknown_objects::UnknownObjects;
use crate::Finding;

/// The number of segments before a restore point's whose partitions may still have existed at that
/// point. A segment is described after its end, so the previous one is not enough.
const RECENT_SEGMENTS: usize = 2;

/// The schemas and names of tables that may have been partitions.
type SeenPartitions = BTreeMap<Oid, (String, String)>;

/// Adds the new tables that may have been partitions with rows at a restore point inside the newest
/// layer.
pub(super) fn check_layer(
    selected: &SelectedDatabase,
    before: &DatabaseCatalog,
    unknown: &mut UnknownObjects,
) -> Result<(), Fault> {
    let newest = &selected.newest()?.catalog;
    let changed = newest.unplanned.iter();
    let changed =
        changed.filter(|relation| selected.state.upto.is_none_or(|upto| relation.first < upto));
    add_unrecorded(
        selected,
        name_candidates(changed, before),
        before,
        newest.partitions.as_slice(),
        unknown,
    )
}

/// What the follower has seen of the partitions during one segment.
#[derive(Debug, Clone, Copy)]
struct PartitionRecord {
    state: PartitionState,
    steady_since: Option<Timestamp>,
}

impl PartitionRecord {
    fn of(details: &Details) -> Self {
        Self {
            state: details.partitions,
            steady_since: details.steady_since,
        }
    }
}

/// Whether a partition may have gone after a restore point, whose time is unknown for an LSN. The newest record
/// comes first.
fn may_have_lost_partition(records: &[PartitionRecord], time: Option<Timestamp>) -> bool {
    let mut records = records.iter();
    let Some(last) = records.find(|record| record.state == PartitionState::Unsteady) else {
        return false;
    };
    last.steady_since
        .zip(time)
        .is_none_or(|(since, time)| time < since)
}

/// Adds the partitions that may have existed at a restore point in the last segment of `selection`.
/// `time` is that of the point, and `changed` comes from the log up to it. Returns the findings for
/// what the follower could not see.
pub(super) async fn check_log(
    selected: &SelectedDatabase,
    log: &dyn LogReader,
    selection: &LogSelection,
    time: Option<Timestamp>,
    changed: Vec<UnplannedRelation>,
    unknown: &mut UnknownObjects,
) -> Result<Vec<Finding>, Fault> {
    let LogSelection {
        segments, state, ..
    } = selection;
    let base = &selected.newest()?.catalog;
    let newest_first = || segments.iter().rev();
    // The oldest description that is read below has the partitions that were changed before.
    let since = newest_first()
        .nth(RECENT_SEGMENTS)
        .map_or(0, |segment| segment.end);
    let recent = changed.iter().filter(|relation| relation.last.0 >= since);
    // A later backup publishes new tables, so a change does not make one a partition.
    let now = &state.description.schema;
    let names: BTreeSet<_> = now
        .relations
        .values()
        .map(|relation| (&relation.schema, &relation.name))
        .collect();
    let exists = |relation: &UnplannedRelation| match relation.oid {
        Oid(0) => names.contains(&(&relation.schema, &relation.name)),
        oid => now.relations.contains_key(&oid),
    };
    let mut seen = name_candidates(recent.filter(|relation| !exists(relation)), base);
    let mut watched = vec![PartitionRecord::of(&state.details)];
    let mut marks = None;
    for segment in newest_first().skip(1).take(RECENT_SEGMENTS) {
        let earlier = SegmentState::read(log, base.relation_id(Oid(0)), *segment).await?;
        watched.push(PartitionRecord::of(&earlier.details));
        let mut schema = earlier.description.schema;
        for (oid, _) in schema.partitions {
            let table = schema.relations.remove(&oid);
            seen.extend(table.map(|table| (oid, (table.schema, table.name))));
        }
        marks = Some(schema.marks);
    }
    add_unrecorded(selected, seen, base, now.partitions.as_slice(), unknown)?;
    if unknown.is_empty() && may_have_lost_partition(&watched, time) {
        for table in partitioned_tables(selected)? {
            unknown.add(
                &base.facts.name,
                &table,
                "it may have had another partition at that time",
            );
        }
    }

    let mut findings = Vec::new();
    if watched
        .iter()
        .any(|record| record.state == PartitionState::Unwatched)
    {
        findings.extend(find_unseen_partitions(
            selected,
            "while the follower was disconnected",
        )?);
    }
    let of_layer = if segments.len() <= RECENT_SEGMENTS {
        base.definitions.as_ref()
    } else {
        None
    };
    if let Some(then) = of_layer
        .map(|definitions| &definitions.objects)
        .or(marks.as_ref())
    {
        findings.extend(find_hidden_changes(
            selected,
            then,
            &now.marks,
            "within one segment",
        )?);
    }
    Ok(findings)
}

/// Returns those of the changed tables that may have been partitions. A publication has no others. A
/// log with only names has all, so there their columns decide. One that is gone gets an unused OID.
fn name_candidates<'a>(
    changed: impl Iterator<Item = &'a UnplannedRelation>,
    earlier: &DatabaseCatalog,
) -> SeenPartitions {
    let layouts = || earlier.relations.iter().map(|entry| &entry.layout);
    let known: BTreeSet<_> = layouts()
        .map(|layout| (&layout.schema, &layout.name))
        .collect();
    let partitions = Partitions::new(earlier);
    let partitioned = layouts()
        .filter(|layout| layout.handling == Handling::Definition(DefinitionReason::Partitioned));
    // Only a partition shows the columns of its table.
    let examples = partitioned.map(|table| {
        partitions
            .of(table.oid)
            .into_iter()
            .find(|partition| partition.layout.handling.has_rows())
    });
    let examples: Vec<_> = examples
        .map(|example| example.map(|partition| &partition.layout))
        .collect();
    let has = |layout: &Layout, name: &String| {
        layout.generated.contains(name) || layout.columns.iter().any(|column| column.name == *name)
    };
    let candidates = changed.filter(|relation| {
        relation.columns.as_ref().is_none_or(|columns| {
            let fits = |example: &Option<&Layout>| {
                example.is_none_or(|layout| columns.iter().all(|name| has(layout, name)))
            };
            !known.contains(&(&relation.schema, &relation.name)) && examples.iter().any(fits)
        })
    });
    let numbered = candidates
        .zip((0..=u32::MAX).rev())
        .map(|(relation, unused)| {
            let oid = if relation.oid == Oid(0) {
                Oid(unused)
            } else {
                relation.oid
            };
            (oid, (relation.schema.clone(), relation.name.clone()))
        });
    numbered.collect()
}

/// Adds the tables that are neither in the earlier layer nor among the later `partitions`, if a
/// partitioned table is restored.
fn add_unrecorded(
    selected: &SelectedDatabase,
    mut seen: SeenPartitions,
    earlier: &DatabaseCatalog,
    partitions: &[(Oid, Oid)],
    unknown: &mut UnknownObjects,
) -> Result<(), Fault> {
    let Some(then) = &earlier.definitions else {
        return Ok(());
    };
    if partitioned_tables(selected)?.is_empty() {
        return Ok(());
    }
    for (partition, _) in partitions {
        seen.remove(partition);
    }
    let database = selected.source_name()?;
    let by_backup = earlier.left_out.exclude.read()?;
    let exclusions = [&by_backup, &selected.without.patterns];
    for (oid, (schema, name)) in seen {
        let is_known = then.objects.contains_key(&ObjectKey::new(PG_CLASS, oid));
        let is_excluded = exclusions
            .iter()
            .any(|exclusion| exclusion.omits_rows(database, &schema, &name));
        if !is_known && !is_excluded {
            let shown = format!("{schema}.{name}").escape_debug().to_string();
            unknown.add(database, &shown, "possibly a partition at that time");
        }
    }
    Ok(())
}

/// Returns the findings for short-lived objects and changes that may have left no trace inside a layer.
/// Only a dry run shows the one for the database, because such objects do not make others wrong.
pub fn findings(selected: &SelectedDatabase) -> Result<Vec<Finding>, Fault> {
    let mut findings = Vec::new();
    // A complete point lacks nothing, and the collected log has findings of its own.
    let state = &selected.state;
    if state.upto.is_none() || state.point().is_some() || state.log.is_some() {
        return Ok(findings);
    }
    if selected.chosen().is_none() {
        findings.push(Finding::remark(
            "objects created and dropped within one incremental",
            "no backup contains them",
        ));
    }
    findings.extend(find_unseen_partitions(
        selected,
        "within the last incremental",
    )?);
    let then = before(&selected.state.layers)?.catalog.definitions.as_ref();
    if let Some((then, now)) = then.zip(selected.newest()?.catalog.definitions.as_ref()) {
        let when = "within the last incremental";
        findings.extend(find_hidden_changes(
            selected,
            &then.objects,
            &now.objects,
            when,
        )?);
    }
    Ok(findings)
}

fn find_unseen_partitions(
    selected: &SelectedDatabase,
    when: &str,
) -> Result<Option<Finding>, Fault> {
    let tables = partitioned_tables(selected)?;
    let how = format!(
        "a table that was a partition only {when} can go unnoticed, and its rows are then missing"
    );
    Ok((!tables.is_empty())
        .then(|| Finding::changed(format!("partitions of {}", list(&tables)), how)))
}

/// A new file of a table or of an index hides a change to its row in `pg_class` that was undone.
fn find_hidden_changes(
    selected: &SelectedDatabase,
    then: &BTreeMap<ObjectKey, DefinitionMark>,
    now: &BTreeMap<ObjectKey, DefinitionMark>,
    when: &str,
) -> Result<Option<Finding>, Fault> {
    let tables = restored_tables(selected, |layout| {
        let key = ObjectKey::new(PG_CLASS, layout.oid);
        now.get(&key)
            .zip(then.get(&key))
            .is_some_and(|(now, then)| now.has_new_file(*then))
    })?;
    let how = format!(
        "a privilege or setting, such as UNLOGGED, that was changed and changed back {when} goes unnoticed after TRUNCATE, REINDEX or REFRESH"
    );
    Ok((!tables.is_empty())
        .then(|| Finding::changed(format!("properties of {}", list(&tables)), how)))
}

fn partitioned_tables(selected: &SelectedDatabase) -> Result<Vec<String>, Fault> {
    let partitioned = Handling::Definition(DefinitionReason::Partitioned);
    restored_tables(selected, |layout| layout.handling == partitioned)
}

/// Returns the names of the restored tables that pass the filter.
fn restored_tables(
    selected: &SelectedDatabase,
    passes: impl Fn(&Layout) -> bool,
) -> Result<Vec<String>, Fault> {
    let chosen = selected.chosen();
    let layouts = selected
        .newest()?
        .catalog
        .relations
        .iter()
        .map(|entry| &entry.layout);
    let restored = layouts.filter(|layout| {
        passes(layout)
            && chosen
                .as_ref()
                .is_none_or(|chosen| chosen.contains(&layout.oid))
            && !selected.without.relations.contains(&layout.oid)
    });
    Ok(restored.map(Layout::display_name).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_after_the_restore_point_casts_doubt() {
        let record = |state, since: Option<u64>| PartitionRecord {
            state,
            steady_since: since.map(Timestamp::from_micros),
        };
        let steady = record(PartitionState::Steady, None);
        let unsteady = |since| record(PartitionState::Unsteady, since);
        for (records, time, expected) in [
            ([steady, steady], None, false),
            ([unsteady(None), steady], Some(20), true),
            ([unsteady(Some(20)), steady], Some(20), false),
            ([unsteady(Some(20)), steady], Some(19), true),
            ([unsteady(Some(20)), steady], None, true),
            ([unsteady(Some(20)), unsteady(None)], Some(20), false),
            ([unsteady(None), unsteady(Some(10))], Some(20), true),
            ([steady, unsteady(Some(10))], Some(15), false),
            ([steady, unsteady(None)], Some(15), true),
        ] {
            let time = time.map(Timestamp::from_micros);
            assert_eq!(
                may_have_lost_partition(&records, time),
                expected,
                "{records:?} {time:?}"
            );
        }
    }
}
