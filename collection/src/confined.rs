//! A directory whose objects obey the process's path policy.
//!
//! A check of the collection's own path is not enough. A symbolic link inside it can lead
//! elsewhere, and the cluster can begin to require authentication while the store is open.

use async_trait::async_trait;
use futures::stream::BoxStream;
use futures::{StreamExt, TryFutureExt, TryStreamExt};
use holdfast_env::{Env, PathUse};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::fmt::{self, Display};
use std::sync::Arc;

/// A directory that checks the path of every operation.
#[derive(Debug, Clone)]
pub(crate) struct ConfinedStore {
    inner: Arc<LocalFileSystem>,
    directory: Arc<str>,
    env: Env,
}

impl ConfinedStore {
    /// `inner` is rooted at `directory`.
    pub(crate) fn new(inner: LocalFileSystem, directory: &str, env: &Env) -> Self {
        Self {
            inner: Arc::new(inner),
            directory: directory.into(),
            env: env.clone(),
        }
    }

    async fn check(&self, location: &Path) -> Result<()> {
        if !self.env.paths.is_confined() {
            return Ok(());
        }
        let (env, path) = (self.env.clone(), format!("{}/{location}", self.directory));
        let check = move || env.paths.check(&*env.disk, &path, PathUse::Collection);
        let checked = self.env.blocking(check).await;
        checked.map(drop).map_err(|fault| Error::Generic {
            store: "LocalFileSystem",
            source: fault.into(),
        })
    }
}

impl Display for ConfinedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for ConfinedStore {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        opts: PutOptions,
    ) -> Result<PutResult> {
        self.check(location).await?;
        self.inner.put_opts(location, payload, opts).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        opts: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.check(location).await?;
        self.inner.put_multipart_opts(location, opts).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.check(location).await?;
        self.inner.get_opts(location, options).await
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let checked = locations.and_then(move |location| {
            let store = store.clone();
            async move { store.check(&location).await.map(|()| location) }
        });
        self.inner.delete_stream(checked.boxed())
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (store, prefix) = (self.clone(), prefix.cloned().unwrap_or_default());
        let listing = async move {
            store.check(&prefix).await?;
            Ok(store.inner.list(Some(&prefix)))
        };
        listing.try_flatten_stream().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.check(&prefix.cloned().unwrap_or_default()).await?;
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.check(from).await?;
        self.check(to).await?;
        self.inner.copy_opts(from, to, options).await
    }
}
