//! Removes a finished job's objects that no manifest names: list → validate → delete.

use futures::{StreamExt, TryStreamExt};
use holdfast_format::Layer;
use holdfast_types::{ByteCount, Fault, JobId, LayerPath, fail_point};
use object_store::path::Path;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::claim::Claim;
use crate::deadline::within;
use crate::error::is_refused_removal;
use crate::layout;
use crate::names::{DataName, PartName};
use crate::store::{CONCURRENCY, CollectionStore, LIST_DEADLINE};

/// The result of a sweep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SweepReport {
    /// The number of removed objects.
    pub objects: u64,
    /// The size of the removed objects.
    pub bytes: ByteCount,
    /// The number of the job's objects that were kept because a manifest names them.
    pub kept: u64,
    /// The number of objects that the store refused to remove. It may not permit removals at all.
    pub refused: u64,
}

/// The objects that a sweep keeps.
#[derive(Default)]
struct LiveObjects {
    data: BTreeSet<DataName>,
    parts: BTreeSet<PartName>,
}

impl CollectionStore {
    /// Removes a job's objects from a layer's directory, except those that the layer's manifest
    /// names, and their key indexes.
    /// Without a manifest, also removes the job's claim, so that nothing of the layer
    /// remains. Objects of other jobs and foreign objects are kept.
    ///
    /// Call this only when the job is terminal and nothing writes for it any more. It is
    /// idempotent.
    ///
    /// # Errors
    /// The store's error. `Corrupted` if a manifest exists but cannot be read in full, because it
    /// is then unknown what may be removed.
    pub async fn sweep_layer(&self, path: &LayerPath, claim: Claim) -> Result<SweepReport, Fault> {
        let layer = self.find_layer(path).await?;
        let keep = match &layer {
            Some(_) if fail_point::is_active("sweeps-anything") => LiveObjects::default(),
            Some(layer) => self.list_live_objects(layer).await?,
            None => LiveObjects::default(),
        };
        let mut report = self.remove_work_files(path, claim.job).await?;
        for number in 0..self.stores() {
            let store = self.numbered(number)?;
            store
                .sweep_store(path, claim.job, &keep, &mut report)
                .await?;
        }
        if let Some(layer) = &layer {
            // The manifest's writer may have died before it wrote the index entry.
            let (line, body) =
                layout::index(&layer.manifest, layer.digest, self.envelope().is_sealed());
            self.default_store()
                .put_once(&line, vec![body.into()])
                .await?;
        }
        if layer.is_none() {
            self.sweep_claim(path, claim, &mut report).await?;
        }
        Ok(report)
    }

    /// Sweeps a layer in this handle's store.
    async fn sweep_store(
        &self,
        path: &LayerPath,
        job: JobId,
        keep: &LiveObjects,
        report: &mut SweepReport,
    ) -> Result<(), Fault> {
        let data = self.list_objects::<DataName>(&layout::data(path)).await?;
        let data = data.into_iter().filter(|(name, _)| name.job == job);
        let is_named =
            |name: &DataName| keep.data.contains(name) || keep.data.contains(&name.indexed_file());
        self.sweep_objects(&layout::data(path), data, is_named, report)
            .await?;
        let parts = self.list_objects::<PartName>(&layout::parts(path)).await?;
        let parts = parts.into_iter().filter(|(name, _)| name.job == job);
        let is_named = |name: &PartName| keep.parts.contains(name);
        self.sweep_objects(&layout::parts(path), parts, is_named, report)
            .await?;
        report.objects += self.sweep_drafts(path, job).await?;
        Ok(())
    }

    /// Collects the names in a layer's manifest and file list. A name takes 24 bytes, so even a
    /// million objects need little memory.
    async fn list_live_objects(&self, layer: &Layer) -> Result<LiveObjects, Fault> {
        let mut keep = LiveObjects::default();
        for part in &layer.manifest.parts {
            // A name that is not in our format is never listed for removal, so it need not be kept.
            keep.parts.extend(part.name.parse::<PartName>());
        }
        let mut entries = self.entries(layer);
        while let Some(batch) = entries.try_next().await? {
            let names = batch
                .iter()
                .map(|entry| entry.object.name.parse::<DataName>());
            keep.data.extend(names.flatten());
        }
        Ok(keep)
    }

    pub(crate) async fn sweep_objects<T: fmt::Display>(
        &self,
        directory: &Path,
        found: impl Iterator<Item = (T, u64)>,
        is_named: impl Fn(&T) -> bool,
        report: &mut SweepReport,
    ) -> Result<(), Fault> {
        let (kept, to_remove): (Vec<_>, Vec<_>) = found.partition(|(name, _)| is_named(name));
        report.kept += kept.len() as u64;
        let mut removals = futures::stream::iter(to_remove)
            .map(|(name, size)| async move {
                let at = directory.clone().join(name.to_string());
                match self.remove(&at).await {
                    Ok(()) => Ok(Some(size)),
                    Err(fault) if is_refused_removal(&fault) => Ok(None),
                    Err(fault) => Err(fault),
                }
            })
            .buffer_unordered(CONCURRENCY);
        while let Some(removed) = removals.try_next().await? {
            match removed {
                Some(size) => {
                    report.objects += 1;
                    report.bytes += ByteCount(size);
                }
                None => report.refused += 1,
            }
        }
        Ok(())
    }

    /// Removes the drafts of writers that died. They are not objects yet, but take up space.
    async fn sweep_drafts(&self, path: &LayerPath, job: JobId) -> Result<u64, Fault> {
        let prefix = format!("{job}-");
        let data = self
            .remove_drafts(&layout::data(path), prefix.clone())
            .await?;
        let parts = self.remove_drafts(&layout::parts(path), prefix).await?;
        Ok(data + parts)
    }

    async fn sweep_claim(
        &self,
        path: &LayerPath,
        claim: Claim,
        report: &mut SweepReport,
    ) -> Result<(), Fault> {
        match self.read_claim(path).await? {
            Some(found) if found == claim => {}
            _ => return Ok(()),
        }
        let default_store = self.default_store();
        // Check again, because the layer may have been committed since the listing, and a committed
        // layer keeps its claim.
        if default_store.head(&layout::manifest(path)).await?.is_some() {
            return Ok(());
        }
        let drafts = [layout::MANIFEST, layout::CLAIM];
        for name in drafts {
            report.objects += default_store
                .remove_drafts(&layout::layer(path), format!("{name}#"))
                .await?;
        }
        let removing = async {
            // Remove the claim last, because it proves that the rest belongs to this job.
            let (mut objects, bytes) = self.remove_descriptions(path, claim).await?;
            if path.incremental.is_none() {
                objects += default_store.sweep_key_info(&path.full).await?;
            }
            default_store.remove(&layout::claim(path)).await?;
            Ok::<_, Fault>((objects, bytes))
        };
        match removing.await {
            Ok((objects, bytes)) => {
                report.objects += objects + 1;
                report.bytes += ByteCount(bytes + claim.encode().len() as u64);
                Ok(())
            }
            Err(fault) if is_refused_removal(&fault) => {
                report.refused += 1;
                Ok(())
            }
            Err(fault) => Err(fault),
        }
    }

    /// Lists the objects directly in a directory whose names parse as `T`, with their sizes. Skips
    /// all others.
    pub(crate) async fn list_objects<T>(&self, directory: &Path) -> Result<Vec<(T, u64)>, Fault>
    where
        T: FromStr + fmt::Display,
    {
        self.retrying(|| async {
            let mut listed = self.objects().list(Some(directory));
            let mut found = Vec::new();
            while let Some(meta) =
                within(LIST_DEADLINE, "listing", directory, listed.try_next()).await?
            {
                let name = meta.location.filename().and_then(|name| name.parse().ok());
                // Listings are recursive, but only direct children count.
                let is_here = |name: &T| directory.clone().join(name.to_string()) == meta.location;
                found.extend(name.filter(is_here).map(|name| (name, meta.size)));
            }
            Ok(found)
        })
        .await
    }
}
