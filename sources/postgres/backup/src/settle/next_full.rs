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
use std::sync::atomic::Ordering;

use super::SettleContext;
use super::comparison::{AT_ONCE, describe_difference};
use super::repairs::DifferenceScope;

/// One side of the comparison.
struct ComparedChain<'a> {
    state: DatabaseState,
    stored: Arc<StoredChanges>,
    layer_reader: &'a dyn LayerReader,
}

impl SettleContext<'_> {
    /// Compares once, if the job asks for it. A table that differs is added to `must_copy`. Call it
    /// once the layer has its changes, because the collected log then reaches the full.
    pub(super) async fn compare_with_next_full(&self) -> Result<(), Fault> {
        let parent = self.backup.parent_layer.as_deref();
        let Some((parent, log)) = parent.zip(self.backup.log.as_deref()) else {
            return Ok(());
        };
        if self.has_met_next_full.swap(true, Ordering::Relaxed) {
            return Ok(());
        }
        let comparing = async {
            match parent.next_full().await? {
                Some(full) => Box::pin(self.compare_tables(full.as_ref(), log)).await,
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
    ) -> Result<(), Fault> {
        let Some(end) = DatabaseCatalog::find(&full.catalogs(0).await?, self.plan.database)? else {
            return Ok(());
        };
        self.backup
            .steps
            .begin("comparing the chain with the new full", 0, 0);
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
        let compared = stream::iter(comparing).buffer_unordered(AT_ONCE);
        // One unreadable table does not stop the others.
        compared.collect::<Vec<_>>().await.into_iter().collect()
    }

    /// Opens the chain at the end of the full, with the tables that a restore would give there and that
    /// have the full's columns. Returns `None` if the log does not lead there.
    async fn open_chain_at<'a>(
        &'a self,
        full: &DatabaseCatalog,
        log: &'a dyn LogReader,
    ) -> Result<Option<ComparedChain<'a>>, Fault> {
        let chain = self.read_chain().await?;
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
            scratch_dirs: &self.member.scratch_dirs,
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
        let scratch = self.member.scratch_dirs.take().await?;
        Ok(ComparedChain {
            stored: StoredChanges::read(scratch, &state, layer_reader).await?,
            state,
            layer_reader,
        })
    }

    async fn compare_table(
        &self,
        (old, before): (&ComparedChain<'_>, &SelectedRelation),
        (new, after): (&ComparedChain<'_>, &SelectedRelation),
    ) -> Result<(), Fault> {
        let shapes = new.state.newest()?.catalog.shapes.as_ref();
        let sum = async |side: &ComparedChain<'_>, table: &SelectedRelation| {
            let forms = RowForms::new(&table.layout, |column| {
                ValueShape::of_column(column, shapes)
            });
            let scratch_dirs = &self.member.scratch_dirs;
            let stored = Some(&side.stored);
            let opening =
                TableReader::open(&side.state, table, stored, scratch_dirs, side.layer_reader);
            opening.await?.sum(forms, side.layer_reader).await
        };
        let server = sum(new, after).await??;
        let reason = match sum(old, before).await {
            Ok(Ok(chain)) => describe_difference(&chain, &server),
            Ok(Err(mismatch)) => Some(mismatch.message),
            Err(fault) => {
                if self.note_unread(&before.layout, fault)? {
                    self.must_copy.lock().insert(before.layout.oid);
                }
                None
            }
        };
        if let Some(reason) = reason {
            let reason = format!("at the end of the new full backup, {reason}");
            self.add_difference(&before.layout, reason, DifferenceScope::Period);
            self.must_copy.lock().insert(before.layout.oid);
        }
        Ok(())
    }

    fn note_unchecked(&self, fault: &Fault) -> Result<(), Fault> {
        self.tolerate(fault)?;
        let what = format!(
            "database {}: the chain was not compared with all of the new full backup: {}",
            self.plan.name, fault.message
        );
        if fault.code == ErrorCode::Corrupted {
            self.backup.notes.warn(format!("{what}; verify both"));
        } else {
            self.backup.notes.add(what);
        }
        Ok(())
    }
}
