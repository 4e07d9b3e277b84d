//! Finds the layers that a collection shows to have existed, but no longer has. A partial copy
//! leaves such traces: index entries, and the incrementals or log of a missing full. A copy job
//! records each layer and segment that it could not get.

use futures::future::try_join_all;
use futures::try_join;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_format::Chain;
use holdfast_types::{ErrorCode, Fault, Hlc, LayerPath, SegmentId};
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};

use crate::layout::IndexLine;
use crate::names::named_end;
use crate::store::CollectionStore;
use crate::{layout, log};

/// The content of the record of a layer or segment that a copy lacks.
const LACK_RECORD: &str = "holdfast-lacking 1\n";

/// The number of fulls whose manifests are looked for at once.
const CHECKS_AT_ONCE: usize = 16;

/// A layer, or a part of the log after it, that cannot be restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostLayer {
    /// The layer, or the full of the log's chain.
    pub path: LayerPath,
    /// Its end, or a lower bound if only its name is left.
    pub end: Hlc,
    /// Names the layer, and says what is wrong with it.
    pub fault: Fault,
}

impl LostLayer {
    fn missing(path: &LayerPath, end: Hlc) -> Self {
        let message = format!("the backup {path}, which ended at {}, is missing", end.wall);
        let hint = "copy it from the original collection, with its MANIFEST";
        Self {
            path: path.clone(),
            end,
            fault: Fault::corrupted(message).hint(hint),
        }
    }
}

/// Parses the record of a lacking segment into the name of its log, and its id.
fn read_lacking_segment(at: &Path) -> Option<(&str, SegmentId)> {
    let (log, id) = at.filename()?.split_once('_')?;
    Some((log, id.parse().ok()?))
}

/// Returns whether a key in [`layout::LACKING`] names the record of a layer or segment.
pub(crate) fn is_lack_record(at: &Path) -> bool {
    layout::indexed(at).is_some() || read_lacking_segment(at).is_some()
}

impl CollectionStore {
    /// Records that a copy could not get a layer. `entry` is the layer's key in the index.
    pub(crate) async fn record_lacking_layer(
        &self,
        path: &LayerPath,
        entry: Option<&Path>,
    ) -> Result<(), Fault> {
        let indexed = entry.and_then(layout::indexed);
        let end = indexed.map_or_else(|| Hlc::at(named_end(path)), |(_, line)| line.end);
        let at = layout::lacking_of(&path.full).join(layout::entry_name(path, end, false));
        self.put_signed(&at, LACK_RECORD).await
    }

    /// Records that a copy could not get a segment of the log with this name.
    pub(crate) async fn record_lacking_segment(
        &self,
        full: &str,
        log: &str,
        segment: &str,
    ) -> Result<(), Fault> {
        let at = layout::lacking_of(full).join(format!("{log}_{segment}"));
        self.put_signed(&at, LACK_RECORD).await
    }

    /// Returns the newest segment that a copy could not get, and still lacks.
    pub(crate) async fn find_lacking_segment(
        &self,
        full: &str,
    ) -> Result<Option<LostLayer>, Fault> {
        let directory = layout::lacking_of(full);
        let records = self.default_store().list_below(&directory).await?;
        let mut segments: Vec<_> = records.keys().filter_map(read_lacking_segment).collect();
        segments.sort_by_key(|(_, id)| id.until);
        'segments: while let Some((name, id)) = segments.pop() {
            for number in 0..self.stores() {
                if let Some(log) = self.numbered(number)?.open_named_log(full, name)
                    && log.has_segment(&id).await?
                {
                    continue 'segments;
                }
            }
            let at = log::segment_key(&log::directory(full).join(name), &id);
            let message = format!(
                "a part of the collected log up to {} is missing: object {at} could not be copied",
                id.until
            );
            return Ok(Some(LostLayer {
                path: LayerPath::full(full),
                end: Hlc::at(id.until),
                fault: Fault::corrupted(message).hint("repair the original, and copy it again"),
            }));
        }
        Ok(None)
    }

    /// Returns the layers that a chain's index or a copy has recorded, with their ends.
    async fn list_recorded_layers(
        &self,
        full: &str,
    ) -> Result<BTreeMap<LayerPath, IndexLine>, Fault> {
        let roots = [layout::lacking_of(full), layout::index_of(full)];
        let all = try_join_all(roots.iter().map(|root| self.index(root))).await?;
        Ok(all.into_iter().flatten().collect())
    }

    /// Returns the layers that a chain has, and those that it has lost. It needs no key.
    pub(crate) async fn list_known_layers(&self, full: &str) -> Result<BTreeSet<LayerPath>, Fault> {
        if self.is_expired(full).await? {
            return Ok(BTreeSet::new());
        }
        let mut layers: BTreeSet<_> = self.list_recorded_layers(full).await?.into_keys().collect();
        match self.list_layers(full).await {
            Ok(listed) => layers.extend(listed),
            // Its incrementals or its log may be all that is left.
            Err(fault) if fault.code == ErrorCode::NotFound => {
                let has_traces = !layers.is_empty()
                    || !self.list_incrementals(full).await?.is_empty()
                    || !self.directories_in(&log::directory(full)).await?.is_empty();
                if has_traces && !self.is_removed(full).await? {
                    layers.insert(LayerPath::full(full));
                }
            }
            Err(fault) => return Err(fault),
        }
        Ok(layers)
    }

    /// Returns the layers of a chain that are missing or unusable, and the last part of its log that
    /// a copy could not get.
    ///
    /// # Errors
    /// The store's error.
    pub async fn lost_layers(&self, chain: &Chain) -> Result<Vec<LostLayer>, Fault> {
        let Some(newest) = chain.last() else {
            return Ok(Vec::new());
        };
        let full = &newest.manifest.path.full;
        let (mut indexed, lacking_segment) = try_join!(
            Box::pin(self.list_recorded_layers(full)),
            Box::pin(self.find_lacking_segment(full))
        )?;
        for layer in chain.all_layers() {
            indexed.remove(&layer.manifest.path);
        }
        let mut lost = Vec::new();
        for (path, fault) in chain.broken() {
            let line = indexed.remove(path);
            lost.push(LostLayer {
                path: path.clone(),
                end: line.map_or_else(|| Hlc::at(named_end(path)), |line| line.end),
                fault: fault
                    .clone()
                    .context(format!("the backup {path} cannot be used")),
            });
        }
        for (path, line) in indexed {
            // It may have been committed since the chain was read.
            if !self.has_manifest(&path).await? {
                lost.push(LostLayer::missing(&path, line.end));
            }
        }
        lost.extend(lacking_segment);
        Ok(lost)
    }

    /// Returns the missing fulls that are newer than `full`, each with the end of its chain.
    ///
    /// # Errors
    /// The store's error.
    pub async fn lost_chains_after(&self, full: &str) -> Result<Vec<LostLayer>, Fault> {
        let mut ends: BTreeMap<String, Hlc> = BTreeMap::new();
        let of_chains = [layout::INCREMENTALS, log::LOG].map(Path::from);
        let of_layers = [layout::INDEX, layout::LACKING].map(Path::from);
        let (directories, indexes) = try_join!(
            try_join_all(of_chains.map(|root| self.list_fulls_below(root))),
            try_join_all(of_layers.iter().map(|root| self.index(root)))
        )?;
        for directory in directories.iter().flatten() {
            let below = directory.as_ref().split_once('/').unwrap_or_default().1;
            ends.insert(
                below.to_owned(),
                Hlc::at(named_end(&LayerPath::full(below))),
            );
        }
        for (path, line) in indexes.into_iter().flatten() {
            let end = ends.entry(path.full).or_insert(line.end);
            *end = line.end.max(*end);
        }
        ends.retain(|other, _| other.as_str() > full);
        let checks = ends.into_iter().map(|(other, end)| async move {
            let other = other.as_str();
            let path = LayerPath::full(other);
            // In this order, because an expiry writes its record before it removes its mark.
            let is_lost = !self.has_manifest(&path).await?
                && !self.is_expired(other).await?
                && (self.default_store().head(&layout::removed(other)).await?).is_none();
            Ok::<_, Fault>(is_lost.then(|| LostLayer::missing(&path, end)))
        });
        let lost: Vec<_> = stream::iter(checks)
            .buffered(CHECKS_AT_ONCE)
            .try_collect()
            .await?;
        Ok(lost.into_iter().flatten().collect())
    }

    /// Returns the chains whose fulls are missing, as after a bucket's lifecycle rule, each with its end. Nothing
    /// can be restored from their incrementals and logs.
    ///
    /// # Errors
    /// The store's error.
    pub async fn list_remains(&self) -> Result<Vec<(String, Hlc)>, Fault> {
        let lost = self.lost_chains_after("").await?.into_iter();
        Ok(lost.map(|lost| (lost.path.full, lost.end)).collect())
    }
}
