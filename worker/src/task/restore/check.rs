//! Predicts a restore's outcome for every object, without creating a job.

use holdfast_source::{Exporter, LoggedSource, MemberCheck, Notes};
use holdfast_types::{Fault, JobId, JobSpec, NoteKind, RestoreSpec};
use std::sync::Arc;

use super::plan::restore_member;
use crate::core::Core;
use crate::task::context::envelope;
use crate::task::layers::JobLayers;
use crate::task::logged::layer_reader::{JobLayerReader, restore_from};

/// The placeholder job id of a dry run. A dry run creates nothing, so no name uses it.
const NO_JOB: JobId = JobId(0);

/// Asks a member what a restore would create there, without changing anything.
pub(crate) async fn check_restore(
    shared: &Core,
    source: &dyn LoggedSource,
    spec: &RestoreSpec,
    member: u32,
) -> Result<MemberCheck, Fault> {
    let layer_reader = open_without_job(shared, spec, member).await?;
    let restore = restore_from(&layer_reader, spec, NO_JOB);
    let mut check = source.check_restore(&restore, &layer_reader).await?;
    let notes = restore.notes.take_all().into_iter();
    let times = notes.filter_map(|note| match note.kind {
        Some(NoteKind::DataAsOf(time)) => Some(time),
        _ => None,
    });
    check.data_as_of = times.min();
    Ok(check)
}

/// Prepares to export what a restore would read for its only member. Also returns its notes.
pub(crate) async fn open_exporter(
    shared: &Core,
    spec: &RestoreSpec,
) -> Result<(Arc<dyn Exporter>, Notes), Fault> {
    let layer_reader = open_without_job(shared, spec, 0).await?;
    let restore = restore_from(&layer_reader, spec, NO_JOB);
    let notes = restore.notes.clone();
    Ok((
        shared
            .sources
            .exporter(spec.kind, restore, Arc::new(layer_reader))?,
        notes,
    ))
}

/// Opens the layers that a restore would read for one member of the backup.
pub(crate) async fn open_without_job(
    shared: &Core,
    spec: &RestoreSpec,
    member: u32,
) -> Result<JobLayerReader, Fault> {
    let from = &restore_member(spec, member)?.from;
    let store = shared
        .open_existing(&spec.collection, &spec.access)
        .await?
        .with_envelope(envelope(shared, spec.encryption.as_ref())?);
    let layers = JobLayers::of_spec(store, &JobSpec::Restore(spec.clone())).await?;
    Ok(JobLayerReader::without_task(shared, layers, from))
}
