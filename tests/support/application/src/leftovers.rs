//! Finds what Holdfast has left on the application's server and in its pool.

use holdfast_postgres_testing::Server;

use crate::POOL_SIZE;
use crate::background::{connect_to_pooler, query_column, run_apart, wait_until};

/// A lock or a snapshot needs a session, a prepared transaction or a temporary slot. A backend of the pool keeps
/// the name of its last client, so [`SESSION_STATE`] checks those.
const SESSIONS: &str = "
SELECT state || ': ' || query FROM pg_stat_activity WHERE application_name LIKE 'holdfast%' AND usename <> 'shop_app'
UNION ALL SELECT 'the prepared transaction ' || gid FROM pg_prepared_xacts
UNION ALL SELECT 'the temporary slot ' || slot_name FROM pg_replication_slots WHERE temporary";

/// Selects what any client has left on a backend. PgBouncer itself sets the excepted settings for each client.
const SESSION_STATE: &str = "
SELECT name || ' = ' || setting FROM pg_catalog.pg_settings WHERE source = 'session'
  AND name !~* '^(application_name|client_encoding|datestyle|timezone|standard_conforming_strings|transaction_.*)$'
UNION ALL SELECT 'the prepared statement ' || statement FROM pg_catalog.pg_prepared_statements
UNION ALL SELECT 'an advisory lock' FROM pg_catalog.pg_locks WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid()";

#[track_caller]
pub(crate) fn assert_no_sessions(server: &Server) {
    let database = server.find_lasting_database();
    let list_sessions = || server.psql(database, SESSIONS);
    // A backend needs a moment to notice that its client has left.
    let is_clean = wait_until(|| list_sessions().is_empty());
    assert!(is_clean, "Holdfast has left:\n{}", list_sessions());
}

#[track_caller]
pub(crate) fn assert_clean_pool(pooler_port: u16, database: &str) {
    let state = run_apart(read_pool_state(pooler_port, database));
    assert!(state.is_empty(), "the pool's connections have {state:?}");
}

/// Opens as many transactions as the pool has backends, so that each backend is asked.
async fn read_pool_state(pooler_port: u16, database: &str) -> Vec<String> {
    let mut clients = Vec::new();
    let mut state = Vec::new();
    for _ in 0..POOL_SIZE {
        let client = connect_to_pooler(pooler_port, database).await;
        let rows = query_column(&client, &format!("BEGIN; {SESSION_STATE}")).await;
        state.extend(rows.expect("the session's state"));
        clients.push(client);
    }
    for client in clients {
        client.batch_execute("COMMIT").await.expect("a commit");
    }
    state
}
