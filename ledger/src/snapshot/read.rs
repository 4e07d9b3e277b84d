//! Reading a snapshot.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::sync::Arc;

use holdfast_types::{
    ConnectionRecord, Fault, Findings, JobId, Notification, RequestKey, RoleGrant, SourceRecord,
    Timestamp, UserName, UserRecord,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{
    ChunkOwner, ChunkRun, HeadSection, MAGIC, MAX_SECTION_BYTES, SNAPSHOT_VERSION, Tag,
    section_digest,
};
use crate::access::{AllowedStore, TokenRecord};
use crate::audit::AuditEntry;
use crate::catalogue::LayerRecord;
use crate::codec;
use crate::hold::{FormerHold, HoldRecord};
use crate::job::Job;
use crate::job_body::JobBody;
use crate::keep::KeepRecord;
use crate::ledger::Ledger;
use crate::notify::ChannelRecord;
use crate::refresh::RefreshRecord;
use crate::restore_test::RestoreTestRecord;
use crate::schedule::ScheduleRecord;
use crate::settings::Settings;
use crate::tasks::{Chunk, Segment};
use crate::trend::TrendDay;
use crate::worker::WorkerRecord;

impl Ledger {
    /// Reads a snapshot that [`Ledger::write_snapshot`] wrote, in this version or an earlier one.
    ///
    /// # Errors
    /// [`ErrorCode::Corrupted`](holdfast_types::ErrorCode::Corrupted), with the section's name, for truncated or damaged bytes.
    /// [`ErrorCode::Unsupported`](holdfast_types::ErrorCode::Unsupported) for a newer version. [`ErrorCode::Unavailable`](holdfast_types::ErrorCode::Unavailable) if the reader
    /// fails.
    pub fn read_snapshot(input: impl Read) -> Result<Self, Fault> {
        let mut reader = SectionReader { input, next: 0 };
        let version = reader.header()?;
        let mut ledger = Self::new();
        loop {
            let (tag, bytes) = reader.section()?;
            let payload = SectionPayload { version, bytes };
            if (tag == Tag::Head) != (reader.next == 1) {
                return Err(corrupted("the head of the ledger snapshot is misplaced"));
            }
            if tag == Tag::End {
                reader.end(&payload)?;
                break;
            }
            take(&mut ledger, tag, &payload).map_err(|fault| {
                fault.context(format_args!(
                    "section {} ({}) of the ledger snapshot",
                    reader.next - 1,
                    tag.name()
                ))
            })?;
        }
        check_complete(&ledger)?;
        ledger.rebuild();
        Ok(ledger)
    }
}

/// The payload of a section, with the version of its snapshot.
struct SectionPayload {
    version: u16,
    bytes: Vec<u8>,
}

impl SectionPayload {
    fn decode<T: Serialize + DeserializeOwned>(&self) -> Result<T, Fault> {
        match self.version {
            1 => codec::decode_positional(&self.bytes),
            _ => codec::decode("record", &self.bytes),
        }
    }
}

/// Reads a snapshot's sections in order.
struct SectionReader<R> {
    input: R,
    next: u32,
}

impl<R: Read> SectionReader<R> {
    /// Returns the version.
    fn header(&mut self) -> Result<u16, Fault> {
        let mut magic = [0; 8];
        let mut version = [0; 2];
        self.fill(&mut magic, "header")?;
        self.fill(&mut version, "header")?;
        if &magic != MAGIC {
            return Err(corrupted("the data is not a ledger snapshot"));
        }
        match u16::from_le_bytes(version) {
            known @ 1..=SNAPSHOT_VERSION => Ok(known),
            0 => Err(corrupted("the ledger snapshot has an unknown version")),
            newer => Err(Fault::unsupported(format!(
                    "the ledger snapshot has version {newer}, and this build reads up to {SNAPSHOT_VERSION}"
                ),
            )
            .hint("run the newest release on every coordinator")),
        }
    }

    fn section(&mut self) -> Result<(Tag, Vec<u8>), Fault> {
        let mut tag = [0; 1];
        self.fill(&mut tag, "tag")?;
        let [byte] = tag;
        let number = self.next;
        let Some(tag) = Tag::from_byte(byte) else {
            return Err(corrupted(format!(
                "section {number} of the ledger snapshot has an unknown kind ({byte})"
            )));
        };
        let mut length = [0; 8];
        self.fill(&mut length, tag.name())?;
        let length = u64::from_le_bytes(length);
        if length > MAX_SECTION_BYTES {
            return Err(corrupted(format!(
                "section {number} ({}) of the ledger snapshot claims {length} bytes",
                tag.name()
            )));
        }
        // Grow the buffer while reading, instead of allocating the claimed length.
        let mut payload = Vec::new();
        (&mut self.input)
            .take(length)
            .read_to_end(&mut payload)
            .map_err(|error| self.failed(&error, tag.name()))?;
        if payload.len() as u64 != length {
            return Err(self.cut_off(tag.name()));
        }
        let mut digest = [0; 32];
        self.fill(&mut digest, tag.name())?;
        if section_digest(number, byte, &payload).0 != digest {
            return Err(corrupted(format!(
                "section {number} ({}) of the ledger snapshot does not match its digest",
                tag.name()
            ))
            .hint("remove the snapshot and let the node fetch one from the leader"));
        }
        self.next += 1;
        Ok((tag, payload))
    }

    fn end(&mut self, payload: &SectionPayload) -> Result<(), Fault> {
        let count: u32 = payload.decode()?;
        if count + 1 != self.next {
            return Err(corrupted("the ledger snapshot lacks sections"));
        }
        let mut rest = [0; 1];
        match self.input.read(&mut rest) {
            Ok(0) => Ok(()),
            Ok(_) => Err(corrupted("the ledger snapshot has data after its end")),
            Err(error) => Err(self.failed(&error, "end")),
        }
    }

    fn fill(&mut self, buffer: &mut [u8], what: &str) -> Result<(), Fault> {
        self.input.read_exact(buffer).map_err(|error| {
            if error.kind() == io::ErrorKind::UnexpectedEof {
                self.cut_off(what)
            } else {
                self.failed(&error, what)
            }
        })
    }

    fn cut_off(&self, what: &str) -> Fault {
        corrupted(format!(
            "the ledger snapshot ends inside section {} ({what})",
            self.next
        ))
        .hint("remove the snapshot and let the node fetch one from the leader")
    }

    fn failed(&self, error: &io::Error, what: &str) -> Fault {
        Fault::unavailable(format!(
            "section {} ({what}) of the ledger snapshot cannot be read: {error}",
            self.next
        ))
    }
}

fn take(ledger: &mut Ledger, tag: Tag, payload: &SectionPayload) -> Result<(), Fault> {
    match tag {
        Tag::Head => {
            let head: HeadSection<Settings> = payload.decode()?;
            ledger.applied = head.applied;
            ledger.chain = head.chain;
            ledger.cluster = head.cluster;
            ledger.settings = head.settings;
            ledger.command_level = head.command_level;
        }
        Tag::Sources => {
            let records: Vec<SourceRecord> = payload.decode()?;
            let records = records
                .into_iter()
                .map(|record| (record.name.clone(), record));
            ledger.sources.extend(records);
        }
        Tag::Workers => {
            let records: Vec<WorkerRecord> = payload.decode()?;
            let records = records
                .into_iter()
                .map(|record| (record.id.clone(), record));
            ledger.workers.extend(records);
        }
        Tag::Holds => {
            let records: Vec<HoldRecord> = payload.decode()?;
            let records = records.into_iter().map(|record| (record.id, record));
            ledger.holds.extend(records);
        }
        Tag::Requests => {
            let records: Vec<(RequestKey, JobId)> = payload.decode()?;
            ledger.requests.extend(records);
        }
        Tag::Schedules => {
            let records: Vec<ScheduleRecord> = payload.decode()?;
            let records = records.into_iter().map(|record| (record.id, record));
            ledger.schedules.extend(records);
        }
        Tag::Layers => {
            let records: Vec<LayerRecord> = payload.decode()?;
            for record in records {
                ledger.catalogue.insert(record);
            }
        }
        Tag::Connections => {
            let records: Vec<ConnectionRecord> = payload.decode()?;
            let records = records
                .into_iter()
                .map(|record| (record.name.clone(), record));
            ledger.connections.extend(records);
        }
        Tag::Users => {
            let records: Vec<UserRecord> = payload.decode()?;
            let records = records
                .into_iter()
                .map(|record| (record.name.clone(), record));
            ledger.users.extend(records);
        }
        Tag::Keeps => {
            let records: Vec<KeepRecord> = payload.decode()?;
            let records = records.into_iter().map(|record| (record.schedule, record));
            ledger.keeps.extend(records);
        }
        Tag::RestoreTests => {
            let records: Vec<RestoreTestRecord> = payload.decode()?;
            let records = records.into_iter().map(|record| (record.schedule, record));
            ledger.restore_tests.extend(records);
        }
        Tag::Refreshes => {
            let records: Vec<RefreshRecord> = payload.decode()?;
            let records = records.into_iter().map(|record| (record.schedule, record));
            ledger.refreshes.extend(records);
        }
        Tag::Trends => {
            for day in payload.decode::<Vec<TrendDay>>()? {
                ledger
                    .trends
                    .entry(day.source.clone())
                    .or_default()
                    .insert(day.day, day);
            }
        }
        Tag::Acknowledgements => {
            let records: Vec<(String, Timestamp)> = payload.decode()?;
            ledger.acknowledgements.extend(records);
        }
        Tag::FormerHolds => {
            let records: Vec<FormerHold> = payload.decode()?;
            let records = records.into_iter().map(|record| (record.key(), record));
            ledger.former_holds.extend(records);
        }
        Tag::Grants => {
            let records: Vec<(UserName, BTreeSet<RoleGrant>)> = payload.decode()?;
            ledger.access.grants.extend(records);
        }
        Tag::Tokens => {
            let records: Vec<Arc<TokenRecord>> = payload.decode()?;
            let records = records.into_iter().map(|record| (record.digest, record));
            ledger.access.tokens.extend(records);
        }
        Tag::AllowedStores => {
            let records: Vec<AllowedStore> = payload.decode()?;
            ledger.access.stores.extend(records);
        }
        Tag::Audit => {
            for record in payload.decode::<Vec<AuditEntry>>()? {
                ledger.audit.insert(record);
            }
        }
        Tag::Channels => {
            for record in payload.decode::<Vec<ChannelRecord>>()? {
                let name = record.definition.name.clone();
                ledger.notify.channels.insert(name, record);
            }
        }
        Tag::Notifications => {
            let records: Vec<Arc<Notification>> = payload.decode()?;
            let records = records.into_iter().map(|record| (record.id, record));
            ledger.notify.notifications.extend(records);
        }
        Tag::Job => {
            let mut job: Job = payload.decode()?;
            // Version 1 does not store the kind of an empty body.
            if payload.version == 1 && job.body.kind() != job.kind() {
                job.body = JobBody::new(job.kind());
            }
            ledger.jobs.insert(job.id, job);
        }
        Tag::Findings => {
            let (id, findings): (JobId, Findings) = payload.decode()?;
            match ledger.jobs.get_mut(&id).map(|job| &mut job.body) {
                Some(JobBody::Verify(verify)) => verify.findings = findings,
                _ => return Err(corrupted(format!("there is no verification {id}"))),
            }
        }
        Tag::Chunks => {
            let run: ChunkRun<Vec<Arc<Chunk>>> = payload.decode()?;
            let segment = owner(ledger, run.job, run.owner)
                .ok_or_else(|| corrupted(format!("job {} has no such spans", run.job)))?;
            segment.push_chunks(run.chunks);
        }
        Tag::End => {}
    }
    Ok(())
}

fn owner(ledger: &mut Ledger, job: JobId, owner: ChunkOwner) -> Option<&mut Segment> {
    let tasks = &mut ledger.jobs.get_mut(&job)?.tasks;
    match owner {
        ChunkOwner::Draft(place) => {
            let step = tasks.plans.steps.get_mut(place as usize)?;
            Some(&mut step.draft.as_mut()?.segment)
        }
        ChunkOwner::Segment(place) => tasks.segments.get_mut(place as usize),
    }
}

/// Checks that every job has all of its spans.
fn check_complete(ledger: &Ledger) -> Result<(), Fault> {
    for job in ledger.jobs.values() {
        let drafts = (job.tasks.plans.steps.iter())
            .filter_map(|step| step.draft.as_ref())
            .map(|draft| &draft.segment);
        for segment in drafts.chain(&job.tasks.segments) {
            let len: u64 = segment.chunks().iter().map(|c| u64::from(c.len())).sum();
            let done: u64 = segment.chunks().iter().map(|c| u64::from(c.done())).sum();
            if (len, done) != (u64::from(segment.len()), u64::from(segment.done())) {
                return Err(corrupted(format!(
                    "the ledger snapshot lacks spans of job {}",
                    job.id
                )));
            }
        }
    }
    Ok(())
}

fn corrupted(what: impl Into<String>) -> Fault {
    Fault::corrupted(what)
}
