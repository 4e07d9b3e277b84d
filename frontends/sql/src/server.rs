//! The SQL server. It accepts connections and runs a session for each.

mod certificate;
mod codec;
mod encode;
mod login;
mod parameters;
mod registry;
mod scram;
mod session;
mod startup;
mod statement;
mod timeout;
mod wire;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use holdfast_client::Logins;
use holdfast_env::{Connection, Env, Listener};
use holdfast_node::Tls;
use holdfast_types::Fault;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

pub use certificate::CertificateFiles;
use certificate::{Certificate, ServerCertificate};
use registry::Registry;
use session::ClientConnection;
use wire::Wire;

/// The deadline for a client to log in.
const STARTUP: Duration = Duration::from_secs(10);
/// The number of connections allowed beyond the session limit. They last long enough to be rejected
/// or to request a cancellation.
const EXTRA_CONNECTIONS: usize = 16;
/// How long sessions may take to end at shutdown.
const GRACE: Duration = Duration::from_millis(500);
/// The pause between accept attempts when file descriptors are exhausted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Exceptions to the default login rules, which require a user's password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Access {
    /// Everybody who connects from this machine, under any name and without a password, if
    /// the coordinator has `secure` off.
    pub trusts_loopback: bool,
    /// Admits users from other machines without encryption. Passwords are still never sent, but all
    /// other traffic can be read and modified in transit.
    pub allows_plaintext: bool,
}

/// The server's configuration.
#[derive(Debug, Clone)]
pub struct SqlOptions {
    /// The listen address, as `host:port`. Port 0 picks a free port.
    pub listen: String,
    /// Who may open a session.
    pub access: Access,
    /// The port's own certificate.
    pub certificate: Option<CertificateFiles>,
    /// The process's certificates. They verify clients, and stand in for `certificate`, once
    /// authentication is required or if they come from a directory.
    pub tls: Option<Tls>,
    /// The maximum number of concurrent sessions.
    pub max_sessions: usize,
}

impl SqlOptions {
    /// Creates options with the default limits.
    #[must_use]
    pub fn new(listen: impl Into<String>, access: Access) -> Self {
        Self {
            listen: listen.into(),
            access,
            certificate: None,
            tls: None,
            max_sessions: 128,
        }
    }
}

/// A running server. Dropping it ends its sessions.
#[derive(Debug)]
pub struct SqlServer {
    address: String,
    closing: CancellationToken,
    accepting: Option<JoinHandle<()>>,
}

impl Drop for SqlServer {
    fn drop(&mut self) {
        self.closing.cancel();
    }
}

/// The state that all sessions share.
#[derive(Debug)]
pub(crate) struct ServerContext {
    registry: Registry,
    access: Access,
    certificate: Option<Certificate>,
    tls: Option<Tls>,
    /// The only way to the cluster: each session gets the API of its own caller.
    logins: Arc<dyn Logins>,
    env: Env,
    sessions: Arc<Semaphore>,
    closing: CancellationToken,
}

impl ServerContext {
    /// Returns the settings for a TLS handshake, if the port offers one now.
    async fn identity(&self) -> Option<ServerCertificate> {
        let own = match &self.certificate {
            Some(certificate) => Some(certificate.identity().await),
            None => None,
        };
        let stands_in = own.is_none() && self.logins.requires_authentication();
        match (self.tls.as_ref()).filter(|tls| stands_in || tls.has_certs_dir()) {
            Some(tls) => ServerCertificate::of_process(tls, own),
            None => own,
        }
    }
}

impl SqlServer {
    /// Starts listening.
    ///
    /// # Errors
    /// If the address cannot be bound or the certificate is unusable.
    pub async fn start(
        options: SqlOptions,
        env: Env,
        logins: Arc<dyn Logins>,
    ) -> Result<Self, Fault> {
        let certificate = match options.certificate {
            Some(files) => Some(Certificate::read(&env, files).await?),
            None => None,
        };
        let listener = env.net.listen(&options.listen).await.map_err(|error| {
            Fault::unavailable(format!(
                "cannot listen for SQL on {}: {error}",
                options.listen
            ))
            .hint("is another process using the port?")
        })?;
        let address = listener.local_address();
        let max_sessions = options.max_sessions.min(listener.most_connections()).max(1);
        let closing = CancellationToken::new();
        let shared = Arc::new(ServerContext {
            registry: Registry::new(Arc::clone(&env.entropy)),
            access: options.access,
            certificate,
            tls: options.tls,
            logins,
            env,
            sessions: Arc::new(Semaphore::new(max_sessions)),
            closing: closing.clone(),
        });
        let connections = Arc::new(Semaphore::new(max_sessions + EXTRA_CONNECTIONS));
        let accepting = tokio::spawn(accept(listener, shared, connections));
        Ok(Self {
            address,
            closing,
            accepting: Some(accepting),
        })
    }

    /// Returns the listen address, with its actual port.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Ends every session and waits briefly for them. Jobs keep running.
    pub async fn shutdown(mut self) {
        self.closing.cancel();
        if let Some(accepting) = self.accepting.take() {
            // Any remaining sessions end with the process.
            let _ = tokio::time::timeout(GRACE, accepting).await;
        }
    }
}

async fn accept(
    mut listener: Box<dyn Listener>,
    shared: Arc<ServerContext>,
    connections: Arc<Semaphore>,
) {
    let mut sessions = tokio::task::JoinSet::new();
    loop {
        let accepted = tokio::select! {
            biased;
            () = shared.closing.cancelled() => break,
            Some(_) = sessions.join_next(), if !sessions.is_empty() => continue,
            accepted = listener.accept() => accepted,
        };
        let connection = match accepted {
            Ok(connection) => connection,
            Err(error) => {
                tracing::warn!(%error, "cannot accept an SQL connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        // Beyond this limit, drop the connection without an error message.
        let Ok(permit) = Arc::clone(&connections).try_acquire_owned() else {
            continue;
        };
        let shared = Arc::clone(&shared);
        sessions.spawn(async move {
            serve(connection, shared).await;
            drop(permit);
        });
    }
    while sessions.join_next().await.is_some() {}
}

/// Serves one connection until it closes.
async fn serve(connection: Connection, shared: Arc<ServerContext>) {
    let peer = connection.peer;
    let mut wire = Wire::new(connection.socket);
    let generation = || shared.tls.as_ref().map(Tls::generation);
    let trusted = generation();
    let starting = startup::start(&mut wire, &shared, &peer);
    let started = tokio::select! {
        biased;
        () = shared.closing.cancelled() => return,
        started = tokio::time::timeout(STARTUP, starting) => started,
    };
    let Ok(Some(started)) = started else {
        return;
    };
    tracing::debug!(%peer, user = ?started.session.user, "SQL session started");
    // The span identifies the requester in log lines about changes.
    let span = tracing::info_span!("sql", by = %peer, user = ?started.session.user);
    let has_certificate = matches!(wire.client(), holdfast_env::Identity::User(_));
    let session = ClientConnection::new(wire, Arc::clone(&shared), started);
    // The client's certificate may come from an authority that is removed later.
    let distrusted = async {
        while generation() == trusted {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! {
        biased;
        () = distrusted, if has_certificate => {}
        _ = session.run().instrument(span) => {}
    }
    tracing::debug!(%peer, "SQL session ended");
}
