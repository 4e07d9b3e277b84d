//! A worker's client of a model server. It implements the contract for log-based sources.

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_env::Env;
use holdfast_mvcc::MvccFactory;
use holdfast_postgres::server::layout::{Layout, Oid};
use holdfast_source::{
    HoldStatus, LayerReader, LayerWriter, LoadProgress, LogFollower, LoggedBackup, LoggedFollow,
    LoggedRelation, LoggedRestore, LoggedSource, Source, SourceFactory, StandbyStep,
};
use holdfast_types::{
    ByteCount, ErrorCode, Fault, HoldId, JobId, KeyRange, MemberRecord, Position, Relation,
    RowCount, RowSum, SettledDatabase, SourceKind, TableName, Timestamp,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::catalog::{Catalog, DatabasePlan, decode, encode, relation};
use super::drain::drain;
use super::follow::ModelFollower;
use super::merge::{RestoreLayers, load};
use super::server::ModelServer;
use super::settle::settle;
use crate::bank::DATABASE;
use crate::mutant::Mutant;

/// Pages per part.
const PART_PAGES: u32 = 3;
/// Parts per span.
const SPAN_PARTS: u32 = 3;
/// The average number of parts between two rounds of draining the log.
const PARTS_PER_DRAIN: u64 = 3;
/// The maximum time that a hold waits for transactions to become visible.
const LONGEST_WAIT: Duration = Duration::from_secs(5);

/// Creates clients for both kinds of members.
#[derive(Debug)]
pub(crate) struct ModelFactory {
    mvcc: MvccFactory,
    env: Env,
    servers: BTreeMap<String, ModelServer>,
    mutant: Option<Mutant>,
}

impl ModelFactory {
    /// Creates a factory for one worker process. `servers` is keyed by address.
    pub(crate) fn new(
        env: Env,
        servers: BTreeMap<String, ModelServer>,
        mutant: Option<Mutant>,
    ) -> Self {
        Self {
            mvcc: MvccFactory::new(Arc::clone(&env.net)),
            env,
            servers,
            mutant,
        }
    }
}

impl SourceFactory for ModelFactory {
    fn member(&self, kind: SourceKind, member: &MemberRecord) -> Result<Arc<dyn Source>, Fault> {
        self.mvcc.member(kind, member)
    }

    fn logged(
        &self,
        kind: SourceKind,
        member: &MemberRecord,
    ) -> Result<Arc<dyn LoggedSource>, Fault> {
        let server = self.servers.get(&member.address).ok_or_else(|| {
            Fault::unsupported(format!("there is no {kind} server at {}", member.address))
        })?;
        Ok(Arc::new(ModelClient {
            server: server.clone(),
            env: self.env.clone(),
            mutant: self.mutant,
        }))
    }
}

/// A worker's client of a model server.
#[derive(Debug, Clone)]
pub(super) struct ModelClient {
    pub(super) server: ModelServer,
    pub(super) env: Env,
    pub(super) mutant: Option<Mutant>,
}

fn bound(page: u32) -> Bytes {
    Bytes::copy_from_slice(&page.to_be_bytes())
}

fn page(bound: &Bytes) -> Option<u32> {
    bound.first_chunk().map(|bytes| u32::from_be_bytes(*bytes))
}

/// Returns the table's name, qualified with the database.
pub(super) fn table_name(layout: &Layout) -> Result<TableName, Fault> {
    format!("{DATABASE}.{}.{}", layout.schema, layout.name).parse()
}

/// Returns the number of columns in a row.
pub(super) fn columns(layout: &Layout) -> u16 {
    u16::try_from(layout.columns.len()).unwrap_or(u16::MAX)
}

impl ModelClient {
    /// Whether `mutant` is active in this run.
    pub(super) fn is(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    /// Checks that the hold still retains the log from `start`. A collected or drained log is checked
    /// when it is read.
    pub(super) fn verify(
        &self,
        backup: &LoggedBackup,
        start: holdfast_postgres::server::layout::WalPosition,
    ) -> Result<(), Fault> {
        let hold = backup.hold;
        match self.server.slot(hold) {
            Some(slot)
                if slot.confirmed <= start || backup.log.is_some() || backup.parent.is_empty() =>
            {
                Ok(())
            }
            Some(slot) => {
                // Only the coordinators advance a slot, and only to the end of a committed layer.
                let seen = format!(
                    "hold {hold} was advanced to {}, but is needed from {start}",
                    slot.confirmed
                );
                self.server.violated(seen.clone());
                Err(Fault::new(ErrorCode::HistoryGone, seen))
            }
            None => Err(Fault::new(
                ErrorCode::HistoryGone,
                format!("the slot of hold {hold} is gone"),
            )),
        }
    }

    fn settling(
        &self,
        start: holdfast_postgres::server::layout::WalPosition,
        continues: bool,
    ) -> Result<LoggedRelation, Fault> {
        let definition = encode(&DatabasePlan { start, continues })?;
        let name = TableName::of_database(DATABASE);
        Ok(LoggedRelation {
            relation: relation(Oid(0), name, start, definition),
            spans: vec![(KeyRange::all(), ByteCount(1_000))],
            settles: true,
        })
    }

    /// Splits a table into spans. The last span is open-ended because tables grow.
    fn cut(&self, layout: &Layout) -> Vec<(KeyRange, ByteCount)> {
        let pages = self.server.pages(layout.oid);
        let step = (PART_PAGES * SPAN_PARTS) as usize;
        let starts: Vec<u32> = (0..pages.max(1)).step_by(step).collect();
        starts
            .iter()
            .enumerate()
            .map(|(index, start)| {
                let overlap = u32::from(index > 0 && self.is(Mutant::OverlappingSpans));
                let range = KeyRange {
                    start: match start {
                        0 => Bytes::new(),
                        start => bound(start - overlap),
                    },
                    end: starts
                        .get(index + 1)
                        .map_or_else(Bytes::new, |next| bound(*next)),
                };
                (range, ByteCount(10_000))
            })
            .collect()
    }
}

#[async_trait]
impl LoggedSource for ModelClient {
    async fn begin(&self, backup: &LoggedBackup) -> Result<Vec<LoggedRelation>, Fault> {
        self.server.gate().await?;
        if let Some(parent) = backup.parent.first() {
            let parent = Catalog::of(parent)?;
            self.verify(backup, parent.end)?;
            return Ok(vec![self.settling(parent.end, true)?]);
        }
        let (slot, unseen) = self.server.make_slot(backup.hold);
        // A transaction that was logged before the slot but is not yet visible would be in neither
        // the base copy nor the change log.
        let mut waited = Duration::ZERO;
        while !self.is(Mutant::HoldDoesNotWait) && !self.server.unseen().is_disjoint(&unseen) {
            if waited > LONGEST_WAIT {
                return Err(Fault::unavailable("a transaction did not end"));
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
            waited += Duration::from_millis(5);
        }
        let mut relations = Vec::new();
        for layout in self.server.layouts() {
            let name = table_name(&layout)?;
            if layout.is_tracked() && backup.target.covers(&name) {
                relations.push(LoggedRelation {
                    relation: relation(layout.oid, name, slot.confirmed, encode(&layout)?),
                    spans: self.cut(&layout),
                    settles: false,
                });
            }
        }
        relations.push(self.settling(slot.confirmed, false)?);
        Ok(relations)
    }

    async fn read(
        &self,
        backup: &LoggedBackup,
        relation: &Relation,
        range: KeyRange,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        let layout: Layout = decode(&relation.definition)?;
        let mut start = page(&range.start).unwrap_or(0);
        let last = page(&range.end);
        loop {
            self.server.gate().await?;
            if backup.parent.is_empty()
                && self.env.entropy.next_u64().is_multiple_of(PARTS_PER_DRAIN)
            {
                drain(self, backup).await?;
            }
            // The last part of an open-ended span is also open-ended.
            let is_last = match last {
                Some(last) => start + PART_PAGES >= last,
                None => start + PART_PAGES >= self.server.pages(layout.oid),
            };
            let end = if is_last {
                last
            } else {
                Some(start + PART_PAGES)
            };
            let rows = self.server.read_pages(&layout, start, end)?;
            let Some(rows) = rows else {
                // The base copy is invalid. Settling copies the table in full, unless a truncation
                // explains the change.
                return layer_writer.advance(None, ByteCount(0)).await;
            };
            let mut bytes = Vec::new();
            for row in &rows {
                bytes.extend_from_slice(row.bytes());
            }
            let read = ByteCount(bytes.len() as u64);
            layer_writer.begin_tuples(columns(&layout)).await?;
            if !bytes.is_empty() {
                layer_writer.tuples(bytes.into()).await?;
            }
            layer_writer.end_tuples().await?;
            if is_last {
                return layer_writer.advance(None, read).await;
            }
            start += PART_PAGES;
            layer_writer.advance(Some(bound(start)), read).await?;
        }
    }

    async fn settle(
        &self,
        backup: &LoggedBackup,
        relation: &Relation,
        planned: &[Relation],
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<SettledDatabase, Fault> {
        settle(self, backup, relation, planned, layer_writer).await
    }

    async fn follow(
        &self,
        follow: &LoggedFollow,
        layer_reader: &dyn LayerReader,
    ) -> Result<Box<dyn LogFollower>, Fault> {
        let follower = ModelFollower::start(self, follow, layer_reader).await?;
        Ok(Box::new(follower))
    }

    async fn advance_hold(&self, hold: HoldId, to: Position) -> Result<(), Fault> {
        self.server.gate().await?;
        if let Position::Lsn(to) = to {
            // `to` is the layer's last position. The next window starts one position later.
            self.server.confirm(
                hold,
                holdfast_postgres::server::layout::WalPosition(to.lsn + 1),
            );
        }
        Ok(())
    }

    async fn look_after_hold(&self, hold: HoldId) -> Result<Vec<HoldStatus>, Fault> {
        self.server.gate().await?;
        let slot = self.server.slot(hold).map(|_| HoldStatus {
            name: hold.to_string(),
            database: DATABASE.to_owned(),
            wal_retained_bytes: 0,
            wal_budget_bytes: u64::MAX,
            wal_status: "reserved".to_owned(),
            xmin_age: 0,
            active: false,
        });
        Ok(slot.into_iter().collect())
    }

    async fn release(&self, hold: HoldId) -> Result<(), Fault> {
        self.server.gate().await?;
        self.server.drop_slot(hold);
        Ok(())
    }

    async fn begin_restore(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<Vec<LoggedRelation>, Fault> {
        self.server.gate().await?;
        let chain = RestoreLayers::read(self, restore, layer_reader).await?;
        if restore.purpose.is_of_standby() {
            return Ok(Vec::new());
        }
        let name = chain.database();
        let is_taken = self.server.with_database(name, |database| {
            let is_taken = database.job != 0 && database.job != restore.job.0;
            if !is_taken {
                database.job = restore.job.0;
                database.at = chain.end().0;
                database.earlier.clone_from(&chain.earlier);
            }
            is_taken
        });
        if is_taken {
            return Err(Fault::new(
                ErrorCode::AlreadyExists,
                format!("database {name} exists"),
            ));
        }
        let open = || vec![(KeyRange::all(), ByteCount(10_000))];
        chain
            .tables()
            .map(|layout| {
                Ok(LoggedRelation {
                    relation: relation(
                        layout.oid,
                        table_name(layout)?,
                        chain.end(),
                        encode(layout)?,
                    ),
                    spans: open(),
                    settles: false,
                })
            })
            .collect()
    }

    async fn load(
        &self,
        restore: &LoggedRestore,
        relation: &Relation,
        _: KeyRange,
        layer_reader: &dyn LayerReader,
        progress: &mut dyn LoadProgress,
    ) -> Result<(), Fault> {
        self.server.gate().await?;
        let chain = RestoreLayers::read(self, restore, layer_reader).await?;
        let layout: Layout = decode(&relation.definition)?;
        let rows = load(self, &chain, &layout, layer_reader).await?;
        let count = rows.len() as u64;
        self.server.gate().await?;
        self.server.with_database(chain.database(), |database| {
            database.rows.insert(layout.oid, rows);
        });
        progress
            .advance(None, ByteCount(count), ByteCount(count), RowCount(count))
            .await
    }

    async fn finish_restore(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<RowSum, Fault> {
        if restore.purpose.is_of_standby() {
            self.finish_standby(restore, layer_reader).await?;
        }
        self.server.gate().await?;
        self.server.publish(restore.job);
        Ok(RowSum::default())
    }

    async fn advance_standby(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<StandbyStep, Fault> {
        self.move_standby(restore, layer_reader).await
    }

    async fn read_standby_time(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<Option<Timestamp>, Fault> {
        self.find_later_time(restore, layer_reader).await
    }

    async fn discard_restore(&self, job: JobId) -> Result<(), Fault> {
        self.server.gate().await?;
        self.server.discard(job);
        Ok(())
    }
}

/// Returns a random number generator seeded from the process's entropy.
pub(super) fn generator(env: &Env) -> StdRng {
    StdRng::seed_from_u64(env.entropy.next_u64())
}

/// Creates a scratch directory for one fold.
pub(super) fn room(env: &Env) -> Result<String, Fault> {
    let path = format!("fold-{:016x}", generator(env).random::<u64>());
    env.disk
        .create_dir_all(&path)
        .map_err(|error| Fault::unavailable(error.to_string()))?;
    Ok(path)
}
