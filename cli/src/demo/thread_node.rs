//! A node with its own thread and runtime, so that it can be killed. All its tasks are dropped at
//! their current await point and its sockets close, as when a process is killed.

use futures::future::LocalBoxFuture;
use holdfast_env::Env;
use holdfast_types::Fault;
use std::any::Any;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::oneshot;

use super::faults::{local_error, wrong};

/// How long a killed node's thread waits for blocking work that cannot be dropped, so that nothing
/// writes to the demo's directory after its removal.
const BLOCKING_WORK_ENDS: Duration = Duration::from_secs(5);

/// A started role: its listen address, if any, and the handle that keeps it running.
pub(crate) type RoleHandle = (String, Box<dyn Any>);

/// The function that starts a role on its thread.
pub type Start = Box<dyn FnOnce(Env) -> LocalBoxFuture<'static, Result<RoleHandle, Fault>> + Send>;

/// A node on a thread of its own. Dropping it kills it.
#[derive(Debug)]
pub struct ThreadNode {
    kill: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl ThreadNode {
    /// Starts a role, waits until it listens, and returns its address.
    pub async fn start(name: &str, start: Start) -> Result<(Self, String), Fault> {
        let (kill, killed) = oneshot::channel();
        let (ready, started) = oneshot::channel();
        #[expect(
            clippy::disallowed_methods,
            reason = "the demo simulates several machines, with one thread in place of each process"
        )]
        let thread = std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || live(start, ready, killed))
            .map_err(|error| local_error("start a thread", &error))?;
        let node = Self {
            kill: Some(kill),
            thread: Some(thread),
        };
        let address = started
            .await
            .unwrap_or_else(|_| Err(wrong(format!("{name} ended during startup"))))?;
        Ok((node, address))
    }

    /// Kills the node without waiting.
    pub(super) fn kill(&mut self) {
        if let Some(kill) = self.kill.take() {
            // An error means that the node has already ended.
            let _ = kill.send(());
        }
    }
}

impl Drop for ThreadNode {
    fn drop(&mut self) {
        self.kill();
        if let Some(thread) = self.thread.take() {
            // A node that panicked has already reported it on stderr.
            let _ = thread.join();
        }
    }
}

/// The main function of a node's thread.
fn live(
    start: Start,
    ready: oneshot::Sender<Result<String, Fault>>,
    killed: oneshot::Receiver<()>,
) {
    let runtime = match tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            let _ = ready.send(Err(local_error("start a runtime", &error)));
            return;
        }
    };
    let tasks = tokio::task::LocalSet::new();
    tasks.block_on(&runtime, async move {
        match start(Env::system()).await {
            Ok((address, role)) => {
                let _ = ready.send(Ok(address));
                // A closed channel means that the demo is over.
                let _ = killed.await;
                // Skip the orderly shutdown, because a killed process runs no destructors either.
                std::mem::forget(role);
            }
            Err(fault) => {
                let _ = ready.send(Err(fault));
            }
        }
    });
    drop(tasks);
    runtime.shutdown_timeout(BLOCKING_WORK_ENDS);
}
