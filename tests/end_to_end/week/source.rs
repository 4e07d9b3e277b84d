//! A source with one PostgreSQL server, an application that writes to it continuously, and its
//! backup schedule.

use holdfast_client::{ControlApi, GrpcClient, v1};
use holdfast_postgres_testing::{Options, Proxy, Server};
use holdfast_tests::{eventually, wait_for_sql, whole_database};
use holdfast_types::Timestamp;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_postgres::{Client, Config, NoTls};

/// The database that is backed up.
const DATABASE: &str = "shop";

/// The workers' read rate. It is low, so that faults hit mid-job.
const BYTES_PER_SECOND: u64 = 2 << 20;

/// The cron expressions for incrementals and for fulls.
pub(crate) type Cadence = [&'static str; 2];

pub(crate) const MINUTELY: Cadence = ["* * * * *", "*/5 * * * *"];
pub(crate) const HOURLY: Cadence = ["@hourly", "@daily"];

/// About 11 MB.
const SCHEMA: &str = "
CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL, filler text NOT NULL);
INSERT INTO accounts SELECT n, 0, repeat(md5(n::text), 16) FROM generate_series(0, 19999) n;
CREATE TABLE transfers (id bigserial PRIMARY KEY, account int NOT NULL, amount bigint NOT NULL)";

/// One transaction. The lock serialises those of lost connections with later ones, so that
/// transfers commit in id order.
const TRANSFER: &str = "
SELECT pg_advisory_xact_lock(1);
WITH one AS (INSERT INTO transfers (account, amount) VALUES (floor(random() * 20000), floor(random() * 100)) RETURNING *)
UPDATE accounts SET balance = balance + amount FROM one WHERE accounts.id = account";

/// The pause between two transfers.
const PAUSE: Duration = Duration::from_millis(50);

/// Writes until it is stopped, regardless of server failures.
#[derive(Debug)]
struct Application {
    is_over: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Application {
    fn start(port: u16) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let over = Arc::clone(&is_over);
        let task = tokio::spawn(async move {
            while !over.load(Ordering::Relaxed) {
                if let Some(client) = connect(port).await {
                    while !over.load(Ordering::Relaxed)
                        && client.batch_execute(TRANSFER).await.is_ok()
                    {
                        tokio::time::sleep(PAUSE).await;
                    }
                }
                tokio::time::sleep(PAUSE).await;
            }
        });
        Self { is_over, task }
    }

    async fn stop(self) {
        self.is_over.store(true, Ordering::Relaxed);
        self.task.await.expect("it does not panic");
    }
}

/// Opens a session if the server accepts one.
async fn connect(port: u16) -> Option<Client> {
    let socket = TcpStream::connect(("127.0.0.1", port)).await.ok()?;
    let mut config = Config::new();
    config.user("postgres").dbname(DATABASE);
    let (client, driver) = config.connect_raw(socket, NoTls).await.ok()?;
    tokio::spawn(driver);
    Some(client)
}

#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) name: &'static str,
    pub(crate) server: Server,
    /// The proxy through which the cluster reaches the server.
    pub(crate) proxy: Proxy,
    pub(crate) collection: String,
    /// The schedule of incrementals.
    pub(crate) incrementals: u64,
    /// The schedule of fulls.
    pub(crate) fulls: u64,
    /// Whether a new full is needed because another server has taken over.
    pub(crate) needs_full: bool,
    zone: usize,
    /// The server's previous addresses.
    former: Vec<Proxy>,
    application: Application,
}

impl Source {
    /// Starts and registers a server and creates its schedule, which takes its first full
    /// immediately.
    pub(crate) async fn start(
        client: &GrpcClient,
        name: &'static str,
        zone: usize,
        [recurring, full_backup]: Cadence,
        collection: String,
    ) -> Self {
        // The server is killed in mid-write, and must report each row's commit time.
        let options = Options::default()
            .set("full_page_writes", "on")
            .set("track_commit_timestamp", "on");
        let server = Server::start(options);
        let database = format!("CREATE DATABASE {DATABASE} TEMPLATE template0");
        server.psql("postgres", &database);
        server.psql(DATABASE, SCHEMA);
        let proxy = Proxy::start(server.port()).await;
        let registered = client.register_source(registration(name, zone, &proxy));
        registered.await.expect("a new source");
        let request = v1::CreateScheduleRequest {
            label: name.to_owned(),
            source: name.to_owned(),
            target: target(),
            into: collection.clone(),
            revision_history: true,
            recurring: recurring.to_owned(),
            full_backup: full_backup.to_owned(),
            first_run: "now".to_owned(),
            ..v1::CreateScheduleRequest::default()
        };
        let made = client.create_schedule(request).await.expect("a schedule");
        let [incrementals, fulls] = made.schedules.as_slice() else {
            panic!("a pair: {made:#?}");
        };
        Self {
            name,
            application: Application::start(server.port()),
            server,
            proxy,
            collection,
            incrementals: incrementals.id,
            fulls: fulls.id,
            needs_full: false,
            zone,
            former: Vec::new(),
        }
    }

    /// Promotes a standby at the address of the lost server.
    pub(crate) async fn fail_over(&mut self) {
        let standby = Server::standby_of(&self.server);
        // The new application can write as soon as the standby is promoted.
        let application = Application::start(standby.port());
        let before = std::mem::replace(&mut self.application, application);
        before.stop().await;
        // Data that only the lost server had would be in backups, with nothing to compare it
        // against.
        let last = self.server.psql("postgres", "SELECT pg_current_wal_lsn()");
        let has_all = format!("pg_last_wal_replay_lsn() >= '{last}'");
        wait_for_sql(&standby, "postgres", &has_all).await;
        self.server.kill();
        standby.psql("postgres", "SELECT pg_promote()");
        self.proxy.lead_to(standby.port());
        self.server = standby;
        self.needs_full = true;
    }

    /// Gives the server a new address. The old one keeps working, as it would for other clients.
    pub(crate) async fn change_address(&mut self, client: &GrpcClient) {
        let proxy = Proxy::start(self.server.port()).await;
        let request = registration(self.name, self.zone, &proxy);
        eventually("the source is updated", || async {
            client.update_source(request.clone()).await.ok()
        })
        .await;
        self.former.push(std::mem::replace(&mut self.proxy, proxy));
    }

    /// Asserts that a restored database matches this one as of `at`, and drops it. A layer also
    /// contains the commits made while it was being finished, although they are later than its end
    /// time.
    pub(crate) fn assert_was(&self, at: Timestamp, is_end: bool, copy: &str) {
        let last = |database: &str, condition: &str| -> u64 {
            let sql = format!("SELECT coalesce(max(id), 0) FROM transfers WHERE {condition}");
            let number = self.server.psql(database, &sql);
            number.parse().expect("a number")
        };
        let committed = format!("pg_xact_commit_timestamp(xmin) <= '{at}'");
        let committed = last(DATABASE, &committed);
        let restored = last(copy, "true");
        assert!(
            restored == committed || is_end && restored > committed,
            "{} as of {at}: restored up to transfer {restored}, committed up to {committed}",
            self.name
        );
        let sum = "SELECT count(*), sum(hashtextextended(t::text, 0)::numeric) FROM";
        let want = format!(
            "{sum} transfers t WHERE id <= {restored};
             {sum} (SELECT id, coalesce(total, 0) AS balance, filler FROM accounts LEFT JOIN
                (SELECT account, sum(amount)::bigint AS total FROM transfers WHERE id <= {restored} GROUP BY account) sums
                ON account = id) t"
        );
        let got = format!("{sum} transfers t; {sum} accounts t");
        assert_eq!(
            self.server.psql(copy, &got),
            self.server.psql(DATABASE, &want),
            "{} as of {at}",
            self.name
        );
        let drop = format!("DROP DATABASE {copy} WITH (FORCE)");
        self.server.psql("postgres", &drop);
    }
}

/// Returns the target of backups and restores.
pub(crate) fn target() -> Option<v1::Target> {
    Some(whole_database(DATABASE))
}

fn registration(name: &str, zone: usize, proxy: &Proxy) -> v1::RegisterSourceRequest {
    let member = v1::Member {
        name: name.to_owned(),
        locality: format!("zone=z{zone}"),
        address: format!("postgres://postgres@127.0.0.1:{}/postgres", proxy.port()),
        bytes_per_second: Some(BYTES_PER_SECOND),
        ..v1::Member::default()
    };
    v1::RegisterSourceRequest {
        name: name.to_owned(),
        kind: "postgres".to_owned(),
        members: vec![member],
    }
}
