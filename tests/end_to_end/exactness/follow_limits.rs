//! Following under strain: a lost store, huge transactions, quiet databases and few WAL senders.

use holdfast_client::{ControlApi, v1};
use holdfast_format::Envelope;
use holdfast_postgres_testing::{Options, Proxy, Server};
use holdfast_store_testing::Seaweed;
use holdfast_tests::{Cluster, Shape, clock, eventually, register_servers, run};
use holdfast_types::{SegmentId, Timestamp};
use std::fs;
use std::path::{Path, PathBuf};

use crate::exactness::cluster::{SLOT, SOURCE};
use crate::exactness::follow::segments_in;

pub(crate) const TABLE: &str = "CREATE TABLE notes (id int PRIMARY KEY, state text, body text)";
pub(crate) const NOTES: &str = "SELECT id, state, md5(body) FROM notes ORDER BY id";

const STREAMS: &str = "SELECT count(*) FROM pg_replication_slots s
                       JOIN pg_stat_replication r ON r.pid = s.active_pid WHERE NOT temporary";

/// One coordinator and one worker that follow some databases of a server.
struct FollowedServer {
    cluster: Cluster,
    server: Server,
    databases: Vec<String>,
    collection: String,
    /// The arguments that give a command the chain's key.
    key: Vec<String>,
    job: u64,
}

impl FollowedServer {
    /// Starts everything but the backup. Each database has an empty table of notes.
    async fn prepare(options: Options, databases: usize) -> Self {
        let server = Server::start_alike(options);
        let databases: Vec<_> = (0..databases)
            .map(|_| server.create_database("shop"))
            .collect();
        for database in &databases {
            server.psql(database, TABLE);
        }
        let shape = Shape {
            coordinators: 1,
            zones: 1,
            workers_per_zone: 1,
            slots: 2,
        };
        let cluster = Cluster::start(shape).await;
        register_servers(&cluster, SOURCE, &[("m0", &server, 0)]).await;
        Self {
            collection: cluster.collection(),
            cluster,
            server,
            databases,
            key: Vec::new(),
            job: 0,
        }
    }

    fn back_up(&self, options: &[&str]) {
        let mut arguments = vec!["backup", SOURCE, "INTO", &self.collection];
        arguments.extend(self.databases.iter().flat_map(|name| ["--database", name]));
        arguments.extend(self.key.iter().map(String::as_str));
        let output = self.cluster.command(&[&arguments, options].concat());
        assert_eq!(output.code, 0, "{}", output.stderr);
    }

    /// Takes a full backup, and waits until all databases are followed.
    async fn follow(mut self) -> Self {
        self.back_up(&["--recovery-point", "1s"]);
        let request = v1::ListJobsRequest::default();
        let jobs = self.cluster.client().list_jobs(request).await;
        let mut jobs = jobs.expect("jobs").jobs.into_iter();
        self.job = jobs.find(|job| job.kind == "FOLLOW").expect("a job").id;
        self.catch_up().await;
        self
    }

    /// Waits until the collected log of every database reaches a time.
    async fn reach(&self, time: Timestamp) {
        let has_reached = |job: &v1::Job| has_reached(job, time);
        (self
            .cluster
            .until(self.job, "the log is collected", has_reached))
        .await;
    }

    async fn catch_up(&self) {
        self.reach(clock(&self.server)).await;
    }

    /// Waits until the job's status satisfies a condition.
    async fn until_status(&self, what: &str, is_done: impl Fn(&str) -> bool) -> v1::Job {
        let is_done = |job: &v1::Job| is_done(&job.running_status);
        self.cluster.until(self.job, what, is_done).await
    }

    /// Restores the latest time of all databases into a new server, without the cluster.
    fn restore_latest(&self) -> Server {
        let other = Server::start_alike(Options::default());
        let to = other.dsn("postgres");
        let mut arguments = vec!["restore", "FROM", &self.collection];
        arguments.extend(["--as-of", "latest", "--to", &to]);
        arguments.extend(self.databases.iter().flat_map(|name| ["--database", name]));
        arguments.extend(self.key.iter().map(String::as_str));
        let output = run(&arguments);
        assert_eq!(output.code, 0, "{}", output.stderr);
        other
    }

    /// Checks that the collection has the current notes of all databases.
    async fn assert_restorable(&self) {
        self.catch_up().await;
        let other = self.restore_latest();
        for database in &self.databases {
            let expected = self.server.psql(database, NOTES);
            assert_eq!(other.psql(database, NOTES), expected, "{database}");
        }
    }

    /// Returns the worker's peak resident memory, in MiB.
    fn peak_memory(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.cluster.workers[0].pid()));
        let status = status.expect("the worker's status");
        let (_, rest) = status.split_once("VmHWM:").expect("the peak");
        let kib = rest.split_whitespace().next().expect("the peak");
        kib.parse::<u64>().expect("a number") >> 10
    }

    /// Returns the content of the worker's spool files, which have no name on its disk.
    fn spool_files(&self) -> Vec<Vec<u8>> {
        let open = fs::read_dir(format!("/proc/{}/fd", self.cluster.workers[0].pid()));
        let paths = open
            .expect("open files")
            .flatten()
            .map(|entry| entry.path());
        let is_spool = |target: &Path| target.to_string_lossy().contains("/work-w0-0/spool-");
        let spooled =
            paths.filter(|path| fs::read_link(path).is_ok_and(|target| is_spool(&target)));
        spooled.filter_map(|path| fs::read(path).ok()).collect()
    }
}

fn has_reached(job: &v1::Job, time: Timestamp) -> bool {
    job.followed.iter().all(|database| {
        let until = database.restorable_until.parse::<Timestamp>();
        !database.position.is_empty() && until.is_ok_and(|until| until >= time)
    })
}

/// Returns the time until which a job's error says that the worker has the log.
fn spooled_until(error: &str) -> Option<Timestamp> {
    let (_, rest) =
        error.split_once("the store is unreachable or too slow; the worker has the log until ")?;
    let time = rest.split(' ').next()?;
    time.trim_end_matches(':').parse().ok()
}

/// The spool dies with its worker, so the server must keep a commit until the store has it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_slot_keeps_a_commit_that_the_store_lacks() {
    let store = Seaweed::shared();
    let network = Proxy::start(store.port()).await;
    let endpoint = format!("http://127.0.0.1:{}", network.port());
    let mut shop = FollowedServer::prepare(Options::default(), 1).await;
    shop.collection = store.uri_at(&endpoint, &store.bucket(), "");
    let shop = shop.follow().await;
    let server = &shop.server;

    network.lead_nowhere();
    let before = server.psql("postgres", "SELECT pg_current_wal_insert_lsn()");
    server.psql(
        &shop.databases[0],
        "INSERT INTO notes VALUES (1, 'new', 'a')",
    );
    let time = clock(server);
    let has_spooled =
        |database: &v1::FollowedDatabase| spooled_until(&database.error) >= Some(time);
    let is_spooled = |job: &v1::Job| job.followed.iter().any(has_spooled);
    shop.cluster.until(shop.job, "it spools", is_spooled).await;
    let is_behind = format!("SELECT ({SLOT})::pg_lsn <= '{before}'");
    assert_eq!(server.psql("postgres", &is_behind), "t");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn spooled_commits_reach_the_store_after_their_server_is_lost() {
    let store = Seaweed::shared();
    let network = Proxy::start(store.port()).await;
    let endpoint = format!("http://127.0.0.1:{}", network.port());
    let mut shop = FollowedServer::prepare(Options::default(), 2).await;
    shop.collection = store.uri_at(&endpoint, &store.bucket(), "");
    let passphrase = shop.cluster.directory().join("passphrase");
    fs::write(&passphrase, "correct horse battery staple").expect("a file");
    shop.key = vec![format!("--passphrase-file={}", passphrase.display())];
    let mut shop = shop.follow().await;
    let server = &shop.server;
    let busy = &shop.databases[0];

    // Requests now hang, which is the hardest outage to notice.
    network.lead_nowhere();
    let are_all_spooled = |time: Timestamp| {
        let has_spooled =
            move |database: &v1::FollowedDatabase| spooled_until(&database.error) >= Some(time);
        move |job: &v1::Job| job.followed.iter().all(has_spooled)
    };
    let mut jobs = Vec::new();
    for sql in [
        "INSERT INTO notes VALUES (1, 'new', 'a'), (2, 'new', 'b')",
        // This one needs several parts.
        "INSERT INTO notes SELECT n, 'new', repeat('c', 1000000) FROM generate_series(3, 22) n",
        "UPDATE notes SET state = 'paid' WHERE id < 5; DELETE FROM notes WHERE id = 2",
    ] {
        server.psql(busy, sql);
        let is_spooled = are_all_spooled(clock(server));
        jobs.push(shop.cluster.until(shop.job, "it spools", is_spooled).await);
    }
    let first = &jobs[0].followed[0];
    let last = &jobs[2].followed[0];
    assert_eq!(first.restorable_until, last.restorable_until);
    assert!(last.lag_seconds > first.lag_seconds);
    let slot = format!("{SLOT} AND database = '{busy}'");
    let is_behind = format!("SELECT ({slot})::pg_lsn <= '{}'", first.position);
    assert_eq!(server.psql("postgres", &is_behind), "t");
    let files = shop.spool_files();
    // The reader and the point maker of a database may each begin a file.
    assert!((2..=4).contains(&files.len()), "{} files", files.len());
    assert!(files.iter().all(|file| Envelope::looks_sealed(file)));

    let expected = server.psql(busy, NOTES);
    let spooled = jobs[2]
        .followed
        .iter()
        .map(|database| spooled_until(&database.error));
    let spooled = spooled.min().flatten().expect("a time");
    server.kill();
    let has_noticed = |status: &str| status.contains("has stopped reading");
    shop.until_status("the server is lost", has_noticed).await;
    network.lead_to(store.port());
    shop.reach(spooled).await;
    let is_freed = || async { shop.spool_files().is_empty().then_some(()) };
    eventually("the spool is freed", is_freed).await;

    shop.cluster.workers[0].kill();
    shop.cluster.coordinators[0].kill();
    let other = shop.restore_latest();
    assert_eq!(other.psql(&shop.databases[0], NOTES), expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_huge_transaction_needs_little_memory_and_stalls_no_other_database() {
    const MIB: u64 = 320;
    let shop = FollowedServer::prepare(Options::default(), 2).await;
    let huge = shop.databases[0].clone();
    let small = shop.databases[1].clone();
    let seed = "INSERT INTO notes VALUES (0, 'new', repeat('x', 1 << 20))";
    shop.server.psql(&huge, seed);
    let shop = shop.follow().await;
    let server = &shop.server;
    let before = shop.peak_memory();

    // The server copies the compressed value, but sends each copy in full.
    let copies = format!("SELECT n, state, body FROM notes, generate_series(1, {MIB}) n");
    server.psql(&huge, &format!("INSERT INTO notes {copies}"));
    let committed = clock(server);
    eventually("the transaction is collected", || async {
        server.psql(&small, "INSERT INTO notes SELECT count(*) FROM notes");
        let job = shop.cluster.client().get_job(shop.job).await.ok()?;
        has_reached(&job, committed).then_some(())
    })
    .await;
    let growth = shop.peak_memory() - before;
    assert!(growth < MIB / 2, "the worker grew by {growth} MiB");

    // A task numbers the objects of all its databases in one sequence.
    let segments = segments_in(&shop.collection);
    let log_of = |file: &Path| file.ancestors().nth(2).expect("a directory").to_owned();
    let parts_of = |log: &Path| fs::read_dir(log.join("data")).expect("parts").count();
    let logs = segments.iter().map(|(_, file)| log_of(file));
    let huge_log = logs.max_by_key(|log| parts_of(log)).expect("a log");
    let numbers = |is_huge: bool| {
        let is_wanted = |(_, path): &&(SegmentId, PathBuf)| (log_of(path) == huge_log) == is_huge;
        let mut numbers: Vec<_> = segments
            .iter()
            .filter(is_wanted)
            .map(|segment| segment.0.sequence)
            .collect();
        numbers.sort_unstable();
        numbers
    };
    let own = numbers(true);
    let widest = own.windows(2).max_by_key(|pair| pair[1] - pair[0]);
    let widest = widest.expect("two segments");
    assert!(u64::from(widest[1] - widest[0]) > MIB / 8, "{own:?}");
    // The first and last numbers in between may be from before or after the parts.
    let during = widest[0] + 4..widest[1] - 4;
    let others = numbers(false);
    assert!(
        others.iter().any(|other| during.contains(other)),
        "{others:?}"
    );
    shop.assert_restorable().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn the_slots_of_quiet_databases_pass_the_wal_of_another() {
    // One database is streamed, and the other is read through SQL.
    let options = Options::default().set("max_wal_senders", "4");
    let shop = FollowedServer::prepare(options, 2).await.follow().await;
    let server = &shop.server;
    let noise = "CREATE TABLE noise AS SELECT generate_series(1, 10000)";
    server.psql("postgres", noise);
    let end = server.psql("postgres", "SELECT pg_current_wal_flush_lsn()");
    // The restart position decides which WAL the server keeps. It moves at checkpoints.
    let released = format!(
        "CHECKPOINT; SELECT count(*) FROM pg_replication_slots WHERE restart_lsn >= '{end}'"
    );
    let are_released = || async { (server.psql("postgres", &released) == "2").then_some(()) };
    eventually("both slots release the WAL", are_released).await;
    assert_eq!(server.psql("postgres", STREAMS), "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn more_databases_than_wal_senders_are_all_followed() {
    let options = Options::default().set("max_wal_senders", "5");
    let shop = FollowedServer::prepare(options, 6).await.follow().await;
    let write = |id: u32| {
        for database in &shop.databases {
            let sql = format!("INSERT INTO notes VALUES ({id}, 'new', '{database}')");
            shop.server.psql(database, &sql);
        }
    };
    write(1);
    shop.catch_up().await;
    // A WAL sender that is just ending may have been counted.
    let streams = shop.server.psql("postgres", STREAMS);
    assert!(["1", "2"].contains(&streams.as_str()), "{streams}");
    // The backup's snapshots need the spare WAL senders.
    shop.back_up(&["--append"]);
    write(2);
    shop.assert_restorable().await;
}
