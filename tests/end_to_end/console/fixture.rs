//! A cluster of one process with its console, and a client that behaves like a browser without
//! script.

use holdfast_env::Env;
use holdfast_test_ports::free_port;
use holdfast_tests::{Accounts, Output, Process, eventually, type_line};
use reqwest::header::{HeaderMap, SET_COOKIE};
use reqwest::{Certificate, Client, Method, RequestBuilder, redirect};
use std::collections::BTreeMap;
use tempfile::TempDir;

pub(crate) const PASSWORD: &str = "canary-password-71d0";

/// Returns a cadence on these days of the month that is half a year away. It is due in no test.
pub(crate) fn distant_cadence(days: &str) -> String {
    let month: u32 = (Env::system().clock.now().format("%m").parse()).expect("a month");
    format!("0 0 {days} {} *", (month + 5) % 12 + 1)
}

/// One process with a console, and an `mvcc` source `bank` with a database `bank`.
pub(crate) struct Node {
    pub(crate) process: Process,
    /// The console's `host:port`.
    pub(crate) console: String,
    /// The address of the source's member.
    pub(crate) member: String,
    /// The coordinator's address.
    pub(crate) listen: String,
    directory: TempDir,
}

impl Node {
    /// Starts a cluster that requires no authentication.
    pub(crate) async fn open() -> Self {
        let node = Self::start(&[], true).await;
        Accounts::create(std::slice::from_ref(&node.member), "bank", 20, 32).await;
        node
    }

    /// Starts a cluster that requires authentication. Its source has no database.
    pub(crate) async fn secure() -> Self {
        Self::start(&["--secure"], true).await
    }

    /// Starts a cluster that requires authentication, and has no source.
    pub(crate) async fn empty() -> Self {
        Self::start(&["--secure"], false).await
    }

    async fn start(options: &[&str], has_bank: bool) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let setup = format!(
            "holdfast init --key-file cluster.key && echo {PASSWORD} >password &&
             holdfast cert show-ca --key-file cluster.key >ca.crt"
        );
        assert_eq!(type_line(directory.path(), &setup).code, 0);
        let [listen, console, member] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
        let root = directory.path().display();
        let bank = if has_bank {
            format!("--mvcc bank={root}/bank@{member}")
        } else {
            String::new()
        };
        let arguments = format!(
            "start --single --data-dir {root}/data --key-file {root}/cluster.key --listen {listen} \
             --http-addr {console} {bank} --external-io-allow-dir {root}"
        );
        let arguments = arguments.split_whitespace().chain(options.iter().copied());
        let process = Process::start(
            "node",
            directory.path(),
            arguments.map(Into::into).collect(),
        );
        let node = Self {
            process,
            console,
            member,
            listen,
            directory,
        };
        node.await_starts(1).await;
        node
    }

    /// Waits until the process has reported its start this often.
    pub(crate) async fn await_starts(&self, count: usize) {
        let line = format!("the console is at http://{}/", self.console);
        eventually("the console is ready", || async {
            (self.process.log().matches(&line).count() == count).then_some(())
        })
        .await;
    }

    /// Runs a command as the holder of the cluster key, and returns its output.
    pub(crate) fn holdfast(&self, arguments: &str) -> String {
        let output = self.try_holdfast(arguments);
        assert_eq!(output.code, 0, "{arguments}: {output:?}");
        output.stdout.trim().to_owned()
    }

    /// Like [`Self::holdfast`], but the command may fail.
    pub(crate) fn try_holdfast(&self, arguments: &str) -> Output {
        let line = format!(
            "export HOLDFAST_COORDINATOR={} HOLDFAST_KEY_FILE=cluster.key; holdfast {arguments}",
            self.listen
        );
        type_line(self.directory.path(), &line)
    }

    /// Runs a statement, and returns its output.
    pub(crate) fn sql(&self, statement: &str) -> String {
        let output = self.try_sql(statement);
        assert_eq!(output.code, 0, "{statement}: {output:?}");
        output.stdout.trim().to_owned()
    }

    /// Like [`Self::sql`], but the statement may fail.
    pub(crate) fn try_sql(&self, statement: &str) -> Output {
        std::fs::write(self.directory.path().join("statement"), statement).expect("a file");
        self.try_holdfast("sql \"$(cat statement)\"")
    }

    pub(crate) fn add_user(&self, name: &str, role: &str) {
        // The start of a secure cluster creates `admin`.
        let add = format!("user add {name} --password-file password");
        if self.try_holdfast(&add).code != 0 {
            self.holdfast(&format!("user password {name} --password-file password"));
        }
        self.holdfast(&format!("role grant {role} {name}"));
    }

    /// Returns the URI of a collection in the test's directory.
    pub(crate) fn collection(&self, name: &str) -> String {
        format!("file://{}/{name}", self.directory.path().display())
    }

    /// Returns a new visitor, who uses `http` or `https`.
    pub(crate) fn visitor(&self, scheme: &str) -> Visitor {
        let authority = std::fs::read(self.directory.path().join("ca.crt")).expect("a file");
        let client = Client::builder()
            .no_proxy()
            .redirect(redirect::Policy::none())
            .pool_max_idle_per_host(0)
            .tls_certs_only([Certificate::from_pem(&authority).expect("a certificate")]);
        Visitor {
            client: client.build().expect("a client"),
            base: format!("{scheme}://{}", self.console),
            cookies: BTreeMap::new(),
        }
    }

    /// Returns a visitor who has logged in.
    pub(crate) async fn log_in(&self, user: &str) -> Visitor {
        let mut visitor = self.visitor("https");
        let page = visitor
            .post("/login", &[("user", user), ("password", PASSWORD)])
            .await;
        assert_eq!(page.status, 303, "{page:?}");
        visitor
    }
}

#[derive(Clone)]
pub(crate) struct Visitor {
    client: Client,
    base: String,
    pub(crate) cookies: BTreeMap<String, String>,
}

impl Visitor {
    pub(crate) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let cookies = self
            .cookies
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        let request = self.client.request(method, format!("{}{path}", self.base));
        request.header("cookie", cookies.collect::<Vec<_>>().join("; "))
    }

    /// Builds a `POST` with exactly these fields.
    pub(crate) fn form(&self, path: &str, fields: &[(&str, &str)]) -> RequestBuilder {
        let mut body = url::form_urlencoded::Serializer::new(String::new());
        let body = body.extend_pairs(fields).finish();
        self.request(Method::POST, path).body(body)
    }

    pub(crate) async fn send(&mut self, request: RequestBuilder) -> Page {
        let response = request.send().await.expect("a response");
        for line in response.headers().get_all(SET_COOKIE) {
            let pair = line.to_str().expect("text").split(';').next();
            match pair
                .and_then(|pair| pair.split_once('='))
                .expect("a cookie")
            {
                (name, "") => self.cookies.remove(name),
                (name, value) => self.cookies.insert(name.to_owned(), value.to_owned()),
            };
        }
        let status = response.status().as_u16();
        let headers = response.headers().clone();
        let bytes = response.bytes().await.expect("a body");
        Page {
            status,
            headers,
            html: String::from_utf8_lossy(&bytes).into_owned(),
        }
    }

    pub(crate) async fn get(&mut self, path: &str) -> Page {
        self.send(self.request(Method::GET, path)).await
    }

    /// Returns the HTML of a page that must exist.
    pub(crate) async fn read(&mut self, path: &str) -> String {
        let page = self.get(path).await;
        assert_eq!(page.status, 200, "{path}: {page:?}");
        page.html
    }

    pub(crate) async fn form_token(&mut self) -> String {
        between(&self.read("/login").await, "name=\"csrf\" value=\"", "\"")
    }

    /// Submits a form as a page of the console would.
    pub(crate) async fn post(&mut self, path: &str, fields: &[(&str, &str)]) -> Page {
        let token = self.form_token().await;
        let fields = [fields, &[("csrf", token.as_str())]].concat();
        self.send(self.form(path, &fields)).await
    }

    /// Submits a form that must succeed, and returns where it leads.
    pub(crate) async fn act(&mut self, path: &str, fields: &[(&str, &str)]) -> String {
        let page = self.post(path, fields).await;
        assert_eq!(page.status, 303, "{path}: {page:?}");
        page.header("location").to_owned()
    }
}

#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) html: String,
}

impl Page {
    /// Returns a header, or the empty text.
    pub(crate) fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name);
        value.map_or("", |value| value.to_str().expect("text"))
    }
}

/// Returns the text between the first `start` and the next `end`, without HTML's escapes.
pub(crate) fn between(html: &str, start: &str, end: &str) -> String {
    let found = html
        .split_once(start)
        .and_then(|(_, rest)| rest.split_once(end));
    let (text, _) = found.unwrap_or_else(|| panic!("no {start}…{end} in {html}"));
    let escapes = [
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&quot;", "\""),
        ("&amp;", "&"),
    ];
    (escapes.iter()).fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
}
