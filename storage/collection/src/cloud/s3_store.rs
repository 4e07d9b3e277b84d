//! An S3 client that deletes one object by a plain request, and several in bulk. Some services and
//! proxies lack bulk deletes, whose errors also say less.

use async_trait::async_trait;
use futures::stream::{self, BoxStream, StreamExt};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::fmt::{self, Display};

/// The number of objects that one request may delete.
const MAX_BULK: usize = 1000;

#[derive(Debug, Clone)]
pub(super) struct S3Store {
    inner: AmazonS3,
    /// Makes a client for bulk deletes, which few jobs need.
    bulk: AmazonS3Builder,
}

impl S3Store {
    pub(super) fn build(builder: AmazonS3Builder) -> Result<Self> {
        Ok(Self {
            inner: builder.clone().with_disable_bulk_delete(true).build()?,
            bulk: builder,
        })
    }
}

impl Display for S3Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for S3Store {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        opts: PutOptions,
    ) -> Result<PutResult> {
        self.inner.put_opts(location, payload, opts).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        opts: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.inner.put_multipart_opts(location, opts).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.inner.get_opts(location, options).await
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let delete = move |batch: Vec<Result<Path>>| {
            let client = match batch.len() {
                1 => Ok(store.inner.clone()),
                _ => store.bulk.clone().build(),
            };
            match client {
                Ok(client) => client.delete_stream(stream::iter(batch).boxed()),
                Err(error) => stream::iter([Err(error)]).boxed(),
            }
        };
        locations.chunks(MAX_BULK).flat_map(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.inner.list(prefix)
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.inner.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.inner.copy_opts(from, to, options).await
    }
}
