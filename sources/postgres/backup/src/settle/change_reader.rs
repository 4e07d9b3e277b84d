//! Reads the changes of a window from the place that has them: the [slot](super::slot_log), the
//! [work files of a full](super::drained_log), or the [collected log](super::collected_log).

use holdfast_postgres_log::snapshot::log_end;
use holdfast_postgres_server::layout::{Layout, WalPosition};
use holdfast_source::LayerWriter;
use holdfast_types::Fault;
use std::sync::Arc;

use super::SettleContext;
use super::changes::ChangeCollector;
use super::collected_log::Reach;
use crate::log_drain::is_drained;
use crate::plan::LogPlan;

impl SettleContext<'_> {
    /// Reads most of the window before the final snapshot is taken, so that the snapshot is held
    /// only briefly.
    pub(super) async fn collect_changes_so_far(
        &self,
        log: &LogPlan,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<ChangeCollector, Fault> {
        let history = self.backup.history && log.continues;
        let mut gathered = ChangeCollector::new(
            &self.scratch,
            self.member.limits.fold_memory,
            log.start,
            history,
            self.backup.steps.clone(),
        )
        .await?;
        self.catch_up(
            log,
            &self.window.list_layouts(),
            &mut gathered,
            layer_writer,
        )
        .await?;
        Ok(gathered)
    }

    /// Collects the changes that are there by now.
    pub(super) async fn catch_up(
        &self,
        log: &LogPlan,
        layouts: &[Arc<Layout>],
        gathered: &mut ChangeCollector,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        if is_drained(self.backup) {
            // Folding the log of a long backup takes a while itself.
            let now = log_end(&self.session).await?;
            let folding = self.collect_drained(log, layouts, gathered, now, layer_writer);
            self.drain().run_beside(Box::pin(folding)).await?;
        }
        let now = log_end(&self.session).await?;
        self.collect_changes(log, layouts, gathered, now, Reach::Available, layer_writer)
            .await
    }

    pub(super) async fn collect_changes(
        &self,
        log: &LogPlan,
        layouts: &[Arc<Layout>],
        gathered: &mut ChangeCollector,
        upto: WalPosition,
        reach: Reach,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        self.check_wal_budget().await?;
        // The log is only needed for planned relations and for commit times.
        if layouts.is_empty() && !(self.backup.history && log.continues) {
            return Ok(());
        }
        let collecting = async {
            if is_drained(self.backup) {
                return self
                    .collect_from_drained_slot(log, layouts, gathered, upto, layer_writer)
                    .await;
            }
            let Some(collected) = self.backup.log.as_deref() else {
                return self
                    .collect_from_slot(log, layouts, gathered, upto, layer_writer)
                    .await;
            };
            let logs = (log, collected);
            let end = (upto, reach);
            self.collect_from_log(logs, layouts, gathered, end, layer_writer)
                .await
        };
        match Box::pin(collecting).await {
            Err(fault) if log.plugin().cannot_print(&fault) => {
                self.backup.notes.add(format!(
            "database {}: all tables are copied whole, because {} cannot print a changed row; {}: {}",
                    self.plan.name,
                    log.plugin().name(),
                    log.plugin().advise_on_printing(),
                    fault.message
        ));
                gathered
                    .skip_to(
                        &self.member.env,
                        upto,
                        layouts.iter().map(|layout| layout.oid),
                    )
                    .await
            }
            collected => collected,
        }
    }
}
