//! Removes whole chains: mark → validate → delete.
//!
//! A chain is first marked with an object that records when it expired and by which job. From then
//! on, readers no longer treat it as a backup, and writers do not extend it. A removal may
//! therefore be interrupted at any point: the next expiry finds the mark and finishes it.
//! `docs/internals/FORMAT.md` (2.5) explains why the order is also safe for readers that ignore
//! marks.

mod shedding;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use holdfast_format::KeyInfoName;
use holdfast_types::{ByteCount, ClusterId, ErrorCode, Fault, JobId, LayerPath, Timestamp};
use object_store::ObjectMeta;
use object_store::path::Path;
use std::collections::BTreeSet;

use crate::claim::Claim;
use crate::deadline::within;
use crate::error::is_refused_removal;
use crate::followers::FollowerMark;
use crate::layout;
use crate::log;
use crate::lost_layers::is_lack_record;
use crate::names::{DataName, PartName, is_incremental_component};
use crate::signed_text::sign;
use crate::store::{CONCURRENCY, CollectionStore, LIST_DEADLINE};

/// The first line of a mark.
const HEAD: &str = "holdfast-expired 1";
/// The first line of the record of a removed chain.
const REMOVED_HEAD: &str = "holdfast-removed 1";
/// The number of objects that are listed before they are removed.
const BATCH: usize = 1000;
/// Fewer objects are removed one by one.
const MIN_BULK: usize = 100;

/// Records that a chain has expired, with the job, its cluster and the time. It is stored as a
/// short text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpiryMark {
    /// The directory of the chain's full.
    pub full: String,
    /// The cluster of the expiry job.
    pub cluster: ClusterId,
    /// The expiry job.
    pub job: JobId,
    /// When the job was accepted.
    pub at: Timestamp,
    /// The number of stores that the job was given. Remaining objects may be in any of them.
    pub stores: usize,
}

impl ExpiryMark {
    fn body(&self) -> String {
        let Self {
            full,
            cluster,
            job,
            at,
            stores,
        } = self;
        format!("full {full}\ncluster {cluster}\njob {job}\nat {at}\nstores {stores}\n")
    }

    /// Encodes the mark for storage. The last line is the digest of the preceding lines.
    #[must_use]
    pub fn encode(&self) -> String {
        sign(&format!("{HEAD}\n{}", self.body()))
    }

    /// Decodes a stored mark.
    ///
    /// # Errors
    /// `Corrupted` if the bytes are not a valid mark.
    pub fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        let parse = || {
            let mut lines = std::str::from_utf8(bytes).ok()?.lines();
            (lines.next()? == HEAD).then_some(())?;
            let mark = Self {
                full: lines.next()?.strip_prefix("full ")?.to_owned(),
                cluster: lines.next()?.strip_prefix("cluster ")?.parse().ok()?,
                job: lines.next()?.strip_prefix("job ")?.parse().ok()?,
                at: lines.next()?.strip_prefix("at ")?.parse().ok()?,
                stores: lines.next()?.strip_prefix("stores ")?.parse().ok()?,
            };
            (mark.encode().as_bytes() == bytes).then_some(mark)
        };
        parse().ok_or_else(|| Fault::corrupted("the chain's expiry marker is damaged"))
    }

    /// Encodes the record that remains after the chain is removed.
    fn removed(&self, report: &ExpiryReport) -> String {
        sign(&format!(
            "{REMOVED_HEAD}\n{}objects {}\nbytes {}\n",
            self.body(),
            report.objects,
            report.bytes.0
        ))
    }
}

/// The result of removing a chain.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExpiryReport {
    /// The number of removed objects.
    pub objects: u64,
    /// The size of the removed objects.
    pub bytes: ByteCount,
    /// The number of objects that the store refused to remove, because they are locked or removals
    /// are not permitted. The chain stays marked.
    pub refused: u64,
    /// The error of the first refused removal.
    pub refusal: Option<Fault>,
}

impl ExpiryReport {
    /// Returns whether the whole chain was removed.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.refused == 0
    }
}

/// A backup that was started in a chain but not committed. It is either running or has died.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnfinishedLayer {
    /// The layer's directory.
    pub path: LayerPath,
    /// The job that claimed the layer. `None` if the claim is damaged or not yet written.
    pub claim: Option<Claim>,
}

impl CollectionStore {
    /// Returns the chains that are marked as expired and not yet completely removed.
    ///
    /// # Errors
    /// The store's error.
    pub async fn expired(&self) -> Result<BTreeSet<String>, Fault> {
        let directory = Path::from(layout::EXPIRED);
        let listed = self.list_directory(&directory).await?;
        // Tools that copy trees leave empty placeholders behind.
        let marks = listed.objects.into_iter().filter(|meta| meta.size > 0);
        Ok(marks
            .filter_map(|meta| layout::chain_of_mark(&meta.location))
            .collect())
    }

    /// Returns whether a chain is marked as expired.
    ///
    /// # Errors
    /// The store's error.
    pub async fn is_expired(&self, full: &str) -> Result<bool, Fault> {
        let found = self.default_store().head(&layout::mark(full)).await?;
        Ok(found.is_some_and(|meta| meta.size > 0))
    }

    /// Reads the mark of an expired chain. Returns `None` if it is unreadable or missing.
    ///
    /// # Errors
    /// The store's error.
    pub async fn expiry_mark(&self, full: &str) -> Result<Option<ExpiryMark>, Fault> {
        let at = layout::mark(full);
        let read = self.get_parsed(&at, |bytes| ExpiryMark::decode(&bytes));
        match read.await {
            Ok(mark) => Ok(Some(mark)),
            Err(fault) if matches!(fault.code, ErrorCode::Corrupted | ErrorCode::NotFound) => {
                Ok(None)
            }
            Err(fault) => Err(fault),
        }
    }

    /// Checks that a chain is not marked as expired.
    ///
    /// # Errors
    /// `NotFound` if it is, with the time and the job. Otherwise the store's error.
    pub async fn check_not_expired(&self, full: &str) -> Result<(), Fault> {
        if !self.is_expired(full).await? {
            return Ok(());
        }
        // The mark counts even if it is unreadable.
        let who = match self.expiry_mark(full).await {
            Ok(Some(mark)) => format!(
                " at {} by job {} of cluster {}",
                mark.at, mark.job, mark.cluster
            ),
            Ok(None) | Err(_) => String::new(),
        };
        Err(Fault::not_found(format!(
            "the chain {full} in {} has expired{who}: it is being removed",
            self.uri()
        ))
        .hint("use a newer chain; list them with `holdfast backups list`"))
    }

    /// Returns the incrementals that were started in a chain and have no manifest.
    ///
    /// # Errors
    /// The store's error.
    pub async fn unfinished(&self, full: &str) -> Result<Vec<UnfinishedLayer>, Fault> {
        let finished: BTreeSet<LayerPath> = self.list_layers(full).await?.into_iter().collect();
        let begun = self.list_incrementals(full).await?;
        let mut found = Vec::new();
        for path in begun.into_iter().filter(|path| !finished.contains(path)) {
            let claim = match self.read_claim(&path).await {
                Ok(claim) => claim,
                Err(fault) if fault.code == ErrorCode::Corrupted => None,
                Err(fault) => return Err(fault),
            };
            // It may have been completed since it was listed.
            let manifest = self.default_store().head(&layout::manifest(&path)).await?;
            if manifest.is_none() && (claim.is_some() || self.has_claim(&path).await?) {
                found.push(UnfinishedLayer { path, claim });
            }
        }
        Ok(found)
    }

    async fn has_claim(&self, path: &LayerPath) -> Result<bool, Fault> {
        Ok(self
            .default_store()
            .head(&layout::claim(path))
            .await?
            .is_some())
    }

    /// Returns when the newest layer of a chain was completed, by the store's clock, or `None` if
    /// there is no such chain.
    ///
    /// # Errors
    /// The store's error.
    pub async fn completed_at(&self, full: &str) -> Result<Option<Timestamp>, Fault> {
        let layers = self.list_layers(full).await?;
        let mut newest = None;
        if let Some(last) = layers.last() {
            let meta = self.default_store().head(&layout::manifest(last)).await?;
            newest =
                meta.and_then(|meta| u64::try_from(meta.last_modified.timestamp_millis()).ok());
        }
        Ok(newest.map(Timestamp::from_millis))
    }

    /// Marks a chain as expired and removes it from all stores, as far as they permit. Foreign
    /// objects are kept.
    ///
    /// Nothing may be writing or reading the chain. No key is needed, because the names suffice.
    /// The call may be repeated after any interruption, or run concurrently. Each call reports its
    /// own removals.
    ///
    /// # Errors
    /// A store's error, other than a refused removal. The chain then stays marked, if it was.
    pub async fn expire_chain(&self, mark: &ExpiryMark) -> Result<ExpiryReport, Fault> {
        let full = mark.full.as_str();
        let default_store = self.default_store();
        let at = layout::mark(full);
        if self.is_removed(full).await? {
            return Ok(ExpiryReport::default());
        }
        // Only the removal makes room on a full disk. Until then, the job's own record stands in for the mark.
        let is_marked = match self.mark_expired(mark).await {
            Ok(()) => true,
            Err(fault) if fault.code == ErrorCode::StorageFull => false,
            Err(fault) => return Err(fault),
        };
        let mut report = self.remove_chain(full).await?;
        if !is_marked {
            self.mark_expired(mark).await?;
        }
        if self.has_manifest(&LayerPath::full(full)).await? {
            return Ok(report);
        }
        if !report.is_complete() {
            return Ok(report);
        }
        let record = Bytes::from(mark.removed(&report));
        match default_store
            .put_once(&layout::removed(full), vec![record])
            .await
        {
            Ok(_) => {}
            // An interrupted attempt or another job has already written the record.
            Err(fault) if fault.code == ErrorCode::AlreadyExists => {}
            Err(fault) => return Err(fault),
        }
        // The mark does not count as part of the chain.
        let mut own = ExpiryReport::default();
        default_store.remove_one(&at, &mut own).await?;
        report.refused += own.refused;
        report.refusal = report.refusal.or(own.refusal);
        Ok(report)
    }

    async fn mark_expired(&self, mark: &ExpiryMark) -> Result<(), Fault> {
        let at = layout::mark(&mark.full);
        let body = vec![Bytes::from(mark.encode())];
        match self.default_store().put_once(&at, body).await {
            Ok(_) => Ok(()),
            // Another job's mark also records that the chain has expired.
            Err(fault) if fault.code == ErrorCode::AlreadyExists => {
                self.check_stores(&mark.full).await
            }
            Err(fault) => Err(fault),
        }
    }

    /// Removes the objects of a chain, as far as the stores permit.
    async fn remove_chain(&self, full: &str) -> Result<ExpiryReport, Fault> {
        let default_store = self.default_store();
        let mut report = ExpiryReport::default();
        // Remove the pointers to the chain first, so that none ever dangles.
        let latest = Path::from(layout::LATEST);
        default_store
            .remove_below(&latest, |at| layout::points_to(at, full), &mut report)
            .await?;
        let index = layout::index_of(full);
        default_store
            .remove_below(&index, |at| layout::indexed(at).is_some(), &mut report)
            .await?;
        // Removing the full's manifest removes the whole chain atomically, even for readers that
        // ignore marks. If it stays, keep everything else too.
        let head = LayerPath::full(full);
        default_store
            .remove_one(&layout::manifest(&head), &mut report)
            .await?;
        if default_store
            .head(&layout::manifest(&head))
            .await?
            .is_some()
        {
            return Ok(report);
        }
        let begun = self.list_incrementals(full).await?;
        let manifests = begun.iter().map(layout::manifest).collect();
        default_store.remove_each(manifests, &mut report).await?;
        for number in 0..self.stores() {
            let store = self.numbered(number)?;
            for root in [layout::layer(&head), layout::incrementals(full)] {
                let is_content = |at: &Path| is_content(at, full);
                store.remove_below(&root, is_content, &mut report).await?;
            }
            let log = log::directory(full);
            store
                .remove_below(&log, log::is_log_object, &mut report)
                .await?;
        }
        default_store.remove_records(full, &mut report).await?;
        // Remove the claims last, because a claim shows that its directory has an owner.
        let claims = begun.iter().map(layout::claim).collect();
        default_store.remove_each(claims, &mut report).await?;
        default_store
            .remove_one(&layout::claim(&head), &mut report)
            .await?;
        Ok(report)
    }

    /// Removes the records that describe a chain.
    async fn remove_records(&self, full: &str, report: &mut ExpiryReport) -> Result<(), Fault> {
        let contents = layout::contents_of(full);
        self.remove_below(&contents, layout::is_contents_record, report)
            .await?;
        self.remove_below(&layout::lacking_of(full), is_lack_record, report)
            .await?;
        let is_of_chain = |at: &Path| layout::read_record(at).is_some_and(|(own, _)| own == full);
        for directory in [layout::DISMISSED, layout::UNDOS] {
            self.remove_below(&Path::from(directory), is_of_chain, report)
                .await?;
        }
        let is_own = |at: &Path| FollowerMark::parse(at).is_some_and(|mark| mark.full == full);
        self.remove_below(&Path::from(layout::FOLLOWERS), is_own, report)
            .await
    }

    /// Returns whether another job has completely removed a chain, which may have happened since
    /// this job was requested. There is then nothing to mark. A chain that was copied back
    /// afterwards counts as present.
    pub(crate) async fn is_removed(&self, full: &str) -> Result<bool, Fault> {
        let default_store = self.default_store();
        Ok(default_store.head(&layout::removed(full)).await?.is_some()
            && default_store.head(&layout::mark(full)).await?.is_none()
            && default_store
                .head(&layout::manifest(&LayerPath::full(full)))
                .await?
                .is_none())
    }

    /// Checks that this job has at least as many stores as the job that began the removal, because
    /// only then can it finish it.
    async fn check_stores(&self, full: &str) -> Result<(), Fault> {
        let mark = self.expiry_mark(full).await?;
        match mark.filter(|mark| mark.stores > self.stores()) {
            None => Ok(()),
            Some(mark) => Err(Fault::precondition(format!(
                "the chain {full} in {} is being removed from {} stores, but the location \
                     lists {}",
                self.uri(),
                mark.stores,
                self.stores()
            ))
            .hint("give the URIs of all its stores")),
        }
    }

    async fn remove_one(&self, at: &Path, report: &mut ExpiryReport) -> Result<(), Fault> {
        self.remove_each(vec![at.clone()], report).await
    }

    /// Removes those of some objects that exist, in any order.
    async fn remove_each(&self, keys: Vec<Path>, report: &mut ExpiryReport) -> Result<(), Fault> {
        let looks: Vec<_> = keys.iter().map(|at| self.head(at)).collect();
        let looks = futures::stream::iter(looks).buffered(CONCURRENCY);
        let found: Vec<_> = looks.try_collect().await?;
        self.remove_all(found.into_iter().flatten().collect(), report)
            .await
    }

    /// Removes the objects below a directory that match `is_wanted`. Works in batches, because
    /// there may be millions.
    async fn remove_below(
        &self,
        directory: &Path,
        is_wanted: impl Fn(&Path) -> bool,
        report: &mut ExpiryReport,
    ) -> Result<(), Fault> {
        let mut listed = self.objects().list(Some(directory));
        loop {
            let mut batch: Vec<ObjectMeta> = Vec::new();
            while batch.len() < BATCH {
                let next = listed.try_next();
                let next = within(LIST_DEADLINE, "listing", directory, next).await;
                match next.map_err(|fault| self.attribute_error(fault))? {
                    Some(meta) if is_wanted(&meta.location) => batch.push(meta),
                    Some(_) => {}
                    None => break,
                }
            }
            let is_last = batch.len() < BATCH;
            self.remove_all(batch, report).await?;
            if is_last {
                return Ok(());
            }
        }
    }

    /// Removes objects with as few requests as the store allows. Returns whether all are gone.
    async fn remove_in_bulk(&self, batch: &[ObjectMeta]) -> bool {
        let keys: Vec<_> = batch.iter().map(|meta| Ok(meta.location.clone())).collect();
        let removals = self
            .objects()
            .delete_stream(futures::stream::iter(keys).boxed());
        let removed =
            holdfast_http::unless_stalled(LIST_DEADLINE, removals.try_collect::<Vec<_>>());
        matches!(removed.await, Ok(Ok(keys)) if keys.len() == batch.len())
    }

    async fn remove_all(
        &self,
        batch: Vec<ObjectMeta>,
        report: &mut ExpiryReport,
    ) -> Result<(), Fault> {
        if batch.len() >= MIN_BULK && self.remove_in_bulk(&batch).await {
            report.objects += batch.len() as u64;
            report.bytes += ByteCount(batch.iter().map(|meta| meta.size).sum());
            return Ok(());
        }
        // This also tells which objects are refused, and why.
        let mut removals = futures::stream::iter(batch)
            .map(|meta| async move {
                match self.remove(&meta.location).await {
                    Ok(()) => Ok(Ok(meta.size)),
                    Err(fault) if is_refused_removal(&fault) => Ok(Err(fault)),
                    Err(fault) => Err(fault),
                }
            })
            .buffer_unordered(CONCURRENCY);
        while let Some(removed) = removals.try_next().await? {
            match removed {
                Ok(size) => {
                    report.objects += 1;
                    report.bytes += ByteCount(size);
                }
                Err(fault) => {
                    report.refused += 1;
                    report.refusal.get_or_insert(fault);
                }
            }
        }
        Ok(())
    }
}

/// Returns whether an object is chain content that manifests and claims cover. An object that does
/// not follow our naming is foreign, and is kept.
pub(crate) fn is_content(at: &Path, full: &str) -> bool {
    let parts: Vec<String> = at.parts().map(|part| part.as_ref().to_owned()).collect();
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    let head: Vec<&str> = full.split('/').collect();
    let in_full = parts.strip_prefix(head.as_slice());
    let in_incremental = || {
        let below = parts.strip_prefix(&[layout::INCREMENTALS])?;
        let (own, rest) = below.strip_prefix(head.as_slice())?.split_at_checked(2)?;
        let mut own = own.iter().enumerate();
        own.all(|(level, name)| is_incremental_component(level, name))
            .then_some(rest)
    };
    match in_full.or_else(in_incremental) {
        Some([name]) => name.starts_with(layout::PART),
        Some(["work", job, _, _]) => job.parse::<JobId>().is_ok(),
        Some(["data", name]) => name.parse::<DataName>().is_ok(),
        Some(["parts", name]) => name.parse::<PartName>().is_ok(),
        Some(["keys", name]) => in_full.is_some() && name.parse::<KeyInfoName>().is_ok(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_read_back_and_nothing_else_is() {
        let mark = ExpiryMark {
            full: "2026/11/23-190800.50".into(),
            cluster: ClusterId([9; 16]),
            job: JobId(77),
            at: Timestamp::from_millis(1_790_000_000_000),
            stores: 2,
        };
        let bytes = mark.encode();
        assert_eq!(ExpiryMark::decode(bytes.as_bytes()), Ok(mark));
        for damaged in [
            "",
            "holdfast-expired 2\n",
            &bytes[..bytes.len() - 1],
            &format!("{bytes}x"),
        ] {
            assert!(ExpiryMark::decode(damaged.as_bytes()).is_err(), "{damaged}");
        }
    }

    #[test]
    fn only_what_is_named_as_ours_belongs_to_a_chain() {
        let full = "2026/11/23-190800.50";
        let own = "20261124/190800.50-20261123-190800.50";
        let cases = [
            ("BACKUP_PART_1_region=eu", true),
            ("data/5-1-2-3.hfs", true),
            ("data/5-1-2-3.hft", true),
            ("parts/5-0.hfp", true),
            ("keys/1.hfk", true),
            ("MANIFEST", false),
            ("BACKUP-LOCK", false),
            ("data/notes.txt", false),
            ("data/x/5-1-2-3.hfs", false),
            ("README", false),
        ];
        for (name, expected) in cases {
            let at = Path::from(format!("{full}/{name}"));
            assert_eq!(is_content(&at, full), expected, "{at}");
            let at = Path::from(format!("incrementals/{full}/{own}/{name}"));
            let is_key = name.starts_with("keys/");
            assert_eq!(is_content(&at, full), expected && !is_key, "{at}");
        }
        for other in [
            "2026/11/23-190800.51/data/5-1-2-3.hfs",
            "incrementals/2026/11/23-190800.50/data/5-1-2-3.hfs",
            "incrementals/2026/11/23-190800.50/x/y/data/5-1-2-3.hfs",
            "metadata/latest/LATEST-00",
        ] {
            assert!(!is_content(&Path::from(other), full), "{other}");
        }
    }
}
