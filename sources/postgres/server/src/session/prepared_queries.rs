//! Prepares the queries that a connection repeats. Planning a poll of the catalogs costs more than running it.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Error, Row, Statement};
use twox_hash::XxHash3_128;

/// The number of queries that a connection remembers. Each prepared one takes memory on the server.
const MAX_QUERIES: usize = 128;

/// The queries that a connection has run, by the hashes of their texts. One that has run only once has no statement.
#[derive(Debug, Default)]
pub(super) struct PreparedQueries(Mutex<BTreeMap<u128, Option<Statement>>>);

impl PreparedQueries {
    /// Runs a query. The first run of one without parameters takes one round trip, as do all runs after the second.
    pub(super) async fn run(
        &self,
        client: &Client,
        sql: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Error> {
        let hash = XxHash3_128::oneshot(sql.as_bytes());
        // A query that fails is forgotten, because DDL may have changed the types of its result.
        let known = self.0.lock().remove(&hash);
        let statement = match known {
            Some(Some(statement)) => Some(statement),
            None if parameters.is_empty() => None,
            Some(None) | None => Some(client.prepare(sql).await?),
        };
        let rows = match &statement {
            Some(statement) => client.query(statement, parameters).await?,
            None => client.query_typed(sql, &[]).await?,
        };
        let mut queries = self.0.lock();
        if queries.len() >= MAX_QUERIES {
            queries.clear();
        }
        queries.insert(hash, statement);
        Ok(rows)
    }
}
