//! PostgreSQL servers as members of a source, and an application that writes to them continuously.

use holdfast_client::{ControlApi, v1};
use holdfast_env::Env;
use holdfast_postgres_testing::{Options, Server, local_binaries};
use holdfast_types::Timestamp;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::cluster::Cluster;
use crate::waiting::wait_for_sql;

/// The pause in writes before and after an instant whose state is recorded.
const QUIET: Duration = Duration::from_millis(300);

/// Registers servers as a source, each with its name and zone number.
///
/// # Panics
/// If the cluster refuses.
pub async fn register_servers(cluster: &Cluster, source: &str, servers: &[(&str, &Server, usize)]) {
    let members = servers.iter().map(|(name, server, zone)| v1::Member {
        name: (*name).to_owned(),
        locality: format!("zone=z{zone}"),
        address: server.dsn("postgres"),
        ..v1::Member::default()
    });
    let request = v1::RegisterSourceRequest {
        name: source.to_owned(),
        kind: "postgres".to_owned(),
        members: members.collect(),
    };
    let registered = cluster.client().register_source(request).await;
    registered.expect("a new source");
}

fn pgbench(server: &Server, arguments: &[&str], database: &str) -> Command {
    let mut command = Command::new(local_binaries().join("pgbench"));
    command
        .args(["-h", "127.0.0.1", "-U", "postgres", "-p"])
        .arg(server.port().to_string())
        .args(arguments)
        .arg(database)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command
}

/// Creates the pgbench tables, with 100,000 accounts for each of `scale` branches.
///
/// # Panics
/// If pgbench fails.
pub fn make_bank(server: &Server, database: &str, scale: u32) {
    let scale = scale.to_string();
    let arguments = ["-i", "-q", "--foreign-keys", "-s", &scale];
    let status = pgbench(server, &arguments, database).status();
    let status = status.expect("pgbench starts");
    assert!(status.success(), "pgbench -i failed");
    // For a table without a key, a layer has only the final state and no intermediate commits.
    server.psql(
        database,
        "ALTER TABLE pgbench_history ADD COLUMN number bigserial PRIMARY KEY",
    );
}

/// Starts a server with a database that [`make_bank`] has filled. Returns the database's name too.
#[must_use]
pub fn server_with_bank(scale: u32) -> (Server, String) {
    let server = Server::start(Options::default());
    let bank = server.create_database("bank");
    make_bank(&server, &bank, scale);
    (server, bank)
}

/// Clients that move money until they are stopped.
#[derive(Debug)]
pub struct Pgbench(Child);

impl Pgbench {
    /// Starts the clients. They pause between transactions to leave capacity for other work.
    ///
    /// # Panics
    /// If pgbench does not start.
    #[must_use]
    pub fn start(server: &Server, database: &str) -> Self {
        let arguments = ["-n", "-c", "4", "-T", "3600", "-R", "150"];
        let mut command = pgbench(server, &arguments, database);
        Self(command.spawn().expect("pgbench starts"))
    }

    /// Stops the clients. Their uncommitted work is rolled back.
    pub fn stop(self) {
        drop(self);
    }
}

impl Drop for Pgbench {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Reads a server's clock.
///
/// # Panics
/// If the server does not answer.
#[must_use]
pub fn clock(server: &Server) -> Timestamp {
    let sql = "SELECT (extract(epoch FROM clock_timestamp()) * 1e6)::int8";
    Timestamp::from_micros(server.psql("postgres", sql).parse().expect("a number"))
}

/// An instant and the bank's state at that time.
#[derive(Debug, Clone)]
pub struct Truth {
    /// The instant, in `AS OF` format.
    pub at: String,
    /// The same instant as a position in the server's log.
    pub log: String,
    /// The bank's content.
    pub content: String,
}

/// Waits until writes have stopped, and records the current state.
pub async fn record(server: &Server, database: &str) -> Truth {
    // The sessions of killed clients still commit or roll back their current transactions.
    let is_idle = "count(*) = 0 FROM pg_stat_activity WHERE application_name = 'pgbench'";
    wait_for_sql(server, database, is_idle).await;
    tokio::time::sleep(QUIET).await;
    let truth = Truth {
        at: Env::system().clock.now().to_string(),
        log: server.psql(database, "SELECT pg_current_wal_insert_lsn()"),
        content: content(server, database),
    };
    tokio::time::sleep(QUIET).await;
    truth
}

/// Returns the contents of a bank, one line per table.
#[must_use]
pub fn content(server: &Server, database: &str) -> String {
    let tables = [
        "pgbench_accounts",
        "pgbench_branches",
        "pgbench_tellers",
        "pgbench_history",
    ];
    let sums = tables.map(|table| {
        format!(
            "SELECT '{table}', count(*), sum(hashtextextended(t::text, 0)::numeric) FROM {table} t"
        )
    });
    server.psql(database, &sums.join(" UNION ALL "))
}

/// Returns whether every transfer is complete: the totals of accounts, tellers, branches and
/// history agree.
#[must_use]
pub fn adds_up(server: &Server, database: &str) -> bool {
    let sql = "SELECT (SELECT sum(abalance) FROM pgbench_accounts) = (SELECT sum(tbalance) FROM pgbench_tellers) \
         AND (SELECT sum(bbalance) FROM pgbench_branches) = (SELECT sum(tbalance) FROM pgbench_tellers) \
         AND (SELECT coalesce(sum(delta), 0) FROM pgbench_history) = (SELECT sum(tbalance) FROM pgbench_tellers)";
    server.psql(database, sql) == "t"
}

/// Returns the names of Holdfast's slots and publications on a server.
#[must_use]
pub fn left_behind(server: &Server, database: &str) -> String {
    server.psql(
        database,
        "SELECT slot_name::text FROM pg_replication_slots UNION ALL SELECT pubname::text FROM pg_publication",
    )
}
