//! Reads the changes of a window from the slot.

use holdfast_postgres_log::changes::{
    CHUNK, ChangeStream, SlotMessages, TextDecoder, WindowRequest, wait_until_flushed,
};
use holdfast_postgres_server::layout::{Layout, WalPosition};
use holdfast_source::LayerWriter;
use holdfast_types::Fault;
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;

use super::changes::ChangeCollector;
use super::collected_log::Reach;
use super::slot_copy::SlotCopy;
use super::source_database::SourceDatabase;
use super::unreadable_relations::UnreadableRelations;
use crate::plan::LogPlan;

/// The maximum number of reads per window. Without a [`SlotCopy`], each decodes from the window's start. The
/// server keeps its result in temporary files.
const MAX_WINDOW_READS: u64 = 8;

/// Returns the end of the next read, in a window of `bytes` that ends at `upto`.
pub(super) fn next_read(start: WalPosition, upto: WalPosition, bytes: u64) -> Range<WalPosition> {
    start..start.plus(CHUNK.max(bytes / MAX_WINDOW_READS)).min(upto)
}

/// Reads the changes of the relations in `layouts` from the replication slot.
pub(super) struct SlotReader<'a> {
    pub(super) source: &'a SourceDatabase<'a>,
    pub(super) log: &'a LogPlan,
    pub(super) layouts: &'a [Arc<Layout>],
    pub(super) unreadable: &'a UnreadableRelations,
    /// The copy of the slot that an earlier read has left.
    pub(super) copy: &'a Mutex<Option<SlotCopy>>,
}

impl SlotReader<'_> {
    /// Collects the changes up to `upto`, from a slot that nobody else reads. With [`Reach::Available`], another read
    /// will follow.
    pub(super) async fn collect(
        &self,
        collector: &mut ChangeCollector,
        upto: WalPosition,
        reach: Reach,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        let is_last = matches!(reach, Reach::Complete);
        let mut copy = self
            .copy
            .lock()
            .take_if(|copy| copy.has_commits_from(collector.upto()));
        if copy.is_none() && !is_last && self.copy.lock().is_none() {
            copy = SlotCopy::make(self.source, &self.log.names.slot).await?;
        }
        let session = match &copy {
            Some(copy) => copy.session.share(),
            None => self.source.open_data_session().await?,
        };
        wait_until_flushed(&session, upto).await?;
        let bytes = upto.since(collector.upto());
        self.source.backup.steps.begin("reading the WAL", 0, bytes);
        while collector.upto() < upto {
            let window = next_read(collector.upto(), upto, bytes);
            let request = WindowRequest::of(&self.log.names, self.log.plugin(), window);
            let messages = match &copy {
                Some(copy) => SlotMessages::open_own(&session, &copy.name, &request).await?,
                None => SlotMessages::open(&session, &request).await?,
            };
            self.take_messages(messages, request, collector, layer_writer)
                .await?;
            if let Some((copy, last)) = copy.as_mut().zip(collector.last_commit())
                && (!is_last || collector.upto() < upto)
            {
                copy.pass(last).await?;
            }
        }
        match copy {
            Some(copy) if !is_last => *self.copy.lock() = Some(copy),
            Some(_) => {}
            None => self.source.member.idle.give_back(session),
        }
        Ok(())
    }

    /// Collects the changes of one read.
    pub(super) async fn take_messages(
        &self,
        messages: SlotMessages<'_>,
        request: WindowRequest,
        collector: &mut ChangeCollector,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        let env = self.source.env();
        let window = request.window;
        let mut decoder = None;
        if self.source.plugin().prints_text() {
            let decoder = decoder.insert(TextDecoder::new(
                &request.slot,
                &self.source.member.scratch_dirs,
            ));
            decoder
                .keep_tables(&self.source.session, self.layouts)
                .await?;
            decoder.check_origins(&self.source.session).await?;
        }
        let messages = messages.decoded_by(decoder.as_mut(), &self.source.session);
        let mut stream = ChangeStream::of_slot(messages, window.clone(), self.layouts.to_vec());
        collector
            .take_window(env, &mut stream, window.clone(), layer_writer)
            .await?;
        let bad_pages = decoder.map(|decoder| decoder.bad_pages).unwrap_or_default();
        collector
            .skip_to(env, window.end, bad_pages.keys().copied())
            .await?;
        self.unreadable.add_bad_pages(bad_pages);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_is_read_in_chunks_unless_they_would_be_too_many() {
        for (window_bytes, read_bytes) in [(100, 100), (3 * CHUNK, CHUNK), (80 * CHUNK, 10 * CHUNK)]
        {
            let read = next_read(WalPosition::ZERO, WalPosition(window_bytes), window_bytes);
            assert_eq!(read, WalPosition::ZERO..WalPosition(read_bytes));
        }
    }
}
