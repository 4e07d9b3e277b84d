//! Requests for buckets and object versions, which object store clients do not make.

use http::{Method, StatusCode};
use object_store::ClientOptions;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{
    HttpClient, HttpConnector, HttpRequest, HttpRequestBody, ReqwestConnector,
};

pub(crate) const ACCESS_KEY: &str = "ak";
pub(crate) const SECRET_KEY: &str = "holdfast-canary-s3-secret";
pub(crate) const REGION: &str = "us-east-1";

/// Runs a future on its own runtime, because the test may already be inside one.
pub(crate) fn apart<T: Send>(work: impl Future<Output = T> + Send) -> T {
    std::thread::scope(|scope| {
        let run = || {
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("a runtime")
                .block_on(work)
        };
        scope.spawn(run).join().expect("no panic")
    })
}

pub(crate) fn client() -> HttpClient {
    ReqwestConnector::default()
        .connect(&ClientOptions::new().with_allow_http(true))
        .expect("a client")
}

pub(crate) fn request(method: Method, url: &str) -> HttpRequest {
    let mut request = HttpRequest::new(HttpRequestBody::empty());
    *request.method_mut() = method;
    *request.uri_mut() = url.parse().expect("a URL");
    request
}

/// Sends a request with an S3 signature. Returns `None` if there is no response.
pub(crate) fn send(mut request: HttpRequest) -> Option<(StatusCode, String)> {
    let credential = AwsCredential {
        key_id: ACCESS_KEY.to_owned(),
        secret_key: SECRET_KEY.to_owned(),
        token: None,
    };
    AwsAuthorizer::new(&credential, "s3", REGION)
        .try_authorize(&mut request, None)
        .expect("signed");
    plain(request)
}

/// Sends a request unchanged.
pub(crate) fn plain(request: HttpRequest) -> Option<(StatusCode, String)> {
    apart(async move {
        let answer = client().execute(request).await.ok()?;
        let status = answer.status();
        let body = answer.into_body().bytes().await.ok()?;
        Some((status, String::from_utf8_lossy(&body).into_owned()))
    })
}
