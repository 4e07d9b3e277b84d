//! Connections and threads that go on while a test blocks its own thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

use crate::WRITER;

/// How long anything may take that is bound to happen.
const PATIENCE: Duration = Duration::from_secs(120);

/// A thread that repeats some work until it is stopped or dropped.
#[derive(Debug)]
pub(crate) struct BackgroundLoop {
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl BackgroundLoop {
    /// Starts `work`, which must end soon after its flag is set.
    pub(crate) fn start(work: impl AsyncFnOnce(&AtomicBool) + Send + 'static) -> Self {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_stopped);
        Self {
            is_stopped,
            thread: Some(std::thread::spawn(move || block_on(work(&flag)))),
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.thread
            .as_ref()
            .is_some_and(|thread| !thread.is_finished())
    }

    pub(crate) fn stop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        let has_panicked = self
            .thread
            .take()
            .is_some_and(|thread| thread.join().is_err());
        assert!(
            !has_panicked || std::thread::panicking(),
            "a thread of the application failed"
        );
    }
}

impl Drop for BackgroundLoop {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Runs a future on a runtime of its own. The thread must have none.
pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime
        .enable_all()
        .build()
        .expect("a runtime")
        .block_on(work)
}

/// Runs a future beside a test that may have a runtime of its own.
pub(crate) fn run_apart<T: Send>(work: impl Future<Output = T> + Send) -> T {
    let outcome = std::thread::scope(|scope| scope.spawn(|| block_on(work)).join());
    outcome.expect("the application's query ends")
}

/// Waits until a condition holds. Returns `false` if it never does.
pub(crate) fn wait_until(holds: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        if holds() {
            return true;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    false
}

pub(crate) async fn log_in<S>(socket: S, role: &str, database: &str) -> Client
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut config = Config::new();
    config.user(role).dbname(database).application_name("shop");
    let connecting = config.connect_raw(socket, NoTls);
    let (client, driver) = connecting.await.expect("the application logs in");
    tokio::spawn(driver);
    client
}

pub(crate) async fn connect_to_pooler(port: u16, database: &str) -> Client {
    let socket = TcpStream::connect(("127.0.0.1", port)).await;
    log_in(socket.expect("the pooler listens"), WRITER, database).await
}

/// Returns the first column of each row. It prepares no statement, which a pooler could not keep.
pub(crate) async fn query_column(
    client: &Client,
    sql: &str,
) -> Result<Vec<String>, tokio_postgres::Error> {
    let mut values = Vec::new();
    for message in client.simple_query(sql).await? {
        if let SimpleQueryMessage::Row(row) = message {
            values.extend(row.get(0).map(str::to_owned));
        }
    }
    Ok(values)
}
