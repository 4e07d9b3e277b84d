//! Sends the SDK's requests with one of our clients, so that the program has one HTTP and TLS stack.

use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, HttpConnectorSettings, SharedHttpClient,
    SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;
use aws_smithy_types::body::SdkBody;
use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use object_store::client::{HttpClient, HttpError, HttpRequestBody};
use std::time::Duration;

use crate::{READ_TIMEOUT, policy_error};

/// The maximum length of a response.
const MAX_RESPONSE_BYTES: usize = 256 << 10;

pub(super) fn adapt_client(client: &HttpClient) -> SharedHttpClient {
    let client = client.clone();
    http_client_fn(move |settings, _components| {
        SharedHttpConnector::new(SdkTransport {
            client: client.clone(),
            timeout: choose_timeout(settings),
        })
    })
}

/// The SDK gives the metadata service little time, because most machines have none.
fn choose_timeout(settings: &HttpConnectorSettings) -> Duration {
    match settings.read_timeout() {
        Some(read) => read.saturating_add(settings.connect_timeout().unwrap_or_default()),
        None => READ_TIMEOUT,
    }
}

#[derive(Debug, Clone)]
struct SdkTransport {
    client: HttpClient,
    /// The time limit of a whole exchange.
    timeout: Duration,
}

impl SdkTransport {
    async fn send_request(&self, request: HttpRequest) -> Result<HttpResponse, ConnectorError> {
        let request = request
            .try_into_http1x()
            .map_err(|error| ConnectorError::user(error.into()))?
            .map(|body| Bytes::copy_from_slice(body.bytes().unwrap_or_default()))
            .map(HttpRequestBody::from);
        let response = self.client.execute(request).await.map_err(convert_error)?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES)
            .collect()
            .await
            .map_err(ConnectorError::io)?;
        let response = http::Response::from_parts(head, SdkBody::from(body.to_bytes()));
        HttpResponse::try_from(response).map_err(|error| ConnectorError::other(error.into(), None))
    }
}

/// Lets the SDK repeat a request, unless the address policy has refused it.
fn convert_error(error: HttpError) -> ConnectorError {
    match policy_error(&error) {
        Some(fault) => ConnectorError::other(fault.into(), None),
        None => ConnectorError::io(error.into()),
    }
}

impl HttpConnector for SdkTransport {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let transport = self.clone();
        HttpConnectorFuture::new(async move {
            tokio::time::timeout(transport.timeout, transport.send_request(request))
                .await
                .map_err(|elapsed| ConnectorError::timeout(elapsed.into()))?
        })
    }
}
