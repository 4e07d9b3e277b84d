//! Stores the files that the tasks of a backup pass to each other. No manifest names them.

use bytes::Bytes;
use holdfast_format::CatalogFile;
use holdfast_types::{Fault, JobId, LayerPath};
use object_store::path::Path;

use crate::deadline::within;
use crate::layout;
use crate::store::{CollectionStore, LIST_DEADLINE, ObjectPurpose};
use crate::sweep::SweepReport;

/// Work files live only as long as their job, so speed matters more than size.
const ZSTD_LEVEL: i32 = 1;

/// The work files of one member in one job.
#[derive(Debug, Clone)]
pub struct WorkDirectory {
    store: CollectionStore,
    directory: Path,
    member: u32,
}

impl WorkDirectory {
    fn locate(&self, folder: &str) -> Path {
        let own = format!("{}-{folder}", self.member);
        self.directory.clone().join(own)
    }

    /// Compresses, encrypts and writes a file. It is durable when this returns.
    pub async fn put(&self, folder: &str, name: &str, bytes: Bytes) -> Result<(), Fault> {
        let store = &self.store;
        let at = self.locate(folder).join(name);
        let encoding = move || CatalogFile::encode(&bytes, Some(ZSTD_LEVEL));
        let file = store.env().blocking(encoding).await?;
        let sealed = store.seal(&at, vec![file.bytes], file.digest).await?;
        store
            .put_framed(&at, sealed, ObjectPurpose::Metadata)
            .await?;
        Ok(())
    }

    /// Returns the names in a folder.
    pub async fn list(&self, folder: &str) -> Result<Vec<String>, Fault> {
        let files = self.store.list_objects(&self.locate(folder)).await?;
        Ok(files.into_iter().map(|(name, _)| name).collect())
    }

    /// Reads a file, and checks its digest.
    pub async fn get(&self, folder: &str, name: &str) -> Result<Bytes, Fault> {
        let at = self.locate(folder).join(name);
        let reading = || async {
            let stored = self.store.get_once(&at, None).await?;
            let envelope = self.store.envelope().clone();
            let key = at.clone();
            let opening = move || CatalogFile::decode(&envelope.open(key.as_ref(), stored)?);
            let content = self.store.env().blocking(opening).await;
            content.map_err(|fault| fault.context(&at))
        };
        self.store.retrying(reading).await
    }
}

impl CollectionStore {
    /// Returns a member's work files in this handle's store.
    #[must_use]
    pub fn work_directory(&self, path: &LayerPath, job: JobId, member: u32) -> WorkDirectory {
        WorkDirectory {
            store: self.clone(),
            directory: layout::work(path, job),
            member,
        }
    }

    /// Removes a job's work files from all stores. Call this only when all its tasks have ended.
    pub async fn remove_work_files(
        &self,
        path: &LayerPath,
        job: JobId,
    ) -> Result<SweepReport, Fault> {
        let mut report = SweepReport::default();
        let directory = layout::work(path, job);
        for number in 0..self.stores() {
            let store = self.numbered(number)?;
            let listing = || async {
                let listing = store.objects().list_with_delimiter(Some(&directory));
                within(LIST_DEADLINE, "listing", &directory, listing).await
            };
            for folder in store.retrying(listing).await?.common_prefixes {
                report.objects += store.remove_drafts(&folder, String::new()).await?;
                let files = store.list_objects::<String>(&folder).await?;
                store
                    .sweep_objects(&folder, files.into_iter(), |_| false, &mut report)
                    .await?;
            }
        }
        Ok(report)
    }
}
