//! A directory whose objects obey the process's path policy.
//!
//! A check of the collection's own path is not enough. A symbolic link inside it can lead
//! elsewhere, and the cluster can begin to require authentication while the store is open.

use async_trait::async_trait;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use holdfast_env::{Env, PathUse};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult,
    Result,
};
use std::fmt::{self, Display};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::directory_access::close_directory;
use crate::directory_listing::list_directory;
use crate::error::io_error;

/// The depth below which no directory is listed. No object lies there, but links may form a loop.
const MAX_DEPTH: usize = 10;

/// A directory that checks the path of every operation.
#[derive(Debug, Clone)]
pub(crate) struct ConfinedStore {
    inner: Arc<LocalFileSystem>,
    directory: Arc<str>,
    /// Whether the file system has refused a hard link.
    lacks_links: Arc<AtomicBool>,
    env: Env,
}

impl ConfinedStore {
    /// `inner` is rooted at `directory`.
    pub(crate) fn new(inner: LocalFileSystem, directory: &str, env: &Env) -> Self {
        Self {
            inner: Arc::new(inner),
            directory: directory.into(),
            lacks_links: Arc::default(),
            env: env.clone(),
        }
    }

    /// Creates an object on a file system without hard links, such as exFAT. It still appears
    /// whole, by a rename. But of two writers at the same moment, both may succeed.
    async fn put_without_link(
        &self,
        location: &Path,
        payload: PutPayload,
        opts: PutOptions,
    ) -> Result<PutResult> {
        match self.inner.head(location).await {
            Err(Error::NotFound { .. }) => {
                let opts = PutOptions {
                    mode: PutMode::Overwrite,
                    ..opts
                };
                self.inner.put_opts(location, payload, opts).await
            }
            Err(error) => Err(error),
            Ok(_) => Err(Error::AlreadyExists {
                path: location.to_string(),
                source: io::Error::from(io::ErrorKind::AlreadyExists).into(),
            }),
        }
    }

    /// Checks the path of a new object, and closes its place to other users.
    async fn prepare(&self, location: &Path) -> Result<()> {
        self.check(location).await?;
        let Some((name, _)) = location.as_ref().split_once('/') else {
            return Ok(());
        };
        let name = name.to_owned();
        let collection = PathBuf::from(&*self.directory);
        let closing = move || close_directory(&collection, &name);
        // Some file systems have no modes. If the directory cannot be made, the write says why.
        if let Err(error) = self.env.blocking(closing).await {
            tracing::debug!(%error, %location, "cannot close a directory to other users");
        }
        Ok(())
    }

    async fn check(&self, location: &Path) -> Result<()> {
        if !self.env.paths.is_confined() {
            return Ok(());
        }
        let env = self.env.clone();
        let path = format!("{}/{location}", self.directory);
        let check = move || env.paths.check(&*env.disk, &path, PathUse::Collection);
        let checked = self.env.blocking(check).await;
        checked.map(drop).map_err(|fault| Error::Generic {
            store: "LocalFileSystem",
            source: fault.into(),
        })
    }
}

/// Returns whether an error is how file systems refuse hard links.
fn is_link_refused(error: &Error) -> bool {
    /// `EPERM`. A lack of permission is `EACCES`.
    const NOT_PERMITTED: i32 = 1;
    io_error(error).is_some_and(|cause| {
        cause.raw_os_error() == Some(NOT_PERMITTED) || cause.kind() == io::ErrorKind::Unsupported
    })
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
        self.prepare(location).await?;
        if opts.mode != PutMode::Create {
            return self.inner.put_opts(location, payload, opts).await;
        }
        if !self.lacks_links.load(Ordering::Relaxed) {
            match self
                .inner
                .put_opts(location, payload.clone(), opts.clone())
                .await
            {
                Err(error) if is_link_refused(&error) => {
                    self.lacks_links.store(true, Ordering::Relaxed)
                }
                other => return other,
            }
        }
        self.put_without_link(location, payload, opts).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        opts: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.prepare(location).await?;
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
        let first = (self.clone(), vec![prefix.cloned().unwrap_or_default()]);
        let directories = stream::try_unfold(first, |(store, mut left)| async move {
            let Some(prefix) = left.pop() else {
                return Ok::<_, Error>(None);
            };
            let listed = store.list_with_delimiter(Some(&prefix)).await?;
            if prefix.parts().count() < MAX_DEPTH {
                left.extend(listed.common_prefixes);
            }
            let objects = stream::iter(listed.objects).map(Ok::<_, Error>);
            Ok(Some((objects, (store, left))))
        });
        directories.try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let root = Arc::clone(&self.directory);
        let prefix = prefix.cloned().unwrap_or_default();
        self.check(&prefix).await?;
        let listed = self
            .env
            .blocking(move || list_directory(&root, &prefix))
            .await;
        listed.map_err(|error| Error::Generic {
            store: "LocalFileSystem",
            source: error.into(),
        })
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.check(from).await?;
        self.prepare(to).await?;
        self.inner.copy_opts(from, to, options).await
    }
}
