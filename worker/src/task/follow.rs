//! Follows the log of one member. The task never finishes; it runs until it is stopped.
//!
//! # Concurrency
//! Each database has its own loop, so a huge transaction or an error in one does not delay the
//! others. The loops share the task's reporter. The leader tells it of new layers,
//! which decide the databases to follow. It also marks the chain as followed, and fails if the chain
//! is gone.

mod chain_guard;
mod data_writer;
mod database;
mod gap_times;
mod log_watch;
mod lone;
mod pack_builder;
mod point_budget;
mod points;
mod quiet_packs;
mod quiet_streak;
mod segment_writer;
mod ticks;
mod time_slices;
mod upload_queue;
mod uploader;
mod versions;

pub(in crate::task) use lone::run;

use futures::future::{FusedFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use holdfast_collection::CollectionStore;
use holdfast_proto::LeaseReportBody;
use holdfast_source::{LoggedSource, Source};
use holdfast_types::{
    BackupSpec, DEFAULT_POINT_BUDGET, DatabaseName, ErrorCode, Fault, FollowCadence, Hlc, HoldId,
    HoldUse, LayerPath, LogReport, MemberName, Millis, Relation, RelationId, Timestamp, fail_point,
};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::sync::watch;

use self::chain_guard::ChainGuard;
use self::point_budget::PointBudget;
use self::quiet_packs::QuietPacks;
use self::time_slices::TimeSlices;
use super::context::TaskContext;
use super::halt::Halt;
use super::layers::JobLayers;
use super::logged::layer_reader::JobLayerReader;
use super::reporter::Reporter;
use super::stage::StageHandle;
use crate::agent::Ack;
use crate::bounds::MANIFEST_DEADLINE;

/// The chain's newest layer, as far as it concerns one member.
struct BaseLayer {
    reader: JobLayerReader,
    path: LayerPath,
    /// The layer that this one continues.
    parent: Option<LayerPath>,
    end: Hlc,
    /// The member's index in the manifest.
    member: u16,
    /// The position before which the layer has all changes of all databases.
    start: u64,
    /// The time until which the layer is complete.
    until: Timestamp,
    databases: BTreeMap<RelationId, DatabaseName>,
    /// The relations at the layer's end, if the source is read by versions.
    relations: Vec<Relation>,
}

/// The client of a followed member.
enum FollowedSource {
    Logged(Arc<dyn LoggedSource>),
    Versions(Arc<dyn Source>),
}

/// The state that the loops of a member's databases share.
struct MemberFollower<'a> {
    context: &'a TaskContext,
    spec: &'a BackupSpec,
    name: &'a MemberName,
    hold: HoldId,
    source: FollowedSource,
    store: CollectionStore,
    recovery_point: Millis,
    cadence: FollowCadence,
    budget: Mutex<PointBudget>,
    /// The number of the last request for a complete point.
    requests: watch::Sender<u64>,
    /// The end of the chain's newest layer, if the leader has said it.
    newest_layer: watch::Sender<Option<Timestamp>>,
    quiet: QuietPacks,
    /// A task has only one report in flight.
    reporter: tokio::sync::Mutex<StageHandle<Reporter>>,
    /// The number of the lease's next object.
    sequence: Arc<AtomicU32>,
    /// The databases whose last attempt failed, and that have nothing left to upload.
    failing: Mutex<BTreeSet<RelationId>>,
    /// The number of databases whose last attempt failed, and that still have objects to upload.
    /// The member may be lost, and those objects the only copy.
    draining: AtomicU32,
}

/// Follows the member until an error. `sequence` has the number of the lease's next object.
async fn follow_member(
    context: &TaskContext,
    spec: &BackupSpec,
    member: u32,
    sequence: Arc<AtomicU32>,
) -> Result<(), Halt> {
    let (HoldUse::Chain(hold), Some(period)) = (&spec.hold, spec.options.recovery_point) else {
        let message = "a follow job names no hold or no recovery point";
        return Err(Fault::internal(message).into());
    };
    let name = &context.member(member)?.name;
    let percent = spec.options.point_budget.unwrap_or(DEFAULT_POINT_BUDGET);
    let follower = MemberFollower {
        context,
        spec,
        name,
        hold: *hold,
        source: if spec.kind.is_logged() {
            FollowedSource::Logged(context.logged(spec.kind, member)?)
        } else {
            FollowedSource::Versions(context.source(spec.kind, member)?)
        },
        store: context.collection_for(member).await?,
        recovery_point: period,
        cadence: FollowCadence::of(period),
        budget: Mutex::new(PointBudget::new(percent)),
        requests: watch::Sender::new(0),
        newest_layer: watch::Sender::default(),
        quiet: QuietPacks::default(),
        reporter: tokio::sync::Mutex::new(context.reporter()),
        sequence,
        failing: Mutex::default(),
        draining: AtomicU32::new(0),
    };
    let full = &spec.path.full;
    let checking = follower.store.check_followable(&spec.path);
    context
        .read("following the log", MANIFEST_DEADLINE, checking)
        .await?;
    let Some(first) = follower.layer_after(None).await? else {
        return Err(follower.store.chain_gone_error(full).into());
    };
    let opening = async {
        let log = follower.store.quiet_log(&first.path, first.member).await?;
        log.unpack_newest().await.map(|()| log)
    };
    let quiet_log = context.write("following the log", MANIFEST_DEADLINE, Box::pin(opening));
    let mut sharing = Box::pin(follower.quiet.run(&follower, quiet_log.await?).fuse());
    let (sender, mut layers) = watch::channel(Arc::new(first));
    let guard = ChainGuard::new(&follower, member);
    guard.renew_mark(1).await?;
    let mut guarding = Box::pin(guard.run(layers.clone()));
    let mut watching = pin!(follower.watch_layers(sender));
    let slices = TimeSlices::default();
    let mut loops = FuturesUnordered::new();
    let mut followed = BTreeSet::new();
    let halt = loop {
        let base = Arc::clone(&layers.borrow_and_update());
        for id in base.databases.keys() {
            if followed.insert(*id) {
                let following = database::follow(&follower, *id, layers.clone());
                loops.push(slices.run(context.shared.env.clock.as_ref(), following));
            }
        }
        tokio::select! {
            biased;
            Some(ended) = loops.next() => match ended {
                Ok(id) => followed.remove(&id),
                Err(halt) => break halt,
            },
            halt = &mut watching => break halt,
            Err(halt) = &mut sharing => break halt,
            halt = &mut guarding => break halt,
            changed = layers.changed() => changed.is_ok(),
        };
    };
    // No write may be in flight when a stopped task releases its lease.
    if context.stop.is_cancelled() {
        let sharing = OptionFuture::from((!sharing.is_terminated()).then_some(sharing));
        let _ = futures::future::join(loops.count(), sharing).await;
        guard.remove_mark().await;
    }
    Err(halt)
}

impl MemberFollower<'_> {
    /// Passes each new layer and request for a point to the loops. Returns only when the task must end.
    async fn watch_layers(&self, sender: watch::Sender<Arc<BaseLayer>>) -> Halt {
        let clock = &self.context.shared.env.clock;
        let mut announced = self.newest_layer.subscribe();
        let mut requested = self.context.shared.point_requests.subscribe();
        let looks_unasked = !fail_point::is_active("looks-only-when-told");
        let mut next_listing = Duration::ZERO;
        loop {
            let known = sender.borrow().end;
            let looking = async {
                tokio::select! {
                    biased;
                    paused = self.pause(self.cadence.between_requests()), if looks_unasked => paused?,
                    _ = announced.changed() => {}
                    _ = requested.changed() => {}
                }
                let is_due = clock.monotonic() >= next_listing;
                self.look_for_request(is_due).await?;
                if is_due {
                    next_listing = clock.monotonic() + FollowCadence::LISTING_INTERVAL;
                }
                // While a database fails, always look for a new layer. Such a database reports
                // rarely, so the leader's answer comes late, and the database may be waiting for
                // that layer.
                let is_current = announced
                    .borrow_and_update()
                    .is_some_and(|end| end <= known.wall)
                    && self.failing.lock().is_empty();
                if is_current && !is_due {
                    return Ok(None);
                }
                self.layer_after(Some(known)).await
            };
            match looking.await {
                Ok(Some(layer)) => {
                    sender.send_replace(Arc::new(layer));
                }
                Ok(None) => {}
                // Ending the task would discard its spool. The uploaders report the outage.
                Err(Halt::Failed(fault)) if !self.must_end(&fault) => {
                    tracing::debug!(%fault, "cannot look for a new layer");
                }
                Err(halt) => return halt,
            }
        }
    }

    /// Looks for requests for a complete point. Only a listing notices that earlier ones were removed.
    async fn look_for_request(&self, lists: bool) -> Result<(), Halt> {
        if !self.spec.kind.is_logged() {
            return Ok(());
        }
        let full = &self.spec.path.full;
        let known = *self.requests.borrow();
        let looking = async {
            if lists {
                self.store.last_point_request(full).await
            } else {
                self.store.last_point_request_after(full, known).await
            }
        };
        let doing = "following the log";
        let last = self.context.read(doing, MANIFEST_DEADLINE, looking).await?;
        self.requests
            .send_if_modified(|known| std::mem::replace(known, last) != last);
        Ok(())
    }

    /// Returns the chain's newest layer, if it ends after `known`.
    async fn layer_after(&self, known: Option<Hlc>) -> Result<Option<BaseLayer>, Halt> {
        let loading = async {
            let newest = self.store.newest_indexed(&self.spec.path.full).await?;
            if newest.is_none() {
                self.store.check_followable(&self.spec.path).await?;
            }
            match newest.filter(|(end, _)| Some(*end) > known) {
                Some((_, path)) => self.load(&path).await.map(Some),
                None => Ok(None),
            }
        };
        let doing = "following the log";
        self.context.read(doing, MANIFEST_DEADLINE, loading).await
    }

    async fn load(&self, path: &LayerPath) -> Result<BaseLayer, Fault> {
        let name = self.name;
        let layer = self
            .store
            .load_layer(path)
            .await
            .map_err(|fault| match fault.code {
                ErrorCode::NotFound | ErrorCode::Corrupted => {
                    self.store.chain_gone_error(&path.full)
                }
                _ => fault,
            })?;
        let manifest = &layer.manifest;
        let mut members = (0u16..).zip(&manifest.members);
        let Some((member, own)) = members.find(|(_, member)| member.name == *name) else {
            let message = format!("layer {path} has no member {name}");
            return Err(Fault::corrupted(message));
        };
        let (start, logs) = manifest.logs_of(own).unwrap_or_default();
        let databases = logs.into_iter().map(|(id, name)| (id, name.to_owned()));
        let databases = databases.collect();
        let relations = own
            .relations
            .iter()
            .map(|held| &held.relation)
            .filter(|relation| !manifest.kind.is_logged() && relation.dropped_at.is_none());
        let relations = relations.cloned().collect();
        let end = manifest.end;
        let parent = manifest.parent.as_ref().map(|parent| parent.path.clone());
        let until = own.complete_until.unwrap_or(manifest.end);
        let layers = JobLayers::of_layers(self.store.clone(), vec![layer]);
        Ok(BaseLayer {
            reader: JobLayerReader::without_task(&self.context.shared, layers, name)
                .with_gate(self.context.gate.clone()),
            path: path.clone(),
            parent,
            end,
            member,
            start,
            until: until.wall,
            databases,
            relations,
        })
    }

    /// Waits, unless the task is stopped first.
    async fn pause(&self, duration: Duration) -> Result<(), Halt> {
        let sleeping = tokio::time::sleep(duration);
        let slept = self.context.stop.run_until_cancelled(sleeping).await;
        slept.ok_or(Halt::Stopped)
    }

    /// Sends a report, and returns once the coordinators have committed it.
    async fn report(&self, report: LogReport) -> Result<(), Halt> {
        let body = LeaseReportBody::Collected(Box::new(report.bounded()));
        let reporter = self.reporter.lock().await;
        let Ack::Accepted { newest_layer } = self.context.submit(&reporter, body).await? else {
            return Err(Halt::Dropped);
        };
        self.newest_layer
            .send_if_modified(|current| std::mem::replace(current, newest_layer) != newest_layer);
        Ok(())
    }

    /// Returns whether an error of the store ends the task. Waiting cannot cure a permanent one,
    /// but the next lease may have newer credentials.
    fn must_end(&self, fault: &Fault) -> bool {
        !fault.is_retryable() && self.draining.load(Ordering::Relaxed) == 0
    }

    /// Records whether a database's last attempt failed. Returns whether all of them did.
    fn note_attempt(&self, id: RelationId, has_failed: bool, base: &BaseLayer) -> bool {
        let mut failing = self.failing.lock();
        if has_failed {
            failing.insert(id)
        } else {
            failing.remove(&id)
        };
        base.databases.keys().all(|id| failing.contains(id))
    }
}
