//! Narrows a restore test to a sample: all definitions, some whole tables, and some parts of large tables.
//!
//! The sample depends only on the job and its backup, so every worker chooses the same one.

mod rotation;

use holdfast_postgres_layer::catalog::Partitions;
use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_schema::{Archive, EntryId, Kind};
use holdfast_postgres_server::layout::Oid;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{ByteCount, Fault, NoteKind, TestSample, count_of};
use std::collections::{BTreeMap, BTreeSet};

use self::rotation::{SampleCandidate, choose_turn, limit_whole_tables, sum_bytes};
use super::SelectedDatabase;
use crate::load::TablePart;
use crate::load::absent_tables::is_of_extension;

/// How a sample narrows a database, beside the tables that stay empty.
#[derive(Debug, Default)]
pub(crate) struct DatabaseSample {
    /// The tables that get only some of their parts, with the size of each.
    partial_tables: BTreeMap<Oid, BTreeMap<TablePart, u64>>,
    pub(crate) skips_large_objects: bool,
}

impl DatabaseSample {
    pub(crate) fn is_partial(&self, table: Oid) -> bool {
        self.partial_tables.contains_key(&table)
    }

    /// Returns whether a part of a selected table is loaded.
    pub(crate) fn has_part(&self, table: Oid, part: TablePart) -> bool {
        self.partial_tables
            .get(&table)
            .is_none_or(|parts| parts.contains_key(&part))
    }

    /// Returns the size of a table's parts, if it gets only some.
    pub(crate) fn measure_parts(&self, table: Oid) -> Option<ByteCount> {
        Some(ByteCount(self.partial_tables.get(&table)?.values().sum()))
    }
}

/// Some rows of the database with this index in the selection.
#[derive(Debug, Clone, Copy)]
enum SampleRows {
    Table(usize, Oid),
    Part(usize, Oid, TablePart),
    LargeObjects(usize),
}

/// Narrows the databases if their rows exceed the job's limit, and notes what remains.
pub(super) async fn narrow_to_sample(
    restore: &LoggedRestore,
    databases: &mut [SelectedDatabase],
    layer_reader: &dyn LayerReader,
) -> Result<(), Fault> {
    let Some(sample) = restore.purpose.test().and_then(|test| test.sample) else {
        return Ok(());
    };
    let all = measure_databases(databases, layer_reader).await?;
    let size = ByteCount(sum_bytes(&all));
    let limit = sample.fit_limit(size).0;
    if size.0 <= limit {
        return Ok(());
    }
    let (wholes, large): (Vec<_>, Vec<_>) = all
        .iter()
        .copied()
        .partition(|candidate| candidate.bytes <= limit_whole_tables(limit));
    let parts = split_tables(&large, databases, restore.part_size, layer_reader).await?;
    let turn = choose_turn(&wholes, &parts, limit, sample.turn);
    let oversized_objects = large
        .iter()
        .filter(|candidate| matches!(candidate.rows, SampleRows::LargeObjects(_)));
    let mut report = SampleReport {
        oversized_bytes: turn.oversized_bytes
            + oversized_objects.map(|objects| objects.bytes).sum::<u64>(),
        ..SampleReport::default()
    };
    for (place, database) in databases.iter_mut().enumerate() {
        let whole_tables = keep_chosen(database, place, &turn.chosen)?;
        let incomplete_tables = skip_other_tables(database, &whole_tables, &mut report);
        report.skipped_keys += skip_foreign_keys(database, incomplete_tables, layer_reader).await?;
    }
    let description = format!(
        "about {} of {size}, in a rotation of {}; {}",
        ByteCount(sum_bytes(&turn.chosen)),
        count_of(turn.cycle, "test"),
        report.summarise(),
    );
    let text = format!("{}{description}", TestSample::NOTE);
    restore
        .notes
        .with_kind(NoteKind::Sample { description })
        .add(text);
    report.note_tables(restore);
    Ok(())
}

/// Measures all tables and large objects. The tables of extensions are always loaded, because definitions may need
/// their rows.
async fn measure_databases(
    databases: &[SelectedDatabase],
    layer_reader: &dyn LayerReader,
) -> Result<Vec<SampleCandidate<SampleRows>>, Fault> {
    let mut all = Vec::new();
    for (place, database) in databases.iter().enumerate() {
        for relation in &database.state.relations {
            if is_of_extension(relation) {
                continue;
            }
            let base = database.measure_base(relation, layer_reader).await?;
            all.push(SampleCandidate {
                rows: SampleRows::Table(place, relation.layout.oid),
                bytes: base + database.measure_changes(relation),
            });
        }
        all.push(SampleCandidate {
            rows: SampleRows::LargeObjects(place),
            bytes: database.measure_large_objects(layer_reader).await?,
        });
    }
    Ok(all)
}

/// Lists the parts of tables. Neighbours in the list belong to different tables, or lie far apart in one.
async fn split_tables(
    tables: &[SampleCandidate<SampleRows>],
    databases: &[SelectedDatabase],
    part_size: ByteCount,
    layer_reader: &dyn LayerReader,
) -> Result<Vec<SampleCandidate<SampleRows>>, Fault> {
    let mut ranked = Vec::new();
    for table in tables {
        let SampleRows::Table(place, oid) = table.rows else {
            continue;
        };
        let database = &databases[place];
        let Some(relation) = database.state.relation(oid) else {
            continue;
        };
        let sizes = database
            .measure_base_objects(relation, layer_reader)
            .await?;
        let mut objects: Vec<(u32, u64)> = (0..).zip(sizes).collect();
        objects.sort_by_key(|(number, _)| number.reverse_bits());
        let mut parts: Vec<_> = objects
            .into_iter()
            .map(|(number, bytes)| (TablePart::Base(number), bytes))
            .collect();
        if database.state.has_changes(relation) {
            let bytes = database.measure_changes(relation).min(part_size.0);
            parts.insert(0, (TablePart::FirstChanges, bytes));
        }
        for (rank, (part, bytes)) in parts.into_iter().enumerate() {
            let rows = SampleRows::Part(place, oid, part);
            ranked.push((rank, SampleCandidate { rows, bytes }));
        }
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    Ok(ranked.into_iter().map(|(_, part)| part).collect())
}

/// Records a database's chosen parts and large objects. Returns its whole tables.
fn keep_chosen(
    database: &mut SelectedDatabase,
    place: usize,
    chosen: &[SampleCandidate<SampleRows>],
) -> Result<BTreeSet<Oid>, Fault> {
    let mut whole_tables = BTreeSet::new();
    database.sample.skips_large_objects = database.newest()?.catalog.large_objects.count > 0;
    for candidate in chosen {
        match candidate.rows {
            SampleRows::Table(owner, oid) if owner == place => {
                whole_tables.insert(oid);
            }
            SampleRows::Part(owner, oid, part) if owner == place => {
                let parts = database.sample.partial_tables.entry(oid).or_default();
                parts.insert(part, candidate.bytes);
            }
            SampleRows::LargeObjects(owner) if owner == place => {
                database.sample.skips_large_objects = false
            }
            _ => {}
        }
    }
    Ok(whole_tables)
}

/// Leaves the tables outside the sample empty. Returns all tables that lack rows.
fn skip_other_tables(
    database: &mut SelectedDatabase,
    whole_tables: &BTreeSet<Oid>,
    report: &mut SampleReport,
) -> BTreeSet<Oid> {
    let mut incomplete_tables = BTreeSet::new();
    for relation in &database.state.relations {
        let oid = relation.layout.oid;
        let name = format!("{}.{}", database.name, relation.layout.display_name());
        if whole_tables.contains(&oid) || is_of_extension(relation) {
            report.whole_tables.push(name);
            continue;
        }
        incomplete_tables.insert(oid);
        if database.sample.is_partial(oid) {
            report.partial_tables.push(name);
        } else {
            report.empty_tables.push(name);
            database.without.relations.insert(oid);
        }
    }
    let skipped = &database.without.relations;
    database
        .state
        .relations
        .retain(|relation| !skipped.contains(&relation.layout.oid));
    report.skips_large_objects |= database.sample.skips_large_objects;
    incomplete_tables
}

/// Skips the foreign keys from and to tables that lack rows. Returns their number.
async fn skip_foreign_keys(
    database: &mut SelectedDatabase,
    mut incomplete_tables: BTreeSet<Oid>,
    layer_reader: &dyn LayerReader,
) -> Result<usize, Fault> {
    let newest = database.newest()?;
    let partitions = Partitions::new(&newest.catalog);
    for entry in &newest.catalog.relations {
        let own = partitions.of(entry.layout.oid);
        if own
            .iter()
            .any(|partition| incomplete_tables.contains(&partition.layout.oid))
        {
            incomplete_tables.insert(entry.layout.oid);
        }
    }
    let schema = layer_reader
        .blob(newest.layer, &newest.catalog.schema)
        .await?;
    let archive = Archive::parse(&schema)?;
    let tables: BTreeSet<EntryId> = archive
        .entries
        .iter()
        .filter(|entry| entry.kind() == Kind::Table && incomplete_tables.contains(&entry.oid))
        .map(|entry| entry.id)
        .collect();
    let keys: BTreeSet<EntryId> = archive
        .entries
        .iter()
        .filter(|entry| entry.kind() == Kind::ForeignKey)
        .filter(|key| key.needs.iter().any(|need| tables.contains(need)))
        .map(|key| key.id)
        .collect();
    let count = keys.len();
    database
        .without
        .entries
        .extend(archive.with_dependents(keys));
    Ok(count)
}

/// What a sample has and lacks, for the user.
#[derive(Debug, Default)]
struct SampleReport {
    whole_tables: Vec<String>,
    partial_tables: Vec<String>,
    empty_tables: Vec<String>,
    skipped_keys: usize,
    /// The size of the rows that never get a turn.
    oversized_bytes: u64,
    skips_large_objects: bool,
}

impl SampleReport {
    fn summarise(&self) -> String {
        let mut text = format!(
            "{} whole, {} in part, {} without rows",
            count_of(self.whole_tables.len(), "table"),
            self.partial_tables.len(),
            self.empty_tables.len()
        );
        if self.skipped_keys > 0 {
            text += &format!("; {} left out", count_of(self.skipped_keys, "foreign key"));
        }
        if self.skips_large_objects {
            text += "; large objects left out";
        }
        if self.oversized_bytes > 0 {
            let size = ByteCount(self.oversized_bytes);
            text += &format!("; {size} get no turn unless --prove-limit-mib is higher");
        }
        text
    }

    fn note_tables(&self, restore: &LoggedRestore) {
        for (share, tables) in [
            ("all", &self.whole_tables),
            ("some", &self.partial_tables),
            ("no", &self.empty_tables),
        ] {
            if !tables.is_empty() {
                restore
                    .notes
                    .add(format!("the sample has {share} rows of {}", list(tables)));
            }
        }
    }
}
