//! An Azure client that deletes objects one at a time. The stock client only deletes in batches,
//! which some proxies and services do not support, and whose errors hide the service's error code.

use async_trait::async_trait;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use http::{Method, Uri};
use object_store::azure::{AzureAuthorizer, MicrosoftAzure};
use object_store::client::{HttpClient, HttpRequest, HttpRequestBody};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::fmt::{self, Display};
use std::sync::Arc;
use url::Url;

use crate::error_response;

const STORE: &str = "MicrosoftAzure";
/// The number of concurrent deletes per stream.
const DELETES_AT_ONCE: usize = 8;

/// The store for one container.
#[derive(Debug, Clone)]
pub(super) struct AzureStore {
    inner: Arc<MicrosoftAzure>,
    http: HttpClient,
    account: String,
    container: Url,
}

impl AzureStore {
    /// Wraps a client. `container` is the container's URL.
    pub(super) fn new(
        inner: MicrosoftAzure,
        http: HttpClient,
        account: &str,
        container: Url,
    ) -> Self {
        Self {
            inner: Arc::new(inner),
            http,
            account: account.to_owned(),
            container,
        }
    }

    fn address(&self, at: &Path) -> Option<Uri> {
        let mut address = self.container.clone();
        address.path_segments_mut().ok()?.extend(at.parts());
        address.as_str().parse().ok()
    }

    async fn delete(&self, at: &Path) -> Result<()> {
        let failed = |source: Box<dyn std::error::Error + Send + Sync>| Error::Generic {
            store: STORE,
            source,
        };
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.method_mut() = Method::DELETE;
        *request.uri_mut() = self
            .address(at)
            .ok_or_else(|| failed("cannot build the object's URL".into()))?;
        let credential = self.inner.credentials().get_credential().await?;
        AzureAuthorizer::new(&credential, &self.account).try_authorize(&mut request)?;
        let response = self.http.execute(request).await;
        let response = response.map_err(|error| failed(error.into()))?;
        let status = response.status();
        if status.is_success() {
            return Ok(());
        }
        let body = response.into_body().bytes().await;
        let body = body.map_err(|error| failed(error.into()))?;
        Err(error_response::error(STORE, at.as_ref(), status, &body))
    }
}

impl Display for AzureStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for AzureStore {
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
        locations
            .map_ok(move |at| {
                let store = store.clone();
                async move { store.delete(&at).await.map(|()| at) }
            })
            .try_buffered(DELETES_AT_ONCE)
            .boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.inner.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.inner.copy_opts(from, to, options).await
    }
}
