//! Reads a job's layers for a source.

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use holdfast_collection::CollectionStore;
use holdfast_format::{GroupValues, KeyProbes, TupleRows};
use holdfast_source::{
    KeyLookup, LayerReader, LogReader, LoggedBackup, LoggedRestore, LostCommitSink, Notes,
    POINT_LAYER, RestorePurpose, Row, RowBatch, TupleBlock,
};
use holdfast_types::standby::Promotion;
use holdfast_types::undo::LaterChain;
use holdfast_types::{
    BackupSpec, ByteCount, DatabaseName, DatabaseSummary, ErrorCode, Fault, HoldUse, JobId,
    JobSpec, KeyRange, LayerPath, MemberName, Mismatch, ObjectRef, Position, RelationId,
    RestoreJob, RestoreSpec, SegmentId, Target, Timestamp,
};
use std::sync::Arc;
use std::time::Duration;

use super::log_reader::{ListedRun, MemberLog};
use super::merge::ObjectMerge;
use super::work_files::TaskWorkFiles;
use crate::agent::Gate;
use crate::bounds::MANIFEST_DEADLINE;
use crate::core::Core;
use crate::task::activity::Activity;
use crate::task::context::{TaskContext, envelope, part_limit};
use crate::task::halt::Halt;
use crate::task::layers::{JobLayers, job_layers};
use crate::task::restore::plan::restore_member;

/// How long a chain's last incremental waits for the manifest of the next full.
const COMMIT_PATIENCE: Duration = Duration::from_secs(30);
const COMMIT_POLL: Duration = Duration::from_millis(500);

/// The number of tuple files that a lookup reads at once.
const FILES_AT_ONCE: usize = 4;

/// A reader for one member's data in a job's layers.
#[derive(Clone)]
pub(crate) struct JobLayerReader {
    layers: Arc<JobLayers>,
    member: MemberName,
    gate: Gate,
    /// Records the bytes read, so that a long load shows progress.
    activity: Activity,
    /// The full that ends the chain, with the store that opens it.
    next_full: Option<(CollectionStore, LayerPath)>,
    /// The log of a standby's next state. The job's specification has only that of its first.
    run: Option<Arc<ListedRun>>,
}

impl JobLayerReader {
    pub(crate) async fn of(context: &TaskContext, member: &MemberName) -> Result<Self, Halt> {
        let layers = job_layers(context).await?;
        Ok(Self {
            layers,
            member: member.clone(),
            gate: context.shared.gate.clone(),
            activity: context.activity.clone(),
            next_full: None,
            run: None,
        })
    }

    /// Creates a reader for the layers that a restore would read, without a task.
    pub(crate) fn without_task(shared: &Core, layers: JobLayers, member: &MemberName) -> Self {
        Self {
            layers: Arc::new(layers),
            member: member.clone(),
            gate: shared.gate.clone(),
            activity: Activity::new(Arc::clone(&shared.env.clock)),
            next_full: None,
            run: None,
        }
    }

    /// Makes the reader obey a task's own gate.
    pub(crate) fn with_gate(self, gate: Gate) -> Self {
        Self { gate, ..self }
    }

    /// Returns a reader of other layers of the chain, and of the log after them.
    pub(crate) fn move_to(&self, layers: Arc<JobLayers>, run: Option<ListedRun>) -> Self {
        Self {
            layers,
            run: run.map(Arc::new),
            ..self.clone()
        }
    }

    /// Returns this reader of an undo's chain, and one for each of its later chains.
    pub(crate) async fn with_later_chains(
        self,
        shared: &Core,
        spec: &RestoreSpec,
        later_chains: &[LaterChain],
    ) -> Result<Vec<Arc<dyn LayerReader>>, Fault> {
        let mut chains: Vec<Arc<dyn LayerReader>> = vec![Arc::new(self.clone())];
        for chain in later_chains {
            let store = self
                .layers
                .store
                .with_envelope(envelope(shared, chain.key.as_ref())?);
            let own = JobSpec::Restore(RestoreSpec {
                layers: chain.layers.clone(),
                ..spec.clone()
            });
            chains.push(Arc::new(Self {
                layers: Arc::new(JobLayers::of_spec(store, &own).await?),
                ..self.clone()
            }));
        }
        Ok(chains)
    }

    /// Returns a reader for the member's collected log.
    fn member_log(&self) -> Option<MemberLog> {
        let newest = self.layers.layers.len().checked_sub(1)?;
        let member = self.layers.layer_member(newest, &self.member).ok()?.member;
        let own = |segments: Option<&Vec<(MemberName, RelationId, SegmentId)>>| {
            let segments = segments.into_iter().flatten();
            let own = segments.filter(|(name, ..)| *name == self.member);
            let of_run = self
                .run
                .as_ref()
                .and_then(|run| Some((run.database, *run.segments.last()?)));
            own.map(|(_, database, id)| (*database, *id))
                .chain(of_run)
                .collect()
        };
        Some(MemberLog {
            store: self.layers.store.clone(),
            layer: self.path(newest),
            member,
            last: own(self.layers.log_point.as_ref().map(|point| &point.segments)),
            points: own(self
                .layers
                .fallback
                .as_ref()
                .map(|fallback| &fallback.points)),
            listed: self.run.clone(),
            gate: self.gate.clone(),
            activity: self.activity.clone(),
        })
    }

    fn path(&self, layer: usize) -> LayerPath {
        let layer = self.layers.layers.get(layer);
        layer.map_or_else(|| LayerPath::full(""), |layer| layer.manifest.path.clone())
    }

    /// Finds a named object of a layer, and the store that can read it.
    async fn locate(
        &self,
        layer: usize,
        name: &str,
    ) -> Result<(CollectionStore, LayerPath, ObjectRef), Fault> {
        let layer_member = self.layers.layer_member(layer, &self.member)?;
        let object = self.layers.one_named(layer_member, name).await?;
        let path = self.path(layer);
        let store = self.layers.store.of_member(&path, layer_member.member);
        Ok((store.await?, path, object))
    }

    async fn numbered_blocks(
        self,
        layer: usize,
        name: String,
        range: KeyRange,
    ) -> Result<BoxStream<'static, Result<(u32, TupleBlock), Fault>>, Fault> {
        self.gate.check()?;
        let (store, path, object) = self.locate(layer, &name).await?;
        let batches = store.open_span(&path, &object).await?.read_values(range);
        let groups = batches.map_ok(|batch| stream::iter(batch).map(Ok::<_, Fault>));
        let blocks = groups.try_flatten().map(move |values| {
            self.gate.check()?;
            let GroupValues { group, bytes, rows } = values?;
            self.activity.read(bytes.len() as u64);
            Ok((group, TupleBlock { bytes, rows }))
        });
        Ok(blocks.boxed())
    }

    /// Streams the blocks with these `numbers`, or all.
    async fn tuple_blocks(
        self,
        layer: usize,
        name: String,
        numbers: Option<Vec<usize>>,
    ) -> Result<BoxStream<'static, Result<TupleBlock, Fault>>, Fault> {
        let (store, path, object) = self.locate(layer, &name).await?;
        let opened = store.open_tuples(&path, &object).await?;
        let gate = self.gate.clone();
        let activity = self.activity.clone();
        let runs = match numbers {
            Some(numbers) => opened.read_blocks(&numbers)?,
            None => opened.read(),
        };
        let blocks = runs.map(move |rows| {
            gate.check()?;
            let block = block(&rows?);
            activity.read(block.bytes.len() as u64);
            Ok(block)
        });
        Ok(blocks.boxed())
    }
}

fn block(rows: &TupleRows) -> TupleBlock {
    TupleBlock {
        bytes: rows.bytes().clone(),
        rows: rows.ranges().collect(),
    }
}

#[async_trait]
impl LayerReader for JobLayerReader {
    fn layers(&self) -> usize {
        self.layers.layers.len()
    }

    async fn catalogs(&self, layer: usize) -> Result<Vec<Bytes>, Fault> {
        self.gate.check()?;
        let layer_member = self.layers.layer_member(layer, &self.member)?;
        self.layers.catalogs(layer_member).await
    }

    async fn list_undos(&self) -> Result<Vec<u64>, Fault> {
        self.gate.check()?;
        self.layers.store.list_undos().await
    }

    async fn record_undo(&self, transaction: u64) -> Result<(), Fault> {
        self.gate.check()?;
        let full = self.path(0).full;
        self.layers.store.record_undo(&full, transaction).await
    }

    fn databases(&self) -> Vec<RelationId> {
        let newest = self.layers.layers.last().into_iter();
        let members = newest.flat_map(|layer| &layer.manifest.members);
        let own = members.filter(|member| member.name == self.member);
        own.flat_map(|member| member.databases().map(|database| database.id))
            .collect()
    }

    fn missing_databases(&self) -> Vec<(DatabaseName, String)> {
        let Some(newest) = self.layers.layers.last().map(|layer| &layer.manifest) else {
            return Vec::new();
        };
        let members = newest.members.iter();
        let own = members.filter(|member| member.name == self.member);
        let missing = own.flat_map(|member| newest.missing_on(member));
        let databases = missing.filter(|(name, _)| name.is_database());
        databases.map(|(name, why)| (name.database, why)).collect()
    }

    fn named_end(&self, layer: usize) -> Option<Timestamp> {
        let layer = self.layers.layers.get(layer)?;
        Some(layer.manifest.end.wall)
    }

    fn log(&self) -> Option<Arc<dyn LogReader>> {
        if self.layers.log_point.is_some() || self.run.is_some() {
            self.whole_log()
        } else {
            None
        }
    }

    fn whole_log(&self) -> Option<Arc<dyn LogReader>> {
        Some(Arc::new(self.member_log()?))
    }

    async fn whole_chain(&self) -> Result<Arc<dyn LayerReader>, Fault> {
        self.gate.check()?;
        let newest = self.path(self.layers().saturating_sub(1));
        let layers = self.layers.load_chain().await?.layers_to(&newest);
        let layers = layers.ok_or_else(|| {
            Fault::corrupted(format!("the chain is broken before layer {newest}"))
        })?;
        let layers = layers.into_iter().cloned().collect();
        Ok(Arc::new(Self {
            layers: Arc::new(JobLayers::of_layers(self.layers.store.clone(), layers)),
            ..self.clone()
        }))
    }

    async fn next_full(&self) -> Result<Option<Arc<dyn LayerReader>>, Fault> {
        let Some((store, path)) = &self.next_full else {
            return Ok(None);
        };
        let mut waited = Duration::ZERO;
        let full = loop {
            self.gate.check()?;
            match store.load_layer(path).await {
                Err(fault) if fault.code == ErrorCode::NotFound && waited < COMMIT_PATIENCE => {}
                loaded => break loaded?,
            }
            tokio::time::sleep(COMMIT_POLL).await;
            waited += COMMIT_POLL;
        };
        let has_member = full
            .manifest
            .members
            .iter()
            .any(|member| member.name == self.member);
        let reader = Self {
            layers: Arc::new(JobLayers::of_layers(store.clone(), vec![full])),
            next_full: None,
            ..self.clone()
        };
        Ok(has_member.then(|| Arc::new(reader) as Arc<dyn LayerReader>))
    }

    async fn mismatches(&self, database: RelationId) -> Result<Vec<Mismatch>, Fault> {
        self.gate.check()?;
        let layers = self.layers.load_chain().await?.all_layers();
        let members = layers.flat_map(|layer| &layer.manifest.members);
        let own = members.filter(|member| member.name == self.member);
        let definitions =
            own.filter_map(|member| Some(&member.relation(database)?.relation.definition));
        let summaries =
            definitions.filter_map(|definition| DatabaseSummary::of_definition(definition));
        Ok(summaries
            .flat_map(|summary| summary.comparison.mismatches)
            .collect())
    }

    async fn blob(&self, layer: usize, name: &str) -> Result<Bytes, Fault> {
        self.gate.check()?;
        if let Some(log) = (layer == POINT_LAYER).then(|| self.member_log()).flatten() {
            return log.point_object(name).await;
        }
        let (store, path, object) = self.locate(layer, name).await?;
        store.read_catalog(&path, &object).await
    }

    async fn objects(&self, layer: usize, relation: RelationId) -> Result<Vec<String>, Fault> {
        self.gate.check()?;
        let layer_member = self.layers.layer_member(layer, &self.member)?;
        let objects = self.layers.objects_of(layer_member, relation).await?;
        Ok(objects.into_iter().map(|object| object.name).collect())
    }

    async fn span_bytes(&self, layer: usize, relation: RelationId) -> Result<ByteCount, Fault> {
        self.gate.check()?;
        let layer_member = self.layers.layer_member(layer, &self.member)?;
        let objects = self.layers.objects_of(layer_member, relation).await?;
        Ok(objects.iter().map(|object| object.logical).sum())
    }

    async fn object_sizes(&self, layer: usize, names: &[String]) -> Result<Vec<ByteCount>, Fault> {
        self.gate.check()?;
        let layer_member = self.layers.layer_member(layer, &self.member)?;
        let objects = self.layers.find_objects(layer_member, names).await?;
        Ok(objects.iter().map(|object| object.logical).collect())
    }

    fn tuples(&self, layer: usize, name: &str) -> BoxStream<'static, Result<TupleBlock, Fault>> {
        stream::once(self.clone().tuple_blocks(layer, name.to_owned(), None))
            .try_flatten()
            .boxed()
    }

    async fn find_tuples(
        &self,
        layer: usize,
        names: &[String],
        lookup: KeyLookup,
    ) -> Result<Option<BoxStream<'static, Result<TupleBlock, Fault>>>, Fault> {
        self.gate.check()?;
        let layer_member = self.layers.layer_member(layer, &self.member)?;
        let files = self.layers.find_objects(layer_member, names).await?;
        let path = self.path(layer);
        let store = self
            .layers
            .store
            .of_member(&path, layer_member.member)
            .await?;
        let probes = KeyProbes::new(lookup.columns, lookup.text_columns, &lookup.keys);
        let found = store
            .find_key_blocks(&path, &files, &Arc::new(probes))
            .await?;
        if found.is_empty() {
            return Ok(None);
        }
        let reader = self.clone();
        let reads = files.into_iter().filter_map(move |file| {
            let numbers = found.get(&file.digest).cloned();
            if numbers.as_ref().is_some_and(Vec::is_empty) {
                return None;
            }
            let opening = reader.clone().tuple_blocks(layer, file.name, numbers);
            Some(stream::once(opening).try_flatten().boxed())
        });
        Ok(Some(
            stream::iter(reads).flatten_unordered(FILES_AT_ONCE).boxed(),
        ))
    }

    fn rows(
        &self,
        layer: usize,
        names: &[String],
        range: KeyRange,
    ) -> BoxStream<'static, Result<RowBatch, Fault>> {
        let layer_reader = self.clone();
        let names = names.to_vec();
        let activity = self.activity.clone();
        let opening = async move {
            let layer_member = layer_reader
                .layers
                .layer_member(layer, &layer_reader.member)?;
            let objects = layer_reader
                .layers
                .find_objects(layer_member, &names)
                .await?;
            let layers = &layer_reader.layers;
            let path = layer_reader.path(layer);
            let merge = ObjectMerge::open(
                layers,
                layer_member,
                path,
                objects,
                range,
                layer_reader.gate,
            )
            .await?;
            let rows = merge.into_stream().inspect_ok(move |batch| {
                let length: usize = batch.iter().map(Row::logical_len).sum();
                activity.read(length as u64);
            });
            Ok::<_, Fault>(rows)
        };
        stream::once(opening).try_flatten().boxed()
    }

    fn numbered_rows(
        &self,
        layer: usize,
        name: &str,
        range: KeyRange,
    ) -> BoxStream<'static, Result<(u32, TupleBlock), Fault>> {
        let opening = self.clone().numbered_blocks(layer, name.to_owned(), range);
        stream::once(opening).try_flatten().boxed()
    }
}

/// Returns the sink for a job's problems. They are reported, or fail the job if it is strict.
fn notes_of(is_strict: bool) -> Notes {
    if is_strict {
        Notes::strict()
    } else {
        Notes::default()
    }
}

/// Returns what a job's source does with the rows, and the sink for its problems and shortfalls.
fn describe_job(job: &RestoreJob) -> (RestorePurpose, Notes) {
    let notes = Notes::default();
    match job {
        RestoreJob::Restore(options) => (
            RestorePurpose::Restore,
            notes_of(options.strict).refusing(&options.accept),
        ),
        // A problem fails it, and so leaves the last good copy in place.
        RestoreJob::Refresh { options, .. } => (
            RestorePurpose::Restore,
            Notes::strict().refusing(&options.accept),
        ),
        // These two only report what they find.
        RestoreJob::Test { test, .. } => (RestorePurpose::Test(*test), notes),
        RestoreJob::Standby { standby, .. } => (RestorePurpose::Standby(standby.clone()), notes),
        // These two check their own plans.
        RestoreJob::Undo { .. } => (RestorePurpose::Restore, notes),
        RestoreJob::Promotion {
            promotion: Promotion::Cutover,
            ..
        } => (RestorePurpose::Promotion(Promotion::Cutover), notes),
        RestoreJob::Promotion {
            promotion, accept, ..
        } => (
            RestorePurpose::Promotion(*promotion),
            notes.refusing(accept),
        ),
    }
}

/// Builds the description of a backup that is passed to its source.
pub(crate) async fn backup_of(
    context: &TaskContext,
    spec: &BackupSpec,
    member: u32,
) -> Result<LoggedBackup, Halt> {
    let hold = context
        .grant
        .hold
        .ok_or_else(|| Fault::internal("the grant for a backup has no hold"))?;
    let (parent, parent_layer, log) = match &spec.parent {
        None => (Vec::new(), None, None),
        Some(_) => {
            let mut layer_reader =
                JobLayerReader::of(context, &context.member(member)?.name).await?;
            if let Some(full) = &spec.next_full {
                let envelope = envelope(&context.shared, full.key.as_ref())?;
                let store = layer_reader.layers.store.with_envelope(envelope);
                layer_reader.next_full = Some((store, full.path.clone()));
            }
            let doing = "reading the catalogs of the parent layer";
            let reading = layer_reader.catalogs(0);
            let parent = context.read(doing, MANIFEST_DEADLINE, reading).await?;
            let log = if spec.uses_log {
                layer_reader.member_log()
            } else {
                None
            };
            let log = log.map(|log| Arc::new(log) as Arc<dyn LogReader>);
            let parent_layer: Arc<dyn LayerReader> = Arc::new(layer_reader);
            (parent, Some(parent_layer), log)
        }
    };
    Ok(LoggedBackup {
        job: context.lease().task.job,
        hold,
        keeps_hold: spec.hold != HoldUse::Job,
        target: spec.target.clone(),
        partial: spec.members.len() > 1,
        parent,
        parent_layer,
        log,
        work_files: Arc::new(TaskWorkFiles {
            context: context.clone(),
            path: spec.path.clone(),
            member,
        }),
        history: spec.history,
        part_size: ByteCount(part_limit(spec.part_size)),
        options: spec.options.clone(),
        has_next_full: spec.next_full.is_some(),
        notes: notes_of(spec.options.strict),
        steps: context.activity.steps(),
        lost_commits: LostCommitSink::default(),
    })
}

/// Builds the description of a restore for its source, and the reader of its layers.
pub(crate) async fn restore_of(
    context: &TaskContext,
    spec: &RestoreSpec,
    member: u32,
) -> Result<(LoggedRestore, JobLayerReader), Halt> {
    let from = &restore_member(spec, member)?.from;
    let layer_reader = JobLayerReader::of(context, from).await?;
    let mut restore = restore_from(&layer_reader, spec, context.lease().task.job);
    if let RestorePurpose::Test(test) = &mut restore.purpose {
        test.scratch = test.scratch.of_member(member);
    }
    Ok((restore, layer_reader))
}

/// Builds the description of a restore from these layers for its source.
pub(crate) fn restore_from(
    layer_reader: &JobLayerReader,
    spec: &RestoreSpec,
    job: JobId,
) -> LoggedRestore {
    let from = &layer_reader.member;
    let newest = layer_reader
        .layers
        .layers
        .last()
        .map(|layer| &layer.manifest);
    let is_end = spec.resolved.log_point.is_none()
        && newest.is_some_and(|manifest| spec.as_of == Position::Hlc(manifest.end));
    // With several members, one need not have every restored object.
    let mut target = newest.map_or_else(
        || spec.target.clone(),
        |manifest| manifest.narrow(from, &spec.target),
    );
    if let Target::Tables(names) = &mut target {
        names.extend_from_slice(&spec.resolved.later_tables);
    }
    let (purpose, notes) = describe_job(&spec.job);
    LoggedRestore {
        job,
        target,
        as_of: (!is_end).then_some(spec.as_of),
        databases: spec.renamed.clone(),
        tables: spec.tables.clone(),
        into_existing: spec.into_existing,
        purpose,
        options: spec.options(),
        part_size: ByteCount(part_limit(spec.part_size)),
        resolved: spec.resolved.clone(),
        notes,
        steps: layer_reader.activity.steps(),
    }
}
