//! Reads the changes of a full backup: first those that its tasks have [drained](crate::log_drain), and
//! then the rest from the slot.

use holdfast_postgres_log::changes::{
    ChangeStream, SlotMessages, WindowRequest, wait_until_flushed,
};
use holdfast_postgres_log::hold;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_source::LayerWriter;
use holdfast_types::{Fault, Timestamp};

use super::changes::ChangeCollector;
use super::hold_guard::HoldGuard;
use super::slot_log::{SlotReader, next_read};
use crate::log_drain::{log_folder, read_bad_pages};

/// Collects the changes up to `upto`.
pub(super) async fn collect_from_drained_slot(
    reader: &SlotReader<'_>,
    guard: &HoldGuard<'_>,
    collector: &mut ChangeCollector,
    upto: WalPosition,
    layer_writer: &mut dyn LayerWriter,
) -> Result<(), Fault> {
    let SlotReader { source, log, .. } = *reader;
    wait_until_flushed(&source.session, upto).await?;
    loop {
        collect_drained(reader, guard, collector, upto, layer_writer).await?;
        let start = collector.upto();
        if start >= upto {
            return Ok(());
        }
        source
            .backup
            .steps
            .begin("reading the WAL", 0, upto.since(start));
        let window = next_read(start, upto, upto.since(log.start));
        let request = WindowRequest::of(&log.names, log.plugin(), window);
        let session = source.open_data_session().await?;
        // A worker that was frozen after storing an extent may still advance the slot to its end.
        if let Some(messages) =
            SlotMessages::open_checked(&session, &source.session, &request).await?
        {
            reader
                .take_messages(messages, request, collector, layer_writer)
                .await?;
            source.member.idle.give_back(session);
        }
    }
}

/// Collects the changes before `upto` that the slot has released.
pub(super) async fn collect_drained(
    reader: &SlotReader<'_>,
    guard: &HoldGuard<'_>,
    collector: &mut ChangeCollector,
    upto: WalPosition,
    layer_writer: &mut dyn LayerWriter,
) -> Result<(), Fault> {
    let SlotReader {
        source,
        log,
        layouts,
        unreadable,
        ..
    } = *reader;
    let env = source.env();
    let slot = hold::state(&source.session, &log.names.slot).await?;
    let window = collector.upto()..slot.map_or(log.start, |slot| slot.confirmed.min(upto));
    if window.is_empty() {
        return Ok(());
    }
    let folder = log_folder(source.backup, source.plan.database);
    let mut extents = folder.list_from(log.start.0).await?;
    let stored = extents
        .last()
        .map_or(log.start, |last| WalPosition(last.end));
    if stored < window.end {
        let message = format!(
            "the replication slot starts at {}, but changes are needed from {stored}: it was recreated, or another client read it",
            window.end
        );
        return Err(guard.unusable_log(Fault::not_found(message)));
    }
    extents.retain(|extent| extent.end > window.start.0);
    source
        .backup
        .steps
        .begin("reading the stored log", 0, window.end.since(window.start));
    let changes = folder.read(extents);
    let mut stream =
        ChangeStream::of_segments(changes, window.clone(), Timestamp::MAX, layouts.to_vec());
    let taking = collector.take_window(env, &mut stream, window.clone(), layer_writer);
    taking.await.map_err(|fault| guard.unusable_log(fault))?;
    let bad_pages = read_bad_pages(source.backup, source.plan.database).await?;
    collector
        .skip_to(env, window.end, bad_pages.keys().copied())
        .await?;
    unreadable.add_bad_pages(bad_pages);
    Ok(())
}
