//! Compares a followed chain with the full that ends it.
//!
//! That full has the server's own rows at one position, and the collected log leads to the same
//! position. So all tables are compared, whatever their size, and the server is not read again.

use futures::{StreamExt, stream};
use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_layer::lineage::LayerCatalog;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::value_shape::ValueShape;
use holdfast_postgres_state::moment::{ChainReader, Moment, TableStates};
use holdfast_postgres_state::{DatabaseState, SelectedRelation, StoredChanges, TableReader};
use holdfast_source::{LayerReader, LogReader};
use holdfast_types::{ErrorCode, Fault, Lsn, Position};
use std::collections::BTreeSet;
use std::sync::Arc;

use super::comparison::{AT_ONCE, ComparisonOutcome, judge_sums};
use super::hold_guard::HoldGuard;
use super::parent_chain::ParentChain;
use super::repairs::{DifferenceScope, TableRepairs};
use super::source_database::SourceDatabase;

/// One side of the comparison.
struct ComparedChain<'a> {
    state: DatabaseState,
    stored: Arc<StoredChanges>,
    layer_reader: &'a dyn LayerReader,
}

/// What the comparison of one table with the full has shown.
enum TableFinding<'a> {
    Compared(&'a Layout, ComparisonOutcome),
    /// The old chain does not give the rows of the table.
    Unreadable(&'a Layout, Fault),
}

/// The comparison with the next full. Only the first attempt that gets this far runs the comparison.
pub(super) struct NextFullComparison<'c> {
    source: &'c SourceDatabase<'c>,
    guard: &'c HoldGuard<'c>,
    chain: &'c ParentChain<'c>,
    has_run: bool,
}

impl<'c> NextFullComparison<'c> {
    pub(super) fn new(
        source: &'c SourceDatabase<'c>,
        guard: &'c HoldGuard<'c>,
        chain: &'c ParentChain<'c>,
    ) -> Self {
        Self {
            source,
            guard,
            chain,
            has_run: false,
        }
    }

    /// Compares once, if the job asks for it. Requests a copy of each table that differs. Call this
    /// method after the layer has its changes, because the collected log then reaches the full.
    pub(super) async fn run_once(&mut self, repairs: &mut TableRepairs<'_>) -> Result<(), Fault> {
        let parent = self.source.backup.parent_layer.as_deref();
        let Some((parent, log)) = parent.zip(self.source.backup.log.as_deref()) else {
            return Ok(());
        };
        if self.has_run {
            return Ok(());
        }
        self.has_run = true;
        let comparing = async {
            match parent.next_full().await? {
                Some(full) => Box::pin(self.compare_tables(full.as_ref(), log, repairs)).await,
                None => Ok(()),
            }
        };
        match comparing.await {
            Err(fault) => self.note_unchecked(&fault),
            Ok(()) => Ok(()),
        }
    }

    async fn compare_tables(
        &self,
        full: &dyn LayerReader,
        log: &dyn LogReader,
        repairs: &mut TableRepairs<'_>,
    ) -> Result<(), Fault> {
        let Some(end) = DatabaseCatalog::find(&full.catalogs(0).await?, self.source.plan.database)?
        else {
            return Ok(());
        };
        self.source
            .begin_step("comparing the chain with the new full");
        let Some(old) = self.open_chain_at(&end, log).await? else {
            return Ok(());
        };
        let tables: BTreeSet<_> = old
            .state
            .relations
            .iter()
            .map(|relation| relation.layout.oid)
            .collect();
        let mut state = DatabaseState::new(vec![LayerCatalog::new(0, end)]);
        state.resolve_part(&tables)?;
        let new = self.open_side(state, full).await?;

        let pairs = old.state.relations.iter();
        let pairs =
            pairs.filter_map(|before| Some((before, new.state.relation(before.layout.oid)?)));
        let comparing =
            pairs.map(|(before, after)| self.compare_table((&old, before), (&new, after)));
        let comparing: Vec<_> = comparing.collect();
        let mut compared = stream::iter(comparing).buffer_unordered(AT_ONCE);
        // One unreadable table does not stop the others.
        let mut outcome = Ok(());
        while let Some(finding) = compared.next().await {
            let recorded = match finding {
                Ok(finding) => self.record(finding, repairs),
                Err(fault) => Err(fault),
            };
            outcome = outcome.and(recorded);
        }
        outcome
    }

    /// Opens the chain at the end of the full, with the tables that a restore would give there and that
    /// have the full's columns. Returns `None` if the log does not lead there.
    async fn open_chain_at<'a>(
        &'a self,
        full: &DatabaseCatalog,
        log: &'a dyn LogReader,
    ) -> Result<Option<ComparedChain<'a>>, Fault> {
        let chain = self.chain.read().await?;
        let Some(newest) = chain.layers.last().map(|layer| &layer.catalog) else {
            return Ok(None);
        };
        let is_same_history =
            newest.system_id == full.system_id && newest.timeline == full.timeline;
        if !is_same_history || newest.end >= full.end {
            return Ok(None);
        }
        let database = newest.relation_id(Oid(0));
        let segments = log
            .segments(database, newest.timeline, newest.end.0)
            .await?;
        let Some(last) = segments
            .iter()
            .position(|segment| segment.end >= full.end.0)
        else {
            return Ok(None);
        };
        let reader = ChainReader {
            layer_reader: chain.layer_reader.as_ref(),
            log,
            scratch_dirs: &self.source.member.scratch_dirs,
        };
        let moment = Moment::InLog(Position::Lsn(Lsn::at(full.end.0)), &segments[..=last]);
        let in_full = LayerCatalog::new(0, full.clone());
        let is_in_full = |layout: &Layout| {
            in_full.relation(layout.oid).is_some_and(|entry| {
                entry.layout.columns == layout.columns && entry.layout.filter == layout.filter
            })
        };
        let tables = TableStates::select(reader, &chain.layers, moment, &is_in_full).await?;
        if tables.state.relations.is_empty() {
            return Ok(None);
        }
        self.open_side(tables.state, reader.layer_reader)
            .await
            .map(Some)
    }

    async fn open_side<'a>(
        &self,
        state: DatabaseState,
        layer_reader: &'a dyn LayerReader,
    ) -> Result<ComparedChain<'a>, Fault> {
        let scratch = self.source.member.scratch_dirs.take().await?;
        Ok(ComparedChain {
            stored: StoredChanges::read(scratch, &state, layer_reader).await?,
            state,
            layer_reader,
        })
    }

    async fn compare_table<'a>(
        &self,
        (old, before): (&ComparedChain<'_>, &'a SelectedRelation),
        (new, after): (&ComparedChain<'_>, &SelectedRelation),
    ) -> Result<TableFinding<'a>, Fault> {
        let shapes = new.state.newest()?.catalog.shapes.as_ref();
        let sum = async |side: &ComparedChain<'_>, table: &SelectedRelation| {
            let forms = RowForms::new(&table.layout, |column| {
                ValueShape::of_column(column, shapes)
            });
            let scratch_dirs = &self.source.member.scratch_dirs;
            let stored = Some(&side.stored);
            let opening =
                TableReader::open(&side.state, table, stored, scratch_dirs, side.layer_reader);
            opening.await?.sum(forms, side.layer_reader).await
        };
        let server = sum(new, after).await??;
        Ok(match sum(old, before).await {
            Ok(chain) => TableFinding::Compared(&before.layout, judge_sums(chain, &server)),
            Err(fault) => TableFinding::Unreadable(&before.layout, fault),
        })
    }

    fn record(
        &self,
        finding: TableFinding<'_>,
        repairs: &mut TableRepairs<'_>,
    ) -> Result<(), Fault> {
        match finding {
            TableFinding::Compared(layout, ComparisonOutcome::Different(reason)) => {
                let reason = format!("at the end of the new full backup, {reason}");
                repairs.add_difference(layout, reason, DifferenceScope::Period);
                Ok(())
            }
            TableFinding::Compared(..) => Ok(()),
            TableFinding::Unreadable(layout, fault) => {
                repairs.note_unread(self.guard, layout, fault)
            }
        }
    }

    fn note_unchecked(&self, fault: &Fault) -> Result<(), Fault> {
        self.guard.tolerate(fault)?;
        let what = format!(
            "database {}: the chain was not compared with all of the new full backup: {}",
            self.source.plan.name, fault.message
        );
        if fault.code == ErrorCode::Corrupted {
            self.source
                .backup
                .notes
                .warn(format!("{what}; verify both"));
        } else {
            self.source.backup.notes.add(what);
        }
        Ok(())
    }
}
