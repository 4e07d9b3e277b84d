//! Finds the latest state that a growing chain has of one database.

use holdfast_collection::CollectionStore;
use holdfast_format::{Chain, Manifest};
use holdfast_types::{Fault, FollowCadence, LayerPath, MemberName, RestoreSpec, Target, Timestamp};
use std::sync::Arc;
use std::time::Duration;

use crate::task::layers::JobLayers;
use crate::task::logged::log_reader::ListedRun;

/// The interval between two looks, until a segment has shown the recovery point.
const FIRST_INTERVAL: Duration = Duration::from_secs(5);

/// Layers, and the log after them.
pub(super) struct ChainState {
    pub(super) layers: Arc<JobLayers>,
    pub(super) run: Option<ListedRun>,
}

impl ChainState {
    pub(super) fn time_in_log(&self) -> Option<Timestamp> {
        Some(self.run.as_ref()?.segments.last()?.until)
    }
}

pub(super) struct ChainWatch<'a> {
    store: CollectionStore,
    spec: &'a RestoreSpec,
    member: &'a MemberName,
    /// The chain, and the newest layer of its index then.
    chain: Option<(Arc<Chain>, Option<LayerPath>)>,
    /// The layers of the last state, kept because they cache the data that was read from them.
    layers: Option<Arc<JobLayers>>,
    interval: Option<Duration>,
    /// The time of the last state.
    reached: Timestamp,
    is_at_end: bool,
    /// The number of polls since the last poll that found a later state.
    vain_looks: u32,
}

impl<'a> ChainWatch<'a> {
    pub(super) fn new(
        store: CollectionStore,
        spec: &'a RestoreSpec,
        member: &'a MemberName,
    ) -> Self {
        Self {
            store,
            spec,
            member,
            chain: None,
            layers: None,
            interval: None,
            reached: Timestamp::default(),
            is_at_end: false,
            vain_looks: 0,
        }
    }

    /// Returns the time until the next poll. The time is short if the last poll has just missed a
    /// state that is due.
    pub(super) fn interval(&self) -> Duration {
        let interval = self.interval.unwrap_or(FIRST_INTERVAL);
        if self.vain_looks == 1 {
            interval / 4
        } else {
            interval
        }
    }

    /// Whether the last poll has found no later state than the poll before.
    pub(super) fn is_at_end(&self) -> bool {
        self.is_at_end
    }

    /// Finds the last state until a time, or the full if there is none.
    pub(super) async fn find_state(&mut self, limit: Timestamp) -> Result<ChainState, Fault> {
        self.is_at_end = true;
        let chain = self.load_chain().await?;
        let manifests = || chain.all_layers().map(|layer| &layer.manifest);
        let base = manifests()
            .rfind(|manifest| manifest.end.wall <= limit)
            .or_else(|| manifests().next());
        let base = base.ok_or_else(|| Fault::not_found("the chain has no layers"))?;
        let ended = base.ended_by().wall;
        let mut run = self.list_run(base, limit).await?;
        let times = manifests()
            .map(|manifest| manifest.ended_by().wall)
            .chain(run.segments.last().map(|segment| segment.until));
        self.is_at_end = times.max() <= Some(self.reached);
        self.vain_looks = if self.is_at_end {
            self.vain_looks.saturating_add(1)
        } else {
            0
        };
        run.segments.retain(|id| id.until <= limit);
        let state = ChainState {
            layers: self.open_layers(&chain, &base.path)?,
            run: Some(run).filter(|run| run.segments.last().is_some_and(|id| id.until > ended)),
        };
        self.reached = state.time_in_log().unwrap_or(ended);
        Ok(state)
    }

    async fn load_chain(&mut self) -> Result<Arc<Chain>, Fault> {
        let (first, _) = self
            .spec
            .layers
            .first()
            .ok_or_else(|| Fault::internal("the job has no layers"))?;
        let newest = self
            .store
            .newest_indexed(&first.full)
            .await?
            .map(|(_, path)| path);
        if let Some((chain, _)) = self.chain.as_ref().filter(|(_, then)| *then == newest) {
            return Ok(Arc::clone(chain));
        }
        let chain = Arc::new(self.store.load_chain(&first.full).await?);
        self.chain = Some((Arc::clone(&chain), newest));
        self.layers = None;
        Ok(chain)
    }

    fn open_layers(&mut self, chain: &Chain, last: &LayerPath) -> Result<Arc<JobLayers>, Fault> {
        let ends_there = |opened: &&Arc<JobLayers>| {
            opened
                .layers
                .last()
                .is_some_and(|layer| layer.manifest.path == *last)
        };
        if let Some(layers) = self.layers.as_ref().filter(ends_there) {
            return Ok(Arc::clone(layers));
        }
        let layers = chain
            .layers_to(last)
            .ok_or_else(|| Fault::corrupted(format!("the chain is broken before layer {last}")))?;
        let layers =
            JobLayers::of_layers(self.store.clone(), layers.into_iter().cloned().collect());
        Ok(Arc::clone(self.layers.insert(Arc::new(layers))))
    }

    /// Lists the database's log after a layer, at least until a time.
    async fn list_run(&mut self, base: &Manifest, limit: Timestamp) -> Result<ListedRun, Fault> {
        let is_own =
            |name: &str| matches!(&self.spec.target, Target::Databases(names) if names == &[name]);
        let find = || {
            let (index, member) = (0u16..)
                .zip(&base.members)
                .find(|(_, member)| member.name == *self.member)?;
            let (start, logs) = base.logs_of(member)?;
            let (database, _) = logs.into_iter().find(|(_, name)| is_own(name))?;
            Some((index, start, database))
        };
        let (index, start, database) = find().ok_or_else(|| {
            Fault::not_found(format!(
                "the backup of {} lacks the database",
                base.end.wall
            ))
        })?;
        let log = self.store.log(&base.path, index, database).await?;
        let segments = log
            .run_from(start, Some(limit).filter(|limit| *limit < Timestamp::MAX))
            .await?;
        if self.interval.is_none()
            && let Some(last) = segments.last()
        {
            let points = log.segment(last).await?.points;
            self.interval =
                points.map(|points| FollowCadence::of(points.recovery_point).between_points());
        }
        Ok(ListedRun {
            database,
            start,
            segments,
        })
    }
}
