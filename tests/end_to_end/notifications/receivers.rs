//! Receivers of notifications, all on loopback.

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_test_ports::free_port;
use holdfast_tests::{Process, eventually};
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use tempfile::TempDir;

/// The signing secret of all webhooks.
pub(crate) const SECRET: &str = "whsec_canarycanarycanarycanarycanaryAA";
/// The user of the SMTP servers as a part of a URL, and its password.
pub(crate) const USER: &str = "ann%40example.com";
pub(crate) const PASSWORD: &str = "canary password";

/// A request that a [`Webhook`] has received.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) id: String,
    pub(crate) is_signed: bool,
    pub(crate) body: Value,
    /// The status of the response.
    pub(crate) status: u16,
}

/// An HTTP server that checks signatures, and responds with a status of the test's choice.
pub(crate) struct Webhook {
    pub(crate) port: u16,
    status: Arc<AtomicU16>,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Webhook {
    pub(crate) fn start(status: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let hook = Self {
            port: listener.local_addr().expect("an address").port(),
            status: Arc::new(status.into()),
            requests: Arc::default(),
        };
        let status = Arc::clone(&hook.status);
        let requests = Arc::clone(&hook.requests);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let status = status.load(Ordering::SeqCst);
                let Some(request) = read_request(&stream, status) else {
                    continue;
                };
                requests.lock().push(request);
                let headers = "location: /canary-moved\r\nconnection: close";
                drop(write!(
                    stream,
                    "HTTP/1.1 {status} X\r\n{headers}\r\n\r\ncanary"
                ));
            }
        });
        hook
    }

    /// The URL, whose path is a secret.
    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}/canary", self.port)
    }

    pub(crate) fn respond_with(&self, status: u16) {
        self.status.store(status, Ordering::SeqCst);
    }

    pub(crate) fn requests(&self) -> Vec<Request> {
        self.requests.lock().clone()
    }

    /// Returns the bodies of the requests that it has accepted, except tests.
    pub(crate) fn accepted(&self) -> Vec<Value> {
        let accepted = self
            .requests()
            .into_iter()
            .filter(|request| request.status == 200);
        let bodies = accepted.map(|request| request.body);
        bodies
            .filter(|body| body["type"] != "notification.test")
            .collect()
    }
}

fn read_request(stream: &TcpStream, status: u16) -> Option<Request> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let headers: BTreeMap<String, String> = (lines.take_while(|line| !line.is_empty()))
        .filter_map(|line| {
            let (name, value) = line.split_once(": ")?;
            Some((name.to_lowercase(), value.to_owned()))
        })
        .collect();
    let header = |name: &str| headers.get(name).cloned().unwrap_or_default();
    let mut body = vec![0; header("content-length").parse().unwrap_or(0)];
    reader.read_exact(&mut body).ok()?;
    let key = STANDARD.decode(SECRET.trim_start_matches("whsec_")).ok()?;
    let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
    let prefix = format!("{}.{}.", header("webhook-id"), header("webhook-timestamp"));
    let tag = hmac::sign(&key, &[prefix.as_bytes(), &body].concat());
    Some(Request {
        id: header("webhook-id"),
        is_signed: header("webhook-signature") == format!("v1,{}", STANDARD.encode(tag)),
        body: serde_json::from_slice(&body).unwrap_or_default(),
        status,
    })
}

/// The servers of `servers.py`. Their certificate is valid only for `localhost`.
pub(crate) struct TlsServers {
    pub(crate) plain: u16,
    pub(crate) starttls: u16,
    pub(crate) implicit: u16,
    pub(crate) https: u16,
    /// Their authority, in PEM.
    pub(crate) authority: String,
    process: Process,
    _directory: TempDir,
}

impl TlsServers {
    pub(crate) async fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let [ca_key, key] = [(); 2].map(|()| KeyPair::generate().expect("a key"));
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.distinguished_name
            .push(DnType::CommonName, "test authority");
        let ca = CertifiedIssuer::self_signed(ca, ca_key).expect("an authority");
        let server = CertificateParams::new(["localhost".to_owned()]).expect("a name");
        let certificate = server.signed_by(&key, &ca).expect("a certificate");

        let ports = [(); 4].map(|()| free_port());
        let mut arguments = vec![
            write_file(&directory, "servers.py", include_str!("servers.py")),
            write_file(&directory, "server.crt", &certificate.pem()),
            write_file(&directory, "server.key", &key.serialize_pem()),
        ];
        arguments.extend(ports.map(|port| port.to_string()));
        let python = Path::new("/usr/bin/python3");
        let mut process = Process::start_binary(python, "servers", directory.path(), arguments);
        eventually("the mail servers are ready", || {
            assert!(process.is_running(), "{}", process.log());
            let is_ready = process.log().lines().any(|line| line == "ready");
            std::future::ready(is_ready.then_some(()))
        })
        .await;
        let [plain, starttls, implicit, https] = ports;
        Self {
            plain,
            starttls,
            implicit,
            https,
            authority: ca.pem(),
            process,
            _directory: directory,
        }
    }

    /// Returns the mails that the SMTP servers have accepted.
    pub(crate) fn mails(&self) -> Vec<Value> {
        let log = self.process.log();
        let mails = log.lines().filter(|line| line.starts_with('{'));
        mails
            .filter_map(|line| serde_json::from_str(line).ok())
            .collect()
    }
}

/// An Alertmanager without clustering, which forwards nothing.
pub(crate) struct Alertmanager {
    pub(crate) url: String,
    pub(crate) process: Process,
    _directory: TempDir,
}

impl Alertmanager {
    pub(crate) async fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let config = "route: { receiver: nobody }\nreceivers: [{ name: nobody }]\n";
        let address = format!("127.0.0.1:{}", free_port());
        let arguments = vec![
            format!(
                "--config.file={}",
                write_file(&directory, "config.yml", config)
            ),
            format!("--storage.path={}", directory.path().display()),
            format!("--web.listen-address={address}"),
            "--cluster.listen-address=".to_owned(),
        ];
        let binary = Path::new("/usr/bin/prometheus-alertmanager");
        let server = Self {
            url: format!("http://{address}"),
            process: Process::start_binary(binary, "alertmanager", directory.path(), arguments),
            _directory: directory,
        };
        server.until_active(0).await;
        server
    }

    /// Waits until it has this many active alerts, and returns them.
    pub(crate) async fn until_active(&self, count: usize) -> Vec<Value> {
        eventually(&format!("Alertmanager has {count} alerts"), || async {
            let query = ["alert", "query", "--output=json", "--alertmanager.url"];
            let output = Command::new("amtool").args(query).arg(&self.url).output();
            let alerts: Vec<Value> =
                serde_json::from_slice(&output.expect("amtool").stdout).ok()?;
            (alerts.len() == count).then_some(alerts)
        })
        .await
    }
}

/// Writes a file, and returns its path.
pub(crate) fn write_file(directory: &impl AsRef<Path>, name: &str, text: &str) -> String {
    let path = directory.as_ref().join(name);
    std::fs::write(&path, text).expect("written");
    path.display().to_string()
}
