//! The model's restore. The production fold merges the layers, newest first. The last layer may be
//! applied only up to a commit inside it.

use futures::StreamExt;
use holdfast_postgres::layer::rows::{read_final_row, read_version_row, relation_range};
use holdfast_postgres::log::changes::{Event, Truncation};
use holdfast_postgres::log::fold::{
    ChangedKeys, Fold, FoldEntry, KeepVersions, NetChanges, Op, Version,
};
use holdfast_postgres::server::layout::{Layout, Oid, WalPosition};
use holdfast_source::{LayerReader, LogReader, LoggedRestore};
use holdfast_types::{ErrorCode, Fault, Target, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::catalog::{Catalog, TableContent, TableEntry, Versions, relation_id};
use super::client::{ModelClient, room, table_name};
use super::earlier_state::{EarlierState, read_copies, read_point};
use super::follow::CollectedCommits;
use super::rows::{ModelRow, key, row};
use super::settle::read_row;
use crate::bank::DATABASE;
use crate::mutant::Mutant;

/// The memory limit of a fold, in bytes. It is small, so that the fold spills to disk.
const MEMORY: usize = 8 * 1024;

/// The prefix of the error that lists the tables that a layer has only as of its end.
pub(crate) const UNKNOWN_IN_LAYER: &str =
    "the layer does not record the state of these tables at that time: ";
/// The prefix of the error that lists the tables that the log and the points do not cover.
pub(crate) const UNKNOWN_IN_LOG: &str =
    "no recent point has these tables, and the log does not cover them at that time: ";

/// The layers that a restore needs.
#[derive(Debug)]
pub(super) struct RestoreLayers {
    catalogs: Vec<Catalog>,
    /// The exclusive end of the restore, if it lies inside the last layer.
    upto: Option<WalPosition>,
    /// The commits after the last layer, if the restore ends in the collected log.
    collected: Option<CollectedCommits>,
    /// The copies of each scanned table, if the restore ends at a complete point.
    copies: BTreeMap<Oid, Vec<String>>,
    /// The state that is restored, if it is not the requested one.
    pub(super) earlier: Option<EarlierState>,
    database: String,
    target: Target,
}

impl RestoreLayers {
    /// Reads the catalog files up to the layer that contains the restore point. Fails with
    /// the names of the tables whose state is unknown there, unless an earlier state may be used.
    pub(super) async fn read(
        client: &ModelClient,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let mut catalogs: Vec<Catalog> = Vec::new();
        let mut upto = None;
        let mut ends_later = false;
        'layers: for layer in 0..layer_reader.layers() {
            for bytes in layer_reader.catalogs(layer).await? {
                let catalog = Catalog::of(&bytes)?;
                if let Some(before) = catalogs.last()
                    && before.end != catalog.start
                {
                    return Err(Fault::corrupted(format!(
                        "a layer starts at {}, but the previous one ended at {}",
                        catalog.start, before.end
                    )));
                }
                if !catalog.is_whole_at(restore.as_of) {
                    ends_later = true;
                    upto = catalog.commit_after(restore.as_of);
                    catalogs.extend(upto.map(|_| catalog));
                    break 'layers;
                }
                catalogs.push(catalog);
            }
        }
        let mut chain = Self {
            catalogs,
            upto,
            collected: None,
            copies: BTreeMap::new(),
            earlier: None,
            database: restore
                .databases
                .iter()
                .find(|(old, _)| old.as_str() == DATABASE)
                .map_or(DATABASE, |(_, new)| new.as_str())
                .to_owned(),
            target: restore.target.clone(),
        };
        let Some(start) = chain.catalogs.last().map(|last| last.end) else {
            return Err(Fault::not_found("no layer ends by that time"));
        };
        let is_unknown =
            |entry: &TableEntry| upto.is_some() && entry.content != TableContent::Continued;
        let Some(log) = layer_reader.log() else {
            return refuse_tables(UNKNOWN_IN_LAYER, &chain.list_names(is_unknown)).map(|()| chain);
        };
        chain.collected = CollectedCommits::read(log.as_ref(), start, restore.as_of).await?;
        let gaps = match &chain.collected {
            Some(collected) => {
                chain.list_names(|entry| is_unknown(entry) || !collected.covers(entry))
            }
            None if ends_later => chain.list_names(|_| true),
            None => {
                let message = "the collected log does not reach the restore point";
                return Err(Fault::corrupted(message));
            }
        };
        if upto.is_some() || chain.collected.is_none() {
            // Only other members had ended the layer by then, and the log before it is not used.
            refuse_tables(UNKNOWN_IN_LAYER, &gaps)?;
        } else if !gaps.is_empty() {
            chain.fall_back(client, restore, log.as_ref(), gaps).await?;
        }
        Ok(chain)
    }

    /// Reads the catalog files of all layers, for the state at their end.
    pub(super) async fn read_all(layer_reader: &dyn LayerReader) -> Result<Self, Fault> {
        let mut catalogs = Vec::new();
        for layer in 0..layer_reader.layers() {
            for bytes in layer_reader.catalogs(layer).await? {
                catalogs.push(Catalog::of(&bytes)?);
            }
        }
        Ok(Self {
            catalogs,
            upto: None,
            collected: None,
            copies: BTreeMap::new(),
            earlier: None,
            database: DATABASE.to_owned(),
            target: Target::Source,
        })
    }

    /// Selects the last whole state instead of one with `gaps`. Fails if it is earlier by more than
    /// the recovery point.
    async fn fall_back(
        &mut self,
        client: &ModelClient,
        restore: &LoggedRestore,
        log: &dyn LogReader,
        gaps: Vec<String>,
    ) -> Result<(), Fault> {
        let point = read_point(client, log, &self.catalogs).await?;
        let ended_at = self.catalogs.last().map(|last| last.ended_at);
        let time = point.as_ref().map(|point| point.time).or(ended_at);
        let requested = restore.as_of.and_then(|as_of| as_of.time());
        let is_recent = |time: &Timestamp| {
            let fallback = restore.resolved.fallback.as_ref().zip(requested);
            fallback.is_some_and(|(fallback, requested)| {
                requested.since(*time) <= fallback.recovery_point
            })
        };
        let Some(time) = time.filter(is_recent) else {
            return refuse_tables(UNKNOWN_IN_LOG, &gaps);
        };
        self.earlier = Some(EarlierState {
            time,
            is_point: point.is_some(),
            gaps,
        });
        self.collected = None;
        if let Some(point) = point {
            self.catalogs.truncate(point.layers);
            (self.collected, self.copies) = (Some(point.commits), point.copies);
        }
        Ok(())
    }

    /// Returns the names of the restored tables that match a condition.
    fn list_names(&self, matches: impl Fn(&TableEntry) -> bool) -> Vec<String> {
        let entries = self.entries().filter(|entry| matches(entry));
        entries.map(|entry| entry.layout.name.clone()).collect()
    }

    /// Returns the last layer's tables that the restore covers.
    fn entries(&self) -> impl Iterator<Item = &TableEntry> {
        let last = self.catalogs.last().into_iter();
        let entries = last.flat_map(|catalog| catalog.tables.values());
        entries.filter(move |entry| {
            let name = table_name(&entry.layout);
            name.is_ok_and(|name| self.target.covers(&name))
        })
    }

    /// Returns the name of the restored database.
    pub(super) fn database(&self) -> &str {
        &self.database
    }

    /// Returns the position that is restored.
    pub(super) fn end(&self) -> WalPosition {
        let end = self.catalogs.last().map(|catalog| catalog.end);
        let collected = self.collected.as_ref().map(|collected| collected.end);
        collected.or(self.upto).or(end).unwrap_or(WalPosition::ZERO)
    }

    /// Returns the tables at the restored position.
    pub(super) fn tables(&self) -> impl Iterator<Item = &Layout> {
        self.entries().map(|entry| &entry.layout)
    }

    /// Returns the layer's history and the restore point, if the restore ends inside this layer.
    fn history_of(&self, layer: usize) -> Option<(&Versions, WalPosition)> {
        let versions = self.catalogs.get(layer)?.history.as_ref()?;
        let upto = self.upto.filter(|_| layer + 1 == self.catalogs.len())?;
        Some((versions, upto))
    }
}

/// Fails with the names of the tables, if there are any.
fn refuse_tables(prefix: &str, names: &[String]) -> Result<(), Fault> {
    if names.is_empty() {
        return Ok(());
    }
    let message = format!("{prefix}{}", names.join(" "));
    Err(Fault::new(ErrorCode::NotCovered, message))
}

/// One table's data, gathered from all layers.
struct Parts {
    changed: NetChanges,
    /// The base objects, each with its layer. Their rows are valid unless changed later.
    bases: Vec<(usize, String)>,
}

/// Returns the restored rows of a table.
pub(super) async fn load(
    client: &ModelClient,
    chain: &RestoreLayers,
    layout: &Layout,
    layer_reader: &dyn LayerReader,
) -> Result<BTreeMap<u64, ModelRow>, Fault> {
    if let Some(copies) = chain.copies.get(&layout.oid) {
        return read_copies(layer_reader, copies).await;
    }
    let Parts { changed, bases } = read_table(client, chain, layout, layer_reader).await?;
    let touched = changed.touched()?;
    let heirs = heirs(client, &changed)?;
    let mut rows = BTreeMap::new();
    for (layer, name) in bases {
        let mut blocks = layer_reader.tuples(layer, &name);
        while let Some(block) = blocks.next().await.transpose()? {
            for range in &block.rows {
                let bytes = block.bytes.slice(range.clone());
                let (number, found) = read_row(bytes.clone(), layout)?;
                if let Some(heir) = heirs.find(layout.oid, &key(number)?)? {
                    if let Op::Put { row: values, .. } = heir {
                        let before = super::settle::parse(bytes, layout)?;
                        let (number, completed) = row(&values.filled_from(&before)?)?;
                        rows.insert(number, completed);
                    }
                    continue;
                }
                let is_gone = touched.contains(layout.oid, &key(number)?)?;
                if is_gone && !client.is(Mutant::BaseRowsWin) {
                    continue;
                }
                if rows.insert(number, found).is_some() && !client.is(Mutant::BaseRowsWin) {
                    return Err(duplicate_row_error(layout.oid, number));
                }
            }
        }
    }
    let mut entries = changed.rows();
    while let Some(entry) = entries.next_entry()? {
        // An incomplete row was already emitted with the base row that supplies its missing values.
        if let Op::Put {
            row: values,
            origin: None,
        } = entry.op
        {
            let (number, row) = row(&values)?;
            rows.entry(number).or_insert(row);
        }
    }
    Ok(match &chain.collected {
        Some(collected) => collected.replay(layout.oid, rows),
        None => rows,
    })
}

/// Reads a table from the layers, newest first, and stops at a layer that replaces all older data.
async fn read_table(
    client: &ModelClient,
    chain: &RestoreLayers,
    layout: &Layout,
    layer_reader: &dyn LayerReader,
) -> Result<Parts, Fault> {
    let fold = |keep| {
        let disk = Arc::clone(&client.env.disk);
        Ok::<_, Fault>(Fold::new(keep, disk, &room(&client.env)?, MEMORY))
    };
    let mut older = fold(KeepVersions::Last)?;
    let mut history = None;
    let mut bases: Vec<(usize, String)> = Vec::new();
    let mut is_open = true;
    for (layer, catalog) in chain.catalogs.iter().enumerate().rev() {
        let Some(entry) = catalog.tables.get(&layout.oid).filter(|_| is_open) else {
            break;
        };
        if let TableContent::Whole(object) = &entry.content {
            bases.extend(object.iter().map(|name| (layer, name.clone())));
            break;
        }
        let range = relation_range(layout.oid);
        if let Some((versions, upto)) = chain.history_of(layer) {
            let mut all = fold(KeepVersions::All)?;
            for (table, position) in &versions.truncations {
                if *table == layout.oid && position.commit < upto {
                    is_open = false;
                    all.push(Event::Truncate(Truncation {
                        relations: vec![layout.oid],
                        position: *position,
                        xid: 0,
                        restart_identity: false,
                    }))?;
                }
            }
            let mut rows = layer_reader.rows(layer, &versions.objects, range);
            while let Some(batch) = rows.next().await.transpose()? {
                for row in &batch {
                    let entry = read_version_row(row, &entry.layout)?;
                    if entry.version.position.commit < upto {
                        all.put(entry)?;
                    }
                }
            }
            history = Some((all.finish_history()?, upto));
            continue;
        }
        let mut rows = layer_reader.rows(layer, &catalog.rows, range);
        while let Some(batch) = rows.next().await.transpose()? {
            for row in &batch {
                older.put(read_final_row(row, &entry.layout)?)?;
            }
        }
        is_open = entry.truncated.is_none();
        if entry.content == TableContent::Base && is_open {
            let names = layer_reader.objects(layer, relation_id(layout.oid)).await?;
            bases.extend(names.into_iter().map(|name| (layer, name)));
        }
    }
    let older = older.finish()?;
    let changed = match history {
        None => older,
        Some((history, upto)) => {
            let resolved = history.as_of(upto, &room(&client.env)?, MEMORY)?;
            over(client, older, &resolved)?
        }
    };
    Ok(Parts { changed, bases })
}

/// Applies a state inside a layer on top of the changes from earlier layers. Rows that are still
/// incomplete refer to the base row that has their missing values.
fn over(
    client: &ModelClient,
    older: NetChanges,
    resolved: &NetChanges,
) -> Result<NetChanges, Fault> {
    let start = older.touched()?;
    let mut fold = Fold::resume(older, &room(&client.env)?, MEMORY)?;
    let mut rows = resolved.rows();
    while let Some(mut entry) = rows.next_entry()? {
        if let Op::Put { row, origin } = &mut entry.op
            && !row.is_whole()
        {
            let key = origin.take().unwrap_or_else(|| entry.version.key.clone());
            match start.find(entry.version.relation, &key)? {
                Some(Op::Put { row: before, .. }) => *row = row.filled_from(&before)?,
                Some(Op::Delete) => {
                    return Err(Fault::corrupted("a changed row has no earlier version"));
                }
                None => *origin = Some(key),
            }
        }
        fold.put(entry)?;
    }
    fold.finish()
}

/// Returns the incomplete rows, keyed by the base row that has their missing values.
fn heirs(client: &ModelClient, changed: &NetChanges) -> Result<ChangedKeys, Fault> {
    let disk = Arc::clone(&client.env.disk);
    let mut fold = Fold::new(KeepVersions::Last, disk, &room(&client.env)?, MEMORY);
    let mut entries = changed.rows();
    while let Some(FoldEntry { version, op }) = entries.next_entry()? {
        if let Op::Put {
            row,
            origin: Some(key),
        } = op
        {
            fold.put(FoldEntry {
                version: Version { key, ..version },
                op: Op::Put { row, origin: None },
            })?;
        }
    }
    fold.finish()?.touched()
}

fn duplicate_row_error(table: Oid, number: u64) -> Fault {
    Fault::corrupted(format!("row {number} of table {table} appears twice"))
}
