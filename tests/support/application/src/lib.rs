//! An ordinary team's application, which tests run beside Holdfast.
//!
//! It has an owner, a login role that works through the owner, and a reading role (`roles.sql`), and the
//! schema `shop` (`schema.sql`). It writes all the time through PgBouncer in transaction mode, and deploys
//! migrations when a test says so. A test ends with its two checks:
//!
//! ```text
//! let mut application = Application::start(&server);
//! let acknowledged = application.acknowledged();
//! // Holdfast backs up `server`, and restores it onto `spare`.
//! application.assert_unharmed();
//! application.assert_works(&spare, "shop", &acknowledged);
//! ```

#![warn(missing_debug_implementations)]

mod background;
mod behaviour;
mod consumers;
mod leftovers;
mod wait_monitor;
mod writer;

use holdfast_postgres_testing::{Options, PASSWORD, Pooler, Server, run_psql};
use std::time::Duration;

use consumers::Consumers;
use wait_monitor::WaitMonitor;
use writer::Writer;
pub use writer::{Order, OrderLog};

/// The role that owns the schema, and deploys.
pub const OWNER: &str = "shop_owner";
/// The role that serves requests.
pub const WRITER: &str = "shop_app";
/// The role of reports. Row security shows it only some customers.
pub const READER: &str = "shop_reader";

const POOLER_ADMIN: &str = "pooler_admin";

/// The number of the pooler's server connections for each role.
const POOL_SIZE: usize = 2;

/// The `lock_timeout` of migrations, and the longest that any statement may wait for Holdfast.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// Returns the options of a plain server on which the application's roles need their passwords.
#[must_use]
pub fn require_passwords(options: Options) -> Options {
    options.hba(
        "local all all trust
         host all,replication postgres 127.0.0.1/32 trust
         host all all 127.0.0.1/32 scram-sha-256",
    )
}

fn start_pooler(server: &Server) -> Pooler {
    let settings = format!(
        "pool_mode = transaction\ndefault_pool_size = {POOL_SIZE}\nadmin_users = {POOLER_ADMIN}"
    );
    Pooler::start(server, &[WRITER, POOLER_ADMIN], &settings)
}

/// The commits that the application had been told of at one moment.
#[derive(Debug, Clone)]
pub struct AcknowledgedCommits {
    orders: Vec<i64>,
    deploys: u32,
}

/// The running application.
#[derive(Debug)]
pub struct Application<'a> {
    server: &'a Server,
    database: String,
    writer: Writer,
    monitor: WaitMonitor,
    pooler: Pooler,
    consumers: Option<Consumers<'a>>,
    deploys: u32,
}

impl<'a> Application<'a> {
    /// Installs the application with the customer's admin, and starts to write. Its database is the one that
    /// the provider hands out, or else a new one named `shop`.
    ///
    /// # Panics
    /// If the server or PgBouncer refuses anything.
    #[must_use]
    pub fn start(server: &'a Server) -> Self {
        let database = server.provided_database().unwrap_or_else(|| {
            server.psql("postgres", "CREATE DATABASE shop");
            "shop".to_owned()
        });
        let variables = format!("\\set database {database}\n\\set password {PASSWORD}\n");
        let roles = variables + include_str!("roles.sql");
        run_psql(&server.dsn(&database), &roles).expect("the admin creates the roles");
        let owner = server.dsn_with_password(OWNER, &database);
        run_psql(&owner, include_str!("schema.sql")).expect("the owner creates the schema");
        let pooler = start_pooler(server);
        let application = Self {
            writer: Writer::start(pooler.port(), &database, OrderLog::default()),
            monitor: WaitMonitor::start(server),
            server,
            database,
            pooler,
            consumers: None,
            deploys: 0,
        };
        application.writer.wait_for_commit();
        application
    }

    /// Goes on writing to a server that has taken over the database, and forgets the earlier errors and waits.
    ///
    /// # Panics
    /// If the server or PgBouncer refuses anything.
    pub fn reconnect(&mut self, server: &'a Server) {
        // The end of the old pooler also ends a request that waits for the old server.
        self.pooler = start_pooler(server);
        self.writer.stop();
        self.writer = Writer::start(self.pooler.port(), &self.database, self.order_log());
        self.monitor = WaitMonitor::start(server);
        self.server = server;
        self.assert_undisturbed();
    }

    /// Returns the acknowledged orders, for another thread to read.
    #[must_use]
    pub fn order_log(&self) -> OrderLog {
        self.writer.order_log()
    }

    /// Returns the name of the application's database.
    #[must_use]
    pub fn database(&self) -> &str {
        &self.database
    }

    /// Returns the address in the application's configuration, which leads to the pooler.
    #[must_use]
    pub fn pooled_dsn(&self) -> String {
        self.pooler.dsn_as(WRITER, &self.database)
    }

    /// Returns the address of the pooler's admin console.
    #[must_use]
    pub fn pooler_admin_dsn(&self) -> String {
        self.pooler.dsn_as(POOLER_ADMIN, "pgbouncer")
    }

    /// Returns a role's address on the server itself.
    #[must_use]
    pub fn direct_dsn(&self, role: &str) -> String {
        self.server.dsn_with_password(role, &self.database)
    }

    /// Runs statements as a migration does: as the owner, past the pooler, and with a `lock_timeout`.
    ///
    /// # Panics
    /// If a statement fails.
    #[track_caller]
    pub fn migrate(&self, sql: &str) -> String {
        let timeout = MAX_WAIT.as_millis();
        let script = format!("SET search_path = shop, public; SET lock_timeout = {timeout}; {sql}");
        match run_psql(&self.direct_dsn(OWNER), &script) {
            Ok(output) => output,
            Err(error) => panic!("a migration failed: {error}\nin: {sql}"),
        }
    }

    /// Deploys the next version. It adds and fills a column, builds an index concurrently, creates a table
    /// and refreshes the materialised view.
    ///
    /// # Panics
    /// If a statement fails.
    #[track_caller]
    pub fn deploy(&mut self) {
        let version = self.deploys + 1;
        self.migrate(&format!(
            "ALTER TABLE customers ADD COLUMN score_{version} int;
             UPDATE customers SET score_{version} = id WHERE id = {version};
             CREATE INDEX CONCURRENTLY ON customers (score_{version});
             CREATE TABLE feature_{version} (id int PRIMARY KEY);
             REFRESH MATERIALIZED VIEW CONCURRENTLY revenue;
             INSERT INTO migrations VALUES ({version})"
        ));
        self.deploys = version;
    }

    /// Waits for one more commit, unless the application has stopped, and returns all so far.
    #[must_use]
    pub fn acknowledged(&self) -> AcknowledgedCommits {
        self.writer.wait_for_commit();
        AcknowledgedCommits {
            orders: self.writer.list_orders(),
            deploys: self.deploys,
        }
    }

    /// Stops writing.
    pub fn stop(&mut self) {
        self.writer.stop();
    }

    /// Checks that the application still writes, and has seen no error and no long wait.
    ///
    /// # Panics
    /// If it has.
    #[track_caller]
    pub fn assert_undisturbed(&self) {
        self.writer.wait_for_commit();
        assert_eq!(self.writer.error(), None, "the application saw an error");
        self.monitor.assert_waits_within(MAX_WAIT);
        self.assert_consumers_follow();
    }

    /// Checks that the application is [undisturbed](Self::assert_undisturbed), and that Holdfast has left no
    /// session, setting, lock or snapshot. Holdfast's work on this server must have ended.
    ///
    /// # Panics
    /// With the harm.
    #[track_caller]
    pub fn assert_unharmed(&self) {
        self.assert_undisturbed();
        leftovers::assert_no_sessions(self.server);
        leftovers::assert_clean_pool(self.pooler.port(), &self.database);
    }

    /// Checks that the application has seen no error, and that its commits from before and after a move are in the
    /// new database.
    ///
    /// # Panics
    /// With the harm.
    #[track_caller]
    pub fn assert_moved(&self, server: &Server, database: &str) {
        let acknowledged = self.acknowledged();
        assert_eq!(self.writer.error(), None, "the application saw an error");
        self.query_with_remembered_type().expect("the driver works");
        self.assert_works(server, database, &acknowledged);
    }

    /// Checks that a cutover has closed the database, and that no write waited longer than `pause` or
    /// failed for another reason.
    ///
    /// # Panics
    /// With the harm.
    #[track_caller]
    pub fn assert_closed_out(&self, pause: Duration) {
        let error = self.writer.wait_for_error();
        assert!(error.is_disconnection, "the application saw {error:?}");
        self.monitor.assert_waits_within(pause);
    }

    /// Checks that each role logs in to a restored or promoted database, reads and writes as before, and
    /// finds the `acknowledged` commits. It commits nothing there.
    ///
    /// # Panics
    /// With the first difference.
    #[track_caller]
    pub fn assert_works(
        &self,
        server: &Server,
        database: &str,
        acknowledged: &AcknowledgedCommits,
    ) {
        // The time zone is set for the role in this database, so a copy with another name may lack it.
        let has_same_name = database == self.database;
        behaviour::assert_roles_work(server, database, has_same_name);
        behaviour::assert_has_commits(server, database, acknowledged);
        self.assert_outbox_works(server, database);
    }
}
