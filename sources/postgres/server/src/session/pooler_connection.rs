//! A connection to PgBouncer: to its admin console, which speaks no SQL, or to one of its pools. Unlike a
//! session, it changes no setting.

use holdfast_env::Env;
use holdfast_types::{Fault, Opaque};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_postgres::SimpleQueryMessage;

use super::connection::Connection;
use super::fault;
use crate::dsn::Dsn;

/// One row of an answer, by column name. A null is the empty text.
pub type ConsoleRow = BTreeMap<String, String>;

/// An open connection. Dropping the connection does not cancel the commands that were sent.
#[derive(Debug)]
pub struct PoolerConnection {
    connection: Opaque<Connection>,
}

impl PoolerConnection {
    /// Logs in.
    ///
    /// # Errors
    /// The pooler does not answer, or rejects the user.
    pub async fn open(env: &Env, dsn: &Dsn) -> Result<Self, Fault> {
        let dsn = dsn.with_fresh_password(env).await?;
        let opening = tokio::time::timeout(dsn.connect_timeout, Connection::open(env, &dsn));
        let connection: Arc<Connection> = opening
            .await
            .map_err(|_| Fault::unavailable(format!("{dsn} does not respond")))??;
        Ok(Self {
            connection: connection.into(),
        })
    }

    /// Runs one command, and waits for its answer without a deadline.
    ///
    /// # Errors
    /// The pooler refuses the command, or the connection is lost.
    pub async fn ask(&self, command: &str) -> Result<Vec<ConsoleRow>, Fault> {
        let answer = self.connection.client.simple_query(command).await;
        let mut rows = Vec::new();
        for message in answer.map_err(|error| fault(&error))? {
            if let SimpleQueryMessage::Row(row) = message {
                let cells = row.columns().iter().enumerate().map(|(index, column)| {
                    let text = row.try_get(index).ok().flatten().unwrap_or_default();
                    (column.name().to_owned(), text.to_owned())
                });
                rows.push(cells.collect());
            }
        }
        Ok(rows)
    }
}
