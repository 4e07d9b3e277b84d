//! Reads the changes of a window for a chain whose log is collected.
//!
//! The slot has released the changes that are in the collection, so they are read from there. A
//! running follower is asked to store the rest. Without one, the rest is read from the slot. A
//! follower may start at any moment and advance the slot, so each such read is checked afterwards.

use holdfast_postgres_layer::catalog::relation_id;
use holdfast_postgres_log::changes::{
    ChangeStream, SlotMessages, WindowRequest, wait_until_flushed,
};
use holdfast_postgres_log::hold;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_source::{LayerWriter, LogReader};
use holdfast_types::{ErrorCode, Fault, Timestamp};
use std::time::Duration;

use super::changes::ChangeCollector;
use super::hold_guard::HoldGuard;
use super::slot_log::{SlotReader, next_read};
use crate::follow::idle::is_slot_followed;
use crate::follow::waiting_backup::ask_for_segments;

/// The interval between two looks at the slot, which the follower advances once it has stored a segment.
const POLL: Duration = Duration::from_millis(250);

/// The interval between two listings of the store while the slot stands still.
const LISTING_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum wait for a follower that holds the slot and stores nothing. The server ends the
/// connection of a silent follower sooner.
const PATIENCE: Duration = Duration::from_secs(180);

/// How far the changes are needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    /// As far as possible without waiting for a follower.
    Available,
    /// Up to the given position.
    Complete,
}

/// Collects the changes up to `upto`.
pub(super) async fn collect_from_log(
    reader: &SlotReader<'_>,
    guard: &HoldGuard<'_>,
    collected: &dyn LogReader,
    collector: &mut ChangeCollector,
    upto: WalPosition,
    reach: Reach,
    layer_writer: &mut dyn LayerWriter,
) -> Result<(), Fault> {
    let SlotReader {
        source,
        log,
        layouts,
        ..
    } = *reader;
    let env = source.env();
    let database = relation_id(source.plan.database, Oid(0));
    if reach == Reach::Complete {
        ask_for_segments(&source.session).await;
    }
    wait_until_flushed(&source.session, upto).await?;
    let bytes = upto.since(collector.upto());
    source.backup.steps.begin("reading the log", 0, bytes);
    // After a promotion, the collected log is the old primary's. It counts up to the fork.
    let (timeline, limit) = match log.fork {
        Some(fork) => (fork.timeline, fork.at.min(upto)),
        None => (source.plan.timeline, upto),
    };
    let mut waited = Duration::ZERO;
    let mut confirmed = None;
    let mut next_listing = Duration::ZERO;
    while collector.upto() < upto {
        let start = collector.upto();
        // Read the slot first. Whatever it has released was in the collection before.
        let slot = hold::state(&source.session, &log.names.slot).await?;
        let before = std::mem::replace(&mut confirmed, slot.as_ref().map(|slot| slot.confirmed));
        let may_wait = confirmed == before && confirmed.is_some_and(|position| position <= start);
        let mut segments = Vec::new();
        if !may_wait || waited >= next_listing {
            segments = collected.segments(database, timeline, start.0).await?;
            next_listing = waited + LISTING_INTERVAL;
        }
        let end = segments.last().map_or(start, |last| WalPosition(last.end));
        let window = start..end.min(limit);
        if !window.is_empty() {
            let changes = collected.changes(database, segments);
            let mut stream = ChangeStream::of_segments(
                changes,
                window.clone(),
                Timestamp::MAX,
                layouts.to_vec(),
            );
            let taking = collector.take_window(env, &mut stream, window, layer_writer);
            taking.await.map_err(|fault| guard.unusable_log(fault))?;
            waited = Duration::ZERO;
            next_listing = LISTING_INTERVAL;
            continue;
        }
        let Some(slot) = slot.filter(|slot| slot.confirmed <= start) else {
            let message =
                format!("neither it nor the replication slot has the changes from {start}");
            return Err(guard.unusable_log(Fault::not_found(message)));
        };
        if slot.active_pid.is_none() && !is_slot_followed(&source.session, &log.names.slot).await? {
            let request =
                WindowRequest::of(&log.names, log.plugin(), next_read(start, upto, bytes));
            let session = source.open_data_session().await?;
            match SlotMessages::open_checked(&session, &source.session, &request).await {
                Ok(Some(messages)) => {
                    reader
                        .take_messages(messages, request, collector, layer_writer)
                        .await?;
                    source.member.idle.give_back(session);
                    continue;
                }
                // A follower has advanced the slot, or has taken it.
                Ok(None) => {}
                Err(fault) if fault.code == ErrorCode::Unavailable && waited < PATIENCE => {}
                Err(fault) => return Err(fault),
            }
        }
        if reach == Reach::Available {
            return Ok(());
        }
        if waited >= PATIENCE {
            let message = format!("the follower has stored no changes for {PATIENCE:?}");
            return Err(Fault::unavailable(message)
                .hint("pause its job, so that this backup reads the replication slot itself"));
        }
        tokio::time::sleep(POLL).await;
        waited += POLL;
    }
    Ok(())
}
