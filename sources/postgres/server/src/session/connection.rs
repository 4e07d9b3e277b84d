//! The logged-in connection underneath a session.

use futures::FutureExt;
use holdfast_env::Env;
use holdfast_types::Fault;
use std::error::Error;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use tokio::task::JoinHandle;
use tokio_postgres::{Client, Config, config};

use super::block_queue::BlockQueue;
use super::liveness::{HEARTBEAT, HEARTBEAT_INTERVAL};
use super::prepared_queries::PreparedQueries;
use super::{Canceller, describe, fault, find_refusal, transport};
use crate::dsn::{Binding, Dsn};

/// A connection whose settings are still those of the login. Dropping it stops its running statement.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) client: Client,
    pub(super) canceller: Canceller,
    pub(super) block_queue: BlockQueue,
    /// The number of statements not known to have ended.
    pub(super) running: Arc<AtomicUsize>,
    pub(super) prepared: PreparedQueries,
    /// Whether the server has offered to bind SCRAM to the channel.
    pub(super) can_bind: bool,
    driver: JoinHandle<()>,
    heartbeat: JoinHandle<()>,
}

impl Connection {
    pub(super) async fn open(env: &Env, dsn: &Dsn) -> Result<Arc<Self>, Fault> {
        let (socket, channel) = transport::open(env, dsn).await?.into_parts();
        let block_queue = socket.block_queue();
        let can_bind = socket.watch_binding();
        let mut config = Config::new();
        config
            .user(&dsn.user)
            .dbname(&dsn.database)
            .application_name(&dsn.application_name)
            .channel_binding(match dsn.binding {
                Binding::Disable => config::ChannelBinding::Disable,
                Binding::Prefer => config::ChannelBinding::Prefer,
                Binding::Require => config::ChannelBinding::Require,
            });
        if let Some(password) = &dsn.password {
            config.password(password.expose());
        }
        if let Some(options) = &dsn.options {
            config.options(options);
        }
        transport::announce(&mut config, &channel);
        let (client, driver) = config.connect_raw(socket, channel).await.map_err(|error| {
            let refusal = error
                .source()
                .and_then(|cause| find_refusal(cause.downcast_ref()?));
            refusal.unwrap_or_else(|| fault(&error)).context(dsn)
        })?;
        let driver = tokio::spawn(async move {
            // A broken connection surfaces as an error of the current or the next statement.
            if let Err(error) = driver.await {
                tracing::debug!(error = %describe(&error), "a connection to PostgreSQL ended");
            }
        });
        Ok(Arc::new_cyclic(|connection| Self {
            canceller: Canceller::new(env.clone(), dsn.clone(), client.cancel_token()),
            client,
            block_queue,
            running: Arc::default(),
            prepared: PreparedQueries::default(),
            can_bind: can_bind.load(Ordering::Relaxed),
            driver,
            heartbeat: tokio::spawn(send_heartbeats(Weak::clone(connection))),
        }))
    }

    /// Returns whether a statement is running, or was abandoned before its end.
    pub(super) fn is_running(&self) -> bool {
        self.running.load(Ordering::Acquire) > 0
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.heartbeat.abort();
        if self.is_running() {
            self.canceller.cancel_in_background();
            self.driver.abort();
        }
    }
}

/// Also sends while a statement runs, because the server may have ended a `COPY` whose rows still wait
/// for a slow reader.
async fn send_heartbeats(connection: Weak<Connection>) {
    loop {
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        let Some(connection) = connection.upgrade() else {
            return;
        };
        // The first poll sends the query. Nobody needs its result.
        let _ = connection.client.batch_execute(HEARTBEAT).now_or_never();
    }
}
