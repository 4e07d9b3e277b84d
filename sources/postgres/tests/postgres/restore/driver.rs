//! Calls a source as jobs do, on a chain in memory.

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_postgres::backup::PostgresMember;
use holdfast_postgres::layer::catalog::{DatabaseCatalog, relation_id};
use holdfast_postgres::restore::Restorer;
use holdfast_postgres::server::layout::Oid;
use holdfast_source::{
    LayerReader, LayerWriter, LoadProgress, LoggedBackup, LoggedCompaction, LoggedRelation,
    LoggedRestore, LoggedSource,
};
use holdfast_types::{
    BackupOptions, ByteCount, ErrorCode, Fault, HoldId, JobId, Position, Relation, RowCount,
    RowSum, TableName, Target,
};
use parking_lot::Mutex;
use std::sync::Arc;

use crate::collection::{Chain, SharedLayer, whole_rows};
use crate::restore::PART;

impl Chain {
    /// Appends a backup to the chain. `during` runs before each span.
    pub(crate) async fn backup(
        &mut self,
        member: &PostgresMember,
        hold: u64,
        target: Target,
        history: bool,
        during: impl FnMut(usize),
    ) {
        let options = (history, BackupOptions::default());
        self.backup_with(member, hold, target, options, during)
            .await;
    }

    /// Starts a chain that reads its log through a publication.
    pub(crate) async fn start_publishing(
        &mut self,
        member: &PostgresMember,
        hold: u64,
        target: Target,
    ) {
        let options = BackupOptions {
            publication: true,
            ..BackupOptions::default()
        };
        self.backup_with(member, hold, target, (false, options), |_| {})
            .await;
    }

    async fn backup_with(
        &mut self,
        member: &PostgresMember,
        hold: u64,
        target: Target,
        (history, options): (bool, BackupOptions),
        mut during: impl FnMut(usize),
    ) {
        let backup = LoggedBackup {
            job: JobId(hold * 100 + self.0.len() as u64),
            hold: HoldId(hold),
            keeps_hold: true,
            log: None,
            work_files: Arc::new(crate::collection::MemoryWorkFiles::default()),
            target,
            partial: false,
            parent: self.0.last().map_or_else(Vec::new, SharedLayer::catalogs),
            parent_layer: (self.0.last())
                .map(|_| Arc::new(Self(self.0.clone())) as Arc<dyn LayerReader>),
            history,
            part_size: PART,
            options,
            notes: holdfast_source::Notes::default(),
            steps: holdfast_source::Steps::default(),
            lost_commits: holdfast_source::LostCommitSink::default(),
            has_next_full: false,
        };
        let layer = SharedLayer::default();
        let relations = member.begin(&backup).await.expect("a plan");
        let mut number = 0;
        for planned in relations.iter().filter(|relation| !relation.settles) {
            for (range, _) in &planned.spans {
                during(number);
                number += 1;
                let mut layer_writer = layer.span(planned.relation.id, range.start.clone(), None);
                member
                    .read(&backup, &planned.relation, range.clone(), &mut layer_writer)
                    .await
                    .expect("a span is read");
            }
        }
        during(number);
        for settling in relations.iter().filter(|relation| relation.settles) {
            let planned: Vec<_> = relations
                .iter()
                .filter(|relation| {
                    !relation.settles
                        && relation.relation.name.database == settling.relation.name.database
                })
                .map(|relation| relation.relation.clone())
                .collect();
            let mut layer_writer = layer.span(settling.relation.id, Bytes::new(), None);
            member
                .settle(&backup, &settling.relation, &planned, &mut layer_writer)
                .await
                .expect("a database is settled");
            layer_writer
                .advance(None, ByteCount(0))
                .await
                .expect("in memory");
            layer_writer.settled();
        }
        self.0.push(layer);
    }

    /// Returns the chain with some of its layers merged into one.
    pub(crate) async fn merge(
        &self,
        member: &PostgresMember,
        layers: std::ops::RangeInclusive<usize>,
    ) -> Self {
        let merged = Self(self.0[layers.clone()].to_vec());
        let compaction = LoggedCompaction {
            part_size: PART,
            steps: holdfast_source::Steps::default(),
        };
        let layer = SharedLayer::default();
        for catalog in &self.0[*layers.end()].catalogs() {
            let catalog = DatabaseCatalog::decode(catalog).expect("a catalog");
            let database = Relation {
                id: relation_id(catalog.database, Oid(0)),
                name: TableName::of_database(&catalog.facts.name),
                created_at: Position::Lsn(holdfast_types::Lsn::ZERO),
                dropped_at: None,
                definition: Vec::new(),
            };
            let mut layer_writer = layer.span(database.id, Bytes::new(), None);
            let settled = member
                .compact(&compaction, &database, &merged, &mut layer_writer)
                .await
                .expect("the layers are merged");
            assert_eq!(settled.end, catalog.settled());
            layer_writer
                .advance(None, ByteCount(0))
                .await
                .expect("in memory");
            layer_writer.settled();
        }
        let mut all = self.0.clone();
        all.splice(layers, [layer]);
        Self(all)
    }

    /// Restores the chain.
    pub(crate) async fn restore(
        &self,
        restorer: &Restorer,
        restore: &LoggedRestore,
    ) -> Result<RowSum, Fault> {
        let mut progress = LoadCounter::default();
        let loaded = Box::pin(self.load(restorer, restore, &mut progress)).await?;
        let sum = Box::pin(restorer.finish(restore, self)).await?;
        assert_eq!(loaded, sum.rows.0);
        Ok(sum)
    }

    /// Loads all rows, starting with the last spans, and returns the count.
    pub(crate) async fn load(
        &self,
        restorer: &Restorer,
        restore: &LoggedRestore,
        progress: &mut LoadCounter,
    ) -> Result<u64, Fault> {
        let relations: Vec<LoggedRelation> = restorer.begin(restore, self).await?;
        for loaded in relations.iter().rev() {
            let bounds: Vec<_> = loaded.spans.iter().map(|(range, _)| range).collect();
            assert!(bounds.first().is_none_or(|range| range.start.is_empty()));
            assert!(bounds.last().is_none_or(|range| range.end.is_empty()));
            assert!(bounds.windows(2).all(|pair| pair[0].end == pair[1].start));
            for range in bounds.into_iter().rev() {
                progress.is_over = false;
                let range = range.clone();
                restorer
                    .load(restore, &loaded.relation, range, self, progress)
                    .await?;
                assert!(progress.is_over);
            }
        }
        Ok(progress.rows)
    }
}

/// Counts loaded rows, and can stop a load at a given step.
#[derive(Default)]
pub(crate) struct LoadCounter {
    pub(crate) rows: u64,
    pub(crate) steps: u64,
    pub(crate) stop_at: Option<u64>,
    pub(crate) is_over: bool,
    pub(crate) last: Option<Bytes>,
}

#[async_trait]
impl LoadProgress for LoadCounter {
    async fn advance(
        &mut self,
        upto: Option<Bytes>,
        _read: ByteCount,
        _written: ByteCount,
        rows: RowCount,
    ) -> Result<(), Fault> {
        self.rows += rows.0;
        self.steps += 1;
        match upto {
            None => {
                self.is_over = true;
                self.last = None;
            }
            Some(upto) => {
                assert!(self.last.as_ref().is_none_or(|last| *last < upto));
                self.last = Some(upto);
            }
        }
        if self.stop_at == Some(self.steps) {
            return Err(Fault::new(ErrorCode::Cancelled, "stopped by the test"));
        }
        Ok(())
    }
}

impl Chain {
    /// Drops the last row of each relation object in a layer. This simulates damage that no digest
    /// detects.
    pub(crate) fn lose_rows(&mut self, layer: usize) {
        let mut damaged = self.0[layer].get().clone();
        for (columns, blocks) in damaged.tuples.values_mut() {
            let block = blocks.last_mut().expect("no object is empty");
            let last = whole_rows(block, *columns)
                .last()
                .map_or(0, |row| row.start);
            block.truncate(last);
        }
        self.0[layer] = SharedLayer(Arc::new(Mutex::new(damaged)));
    }
}
