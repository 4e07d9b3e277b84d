//! The signals that stop a process.

use tokio::signal::unix::{SignalKind, signal};

/// Catches SIGTERM and Ctrl-C from now on, and returns a future that waits for either. A service
/// calls this before it reports that it is ready, or a prompt signal would kill it.
pub fn interrupted() -> impl Future<Output = ()> {
    let terminate = catch(SignalKind::terminate());
    let interrupt = catch(SignalKind::interrupt());
    async {
        tokio::select! {
            biased;
            () = terminate => {}
            () = interrupt => {}
        }
    }
}

/// Catches SIGTERM from now on, and returns a future that waits for it.
pub fn terminated() -> impl Future<Output = ()> {
    catch(SignalKind::terminate())
}

/// Catches SIGHUP from now on, so that the process continues if its terminal is closed.
pub(crate) fn outlast_hangup() {
    drop(catch(SignalKind::hangup()));
}

/// Installs a handler. If that fails, the signal keeps its default action.
fn catch(kind: SignalKind) -> impl Future<Output = ()> {
    let installed = signal(kind);
    async {
        match installed {
            Ok(mut signal) => signal.recv().await.unwrap_or_default(),
            Err(_) => std::future::pending().await,
        }
    }
}
