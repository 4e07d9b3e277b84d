//! Reads the changes of a window from the place that has them: the [slot](super::slot_log), the
//! [work files of a full](super::drained_log), or the [collected log](super::collected_log).

use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_log::snapshot::log_end;
use holdfast_postgres_server::layout::{Layout, WalPosition};
use holdfast_source::LayerWriter;
use holdfast_types::Fault;
use parking_lot::Mutex;
use std::sync::Arc;

use super::changes::ChangeCollector;
use super::collected_log::{Reach, collect_from_log};
use super::drained_log::{collect_drained, collect_from_drained_slot};
use super::hold_guard::HoldGuard;
use super::slot_copy::SlotCopy;
use super::slot_log::SlotReader;
use super::source_database::SourceDatabase;
use super::unreadable_relations::UnreadableRelations;
use crate::log_drain::is_drained;
use crate::plan::LogPlan;

/// Reads the changes of a database that has a log.
#[derive(Clone, Copy)]
pub(super) struct ChangeReader<'a> {
    pub(super) source: &'a SourceDatabase<'a>,
    pub(super) log: &'a LogPlan,
    pub(super) guard: &'a HoldGuard<'a>,
    pub(super) unreadable: &'a UnreadableRelations,
    pub(super) slot_copy: &'a Mutex<Option<SlotCopy>>,
}

impl ChangeReader<'_> {
    /// Reads most of the window before the final snapshot is taken, so that the snapshot is held
    /// only briefly.
    pub(super) async fn collect_changes_so_far(
        &self,
        layouts: &[Arc<Layout>],
        scratch: &ScratchDir,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<ChangeCollector, Fault> {
        let history = self.source.backup.history && self.log.continues;
        let mut collector = ChangeCollector::new(
            scratch,
            self.source.member.limits.fold_memory,
            self.log.start,
            history,
            self.source.backup.steps.clone(),
        )
        .await?;
        self.catch_up(layouts, &mut collector, layer_writer).await?;
        Ok(collector)
    }

    /// Collects the changes that are there by now, unless the slot has so few that one read under the snapshot is
    /// cheaper.
    pub(super) async fn catch_up(
        &self,
        layouts: &[Arc<Layout>],
        collector: &mut ChangeCollector,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        if is_drained(self.source.backup) {
            // Folding the log of a long backup takes a while itself.
            let now = log_end(&self.source.session).await?;
            let slot = self.make_slot_reader(layouts);
            let folding = collect_drained(&slot, self.guard, collector, now, layer_writer);
            self.source.drain().run_beside(Box::pin(folding)).await?;
        }
        let now = log_end(&self.source.session).await?;
        let is_short = now.since(collector.upto()) <= self.source.member.limits.snapshot_bytes;
        if is_short && self.source.backup.log.is_none() {
            return self.guard.check_wal_budget().await;
        }
        self.collect_changes(layouts, collector, now, Reach::Available, layer_writer)
            .await
    }

    /// Collects the changes up to `upto`. If the plugin cannot print a row, all relations get a copy.
    pub(super) async fn collect_changes(
        &self,
        layouts: &[Arc<Layout>],
        collector: &mut ChangeCollector,
        upto: WalPosition,
        reach: Reach,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        self.guard.check_wal_budget().await?;
        // The log is only needed for planned relations and for commit times.
        if layouts.is_empty() && !(self.source.backup.history && self.log.continues) {
            return Ok(());
        }
        let slot = self.make_slot_reader(layouts);
        let collecting = async {
            if is_drained(self.source.backup) {
                collect_from_drained_slot(&slot, self.guard, collector, upto, layer_writer).await
            } else if let Some(collected) = self.source.backup.log.as_deref() {
                collect_from_log(
                    &slot,
                    self.guard,
                    collected,
                    collector,
                    upto,
                    reach,
                    layer_writer,
                )
                .await
            } else {
                slot.collect(collector, upto, reach, layer_writer).await
            }
        };
        let Err(fault) = Box::pin(collecting).await else {
            return Ok(());
        };
        let plugin = self.log.plugin();
        let Some(advice) = plugin.recognise_unprintable(&fault) else {
            return Err(fault);
        };
        self.source.backup.notes.add(format!(
            "database {}: all tables are copied whole, because {} cannot print a changed row; {advice}: {}",
            self.source.plan.name,
            plugin.name(),
            fault.message
        ));
        let relations = layouts.iter().map(|layout| layout.oid);
        collector.skip_to(self.source.env(), upto, relations).await
    }

    fn make_slot_reader<'s>(&'s self, layouts: &'s [Arc<Layout>]) -> SlotReader<'s> {
        SlotReader {
            source: self.source,
            log: self.log,
            layouts,
            unreadable: self.unreadable,
            copy: self.slot_copy,
        }
    }
}
