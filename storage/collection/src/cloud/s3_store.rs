//! An S3 client that deletes one object by a plain request, and several in bulk. Some services and
//! proxies lack bulk deletes, whose errors also say less. It also finds a checksum that the service
//! supports, and does without the condition of a write where the writer allows that.

use async_trait::async_trait;
use futures::stream::{self, BoxStream, StreamExt};
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetRange, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult,
    Result,
};
use std::fmt::{self, Display};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use crate::error_response::{ErrorResponse, ResponseClass};
use crate::store::OptionalCondition;

/// The number of objects that one request may delete.
const MAX_BULK: usize = 1000;

#[derive(Debug, Clone)]
pub(super) struct S3Store {
    inner: AmazonS3,
    /// Makes the clients that few jobs need. It has no checksum.
    builder: AmazonS3Builder,
    /// The checksum that is tried first.
    checksum: Option<Checksum>,
    /// The checksums that are tried in turn while the service rejects a write.
    other_checksums: Vec<Option<Checksum>>,
    /// The client whose checksum the service has accepted.
    writer: Arc<OnceLock<AmazonS3>>,
    /// Whether the service has accepted a write only without its condition.
    refuses_conditions: Arc<AtomicBool>,
}

impl S3Store {
    pub(super) fn build(
        builder: AmazonS3Builder,
        checksum: Option<Checksum>,
        other_checksums: Vec<Option<Checksum>>,
    ) -> Result<Self> {
        Ok(Self {
            inner: add_checksum(&builder, checksum)
                .with_disable_bulk_delete(true)
                .build()?,
            builder,
            checksum,
            other_checksums,
            writer: Arc::default(),
            refuses_conditions: Arc::default(),
        })
    }

    async fn put_as_asked(
        &self,
        location: &Path,
        payload: PutPayload,
        opts: PutOptions,
    ) -> Result<PutResult> {
        match self.writer.get() {
            Some(writer) => writer.put_opts(location, payload, opts).await,
            None => self.put_with_any_checksum(location, payload, opts).await,
        }
    }

    /// Writes an object if its name is unused. Two writers at the same moment can both succeed.
    async fn put_after_lookup(
        &self,
        location: &Path,
        payload: PutPayload,
        mut opts: PutOptions,
    ) -> Result<PutResult> {
        match self.head(location).await {
            Err(Error::NotFound { .. }) => {}
            Err(error) => return Err(error),
            Ok(_) => {
                return Err(Error::AlreadyExists {
                    path: location.to_string(),
                    source: "the name is in use".into(),
                });
            }
        }
        opts.mode = PutMode::Overwrite;
        let written = self.put_as_asked(location, payload, opts).await?;
        self.refuses_conditions.store(true, Ordering::Relaxed);
        Ok(written)
    }

    /// Writes with each checksum in turn. Services word their refusals differently, so only a write
    /// that succeeds shows that the checksum was the cause. A rejected write has stored nothing.
    async fn put_with_any_checksum(
        &self,
        location: &Path,
        payload: PutPayload,
        opts: PutOptions,
    ) -> Result<PutResult> {
        let mut writer = self.inner.clone();
        let mut other_checksums = self.other_checksums.iter();
        loop {
            let outcome = writer
                .put_opts(location, payload.clone(), opts.clone())
                .await;
            if outcome.is_ok() {
                self.writer.get_or_init(|| writer);
                return outcome;
            }
            match other_checksums.next() {
                Some(checksum) if outcome.as_ref().is_err_and(is_rejection) => {
                    writer = add_checksum(&self.builder, *checksum).build()?;
                }
                _ => return outcome,
            }
        }
    }
}

fn add_checksum(builder: &AmazonS3Builder, checksum: Option<Checksum>) -> AmazonS3Builder {
    match checksum {
        Some(checksum) => builder.clone().with_checksum_algorithm(checksum),
        None => builder.clone(),
    }
}

/// Returns whether the service refuses the form of a request.
fn is_rejection(error: &Error) -> bool {
    let class = ErrorResponse::of(error).and_then(|response| response.meaning());
    matches!(
        class,
        Some(ResponseClass::Rejected | ResponseClass::NotOffered)
    )
}

fn is_not_offered(error: &Error) -> bool {
    let class = ErrorResponse::of(error).and_then(|response| response.meaning());
    class == Some(ResponseClass::NotOffered)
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
        if opts.extensions.get::<OptionalCondition>().is_none() {
            return self.put_as_asked(location, payload, opts).await;
        }
        if !self.refuses_conditions.load(Ordering::Relaxed) {
            let outcome = self
                .put_as_asked(location, payload.clone(), opts.clone())
                .await;
            if !outcome.as_ref().is_err_and(is_not_offered) {
                return outcome;
            }
        }
        self.put_after_lookup(location, payload, opts).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        opts: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.inner.put_multipart_opts(location, opts).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let is_head = options.head;
        let outcome = self.inner.get_opts(location, options).await;
        if !is_head || !outcome.as_ref().is_err_and(is_rejection) {
            return outcome;
        }
        // The answer to HEAD has no error code, and its status may only mean an expired session.
        let first_byte = GetOptions {
            range: Some(GetRange::Bounded(0..1)),
            ..GetOptions::default()
        };
        self.inner.get_opts(location, first_byte).await
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let delete = move |batch: Vec<Result<Path>>| {
            let client = match batch.len() {
                1 => Ok(store.inner.clone()),
                _ => add_checksum(&store.builder, store.checksum).build(),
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
