//! Reads the changes of a window from the slot.

use holdfast_postgres_log::changes::{
    CHUNK, ChangeStream, SlotMessages, TextDecoder, WindowRequest, wait_until_flushed,
};
use holdfast_postgres_server::layout::{Layout, WalPosition};
use holdfast_source::LayerWriter;
use holdfast_types::Fault;
use std::ops::Range;
use std::sync::Arc;

use super::SettleContext;
use super::changes::ChangeCollector;
use crate::plan::LogPlan;

/// The maximum number of reads per window. Each decodes from the slot's restart position, and the
/// server keeps its result in temporary files.
const MAX_WINDOW_READS: u64 = 8;

/// Returns the end of the next read, in a window of `bytes` that ends at `upto`.
pub(super) fn next_read(start: WalPosition, upto: WalPosition, bytes: u64) -> Range<WalPosition> {
    start..start.plus(CHUNK.max(bytes / MAX_WINDOW_READS)).min(upto)
}

impl SettleContext<'_> {
    /// Collects the changes up to `upto`, from a slot that nobody else reads.
    pub(super) async fn collect_from_slot(
        &self,
        log: &LogPlan,
        layouts: &[Arc<Layout>],
        gathered: &mut ChangeCollector,
        upto: WalPosition,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        let session = self.member.data(&self.plan.name).await?;
        wait_until_flushed(&session, upto).await?;
        let bytes = upto.since(gathered.upto());
        self.backup.steps.begin("reading the WAL", 0, bytes);
        while gathered.upto() < upto {
            let window = next_read(gathered.upto(), upto, bytes);
            let request = WindowRequest::of(&log.names, log.plugin(), window);
            let messages = SlotMessages::open(&session, &request).await?;
            self.take_messages(messages, request, layouts, gathered, layer_writer)
                .await?;
        }
        self.member.idle.give_back(session);
        Ok(())
    }

    /// Collects the changes of one read.
    pub(super) async fn take_messages(
        &self,
        messages: SlotMessages<'_>,
        request: WindowRequest,
        layouts: &[Arc<Layout>],
        gathered: &mut ChangeCollector,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        let env = &self.member.env;
        let window = request.window;
        let mut decoder = None;
        if self.plugin().prints_text() {
            let decoder =
                decoder.insert(TextDecoder::new(&request.slot, &self.member.scratch_dirs));
            decoder.keep_tables(&self.session, layouts).await?;
            decoder.check_origins(&self.session).await?;
        }
        let messages = messages.decoded_by(decoder.as_mut(), &self.session);
        let mut stream = ChangeStream::of_slot(messages, window.clone(), layouts.to_vec());
        gathered
            .take_window(env, &mut stream, window.clone(), layer_writer)
            .await?;
        let bad_pages = decoder.map(|decoder| decoder.bad_pages).unwrap_or_default();
        gathered
            .skip_to(env, window.end, bad_pages.keys().copied())
            .await?;
        self.bad_pages.lock().extend(bad_pages);
        Ok(())
    }
}
