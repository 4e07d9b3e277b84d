//! Notices that a collection's disk is not mounted. Its path then leads to an empty directory on
//! another disk, which would take any write, and seem to have lost every object.

use async_trait::async_trait;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use holdfast_env::Env;
use holdfast_types::Fault;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::fmt::{self, Display};
use std::sync::Arc;

use super::{CollectionStore, StoreHandle, StoreParts};
use crate::error::of_store;
use crate::layout;
use crate::placement::Placements;
use crate::provider::StoreProvider;
use crate::uri::{CollectionUri, Location, Scheme};

/// A collection that has had a backup or a copy has one of these directories.
const TRACES: [&str; 4] = [
    layout::INDEX,
    layout::EXPIRED,
    layout::REMOVED,
    layout::TARGETS,
];

impl CollectionStore {
    /// Opens a collection that is in use, and never creates it. A directory is unavailable whenever it shows no
    /// trace of a backup, nor the directory of the chain `full`.
    ///
    /// # Errors
    /// `Unavailable` if it is so now. Otherwise the provider's error.
    pub async fn open_mounted(
        provider: &Arc<dyn StoreProvider>,
        location: &Location,
        env: &Env,
        full: Option<&str>,
    ) -> Result<Self, Fault> {
        let uri = location.default_store();
        if uri.is_directory() {
            let opener = Arc::clone(provider);
            let own = uri.clone();
            let exists = env.blocking(move || opener.exists(&own)).await;
            if !exists.map_err(|fault| of_store(0, fault))? {
                return Err(of_store(0, uri.unmounted_error()));
            }
        }
        let store = Self::open_all(provider, location, env).await?;
        Ok(store.only_while_mounted(full))
    }

    /// Opens the target of a copy of this collection. One that has had a copy is in use.
    ///
    /// # Errors
    /// As [`Self::open_mounted`].
    pub async fn open_target(&self, target: &Location) -> Result<Self, Fault> {
        let provider = &self.inner.provider;
        let env = self.env();
        let uri = target.default_store();
        if uri.is_directory()
            && self
                .default_store()
                .head(&layout::target(uri))
                .await?
                .is_some()
        {
            Self::open_mounted(provider, target, env, None).await
        } else {
            Self::open_all(provider, target, env).await
        }
    }

    /// Checks that a directory which has had backups still shows a trace of them. Other stores pass.
    ///
    /// # Errors
    /// `Unavailable` if it does not. Otherwise the store's error.
    pub async fn check_mounted(&self) -> Result<(), Fault> {
        if self.uri().is_directory()
            && !has_traces(&self.list_directory(&Path::from(layout::METADATA)).await?)
        {
            return Err(self.uri().unmounted_error());
        }
        Ok(())
    }

    /// Returns a handle that behaves as one of [`Self::open_mounted`].
    #[must_use]
    pub fn only_while_mounted(self, full: Option<&str>) -> Self {
        if !self.uri().is_directory() {
            return self;
        }
        let parts = &self.inner;
        let default = StoreHandle {
            uri: parts.default.uri.clone(),
            objects: Arc::new(MountedStore {
                store: parts.default.clone(),
                chain: full.map(Path::from),
            }),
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

fn has_traces(metadata: &ListResult) -> bool {
    let mut directories = metadata.common_prefixes.iter();
    directories.any(|directory| TRACES.contains(&directory.as_ref()))
}

/// A directory that neither takes an object nor denies having one while its disk is away.
#[derive(Clone)]
struct MountedStore {
    store: StoreHandle,
    /// The directory of a full. Until a collection's first backup has ended, its claim there is the only trace.
    chain: Option<Path>,
}

impl MountedStore {
    /// Fails if the disk is away. Otherwise returns whether the directory has the pointers to its fulls.
    async fn check(&self) -> Result<bool> {
        let objects = &self.store.objects;
        let metadata = objects
            .list_with_delimiter(Some(&Path::from(layout::METADATA)))
            .await?;
        if has_traces(&metadata) {
            return Ok(metadata
                .common_prefixes
                .contains(&Path::from(layout::LATEST)));
        }
        match &self.chain {
            Some(chain)
                if !objects
                    .list_with_delimiter(Some(chain))
                    .await?
                    .objects
                    .is_empty() =>
            {
                Ok(false)
            }
            _ => Err(self.absence_error()),
        }
    }

    fn absence_error(&self) -> Error {
        Error::Generic {
            store: "LocalFileSystem",
            source: self.store.uri.unmounted_error().into(),
        }
    }

    /// Runs a call between two checks, because the disk may come or go meanwhile.
    async fn guard<T>(&self, call: impl Future<Output = Result<T>>) -> Result<T> {
        self.check().await?;
        let result = call.await;
        self.check().await?;
        result
    }

    /// Like [`Self::guard`], for a call that creates `location`. If the disk goes between the first check and the
    /// call, the object lands on the mount point, where it could later pass for a trace.
    async fn guard_write<T>(
        &self,
        location: &Path,
        call: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let had_pointers = self.check().await?;
        let result = call.await;
        let absence = match self.check().await {
            // The new object may itself be the only trace.
            Ok(false) if had_pointers => self.absence_error(),
            Ok(_) => return result,
            Err(absence) => absence,
        };
        if result.is_ok() {
            // It is not found if it is on the disk.
            let _ = self.store.objects.delete(location).await;
        }
        Err(absence)
    }
}

impl Display for MountedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Display::fmt(&self.store.objects, f)
    }
}

impl fmt::Debug for MountedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MountedStore({})", self.store.uri)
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
        let writing = self.store.objects.put_opts(location, payload, opts);
        self.guard_write(location, writing).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        opts: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        // The upload ends with a rename of its draft, which fails if the disk has gone by then.
        let beginning = self.store.objects.put_multipart_opts(location, opts);
        self.guard(beginning).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let result = self.store.objects.get_opts(location, options).await;
        if result.is_err() {
            self.check().await?;
        }
        result
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.store.objects.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let store = self.clone();
        let objects = self.store.objects.list(prefix);
        let listing = async move { store.guard(objects.try_collect::<Vec<_>>()).await };
        stream::once(listing)
            .map_ok(|objects| stream::iter(objects).map(Ok))
            .try_flatten()
            .boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.guard(self.store.objects.list_with_delimiter(prefix))
            .await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let copying = self.store.objects.copy_opts(from, to, options);
        self.guard_write(to, copying).await
    }
}
