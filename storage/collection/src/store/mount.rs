//! Notices that a collection's disk is not mounted. Its path then leads to an empty directory on
//! another disk, which would take any write, and seem to have lost every object.

use async_trait::async_trait;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use holdfast_types::Fault;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::fmt::{self, Display};
use std::sync::Arc;

use super::{CollectionStore, StoreHandle, StoreParts};
use crate::layout;
use crate::placement::Placements;
use crate::uri::{CollectionUri, Scheme};

/// A collection that has had a backup has one of these directories.
const TRACES: [&str; 3] = [layout::INDEX, layout::EXPIRED, layout::REMOVED];

impl CollectionStore {
    /// Checks that a directory which has had backups still shows a trace of them. Other stores pass.
    ///
    /// # Errors
    /// `Unavailable` if it does not. Otherwise the store's error.
    pub async fn check_mounted(&self) -> Result<(), Fault> {
        if !self.uri().is_directory() {
            return Ok(());
        }
        let listed = self.list_directory(&Path::from(layout::METADATA)).await?;
        check_traces(self.uri(), &listed)
    }

    /// Returns a handle whose default store is unavailable while [`Self::check_mounted`] would fail.
    #[must_use]
    pub fn only_while_mounted(self) -> Self {
        if !self.uri().is_directory() {
            return self;
        }
        let parts = &self.inner;
        let default = StoreHandle {
            uri: parts.default.uri.clone(),
            objects: Arc::new(MountedStore(parts.default.clone())),
        };
        let inner = Arc::new(StoreParts {
            default,
            others: parts.others.clone(),
            location: parts.location.clone(),
            placements: Placements::default(),
            provider: Arc::clone(&parts.provider),
            env: parts.env.clone(),
        });
        Self { inner, ..self }
    }
}

impl CollectionUri {
    /// Returns whether the store is a directory.
    #[must_use]
    pub fn is_directory(&self) -> bool {
        matches!(self.scheme(), Scheme::File | Scheme::NodeLocal)
    }

    /// Builds the error for a directory that shows no trace of its backups.
    #[must_use]
    pub fn unmounted_error(&self) -> Fault {
        let message = format!("all backups are gone from {self}: is its disk mounted?");
        Fault::unavailable(message).hint(format!(
            "mount it; to start anew there instead, create the directory {} in it",
            layout::INDEX
        ))
    }
}

fn check_traces(uri: &CollectionUri, metadata: &ListResult) -> Result<(), Fault> {
    let mut directories = metadata.common_prefixes.iter();
    if directories.any(|directory| TRACES.contains(&directory.as_ref())) {
        Ok(())
    } else {
        Err(uri.unmounted_error())
    }
}

/// A directory that neither takes an object nor denies having one while its disk is away.
#[derive(Clone)]
struct MountedStore(StoreHandle);

impl MountedStore {
    async fn check(&self) -> Result<()> {
        let metadata = Path::from(layout::METADATA);
        let listed = self.0.objects.list_with_delimiter(Some(&metadata)).await?;
        check_traces(&self.0.uri, &listed).map_err(|fault| Error::Generic {
            store: "LocalFileSystem",
            source: fault.into(),
        })
    }

    /// Runs a call between two checks, because the disk may come or go meanwhile.
    async fn guard<T>(&self, call: impl Future<Output = Result<T>>) -> Result<T> {
        self.check().await?;
        let result = call.await;
        self.check().await?;
        result
    }
}

impl Display for MountedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Display::fmt(&self.0.objects, f)
    }
}

impl fmt::Debug for MountedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MountedStore({})", self.0.uri)
    }
}

#[async_trait]
impl ObjectStore for MountedStore {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        opts: PutOptions,
    ) -> Result<PutResult> {
        let writing = self.0.objects.put_opts(location, payload, opts);
        self.guard(writing).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        opts: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        // The upload ends with a rename of its draft, which fails if the disk has gone by then.
        let beginning = self.0.objects.put_multipart_opts(location, opts);
        self.guard(beginning).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.guard(self.0.objects.get_opts(location, options)).await
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.0.objects.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let store = self.clone();
        let objects = self.0.objects.list(prefix);
        let listing = async move { store.guard(objects.try_collect::<Vec<_>>()).await };
        stream::once(listing)
            .map_ok(|objects| stream::iter(objects).map(Ok))
            .try_flatten()
            .boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.guard(self.0.objects.list_with_delimiter(prefix)).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let copying = self.0.objects.copy_opts(from, to, options);
        self.guard(copying).await
    }
}
