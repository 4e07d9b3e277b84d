//! Records that a backup's file list and manifest are durable.

use std::sync::Arc;

use holdfast_types::{ByteCount, DatabaseSummary, Digest, ErrorCode, Fault, JobId, JobSpec};

use super::Apply;
use crate::catalogue::{ComparedDatabase, LayerRecord};
use crate::command::PartRef;
use crate::job::Job;
use crate::outcome::Outcome;
use crate::settings::Setting;

/// The command level from which all coordinators record comparisons.
const COMPARISONS_LEVEL: u32 = 3;

/// The command level from which all coordinators record until when a layer has every database.
const COMPLETENESS_LEVEL: u32 = 4;

impl Apply<'_> {
    pub(super) fn part_written(
        &mut self,
        id: JobId,
        part: u32,
        object: &PartRef,
    ) -> Result<Outcome, Fault> {
        let limit = self.ledger.settings.get(Setting::PartListThreshold);
        let job = self.job_mut(id)?;
        if let Some(known) = job.parts().get(part as usize) {
            if known == object {
                return Ok(Outcome::NoOp);
            }
            return Err(Fault::new(
                ErrorCode::AlreadyExists,
                format!("job {id}: another object is part {part} of the file list"),
            ));
        }
        let spec = Arc::clone(&job.spec);
        let sealed = job.sealed_part().filter(|(number, _)| *number == part);
        let (Some((_, entries)), Some(backup)) = (sealed, job.backup_mut()) else {
            return Err(Fault::precondition(format!(
                "job {id}: part {part} of the file list is not to be written"
            )));
        };
        if entries.len() as u64 != object.entries {
            return Err(Fault::corrupted(format!(
                "job {id}: part {part} of the file list names {} objects instead of {}",
                object.entries,
                entries.len()
            )));
        }
        backup.list.written(object.clone());
        backup
            .list
            .seal(limit, limit, |member| spec.store_of(member));
        job.goes_on(None);
        self.moved.insert(id);
        self.advance_job(id);
        Ok(Outcome::Done)
    }

    /// Records a committed layer. The layer exists once its manifest does, whatever the job's
    /// state. The job succeeds if it still can.
    pub(super) fn layer_committed(
        &mut self,
        id: JobId,
        manifest: Digest,
        length: ByteCount,
    ) -> Result<Outcome, Fault> {
        let at = self.at;
        let records_comparisons = self.ledger.command_level() >= COMPARISONS_LEVEL;
        let records_completeness = self.ledger.command_level() >= COMPLETENESS_LEVEL;
        let job = self.job_mut(id)?;
        let mut layer = layer(job, manifest, length, at);
        if let Some(layer) = layer.as_mut().filter(|_| records_comparisons) {
            layer.comparisons = list_comparisons(job);
        }
        if let Some(layer) = &mut layer
            && records_completeness
        {
            let ends = job
                .member_states
                .iter()
                .filter_map(|member| member.complete_until);
            layer.complete_until = ends.min().filter(|until| *until < layer.end);
        }
        let backup = job.backup_mut().filter(|backup| backup.committing);
        let (Some(layer), Some(backup)) = (layer, backup) else {
            return Err(Fault::precondition(format!(
                "job {id}: its manifest is not to be written yet"
            )));
        };
        if backup.layer_expired {
            return Ok(Outcome::NoOp);
        }
        if backup.committed {
            let known = self
                .ledger
                .catalogue
                .layer(&layer.collection, &layer.path)
                .is_some_and(|known| known.manifest == manifest);
            return if known {
                Ok(Outcome::NoOp)
            } else {
                Err(Fault::corrupted(format!(
                    "job {id} has committed another manifest before"
                )))
            };
        }
        if backup.swept.is_some() {
            return Err(Fault::precondition(format!(
                "job {id} was swept: its manifest names objects that are gone"
            ))
            .hint("remove the manifest, or leave it: verify will report the layer as damaged"));
        }
        backup.committed = true;
        self.ledger.catalogue.insert(layer);
        self.advance_job(id);
        Ok(Outcome::Done)
    }
}

fn layer(
    job: &Job,
    manifest: Digest,
    manifest_length: ByteCount,
    committed_at: holdfast_types::Timestamp,
) -> Option<LayerRecord> {
    let JobSpec::Backup(spec) = job.spec.as_ref() else {
        return None;
    };
    Some(LayerRecord {
        collection: spec.collection.clone(),
        path: spec.path.clone(),
        parent: spec.parent.clone(),
        source: spec.source.clone(),
        target: spec.target.clone(),
        stores: u16::try_from(spec.access.tiers().len().saturating_add(1)).unwrap_or(u16::MAX),
        start: spec.parent.as_ref().map(|parent| parent.end),
        end: job.end(spec),
        history: spec.history,
        complete_until: None,
        keeps_history: job.keeps_history(),
        job: job.id,
        manifest,
        manifest_length,
        rows: job.counters.object_rows,
        logical: job.counters.logical,
        stored: job.counters.stored,
        objects: job.counters.objects,
        committed_at,
        comparisons: Vec::new(),
    })
}

/// Returns what a backup has reported of its databases. A compaction compares nothing.
fn list_comparisons(job: &Job) -> Vec<ComparedDatabase> {
    let JobSpec::Backup(spec) = job.spec.as_ref() else {
        return Vec::new();
    };
    let mut all = Vec::new();
    for (index, member) in (0u32..)
        .zip(&spec.members)
        .filter(|_| !spec.is_compaction())
    {
        for relation in job
            .held_relations(index)
            .iter()
            .filter(|relation| relation.name.is_database())
        {
            let Some(DatabaseSummary { comparison, .. }) =
                DatabaseSummary::of_definition(&relation.definition)
            else {
                continue;
            };
            let mismatches = comparison
                .mismatches
                .iter()
                .filter(|mismatch| !mismatch.is_of_carried);
            all.push(ComparedDatabase {
                member: member.member.name.clone(),
                database: relation.name.database.clone(),
                equal_at: comparison.equal_at,
                differed_at: mismatches.map(|mismatch| mismatch.mended.time).max(),
            });
        }
    }
    all
}
