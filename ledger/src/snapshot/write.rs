//! Writing a snapshot.

use std::io::{self, Write};
use std::sync::Arc;

use holdfast_types::{Digest, Hasher};
use serde::Serialize;

use super::{
    CHUNKS_PER_SECTION, ChunkOwner, ChunkRun, HeadSection, MAGIC, RECORDS_PER_SECTION,
    SNAPSHOT_VERSION, Tag, section_digest,
};
use crate::codec;
use crate::job::Job;
use crate::ledger::Ledger;
use crate::tasks::Chunk;

impl Ledger {
    /// Writes the whole state as a stream of sections with digests. The same state gives the same
    /// bytes.
    ///
    /// # Errors
    /// Any error from the writer.
    pub fn write_snapshot(&self, output: &mut impl Write) -> io::Result<()> {
        output.write_all(MAGIC)?;
        output.write_all(&SNAPSHOT_VERSION.to_le_bytes())?;
        self.write_sections(&mut SectionWriter { output, next: 0 })
    }

    fn write_sections(&self, sections: &mut SectionWriter<'_, impl Write>) -> io::Result<()> {
        sections.put(
            Tag::Head,
            &HeadSection {
                applied: self.applied,
                chain: self.chain,
                cluster: self.cluster,
                settings: &self.settings,
                command_level: self.command_level,
            },
        )?;
        sections.records(Tag::Sources, self.sources.values())?;
        sections.records(Tag::Workers, self.workers.values())?;
        sections.records(Tag::Holds, self.holds.values())?;
        sections.records(Tag::Requests, self.requests.iter())?;
        sections.records(Tag::Schedules, self.schedules.values())?;
        sections.records(Tag::Layers, self.catalogue.iter())?;
        sections.records(Tag::Connections, self.connections.values())?;
        sections.records(Tag::Users, self.users.values())?;
        sections.records(Tag::Keeps, self.keeps.values())?;
        sections.records(Tag::RestoreTests, self.restore_tests.values())?;
        sections.records(Tag::FormerHolds, self.former_holds.values())?;
        sections.records(Tag::Grants, self.access.grants.iter())?;
        sections.records(Tag::Tokens, self.tokens())?;
        sections.records(Tag::AllowedStores, self.allowed_stores())?;
        sections.records(Tag::Audit, self.audit.iter())?;
        sections.records(Tag::Channels, self.channels())?;
        sections.records(Tag::Notifications, self.notifications())?;
        sections.records(
            Tag::Trends,
            self.trends.values().flat_map(|days| days.values()),
        )?;
        let acknowledgements: Vec<_> = self.acknowledgements().collect();
        sections.records(Tag::Acknowledgements, acknowledgements.iter())?;
        sections.records(Tag::Refreshes, self.refreshes.values())?;
        for job in self.jobs.values() {
            sections.job(job)?;
        }
        let count = sections.next;
        sections.put(Tag::End, &count)
    }
}

/// Returns the digest of the state's snapshot.
pub(crate) fn digest(ledger: &Ledger) -> Digest {
    struct Sink(Hasher);
    impl Write for Sink {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.update(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let mut sink = Sink(Hasher::new());
    // Writing to a hasher cannot fail.
    let written = ledger.write_snapshot(&mut sink);
    debug_assert!(written.is_ok());
    sink.0.finish()
}

/// Writes a snapshot's sections in order.
struct SectionWriter<'a, W> {
    output: &'a mut W,
    next: u32,
}

impl<W: Write> SectionWriter<'_, W> {
    fn put<T: Serialize>(&mut self, tag: Tag, value: &T) -> io::Result<()> {
        let payload = match tag {
            Tag::Chunks => codec::encode_compact(value),
            _ => codec::encode_tagged(value),
        };
        let digest = section_digest(self.next, tag as u8, &payload);
        self.output.write_all(&[tag as u8])?;
        self.output
            .write_all(&(payload.len() as u64).to_le_bytes())?;
        self.output.write_all(&payload)?;
        self.output.write_all(&digest.0)?;
        self.next += 1;
        Ok(())
    }

    fn records<T: Serialize>(
        &mut self,
        tag: Tag,
        records: impl Iterator<Item = T>,
    ) -> io::Result<()> {
        let mut batch = Vec::new();
        for record in records {
            batch.push(record);
            if batch.len() == RECORDS_PER_SECTION {
                self.put(tag, &batch)?;
                batch.clear();
            }
        }
        if batch.is_empty() {
            return Ok(());
        }
        self.put(tag, &batch)
    }

    fn job(&mut self, job: &Job) -> io::Result<()> {
        self.put(Tag::Job, job)?;
        for (place, step) in (0u32..).zip(&job.tasks.plans.steps) {
            if let Some(draft) = &step.draft {
                self.chunks(job, ChunkOwner::Draft(place), draft.segment.chunks())?;
            }
        }
        for (place, segment) in (0u32..).zip(&job.tasks.segments) {
            self.chunks(job, ChunkOwner::Segment(place), segment.chunks())?;
        }
        Ok(())
    }

    fn chunks(&mut self, job: &Job, owner: ChunkOwner, chunks: &[Arc<Chunk>]) -> io::Result<()> {
        for run in chunks.chunks(CHUNKS_PER_SECTION) {
            self.put(
                Tag::Chunks,
                &ChunkRun {
                    job: job.id,
                    owner,
                    chunks: run,
                },
            )?;
        }
        Ok(())
    }
}
