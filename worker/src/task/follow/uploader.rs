//! Uploads the queued objects of one database in order, and has each segment committed.
//!
//! The uploader outlasts an outage of the store, and needs nothing from the member. So the spooled
//! log reaches the collection even if the member is lost meanwhile.

use bytes::Bytes;
use holdfast_collection::{DatabaseLog, LogUpload};
use holdfast_format::StoredSegment;
use holdfast_types::{ByteCount, Fault, Party, RelationId};
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use super::MemberFollower;
use super::pack_builder::PackBuilder;
use super::upload_queue::{ObjectBytes, QueuedObject, UploadQueue};
use crate::bounds::STORE_DEADLINE;
use crate::task::backup::span::note;
use crate::task::halt::Halt;

/// The shortest time after which an upload is overdue. A store behind a broken network does not
/// refuse requests, and their deadlines are minutes away.
const MIN_PATIENCE: Duration = Duration::from_secs(5);

/// The first wait after an error. It doubles up to [`MAX_BACKOFF`].
const FIRST_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// The state of one database's uploads.
struct LogUploader<'a> {
    member: &'a MemberFollower<'a>,
    queue: &'a UploadQueue<'a>,
    /// The time after which an upload is overdue. It grows with the duration of the previous one,
    /// so that a store that is only slow gets larger segments instead of a growing queue.
    patience: Duration,
}

/// Uploads a queue's objects until the task must end.
pub(super) async fn run<'a>(
    member: &'a MemberFollower<'a>,
    queue: &'a UploadQueue<'a>,
    database: RelationId,
    log: DatabaseLog,
) -> Result<Infallible, Halt> {
    let context = member.context;
    let mut uploader = LogUploader {
        member,
        queue,
        patience: MIN_PATIENCE,
    };
    let mut packs = PackBuilder::new(context.shared.config.pack_span);
    let mut written = ByteCount(0);
    loop {
        let object = queue.first().await?;
        let bytes = uploader.read(&object).await?;
        let segment = object.segment.map(|(id, _)| StoredSegment {
            database,
            id,
            bytes: bytes.clone(),
        });
        let finished_pack = match segment {
            Some(segment) => packs.add(segment, member.quiet.has(database)),
            None => None,
        };
        // The pack is uploaded before the new segment, so that one hour of the log is complete when
        // the next hour begins.
        if let Some(pack) = finished_pack {
            let (upload, bytes) = log.prepare_pack(pack).await?;
            uploader.upload(&upload, bytes).await?;
            note(context, 0, upload.length());
            written += upload.length();
        }
        uploader.upload(&object.upload, bytes).await?;
        queue.set_stalled(false);
        note(context, 0, object.upload.length());
        written += object.upload.length();
        if let Some((_, reach)) = object.segment {
            member.quiet.remove(database);
            let report = queue.progress(reach, std::mem::take(&mut written));
            member.report(report).await?;
            context.activity.committed(0);
        }
        queue.pop();
        if matches!(object.bytes, ObjectBytes::Spool(_)) && queue.is_empty() {
            tracing::info!(lease = %context.lease(), "uploaded the spooled log");
            // Freeing a large file takes a while.
            context.shared.env.blocking(move || drop(object)).await;
        }
    }
}

/// Returns an upload's error without the object's keys. They are long, and would push the cause out
/// of a report.
fn cause(fault: &Fault, name: &str) -> String {
    let text = fault.to_string();
    let after_key = text.split_once(&format!("/{name}: "));
    let words = after_key.map_or(text.as_str(), |(_, rest)| rest).split(' ');
    let words = words.map(|word| if word.contains(name) { "…" } else { word });
    words.collect::<Vec<_>>().join(" ")
}

impl LogUploader<'_> {
    /// Returns an object's stored bytes. Damaged bytes must not reach the store, because the member
    /// would then discard the only intact copy.
    async fn read(&self, object: &Arc<QueuedObject>) -> Result<Bytes, Fault> {
        let object = Arc::clone(object);
        let reading = move || {
            let bytes = match &object.bytes {
                ObjectBytes::Memory(bytes) => bytes.clone(),
                ObjectBytes::Spool(entry) => entry.read()?,
            };
            if object.upload.matches(&bytes) {
                return Ok(bytes);
            }
            let message = format!("the worker's copy of {} is damaged", object.upload);
            let fault = Fault::unavailable(message).blame(Party::Worker);
            Err(fault.hint("check the disk of the worker's --work-dir"))
        };
        self.member.context.shared.env.blocking(reading).await
    }

    /// Uploads an object, and tries again until the store takes it.
    async fn upload(&mut self, upload: &LogUpload, bytes: Bytes) -> Result<(), Halt> {
        let mut backoff = FIRST_BACKOFF;
        let call = self.member.store.begin_call();
        loop {
            let attempt = Box::pin(self.attempt(upload, bytes.clone()));
            let fault = match call.attempt(attempt).await {
                Err(Halt::Failed(fault)) if !self.member.must_end(&fault) => fault,
                other => return other,
            };
            let reason = cause(&fault, &upload.to_string());
            call.record_error(reason.clone());
            self.stall(&reason).await?;
            self.member.pause(backoff).await?;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    /// Uploads an object once. An overdue upload stalls the store, but is not abandoned.
    async fn attempt(&mut self, upload: &LogUpload, bytes: Bytes) -> Result<(), Halt> {
        let context = self.member.context;
        let clock = &context.shared.env.clock;
        let doing = format!("uploading {upload}");
        let began = clock.monotonic();
        let took = || clock.monotonic().saturating_sub(began);
        let mut putting = pin!(context.write(&doing, STORE_DEADLINE, upload.put(bytes)));
        let mut wait = self.patience;
        loop {
            if let Ok(outcome) = tokio::time::timeout(wait, &mut putting).await {
                outcome?;
                self.patience = MIN_PATIENCE.max(took() * 2);
                return Ok(());
            }
            let reason = format!("an upload has not finished in {} s", took().as_secs());
            self.stall(&reason).await?;
            wait = self.member.cadence.period().min(MAX_BACKOFF);
        }
    }

    /// Lets the reader use the spool, and shows the outage on the job.
    async fn stall(&self, reason: &str) -> Result<(), Halt> {
        if !self.queue.set_stalled(true) {
            let lease = self.member.context.lease();
            tracing::warn!(%lease, reason, "the store has stalled, spooling the log");
        }
        self.member.report(self.queue.outage(reason)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_of_an_error_has_no_keys() {
        let of = |text: &str| cause(&Fault::unavailable(text), "1-2.hfl");
        let text = "uploading 1-2.hfl: writing log/a/1-2.hfl: PUT http://s/log/a/1-2.hfl timed out";
        assert_eq!(of(text), "PUT … timed out");
        assert_eq!(of("uploading 1-2.hfl took long"), "uploading … took long");
    }
}
