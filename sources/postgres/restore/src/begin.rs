//! The start of a restore. It checks that everything can be restored, creates the target objects,
//! and splits the load into spans.

pub mod globals;

use bytes::{BufMut, Bytes, BytesMut};
use futures::FutureExt;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::throttle::check_role_limit;
use holdfast_source::{LayerReader, LoggedRelation, LoggedRestore};
use holdfast_types::{ByteCount, Fault, KeyRange, Position, Relation, TableName, Target};
use std::collections::BTreeSet;

use self::globals::make_globals;
use crate::early_opening::{EarlyOpening, has_opened_whole, note_opening};
use crate::load::postponed_rows::postpone_generated;
use crate::load::{NoProgress, OnRejection, SpanLoader, absent_tables};
use crate::plan::definitions::DatabaseSchema;
use crate::plan::{OWN_DATABASES, PlannedContents, PlannedDatabase, plan_restore};
use crate::resources::Resources;
use crate::select::{SelectedDatabase, SelectedRelation, SelectionStage, skipped_objects};
use crate::test_owners::{fit_to_role, note_untested};
use crate::{DatabaseRestore, RestoreReporter, is_rejection, usable_tablespaces};

/// The lowest `CONNECTION LIMIT` under which a restore can end.
const LEAST_CONNECTIONS: i64 = 3;

/// The minimum number of base objects per span, so that a span is worth a lease.
const MIN_OBJECTS_PER_SPAN: usize = 2;

/// The maximum number of base objects per span, so that workers can share a table.
const MAX_OBJECTS_PER_SPAN: usize = 8;

/// The target number of spans for a small database, so that no stream idles for long while the last
/// ones are loaded.
const MIN_SPANS_PER_DATABASE: usize = 16;

/// The assumed size of a base object whose size is unknown, in bytes.
const OBJECT_BYTES: u64 = 64 << 20;

/// Encodes the span bound before a base object (`kind` 0) or a part of the changed rows (`kind` 1).
pub(crate) fn bound(kind: u8, number: u32) -> Bytes {
    let mut bytes = BytesMut::with_capacity(5);
    bytes.put_u8(kind);
    bytes.put_u32(number);
    bytes.freeze()
}

/// Does the work of [`crate::Restorer::begin`].
pub(crate) async fn begin_restore(
    resources: &Resources,
    restore: &LoggedRestore,
    layer_reader: &dyn LayerReader,
) -> Result<Vec<LoggedRelation>, Fault> {
    let server = &resources.server;
    // An earlier attempt may have ended before the notes of its selection reached the job. A private server has
    // no earlier attempt, and its selection was fitted to it.
    if !restore.purpose.is_private() {
        resources.forget(restore.job);
    }
    let is_standby = restore.purpose.is_of_standby();
    let selection = resources
        .selector
        .select_cached(restore, layer_reader)
        .await?;
    let fitted = fit_to_role(server, restore, &selection, layer_reader).await?;
    let restore = fitted.as_deref().unwrap_or(restore);
    note_untested(restore);
    let maintenance = server.maintenance().await?;
    check_role_limit(&maintenance, "a restore", LEAST_CONNECTIONS).await?;
    let mut plan = Box::pin(plan_restore(
        resources,
        restore,
        &selection,
        &maintenance,
        layer_reader,
    ))
    .await?;
    plan.refuse()?;
    if is_standby {
        // The promotion creates the roles, as they are by then.
        std::mem::take(&mut plan.globals)
            .passwordless
            .announce(&restore.notes);
        plan.findings.retain(|(database, _)| database.is_some());
    }
    plan.note(restore)?;
    skipped_objects::note_unused(restore, &selection.databases);
    Box::pin(make_globals(server, restore, &maintenance, plan.globals)).await?;
    // Check again, because creating the backup's tablespaces may have failed.
    let tablespaces = usable_tablespaces(&maintenance).await?;
    // Only the first database uses this session, so that it is not left idle for long.
    let mut maintenance = Some(maintenance);
    let mut relations = Vec::new();
    // Databases with first tables come first, so that the other databases do not delay their opening.
    plan.databases
        .sort_by_key(|planned| matches!(planned.selected.stage, SelectionStage::Only));
    for PlannedDatabase {
        selected,
        mut definitions,
        contents,
    } in plan.databases
    {
        let mut skipped = BTreeSet::new();
        match (contents, maintenance.take()) {
            (PlannedContents::Database(new), maintenance) => {
                definitions.options.tablespaces.clone_from(&tablespaces);
                if matches!(selected.stage, SelectionStage::First(_)) {
                    drop(maintenance);

                    EarlyOpening::new(resources, restore, layer_reader)
                        .open(selected, &selection.databases, definitions, &new)
                        .boxed()
                        .await?;
                    continue;
                }
                if is_standby {
                    definitions.keep_early();
                }
                new.create(maintenance, definitions.options.owners).await?;
                skipped = create_definitions(
                    resources,
                    restore,
                    selected,
                    &definitions,
                    &new,
                    layer_reader,
                )
                .boxed()
                .await?;
            }
            (PlannedContents::Tables(both), maintenance) => {
                drop(maintenance);
                let (tables, planned) = *both;
                let tool = resources.find_dump_tool(plan.target.major).await?;
                let reporter = RestoreReporter::of(restore, &selected.name);
                tables.prepare(&planned, &tool, &reporter).await?;
            }
        }
        if restore.options.reads_rows() {
            relations.extend(cut_all(selected, &skipped, restore.part_size, layer_reader).await?);
        }
    }
    restore.notes.check_shortfalls()?;
    for rest in selection
        .databases
        .iter()
        .filter(|database| matches!(database.stage, SelectionStage::Rest))
    {
        if has_opened_whole(server, restore, rest, &selection.databases)
            .boxed()
            .await?
        {
            continue;
        }
        note_opening(restore, rest);
        relations.extend(cut_all(rest, &BTreeSet::new(), restore.part_size, layer_reader).await?);
    }
    Ok(relations)
}

/// Creates the objects that precede a new database's rows. Returns the tables that get no spans.
pub(crate) async fn create_definitions(
    resources: &Resources,
    restore: &LoggedRestore,
    selected: &SelectedDatabase,
    definitions: &DatabaseSchema,
    new: &DatabaseRestore,
    layer_reader: &dyn LayerReader,
) -> Result<BTreeSet<Oid>, Fault> {
    let steps = definitions.steps();
    let reporter = RestoreReporter::of(restore, &selected.name);
    match new.before(&steps, &reporter).await {
        Err(fault) if is_rejection(&fault) && selected.chosen().is_none() => {
            Box::pin(load_extension_tables(
                resources,
                restore,
                selected,
                new,
                layer_reader,
            ))
            .await?;
            new.before_leniently(&steps, &reporter).await?;
        }
        other => other?,
    }
    let mut skipped = absent_tables::find_absent(new, selected, &reporter).await?;
    skipped.extend(postpone_generated(new, selected, &reporter).await?);
    Ok(skipped)
}

/// Loads the tables of the extensions that exist so far. A definition may need their rows, such
/// as a PostGIS column with a custom coordinate system.
async fn load_extension_tables(
    resources: &Resources,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    new: &DatabaseRestore,
    layer_reader: &dyn LayerReader,
) -> Result<(), Fault> {
    if restore.options.schema_only {
        return Ok(());
    }
    let session = new.session().await?;
    for relation in &database.state.relations {
        if absent_tables::is_of_extension(relation)
            && new.name_stand_in(&relation.layout).is_none()
            && absent_tables::is_present(&session, &relation.layout).await?
        {
            let all = KeyRange::all();
            SpanLoader::new(resources, restore, database, layer_reader)
                .load_range(relation, &all, OnRejection::Postpone, &mut NoProgress)
                .await?;
        }
    }
    Ok(())
}

/// Returns the fallback name for a default database whose counterpart on the target is not empty.
/// This applies only when restoring a whole source. Otherwise the user must choose a name. A strict
/// job gets no fallback, because a different name counts as a problem.
pub(crate) fn spare_name(restore: &LoggedRestore, name: &str) -> Option<String> {
    let is_own = restore.target == Target::Source && OWN_DATABASES.contains(&name);
    let may_differ = is_own && !restore.notes.is_strict();
    may_differ.then(|| format!("{name}_restored_{}", restore.job))
}

/// Splits all of a database's relations into spans, except those in `skipped`.
pub(crate) async fn cut_all(
    database: &SelectedDatabase,
    skipped: &BTreeSet<Oid>,
    part_size: ByteCount,
    layer_reader: &dyn LayerReader,
) -> Result<Vec<LoggedRelation>, Fault> {
    let groups = database.groups();
    // A group skips such relations when it is loaded.
    let together: BTreeSet<Oid> = groups
        .iter()
        .flat_map(|group| &group.relations)
        .map(|relation| relation.layout.oid)
        .collect();
    let apart = database.state.relations.iter().filter(|relation| {
        let oid = &relation.layout.oid;
        !together.contains(oid) && !skipped.contains(oid)
    });
    let apart: Vec<&SelectedRelation> = apart.collect();
    let mut objects = Vec::with_capacity(apart.len());
    for relation in &apart {
        objects.push(
            database
                .state
                .base_objects(relation, layer_reader)
                .await?
                .1
                .len(),
        );
    }
    let per_span = objects_per_span(objects.iter().sum());
    let relations = apart.into_iter().zip(objects);
    let cut =
        relations.map(|(relation, objects)| cut(database, relation, part_size, objects, per_span));
    let together = database.cut_groups().transpose();
    cut.chain(together).collect()
}

/// Returns the number of base objects per span, given the total number.
fn objects_per_span(objects: usize) -> usize {
    (objects / MIN_SPANS_PER_DATABASE).clamp(MIN_OBJECTS_PER_SPAN, MAX_OBJECTS_PER_SPAN)
}

/// Splits a relation with `objects` base objects into spans of `per_span` objects.
fn cut(
    database: &SelectedDatabase,
    relation: &SelectedRelation,
    part_size: ByteCount,
    objects: usize,
    per_span: usize,
) -> Result<LoggedRelation, Fault> {
    let newest = database.newest()?;
    let oid = relation.layout.oid;
    let known = newest.relation(oid).and_then(|entry| entry.sum.as_ref());
    let each = match (known, objects as u64) {
        (Some(sum), objects @ 1..) => (sum.bytes.0 / objects).max(1),
        _ => OBJECT_BYTES,
    };
    let mut bounds: Vec<(Bytes, u64)> = (0..objects)
        .step_by(per_span.max(1))
        .map(|first| {
            let count = per_span.min(objects - first);
            let first = u32::try_from(first).unwrap_or(u32::MAX);
            (bound(0, first), each * count as u64)
        })
        .collect();
    // One span can load a single object and its changes frozen.
    if database.state.has_changes(relation) && objects != 1 {
        bounds.push((bound(1, 0), part_size.0.max(1)));
    }
    if let Some(size) = database.sample.measure_parts(oid) {
        // Most spans would have no part of the sample.
        bounds = vec![(bound(0, 0), size.0.max(1))];
    }
    let mut spans = Vec::with_capacity(bounds.len());
    for (number, (start, weight)) in bounds.iter().enumerate() {
        let range = KeyRange {
            start: if number == 0 {
                Bytes::new()
            } else {
                start.clone()
            },
            end: bounds
                .get(number + 1)
                .map_or_else(Bytes::new, |(end, _)| end.clone()),
        };
        spans.push((range, ByteCount(*weight)));
    }
    Ok(LoggedRelation {
        relation: Relation {
            id: newest.catalog.relation_id(oid),
            name: TableName {
                database: database.source_name()?.to_owned(),
                table: relation.layout.display_name(),
            },
            created_at: Position::Lsn(holdfast_types::Lsn::ZERO),
            dropped_at: None,
            definition: Vec::new(),
        },
        spans,
        settles: false,
    })
}
