//! A stand-in for the services that hand out credentials, and a process that knows no others.

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::sync::Arc;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::task::AbortHandle;

/// The variable that gives a child process its URI.
const CHILD_URI: &str = "HOLDFAST_TEST_CHILD_URI";
/// The secret of all credentials that are handed out.
const SECRET: &str = "holdfast-canary-session";
const EXPIRY: &str = "2100-01-01T00:00:00Z";

/// A request that a [`MockCloud`] has received.
#[derive(Debug, Clone)]
pub struct CloudRequest {
    /// The path and the query.
    pub target: String,
    /// The header `Authorization`.
    pub authorization: String,
    /// The body.
    pub body: String,
}

/// Plays the token and metadata services of AWS and Google, an empty bucket and a key service. The
/// name of each access key or token says where it came from. The key `EXPIRED` is refused.
#[derive(Debug)]
pub struct MockCloud {
    /// Its URL.
    pub endpoint: String,
    home: TempDir,
    requests: Arc<Mutex<Vec<CloudRequest>>>,
    accepting: AbortHandle,
}

impl MockCloud {
    /// Starts accepting connections.
    ///
    /// # Panics
    /// If there is no free port.
    pub async fn start() -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a port");
        let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
        let requests = Arc::<Mutex<Vec<CloudRequest>>>::default();
        let log = Arc::clone(&requests);
        let accepting = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let log = Arc::clone(&log);
                let service = service_fn(move |request| serve(Arc::clone(&log), request));
                let builder = hyper::server::conn::http1::Builder::new();
                tokio::spawn(builder.serve_connection(TokioIo::new(client), service));
            }
        });
        Self {
            endpoint,
            home: TempDir::new().expect("a directory"),
            requests,
            accepting: accepting.abort_handle(),
        }
    }

    /// Writes a file below the child's home directory, and returns its path.
    ///
    /// # Panics
    /// If it cannot be written.
    pub fn write_file(&self, name: &str, text: &str) -> String {
        let path = self.home.path().join(name);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        std::fs::write(&path, text).expect("a file");
        path.to_string_lossy().into_owned()
    }

    /// Returns the requests since the last call.
    pub fn take_requests(&self) -> Vec<CloudRequest> {
        std::mem::take(&mut self.requests.lock())
    }

    /// Returns the URI that [`MockCloud::run_child`] gave this process, if it is such a child.
    #[must_use]
    pub fn find_child_uri() -> Option<String> {
        std::env::var(CHILD_URI).ok()
    }

    /// Runs a test of this program in a process with its own environment, because credentials come
    /// from there. Every endpoint leads here, unless `variables` replace it. Returns the output.
    ///
    /// # Panics
    /// If the test fails, prints a secret, or asks for another host.
    pub async fn run_child(&self, test: &str, uri: &str, variables: &[(&str, &str)]) -> String {
        let host = self.endpoint.trim_start_matches("http://");
        let output = Command::new(std::env::current_exe().expect("a path"))
            .args([test, "--nocapture"])
            .env_clear()
            .env("HOME", self.home.path())
            .envs([
                (CHILD_URI, uri),
                ("PATH", "/usr/bin:/bin"),
                // A request that ignored its variable would end here instead of leaving the test.
                ("ALL_PROXY", &self.endpoint),
                ("NO_PROXY", "127.0.0.1,localhost"),
                ("AWS_ENDPOINT_URL", &self.endpoint),
                ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &self.endpoint),
                ("GCE_METADATA_HOST", host),
                ("GCE_METADATA_IP", host),
            ])
            .envs(variables.iter().copied())
            .output()
            .await
            .expect("the test starts");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{text}");
        assert!(text.contains("1 passed"), "{text}");
        assert!(!text.contains(SECRET), "{text}");
        for request in self.requests.lock().iter() {
            assert!(request.target.starts_with('/'), "{request:?}");
        }
        text
    }
}

impl Drop for MockCloud {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn serve(
    log: Arc<Mutex<Vec<CloudRequest>>>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap_or_default().to_bytes();
    let authorization = head.headers.get("authorization");
    let authorization = authorization.and_then(|value| value.to_str().ok());
    let request = CloudRequest {
        target: head.uri.to_string(),
        authorization: authorization.unwrap_or_default().to_owned(),
        body: String::from_utf8_lossy(&body).into_owned(),
    };
    let (status, body) = answer(&request);
    log.lock().push(request);
    let response = Response::builder()
        .status(status)
        .header("x-aws-ec2-metadata-token-ttl-seconds", "21600")
        .body(Full::from(body));
    Ok(response.expect("a response"))
}

fn answer(request: &CloudRequest) -> (StatusCode, String) {
    let path = request.target.split('?').next().unwrap_or_default();
    if request.authorization.contains("Credential=EXPIRED/") {
        return (
            StatusCode::BAD_REQUEST,
            describe_error("ExpiredToken", "too late"),
        );
    }
    let body = match path {
        "/latest/api/token" => "token".to_owned(),
        "/latest/meta-data/iam/security-credentials/" => "machine".to_owned(),
        "/latest/meta-data/iam/security-credentials/machine" => describe_keys("INSTANCE"),
        "/container" => describe_keys("CONTAINER"),
        "/federation/credentials" => format!(
            r#"{{"roleCredentials":{{"accessKeyId":"SSO","secretAccessKey":"{SECRET}","sessionToken":"t","expiration":4102444800000}}}}"#
        ),
        "/google/token" => r#"{"access_token":"EXCHANGED","issued_token_type":"urn:ietf:params:oauth:token-type:access_token","token_type":"Bearer","expires_in":3600}"#.to_owned(),
        _ if path.ends_with(":generateAccessToken") => {
            format!(r#"{{"accessToken":"IMPERSONATED","expireTime":"{EXPIRY}"}}"#)
        }
        _ if request.body.contains("Action=AssumeRole") => return assume_role(&request.body),
        _ if request.body.contains("Plaintext") => r#"{"CiphertextBlob":"d3JhcA=="}"#.to_owned(),
        _ if request.target.contains("list-type=2") => "<ListBucketResult/>".to_owned(),
        _ => return (StatusCode::NOT_FOUND, String::new()),
    };
    (StatusCode::OK, body)
}

fn describe_error(code: &str, message: &str) -> String {
    format!(
        "<ErrorResponse><Error><Code>{code}</Code><Message>{message}</Message></Error></ErrorResponse>"
    )
}

fn describe_keys(name: &str) -> String {
    format!(
        r#"{{"Code":"Success","AccessKeyId":"{name}","SecretAccessKey":"{SECRET}","Token":"t","Expiration":"{EXPIRY}"}}"#
    )
}

/// Grants a role, and names the access key after it. The roles `denied` and `garbled` fail.
fn assume_role(form: &str) -> (StatusCode, String) {
    let field = |name: &str| {
        let mut fields = url::form_urlencoded::parse(form.as_bytes());
        let (_, value) = fields.find(|(key, _)| key == name).expect(name);
        value.into_owned()
    };
    let action = field("Action");
    let role = field("RoleArn");
    let expiry = match role.as_str() {
        "denied" => {
            return (
                StatusCode::FORBIDDEN,
                describe_error("AccessDenied", "not you"),
            );
        }
        "garbled" => "soon",
        _ => EXPIRY,
    };
    let body = format!(
        "<{action}Response><{action}Result><Credentials><AccessKeyId>ROLE-{role}</AccessKeyId>\
         <SecretAccessKey>{SECRET}</SecretAccessKey><SessionToken>t</SessionToken>\
         <Expiration>{expiry}</Expiration></Credentials></{action}Result></{action}Response>"
    );
    (StatusCode::OK, body)
}
