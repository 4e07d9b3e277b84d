//! The end of a model backup. It takes the final snapshot at an exact position, folds the changes
//! up to it with production code, and reads the data that only this snapshot has.

use bytes::Bytes;
use holdfast_postgres::backup::settle::fixup::{SnapshotRelation, replaced};
use holdfast_postgres::layer::rows::{final_row, version_row};
use holdfast_postgres::log::changes::{ChangePosition, Event};
use holdfast_postgres::log::fold::{Fold, History, KeepVersions, NetChanges, Op, Sorter, Version};
use holdfast_postgres::server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres::server::tuple::Tuple;
use holdfast_source::{LayerWriter, LoggedBackup, Row};
use holdfast_types::{
    ByteCount, DatabaseSummary, ErrorCode, Fault, LayerEnd, Mismatch, Relation, SettledDatabase,
    TableName, Timestamp,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::catalog::{
    Catalog, DatabasePlan, TableContent, TableEntry, Versions, decode, encode,
    relation as relation_of, relation_id,
};
use super::client::{ModelClient, columns, room, table_name};
use super::comparison::ChainRows;
use super::drain::read_window;
use super::follow::take_over;
use super::rows::{COLUMNS, ModelRows, key, number_of, row, tuple};
use crate::bank::DATABASE;
use crate::mutant::Mutant;

/// The maximum number of final snapshots to try.
const ATTEMPTS: u32 = 4;
/// The memory limit of a fold, in bytes. It is small, so that the fold spills to disk.
const MEMORY: usize = 8 * 1024;

/// See [`holdfast_source::LoggedSource::settle`].
pub(super) async fn settle(
    client: &ModelClient,
    backup: &LoggedBackup,
    relation: &Relation,
    planned: &[Relation],
    layer_writer: &mut dyn LayerWriter,
) -> Result<SettledDatabase, Fault> {
    let plan: DatabasePlan = decode(&relation.definition)?;
    let mut layouts: BTreeMap<Oid, Arc<Layout>> = match (plan.continues, backup.parent.first()) {
        (true, Some(parent)) => {
            let tables = Catalog::of(parent)?.tables;
            let layout = |entry: TableEntry| (entry.layout.oid, Arc::new(entry.layout));
            tables.into_values().map(layout).collect()
        }
        _ => {
            let read = |relation: &Relation| {
                let layout: Layout = decode(&relation.definition)?;
                Ok((layout.oid, Arc::new(layout)))
            };
            let tables = planned.iter().filter(|other| other.id != relation.id);
            tables.map(read).collect::<Result<_, Fault>>()?
        }
    };
    // The other tables are not published.
    layouts.retain(|_, layout| layout.is_tracked());
    for _ in 0..ATTEMPTS {
        client.server.gate().await?;
        client.verify(backup, plan.start)?;
        match attempt(client, backup, &plan, &layouts, layer_writer).await {
            Err(fault) if fault.code == ErrorCode::NotFound => {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            other => return other,
        }
    }
    Err(Fault::unavailable(
        "the model's tables keep being truncated",
    ))
}

/// Builds the error for a table that was truncated or rewritten after the final snapshot.
fn stale_snapshot_error(layout: &Layout) -> Fault {
    Fault::not_found(format!(
        "table {} was truncated or rewritten after the final snapshot",
        layout.name
    ))
}

async fn attempt(
    client: &ModelClient,
    backup: &LoggedBackup,
    plan: &DatabasePlan,
    planned: &BTreeMap<Oid, Arc<Layout>>,
    layer_writer: &mut dyn LayerWriter,
) -> Result<SettledDatabase, Fault> {
    let mut chain = ChainRows::read(client, backup).await;
    // The end time is the wall time just before the final snapshot, or the last commit's time if
    // that is later.
    let mut ended_at = client.server.clock();
    let f = client.server.end();
    client.server.gate().await?;
    let server = &client.server;
    let mut events = match &backup.log {
        Some(log) => {
            let records = take_over(server, log.as_ref(), backup.hold, plan.start..f).await?;
            server.decode(&records, plan.start, planned)?
        }
        None if !plan.continues => {
            let records = read_window(server, backup, plan.start..f).await?;
            server.decode(&records, plan.start, planned)?
        }
        None => server.changes(backup.hold, plan.start, f, planned)?,
    };
    for event in &events {
        if let Event::Commit(transaction) = event {
            ended_at = ended_at.max(transaction.time.unwrap_or_default());
        }
    }
    if client.is(Mutant::FoldByArrival) {
        shuffle_commit_order(&mut events);
    }
    if let Some(chain) = chain.as_mut().filter(|_| !backup.history) {
        chain.lose_change(&mut events, f);
    }
    let history = if backup.history && plan.continues {
        Some(keep_all(client, &events)?)
    } else {
        None
    };
    let directory = room(&client.env)?;
    let mut fold = Fold::new(
        KeepVersions::Last,
        Arc::clone(&client.env.disk),
        &directory,
        MEMORY,
    );
    for event in events {
        fold.push(event)?;
    }
    let folded = fold.finish()?;
    let snapshot_relations: BTreeMap<Oid, SnapshotRelation> = client
        .server
        .layouts_at(f)
        .into_iter()
        .map(|(oid, (layout, file_node_xid))| {
            let layout = Arc::new(layout);
            (
                oid,
                SnapshotRelation {
                    layout,
                    file_node_xid,
                },
            )
        })
        .collect();
    let definitions = client.server.definitions_at(f);
    let parent = backup.parent.first().filter(|_| plan.continues);
    let parent = parent.map(Catalog::of).transpose()?;
    // A column that was added and dropped again leaves no other trace.
    let redefined = parent.iter().flat_map(|parent| &parent.tables);
    let redefined =
        redefined.filter(|(oid, entry)| definitions.get(*oid) != Some(&entry.definition));
    let redefined = redefined.map(|(oid, _)| *oid).collect();
    let mut whole = replaced(planned, &snapshot_relations, &folded, &redefined);
    let rows = if client.is(Mutant::FixUpReadsNow) {
        Arc::unwrap_or_clone(client.server.current_rows())
    } else {
        client.server.at(f)
    };
    let truncated = folded.truncated().clone();
    let lost = chain.as_ref().and_then(ChainRows::lost);
    let mut folded = fix_up(
        client,
        folded,
        &whole,
        &snapshot_relations,
        (&rows, lost),
        f,
    )?;
    let mut summary = DatabaseSummary::default();
    if let Some(chain) = chain.filter(|_| !client.is(Mutant::SkipsComparison)) {
        let differing = chain.compare(&folded, truncated.keys().copied(), &rows, &whole)?;
        let mended = LayerEnd {
            position: f.0,
            time: ended_at,
        };
        summary.comparison.equal_at = Some(ended_at);
        summary.comparison.mismatches = differing
            .iter()
            .map(|table| Mismatch {
                relation: relation_id(*table),
                name: table.to_string(),
                equal: None,
                mended,
                is_of_carried: false,
            })
            .collect::<Vec<_>>();
        folded = folded.overlay(new_sorter(client)?, &differing)?;
        whole.extend(differing);
    }
    let mut tables = BTreeMap::new();
    let mut read = 0;
    for (oid, seen) in &snapshot_relations {
        if !backup.target.covers(&table_name(&seen.layout)?) {
            continue;
        }
        let content = if whole.contains(oid) || !planned.contains_key(oid) {
            client.server.gate().await?;
            TableContent::Whole(copy_whole(client, &seen.layout, &rows, f, layer_writer).await?)
        } else if plan.continues {
            TableContent::Continued
        } else {
            TableContent::Base
        };
        let entry = TableEntry {
            layout: Layout::clone(&seen.layout),
            content,
            truncated: truncated
                .get(oid)
                .filter(|_| !client.is(Mutant::ForgottenTruncation))
                .map(|truncated| truncated.position),
            definition: definitions.get(oid).copied().unwrap_or_default(),
        };
        tables.insert(*oid, entry);
    }
    let mut writing = ObjectWriter::new(backup.part_size, layer_writer);
    let mut changed = folded.rows();
    while let Some(entry) = changed.next_entry()? {
        writing.add(vec![final_row(entry)?]).await?;
    }
    let names = writing.end().await?;
    read += names.1;
    let history = match history {
        Some((history, times)) => {
            let (versions, bytes) =
                write_history(&history, &whole, backup.part_size, layer_writer).await?;
            read += bytes;
            Some(Versions { times, ..versions })
        }
        None => None,
    };
    let catalog = Catalog {
        start: plan.start,
        end: f,
        ended_at,
        tables,
        rows: names.0,
        history,
    };
    layer_writer.catalog(Bytes::from(encode(&catalog)?)).await?;
    layer_writer.advance(None, ByteCount(read)).await?;
    if client.is(Mutant::ConfirmsEarly) {
        client.server.confirm(backup.hold, f);
    }
    let mut definition = Vec::new();
    summary.append_to(&mut definition);
    let database = relation_of(
        Oid(0),
        TableName::of_database(DATABASE),
        plan.start,
        definition,
    );
    let mut relations = vec![database];
    for entry in catalog.tables.values() {
        let name = table_name(&entry.layout)?;
        relations.push(relation_of(entry.layout.oid, name, plan.start, Vec::new()));
    }
    Ok(SettledDatabase {
        end: catalog.settled(),
        relations,
        keeps_history: true,
    })
}

/// Returns every change in a window, and the commit time of each transaction.
fn keep_all(
    client: &ModelClient,
    events: &[Event],
) -> Result<(History, Vec<(WalPosition, Timestamp)>), Fault> {
    let directory = room(&client.env)?;
    let mut fold = Fold::new(
        KeepVersions::All,
        Arc::clone(&client.env.disk),
        &directory,
        MEMORY,
    );
    let mut times = Vec::new();
    for event in events {
        if let Event::Commit(transaction) = event {
            times.push((transaction.commit, transaction.time.unwrap_or_default()));
        }
        fold.push(event.clone())?;
    }
    Ok((fold.finish_history()?, times))
}

/// Writes all row versions, newest first for each row. Returns their description, without commit
/// times, and the bytes written.
async fn write_history(
    history: &History,
    whole: &BTreeSet<Oid>,
    part_size: ByteCount,
    layer_writer: &mut dyn LayerWriter,
) -> Result<(Versions, u64), Fault> {
    let mut writing = ObjectWriter::new(part_size, layer_writer);
    let mut entries = history.versions();
    let mut of_row: Vec<Row> = Vec::new();
    while let Some(entry) = entries.next_entry()? {
        if whole.contains(&entry.version.relation) {
            continue;
        }
        let row = version_row(entry)?;
        if of_row.first().is_some_and(|first| first.key != row.key) {
            of_row.reverse();
            writing.add(std::mem::take(&mut of_row)).await?;
        }
        of_row.push(row);
    }
    of_row.reverse();
    writing.add(of_row).await?;
    let (objects, bytes) = writing.end().await?;
    let truncations = history.truncations();
    let versions = Versions {
        objects,
        truncations: truncations
            .filter(|(table, _)| !whole.contains(table))
            .collect(),
        times: Vec::new(),
    };
    Ok((versions, bytes))
}

/// Writes objects of rows.
struct ObjectWriter<'a> {
    part_size: u64,
    layer_writer: &'a mut dyn LayerWriter,
    batch: Vec<Row>,
    part: u64,
    total: u64,
    names: Vec<String>,
}

impl<'a> ObjectWriter<'a> {
    fn new(part_size: ByteCount, layer_writer: &'a mut dyn LayerWriter) -> Self {
        Self {
            part_size: part_size.0,
            layer_writer,
            batch: Vec::new(),
            part: 0,
            total: 0,
            names: Vec::new(),
        }
    }

    /// Adds all versions of a row.
    async fn add(&mut self, rows: Vec<Row>) -> Result<(), Fault> {
        self.part += rows.iter().map(Row::logical_len).sum::<usize>() as u64;
        self.batch.extend(rows);
        if self.part >= self.part_size {
            self.close().await
        } else {
            Ok(())
        }
    }

    async fn close(&mut self) -> Result<(), Fault> {
        if self.batch.is_empty() {
            return Ok(());
        }
        self.layer_writer
            .rows(std::mem::take(&mut self.batch))
            .await?;
        self.names.extend(self.layer_writer.end_rows().await?);
        self.total += std::mem::take(&mut self.part);
        Ok(())
    }

    /// Closes the last object. Returns the object names and their total size in bytes.
    async fn end(mut self) -> Result<(Vec<String>, u64), Fault> {
        self.close().await?;
        Ok((self.names, self.total))
    }
}

/// Renumbers transactions so that they are out of commit order.
fn shuffle_commit_order(events: &mut [Event]) {
    for event in events {
        if let Event::Row(change) = event {
            let commit = change.position.commit.0;
            // Swap adjacent commits.
            change.position.commit = WalPosition(commit ^ 64);
        }
    }
}

fn new_sorter(client: &ModelClient) -> Result<Sorter, Fault> {
    let disk = Arc::clone(&client.env.disk);
    Ok(Sorter::new(
        KeepVersions::Last,
        disk,
        &room(&client.env)?,
        MEMORY,
    ))
}

/// Rereads incomplete changed rows under the final snapshot. A table that has lost a change may lack
/// them.
fn fix_up(
    client: &ModelClient,
    folded: NetChanges,
    whole: &BTreeSet<Oid>,
    snapshot_relations: &BTreeMap<Oid, SnapshotRelation>,
    (rows, lost): (&ModelRows, Option<Oid>),
    f: WalPosition,
) -> Result<NetChanges, Fault> {
    let mut fixes = new_sorter(client)?;
    let mut unresolved = folded.rows();
    while let Some(entry) = unresolved.next_unresolved(whole, None)? {
        let relation = entry.version.relation;
        if let Some(seen) = snapshot_relations.get(&relation)
            && client.server.is_emptied_since(relation, f)
        {
            return Err(stale_snapshot_error(&seen.layout));
        }
        let number = number_of(&entry.version.key);
        let found = rows.get(&relation).and_then(|rows| rows.get(&number));
        let row = match (found, &entry.op) {
            (Some(row), _) if !client.is(Mutant::NoFixUp) => {
                tuple(number, row.balance, Some(&row.ballast), &row.extra)?
            }
            // Treat missing values as empty.
            (_, Op::Put { row, .. }) if client.is(Mutant::NoFixUp) || lost == Some(relation) => {
                let extra = vec![0; row.fields().count().saturating_sub(COLUMNS)];
                row.filled_from(&tuple(number, 0, Some(&[]), &extra)?)?
            }
            _ if client.is(Mutant::FixUpReadsNow) => continue,
            _ => {
                return Err(Fault::internal(format!(
                    "row {number} was changed before the final snapshot, but is not in it"
                )));
            }
        };
        // This sorts after every commit before the final snapshot, and before all others.
        let position = ChangePosition {
            commit: WalPosition(f.0 - 1),
            ordinal: u64::MAX,
        };
        let version = Version {
            relation,
            key: key(number)?,
            position,
        };
        fixes.push(version, Op::Put { row, origin: None })?;
    }
    folded.overlay(fixes, whole)
}

/// Copies a table in full under the final snapshot.
async fn copy_whole(
    client: &ModelClient,
    layout: &Layout,
    rows: &ModelRows,
    f: WalPosition,
    layer_writer: &mut dyn LayerWriter,
) -> Result<Option<String>, Fault> {
    if client.server.is_emptied_since(layout.oid, f) {
        return Err(stale_snapshot_error(layout));
    }
    layer_writer.begin_tuples(columns(layout)).await?;
    let mut bytes = Vec::new();
    for (number, row) in rows.get(&layout.oid).into_iter().flatten() {
        let row = tuple(*number, row.balance, Some(&row.ballast), &row.extra)?;
        bytes.extend_from_slice(row.bytes());
    }
    if !bytes.is_empty() {
        layer_writer.tuples(bytes.into()).await?;
    }
    layer_writer.end_tuples().await
}

/// Decodes a complete row from a tuple object.
pub(super) fn read_row(
    bytes: Bytes,
    layout: &Layout,
) -> Result<(u64, super::rows::ModelRow), Fault> {
    row(&parse(bytes, layout)?)
}

/// Parses a complete row from a tuple object, without decoding its values.
pub(super) fn parse(bytes: Bytes, layout: &Layout) -> Result<Tuple, Fault> {
    Tuple::parse(bytes, layout.columns.len())
}
