//! SeaweedFS: S3 over plain HTTP and TLS, object lock, roles.

use holdfast_test_ports::free_port;
use http::{HeaderValue, Method};
use std::fs;
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::child::{Server, installed};
use crate::encoded;
use crate::signed::{ACCESS_KEY, REGION, SECRET_KEY, request, send};

/// The options for starting a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SeaweedOptions {
    /// Whether the server ignores signatures and allows everything.
    pub anonymous: bool,
}

/// The role that a server defines.
const ROLE: &str = "arn:aws:iam::role/backup";

/// The user's second access key. It has the same secret as the first.
const SECOND_ACCESS_KEY: &str = "ak2";

/// A running server.
#[derive(Debug)]
pub struct Seaweed {
    server: Server,
    options: SeaweedOptions,
    s3: u16,
    https: u16,
    ports: [u16; 3],
    certificate: String,
    buckets: AtomicU32,
}

impl Seaweed {
    /// Returns this test binary's server, and starts it on first use.
    #[must_use]
    pub fn shared() -> &'static Self {
        static SHARED: OnceLock<Seaweed> = OnceLock::new();
        SHARED.get_or_init(|| Self::start(SeaweedOptions::default()))
    }

    /// Starts a server.
    ///
    /// # Panics
    /// If it does not respond. The message includes its log.
    #[must_use]
    pub fn start(options: SeaweedOptions) -> Self {
        let server = Server::place("holdfast-weed-");
        let names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        let made = rcgen::generate_simple_self_signed(names).expect("a certificate");
        let certificate = made.cert.pem();
        let write = |name: &str, content: &str| {
            fs::write(server.directory().join(name), content).expect("a file");
        };
        write("cert.pem", &certificate);
        write("key.pem", &made.signing_key.serialize_pem());
        write("s3.json", &identities());
        write("iam.json", IAM);
        fs::create_dir(server.directory().join("data")).expect("a directory");
        let [s3, https, master, volume, filer] = [(); 5].map(|()| free_port());
        let weed = Self {
            server,
            options,
            s3,
            https,
            ports: [master, volume, filer],
            certificate,
            buckets: AtomicU32::new(0),
        };
        weed.launch();
        weed
    }

    fn launch(&self) {
        let [master, volume, filer] = self.ports;
        let mut command = Command::new(installed("seaweed/bin/weed"));
        command.args(["-logtostderr=true", "server", "-ip=127.0.0.1"]);
        command.args(["-ip.bind=127.0.0.1", "-dir=data", "-filer", "-s3"]);
        // Each bucket takes seven volumes, and a bucket without a volume refuses all writes.
        command.args(["-master.volumeSizeLimitMB=64", "-volume.max=512"]);
        command.args(["-s3.port.iceberg=0", "-s3.port.lance=0"]);
        command.arg(format!("-master.port={master}"));
        command.arg(format!("-volume.port={volume}"));
        command.arg(format!("-filer.port={filer}"));
        command.arg(format!("-s3.port={}", self.s3));
        if !self.options.anonymous {
            command.args(["-s3.config=s3.json", "-s3.iam.config=iam.json"]);
            command.arg(format!("-s3.port.https={}", self.https));
            command.args(["-s3.cert.file=cert.pem", "-s3.key.file=key.pem"]);
        }
        self.server.launch(&mut command);
        self.server.wait(self.s3, || self.takes_objects());
    }

    /// Returns whether the server accepts objects. An open port does not imply that it has storage
    /// yet.
    fn takes_objects(&self) -> bool {
        let put = |path: &str| {
            let sent = send(request(Method::PUT, &format!("{}/{path}", self.endpoint())));
            sent.is_some_and(|(status, _)| status.is_success())
        };
        let bucket = put("ready");
        (bucket || put("ready/x")) && put("ready/x")
    }

    /// Kills the server, like `kill -9`. Acknowledged writes are on its disk.
    pub fn kill(&self) {
        self.server.kill();
    }

    /// Restarts the server on the same ports, with its existing data.
    ///
    /// # Panics
    /// If it does not respond. The message includes its log.
    pub fn restart(&self) {
        self.kill();
        self.launch();
    }

    /// Returns the port for plain HTTP.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.s3
    }

    /// Returns the plain HTTP endpoint.
    #[must_use]
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.s3)
    }

    /// Returns the TLS endpoint.
    #[must_use]
    pub fn secure_endpoint(&self) -> String {
        format!("https://localhost:{}", self.https)
    }

    /// Returns the PEM certificate to trust for TLS.
    #[must_use]
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Returns the secret of the only user, for checks that it has not leaked.
    #[must_use]
    pub fn secret(&self) -> &'static str {
        SECRET_KEY
    }

    /// Returns the user's two access keys. The URIs of collections have the first.
    #[must_use]
    pub fn access_keys(&self) -> [&'static str; 2] {
        [ACCESS_KEY, SECOND_ACCESS_KEY]
    }

    /// Returns the role that the user may assume.
    #[must_use]
    pub fn role(&self) -> &'static str {
        ROLE
    }

    /// Creates a bucket and returns its name.
    ///
    /// # Panics
    /// If the server refuses.
    #[must_use]
    pub fn bucket(&self) -> String {
        self.make_bucket(false)
    }

    /// Creates a bucket with object lock and no default retention, and returns its name.
    ///
    /// # Panics
    /// If the server refuses.
    #[must_use]
    pub fn locked_bucket(&self) -> String {
        self.make_bucket(true)
    }

    fn make_bucket(&self, locked: bool) -> String {
        let number = self.buckets.fetch_add(1, Ordering::Relaxed);
        let name = format!("bucket-{}-{number}", std::process::id());
        let mut making = request(Method::PUT, &format!("{}/{name}", self.endpoint()));
        if locked {
            making.headers_mut().insert(
                "x-amz-bucket-object-lock-enabled",
                HeaderValue::from_static("true"),
            );
        }
        let answer = send(making).expect("an answer");
        assert!(answer.0.is_success(), "bucket {name}: {answer:?}");
        name
    }

    /// Sets the default retention for all objects of a bucket.
    ///
    /// # Panics
    /// If the server refuses.
    pub fn retain(&self, bucket: &str, mode: &str, days: u32) {
        let body = format!(
            "<ObjectLockConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><ObjectLockEnabled>Enabled</ObjectLockEnabled>\
             <Rule><DefaultRetention><Mode>{mode}</Mode><Days>{days}</Days></DefaultRetention></Rule></ObjectLockConfiguration>"
        );
        let mut setting = request(
            Method::PUT,
            &format!("{}/{bucket}?object-lock=", self.endpoint()),
        );
        *setting.body_mut() = body.into();
        let answer = send(setting).expect("an answer");
        assert!(answer.0.is_success(), "{answer:?}");
    }

    /// Returns the retention that the server has stored for an object.
    ///
    /// # Panics
    /// If the server does not respond.
    #[must_use]
    pub fn retention(&self, bucket: &str, key: &str) -> String {
        let url = format!("{}/{bucket}/{key}?retention=", self.endpoint());
        send(request(Method::GET, &url)).expect("an answer").1
    }

    /// Lists all versions of a bucket's objects.
    ///
    /// # Panics
    /// If the server does not respond.
    #[must_use]
    pub fn versions(&self, bucket: &str) -> Vec<(String, String)> {
        let field = |text: &str, name: &str| {
            let from = text.split_once(&format!("<{name}>"))?.1;
            Some(from.split_once(&format!("</{name}>"))?.0.to_owned())
        };
        let mut versions = Vec::new();
        let mut after = String::new();
        loop {
            let url = format!("{}/{bucket}?{after}versions=", self.endpoint());
            let (_, page) = send(request(Method::GET, &url)).expect("an answer");
            let listed = page.split("<Version>").skip(1);
            versions
                .extend(listed.filter_map(|one| field(one, "Key").zip(field(one, "VersionId"))));
            // A page has at most 1,000.
            if field(&page, "IsTruncated").as_deref() != Some("true") {
                return versions;
            }
            let [key, version] = ["NextKeyMarker", "NextVersionIdMarker"]
                .map(|name| encoded(&field(&page, name).expect("a marker")));
            after = format!("key-marker={key}&version-id-marker={version}&");
        }
    }

    /// Returns whether a version of an object can be removed permanently.
    ///
    /// # Panics
    /// If the server does not respond.
    #[must_use]
    pub fn lets_go(&self, bucket: &str, key: &str, version: &str) -> bool {
        let url = format!(
            "{}/{bucket}/{key}?versionId={}",
            self.endpoint(),
            encoded(version)
        );
        let (status, _) = send(request(Method::DELETE, &url)).expect("an answer");
        status.is_success()
    }

    /// Removes an object, or replaces its content.
    ///
    /// # Panics
    /// If the server refuses.
    pub fn damage(&self, bucket: &str, key: &str, content: Option<&str>) {
        let method = if content.is_some() {
            Method::PUT
        } else {
            Method::DELETE
        };
        let mut change = request(method, &format!("{}/{bucket}/{key}", self.endpoint()));
        *change.body_mut() = content.unwrap_or_default().to_owned().into();
        let answer = send(change).expect("an answer");
        assert!(answer.0.is_success(), "{answer:?}");
    }

    /// Returns the URI of a collection in a bucket, with the user's keys. `more` contains
    /// additional parameters.
    #[must_use]
    pub fn uri(&self, bucket: &str, more: &str) -> String {
        self.uri_at(&self.endpoint(), bucket, more)
    }

    /// Returns the URI of a collection in a bucket, through another endpoint.
    #[must_use]
    pub fn uri_at(&self, endpoint: &str, bucket: &str, more: &str) -> String {
        let parameters = format!(
            "AWS_ENDPOINT={}&AWS_ACCESS_KEY_ID={ACCESS_KEY}&AWS_SECRET_ACCESS_KEY={}&AWS_REGION={REGION}",
            encoded(endpoint),
            encoded(SECRET_KEY)
        );
        if more.is_empty() {
            format!("s3://{bucket}/a/collection?{parameters}")
        } else {
            format!("s3://{bucket}/a/collection?{parameters}&{more}")
        }
    }
}

fn identities() -> String {
    format!(
        r#"{{"identities":[{{"name":"admin","credentials":[{{"accessKey":"{ACCESS_KEY}","secretKey":"{SECRET_KEY}"}},
        {{"accessKey":"{SECOND_ACCESS_KEY}","secretKey":"{SECRET_KEY}"}}],
        "actions":["Admin","Read","Write","List","Tagging"]}}]}}"#
    )
}

const IAM: &str = r#"{
 "sts": {"tokenDuration": "1h", "maxSessionLength": "12h", "issuer": "seaweedfs-sts",
         "signingKey": "aG9sZGZhc3QgdGVzdHMgc2lnbiB3aXRoIHRoaXMga2V5IQ=="},
 "policy": {"defaultEffect": "Deny", "storeType": "memory"},
 "policies": [{"name": "RW", "document": {"Version": "2012-10-17", "Statement": [
   {"Effect": "Allow", "Action": ["s3:*"], "Resource": ["*"]},
   {"Effect": "Allow", "Action": ["sts:*"], "Resource": ["*"]}]}}],
 "roles": [{"roleName": "backup", "roleArn": "arn:aws:iam::role/backup",
   "trustPolicy": {"Version": "2012-10-17", "Statement": [
     {"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": ["sts:AssumeRole"]}]},
   "attachedPolicies": ["RW"]}]
}"#;
