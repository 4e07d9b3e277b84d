//! Reads the changes of a full backup: first those that its tasks have [drained](crate::log_drain), and
//! then the rest from the slot.

use holdfast_postgres_log::changes::{
    ChangeStream, SlotMessages, WindowRequest, wait_until_flushed,
};
use holdfast_postgres_log::hold;
use holdfast_postgres_server::layout::{Layout, WalPosition};
use holdfast_source::LayerWriter;
use holdfast_types::{Fault, Timestamp};
use std::sync::Arc;

use super::SettleContext;
use super::changes::ChangeCollector;
use super::slot_log::next_read;
use crate::log_drain::{log_folder, read_bad_pages};
use crate::plan::LogPlan;

impl SettleContext<'_> {
    /// Collects the changes up to `upto`.
    pub(super) async fn collect_from_drained_slot(
        &self,
        log: &LogPlan,
        layouts: &[Arc<Layout>],
        gathered: &mut ChangeCollector,
        upto: WalPosition,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        wait_until_flushed(&self.session, upto).await?;
        loop {
            self.collect_drained(log, layouts, gathered, upto, layer_writer)
                .await?;
            let start = gathered.upto();
            if start >= upto {
                return Ok(());
            }
            self.backup
                .steps
                .begin("reading the WAL", 0, upto.since(start));
            let window = next_read(start, upto, upto.since(log.start));
            let request = WindowRequest::of(&log.names, log.plugin(), window);
            let session = self.member.data(&self.plan.name).await?;
            // A worker that was frozen after storing an extent may still advance the slot to its end.
            if let Some(messages) =
                SlotMessages::open_checked(&session, &self.session, &request).await?
            {
                self.take_messages(messages, request, layouts, gathered, layer_writer)
                    .await?;
                self.member.idle.give_back(session);
            }
        }
    }

    /// Collects the changes before `upto` that the slot has released.
    pub(super) async fn collect_drained(
        &self,
        log: &LogPlan,
        layouts: &[Arc<Layout>],
        gathered: &mut ChangeCollector,
        upto: WalPosition,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        let env = &self.member.env;
        let slot = hold::state(&self.session, &log.names.slot).await?;
        let window = gathered.upto()..slot.map_or(log.start, |slot| slot.confirmed.min(upto));
        if window.is_empty() {
            return Ok(());
        }
        let folder = log_folder(self.backup, self.plan.database);
        let mut extents = folder.list_from(log.start.0).await?;
        let stored = extents
            .last()
            .map_or(log.start, |last| WalPosition(last.end));
        if stored < window.end {
            let message = format!(
                "the replication slot starts at {}, but changes are needed from {stored}: it was recreated, or another client read it",
                window.end
            );
            return Err(self.unusable_log(Fault::not_found(message)));
        }
        extents.retain(|extent| extent.end > window.start.0);
        self.backup
            .steps
            .begin("reading the stored log", 0, window.end.since(window.start));
        let changes = folder.read(extents);
        let mut stream =
            ChangeStream::of_segments(changes, window.clone(), Timestamp::MAX, layouts.to_vec());
        let taking = gathered.take_window(env, &mut stream, window.clone(), layer_writer);
        taking.await.map_err(|fault| self.unusable_log(fault))?;
        let bad_pages = read_bad_pages(self.backup, self.plan.database).await?;
        gathered
            .skip_to(env, window.end, bad_pages.keys().copied())
            .await?;
        self.bad_pages.lock().extend(bad_pages);
        Ok(())
    }
}
