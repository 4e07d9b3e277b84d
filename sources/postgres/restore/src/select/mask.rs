//! Makes a restore a masked copy: it plans the masks of the rows.

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_mask::{
    MaskPlan, MaskRules, MaskedTables, MissingRules, RelationSample, Samples,
};
use holdfast_postgres_schema::Archive;
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_state::{RowBlock, RowLookup, SelectedRelation, StateTable, TableItem};
use holdfast_source::LoggedRestore;
use holdfast_types::{Fault, count_of};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::SelectedDatabase;
use super::secrets::LEFT_OUT;
use super::sequence_values::sequence_values;
use crate::Finding;
use crate::plan::{join_names, list_in_notes};

/// The sample of a table has its first rows, up to one of these limits.
const SAMPLE_ROWS: usize = 2000;
const SAMPLE_BYTES: usize = 512 << 10;
/// A partitioned table shares them between so many of its partitions.
const SAMPLED_PARTS: usize = 8;
const TABLES_AT_ONCE: usize = 8;

const OBJECT: &str = "masked copy";

/// Checks the rules against the only database, and gives it its masks.
pub(super) async fn plan_masks(
    restore: &LoggedRestore,
    databases: &mut [SelectedDatabase],
    lookup: RowLookup<'_>,
) -> Result<(), Fault> {
    let Some(rules) = &restore.options.mask else {
        return Ok(());
    };
    let secret = restore
        .resolved
        .mask_secret
        .ok_or_else(|| Fault::internal("the mask has no secret"))?;
    let names = join_names(databases.iter().map(|database| &database.name));
    let [database] = databases else {
        let message = format!("a mask is for one database, and the restore has these: {names}");
        return Err(Fault::invalid(message).hint("name one with --database"));
    };
    let newest = database.newest()?;
    let catalog = &newest.catalog;
    if catalog
        .facts
        .extensions
        .iter()
        .any(|extension| extension.name == "timescaledb")
    {
        let message = "cannot mask a database with TimescaleDB, whose chunks and catalogs hold values in other forms";
        return Err(Fault::unsupported(message).hint("restore it without --mask"));
    }
    let rules = MaskRules::parse(rules)?;
    let tables = read_tables(database, lookup).await?;
    let is_wanted = |table: &QualifiedName| rules.needs_sample(&tables, table);
    let samples = Box::pin(read_samples(database, &tables, &is_wanted, lookup)).await?;
    let known: Vec<_> = catalog
        .relations
        .iter()
        .map(|entry| entry.layout.qualified_name())
        .collect();
    let planning = move || {
        (
            MaskPlan::new(&rules, tables, &samples, &known, secret),
            samples,
        )
    };
    let (plan, samples) = lookup.scratch_dirs.env().blocking(planning).await;
    let plan = plan?;
    let (masked, all) = plan.count_columns();
    let summary = format!(
        "{masked} of {} are masked, and roles get no passwords",
        count_of(all, "column")
    );
    let mut findings = vec![Finding::changed(OBJECT, summary)];
    findings.extend(list_in_notes(
        "no rule in the mask, so chosen by `otherwise`",
        plan.unlisted.iter().cloned(),
    ));
    findings.extend(list_in_notes(
        "the mask has rules for what does not exist",
        plan.stale.iter().cloned(),
    ));
    findings.extend(list_in_notes(
        "rows that are not masked, chosen by",
        plan.list_kept_rows(),
    ));
    let large_objects = catalog.large_objects.count;
    let omitted = (large_objects > 0).then(|| count_of(large_objects, "large object"));
    findings.extend(list_in_notes(LEFT_OUT, omitted.into_iter()));
    database.findings.extend(findings);
    let samples = samples.by_table.into_values().flatten();
    database.mask_samples = samples
        .filter(|sample| !plan.list_trials(&sample.layout).is_empty())
        .collect();
    database.mask = Some(Arc::new(plan));
    Ok(())
}

/// Returns the columns that have no rule in a file, with a draft of their rules.
///
/// # Errors
/// `InvalidArgument` if the file is malformed, or any error of reading the backup.
pub async fn draft_rules(
    rules: &str,
    database: &SelectedDatabase,
    lookup: RowLookup<'_>,
) -> Result<Option<MissingRules>, Fault> {
    let rules = MaskRules::parse(rules)?;
    let tables = read_tables(database, lookup).await?;
    if rules.is_complete(&tables) {
        return Ok(None);
    }
    let samples = Box::pin(read_samples(database, &tables, &|_| true, lookup)).await?;
    let drafting = move || MissingRules::find(&rules, &tables, &samples);
    Ok(lookup.scratch_dirs.env().blocking(drafting).await)
}

async fn read_tables(
    database: &SelectedDatabase,
    lookup: RowLookup<'_>,
) -> Result<MaskedTables, Fault> {
    let newest = database.newest()?;
    let schema = lookup
        .layer_reader
        .blob(newest.layer, &newest.catalog.schema)
        .await?;
    let layouts = database
        .state
        .relations
        .iter()
        .map(|relation| &relation.layout);
    Ok(MaskedTables::read(layouts, &Archive::parse(&schema)?))
}

async fn read_samples(
    database: &SelectedDatabase,
    tables: &MaskedTables,
    is_wanted: &(dyn Fn(&QualifiedName) -> bool + Sync),
    lookup: RowLookup<'_>,
) -> Result<Samples, Fault> {
    let mut parts: BTreeMap<QualifiedName, Vec<&SelectedRelation>> = BTreeMap::new();
    for relation in &database.state.relations {
        let table = tables.find_top(relation.layout.qualified_name());
        parts.entry(table).or_default().push(relation);
    }
    parts.retain(|table, _| is_wanted(table));
    let mut readings = Vec::new();
    for all in parts.values() {
        let chosen = all.iter().step_by(all.len().div_ceil(SAMPLED_PARTS));
        let share = chosen.len();
        readings.extend(chosen.map(|relation| read_sample(database, relation, share, lookup)));
    }
    let sequences = sequence_values(database, lookup.layer_reader).await?;
    let mut samples = Samples {
        by_table: BTreeMap::new(),
        highest_counter: sequences
            .iter()
            .map(|own| own.last_value)
            .max()
            .unwrap_or(0),
        is_utf8: database.newest()?.catalog.facts.locale.encoding == "UTF8",
    };
    let mut readings = stream::iter(readings).buffered(TABLES_AT_ONCE);
    while let Some(sample) = readings.try_next().await? {
        let table = tables.find_top(sample.layout.qualified_name());
        samples.by_table.entry(table).or_default().push(sample);
    }
    Ok(samples)
}

/// Reads the first rows of a relation that is one of `share` in its table's sample.
async fn read_sample(
    database: &SelectedDatabase,
    relation: &SelectedRelation,
    share: usize,
    lookup: RowLookup<'_>,
) -> Result<RelationSample, Fault> {
    let state = &database.state;
    let table = lookup
        .open_keys(StateTable { state, relation }, None)
        .await?;
    let mut items = table.read(RowForms::counting(), lookup.layer_reader, Ok);
    let mut bytes = Vec::new();
    let mut rows = 0;
    'reading: while let Some(TableItem::Rows(block, _)) = items.try_next().await? {
        for row in rows_of(&block.bytes, relation.layout.columns.len()) {
            bytes.extend(row?);
            rows += 1;
            if rows >= SAMPLE_ROWS / share || bytes.len() >= SAMPLE_BYTES / share {
                break 'reading;
            }
        }
    }
    Ok(RelationSample {
        layout: relation.layout.clone(),
        block: RowBlock {
            bytes: bytes.into(),
            rows: rows as u64,
        },
    })
}
