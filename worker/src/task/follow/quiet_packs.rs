//! Stores the segments of a member's quiet databases together, and has them committed.
//!
//! # Invariants
//! * Each pack has every database that was in an earlier one, until its own segments reach as far.
//! * No hold moves for a quiet segment. So the loss of these packs loses only the proof of a time.
//!
//! # Concurrency
//! A database does not wait for its pack. If that is not stored by its next round, it goes back to
//! segments of its own, whose uploader knows how to outlast an outage.

use holdfast_collection::QuietLog;
use holdfast_format::StoredSegment;
use holdfast_types::{ByteCount, LogReport, RelationId};
use std::collections::BTreeMap;
use std::convert::Infallible;
use tokio::sync::watch;

use super::MemberFollower;
use super::data_writer::next_sequence;
use crate::bounds::STORE_DEADLINE;
use crate::task::backup::span::note;
use crate::task::halt::Halt;

/// How far a database's quiet segment has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OfferState {
    Offered,
    Storing,
    Stored,
    /// The database stores and reports a separate segment instead.
    Withdrawn,
}

struct Offer {
    segment: StoredSegment,
    report: LogReport,
    state: OfferState,
}

type Offers = BTreeMap<RelationId, Offer>;

/// The newest quiet segment of each database.
#[derive(Default)]
pub(super) struct QuietPacks(watch::Sender<Offers>);

impl QuietPacks {
    /// Returns whether a database's last offer, if any, was stored.
    pub(super) fn is_ready_for(&self, database: RelationId) -> bool {
        let offers = self.0.borrow();
        offers
            .get(&database)
            .is_none_or(|offer| offer.state == OfferState::Stored)
    }

    /// Replaces a database's segment in the next packs.
    pub(super) fn offer(&self, segment: StoredSegment, report: LogReport) {
        let offer = Offer {
            segment,
            report,
            state: OfferState::Offered,
        };
        self.0.send_modify(|offers| {
            offers.insert(offer.segment.database, offer);
        });
    }

    /// Stops sending a database's reports with the packs. The database's segment stays in the
    /// packs.
    pub(super) fn withdraw(&self, database: RelationId) {
        self.0.send_modify(|offers| {
            if let Some(offer) = offers.get_mut(&database) {
                offer.state = OfferState::Withdrawn;
            }
        });
    }

    pub(super) fn has(&self, database: RelationId) -> bool {
        self.0.borrow().contains_key(&database)
    }

    /// Leaves a database out of the next packs. Its own segment must be durable.
    pub(super) fn remove(&self, database: RelationId) {
        self.0
            .send_if_modified(|offers| offers.remove(&database).is_some());
    }

    /// Stores packs until the task must end.
    pub(super) async fn run(
        &self,
        member: &MemberFollower<'_>,
        log: QuietLog,
    ) -> Result<Infallible, Halt> {
        let context = member.context;
        loop {
            let gathering = context.stop.run_until_cancelled(self.gather(member));
            let segments = gathering.await.ok_or(Halt::Stopped)?;
            let storing = log.put(next_sequence(&member.sequence)?, &segments);
            match context
                .write("following the log", STORE_DEADLINE, storing)
                .await
            {
                Ok(()) => self.report(member, &segments).await?,
                Err(Halt::Failed(fault)) => tracing::debug!(%fault, "cannot store quiet segments"),
                Err(halt) => return Err(halt),
            }
        }
    }

    /// Waits for an offer, and then briefly for those of the other databases.
    async fn gather(&self, member: &MemberFollower<'_>) -> Vec<StoredSegment> {
        let has = |offers: &Offers, state| offers.values().any(|offer| offer.state == state);
        let mut offers = self.0.subscribe();
        // The wait cannot fail, because the sender lives as long as this call.
        let _ = offers
            .wait_for(|offers| has(offers, OfferState::Offered))
            .await;
        let others = offers.wait_for(|offers| !has(offers, OfferState::Stored));
        let _ = tokio::time::timeout(member.cadence.grace(), others).await;
        let mut segments = Vec::new();
        self.0.send_modify(|offers| {
            for offer in offers.values_mut() {
                if offer.state == OfferState::Offered {
                    offer.state = OfferState::Storing;
                }
                segments.push(offer.segment.clone());
            }
        });
        segments
    }

    async fn report(
        &self,
        member: &MemberFollower<'_>,
        stored: &[StoredSegment],
    ) -> Result<(), Halt> {
        for segment in stored {
            note(member.context, 0, ByteCount(segment.bytes.len() as u64));
            let mut report = None;
            self.0.send_modify(|offers| {
                if let Some(offer) = offers.get_mut(&segment.database)
                    && offer.state == OfferState::Storing
                {
                    offer.state = OfferState::Stored;
                    report = Some(offer.report.clone());
                }
            });
            // Reports are sent in the order of these calls, so this report cannot arrive after a
            // newer report.
            if let Some(report) = report {
                member.report(report).await?;
                member.context.activity.committed(0);
            }
        }
        Ok(())
    }
}
