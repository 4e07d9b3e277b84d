//! A cluster's standby always has a state of its source, under random writes, backups, DDL and kills.
//!
//! Each writer has its own schema, and ends each transaction by storing a digest of its tables.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_testing::{Options, Server, Version};
use holdfast_tests::{Cluster, Shape, eventually, register_servers, wait_until};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::exactness::seeds;
use crate::ordinary::compare::differences;

const WRITERS: u64 = 2;
/// It is shorter than a step.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

const SHAPE: Shape = Shape {
    coordinators: 1,
    zones: 1,
    workers_per_zone: 1,
    slots: 4,
};

/// `KEYLESS` stands for what follows the columns of a table that may lack a key.
const TABLES: &str = "CREATE TYPE mood AS ENUM ('sad', 'glad');
    CREATE TABLE parents (id int PRIMARY KEY, place int UNIQUE, moods mood[], note text, twice int GENERATED ALWAYS AS (2 * place) STORED);
    ALTER TABLE parents ALTER note SET STORAGE EXTERNAL;
    CREATE TABLE children (id serial PRIMARY KEY, parent int REFERENCES parents ON UPDATE CASCADE ON DELETE CASCADE);
    CREATE TABLE parts (id serial, side bool, PRIMARY KEY (side, id)) PARTITION BY LIST (side);
    CREATE TABLE near PARTITION OF parts FOR VALUES IN (true);
    CREATE TABLE far PARTITION OF parts FOR VALUES IN (false);
    CREATE TABLE tags (n int KEYLESS);
    ALTER TABLE tags REPLICA IDENTITY FULL;
    CREATE TABLE visits (n int KEYLESS);
    INSERT INTO visits SELECT generate_series(100, 900);
    CREATE FUNCTION count_tags(int) RETURNS int IMMUTABLE RETURN (SELECT count(*) FROM tags WHERE n = $1);
    CREATE FUNCTION has_tag(int) RETURNS bool IMMUTABLE SET search_path FROM CURRENT LANGUAGE sql AS 'SELECT count_tags($1) > 0';
    CREATE TABLE tagged (n serial PRIMARY KEY, is_known bool GENERATED ALWAYS AS (has_tag(-n)) STORED);
    CREATE TABLE rates AS SELECT 1 AS rate;
    ALTER TABLE rates ADD PRIMARY KEY (rate);
    CREATE FUNCTION add_tax(int) RETURNS int IMMUTABLE RETURN $1 * (TABLE rates);
    CREATE TABLE prices (id int KEYLESS, net int, gross int GENERATED ALWAYS AS (add_tax(net)) STORED);
    INSERT INTO prices VALUES (1, 10);
    CREATE VIEW digest AS SELECT md5(string_agg(x, ' ' ORDER BY x COLLATE \"C\")) FROM (
        SELECT t::text FROM parents t UNION ALL SELECT t::text FROM children t UNION ALL SELECT t::text FROM parts t
        UNION ALL SELECT t::text FROM tags t UNION ALL SELECT t::text FROM visits t UNION ALL SELECT t::text FROM tagged t
        UNION ALL SELECT t::text FROM prices t) AS rows (x);
    CREATE TABLE proof (step int PRIMARY KEY, digest text);
    INSERT INTO proof VALUES (0, (TABLE digest))";

/// `#` stands for a small number.
const WRITES: [&str; 16] = [
    "INSERT INTO parents VALUES (#, #, '{sad}', repeat(md5(random()::text), 100)) ON CONFLICT DO NOTHING",
    "INSERT INTO parents VALUES (-#, 21 - #, NULL, repeat(md5(random()::text), 100)) ON CONFLICT DO NOTHING",
    "UPDATE parents SET id = id + 100 WHERE abs(id) = #; UPDATE parents SET id = 100 - id WHERE id > 50",
    "UPDATE parents SET place = -place; UPDATE parents SET place = 21 + place",
    "UPDATE parents SET moods = '{glad,NULL}' WHERE id = #",
    "DELETE FROM parents WHERE place = #",
    "INSERT INTO children (parent) SELECT id FROM parents WHERE place = #",
    "INSERT INTO parts (side) VALUES (true); UPDATE parts SET side = NOT side WHERE id % 20 = #; DELETE FROM parts WHERE id < lastval() - 50",
    "INSERT INTO tags VALUES (#), (#) ON CONFLICT DO NOTHING",
    "DELETE FROM tags WHERE ctid = (SELECT ctid FROM tags WHERE n = # AND n < 4 LIMIT 1)",
    "INSERT INTO visits VALUES (#) ON CONFLICT DO NOTHING; DELETE FROM visits WHERE n = # + 1",
    "DELETE FROM visits WHERE # < 3 AND n = (SELECT max(n) FROM visits)",
    "INSERT INTO tags VALUES (-nextval('tagged_n_seq')); INSERT INTO tagged VALUES (lastval())",
    "UPDATE rates SET rate = #; UPDATE prices SET net = net",
    "SAVEPOINT s; DELETE FROM parents; ROLLBACK TO s",
    "DO $$ BEGIN IF # = 1 THEN TRUNCATE parents CASCADE; END IF; END $$",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Incremental,
    Compaction,
    Full,
    Grant,
    NewColumn,
    NewType,
    Rebuild,
    KillWorker,
    KillCoordinator,
    CrashSpare,
}

fn write_randomly(server: &Server, writer: u64, seed: u64, is_over: &AtomicBool) {
    let mut random = StdRng::seed_from_u64(seed * WRITERS + writer);
    while !is_over.load(Ordering::Relaxed) {
        let mut sql = format!("SET search_path = w{writer};");
        for _ in 0..20 {
            let [first, second] = [(); 2].map(|()| {
                let write = WRITES.choose(&mut random).expect("a write");
                write.replace('#', &random.random_range(1..=20).to_string())
            });
            let proof = "UPDATE proof SET step = step + 1, digest = (TABLE digest)";
            write!(
                sql,
                "BEGIN; {first}; {second}; {proof}; SELECT pg_sleep(0.08); COMMIT;"
            )
            .expect("a string");
        }
        server.psql("shop", &sql);
    }
}

/// Returns the number of transactions that a database has, if it can be read. Its rows must fit them.
fn count_steps(server: &Server, occasion: &str) -> Option<u64> {
    let proofs = (0..WRITERS).map(|writer| {
        format!(
            "SELECT max(step) AS step, bool_and(proof IS NOT NULL AND digest = (TABLE w{writer}.digest)) IS TRUE AS fits FROM w{writer}.proof"
        )
    });
    // A step may commit between the snapshot and the query.
    let sql = format!(
        "BEGIN ISOLATION LEVEL REPEATABLE READ; DO 'BEGIN PERFORM pg_sleep(0.5); END'; SELECT sum(step), bool_and(fits) FROM ({}) p",
        proofs.collect::<Vec<_>>().join(" UNION ALL ")
    );
    let answer = server.try_psql("shop", &sql).ok()?;
    assert!(answer.ends_with("|t"), "{occasion}: wrong rows at {answer}");
    answer.split('|').next()?.parse().ok()
}

struct StandbyCluster {
    cluster: Cluster,
    source: &'static Server,
    spare: Server,
    /// The options of each backup.
    options: Vec<String>,
}

impl StandbyCluster {
    async fn start(seed: u64) -> Self {
        let source = Server::start(Options::default()).keep_for_test();
        source.psql("postgres", "CREATE DATABASE shop; CREATE ROLE app LOGIN");
        source.psql("shop", "CREATE TABLE still (id int PRIMARY KEY); INSERT INTO still SELECT generate_series(1, 50000)");
        // With keys everywhere, the states are not those of complete points.
        let tables = TABLES.replace(
            "KEYLESS",
            if seed.is_multiple_of(2) {
                "PRIMARY KEY"
            } else {
                ""
            },
        );
        for writer in 0..WRITERS {
            source.psql(
                "shop",
                &format!("CREATE SCHEMA w{writer}; SET search_path = w{writer}; {tables}"),
            );
        }
        let spare = Server::start(Version::requested().map_or_else(Options::default, Options::of));
        spare.psql("postgres", "CREATE ROLE app LOGIN");
        let cluster = Cluster::start(SHAPE).await;
        register_servers(&cluster, "live", &[("m0", source, 0)]).await;
        register_servers(&cluster, "spare", &[("m0", &spare, 0)]).await;
        let passphrase = cluster.directory().join("passphrase");
        std::fs::write(&passphrase, "correct horse battery staple").expect("a file");
        Self {
            options: vec![format!("--passphrase-file={}", passphrase.display())],
            cluster,
            source,
            spare,
        }
    }

    /// Runs a command with the collection's key. `$C` stands for the collection.
    fn try_command(&self, line: &str) -> holdfast_tests::Output {
        let line = line.replace("$C", &self.cluster.collection());
        let words = line
            .split(' ')
            .chain(self.options.iter().map(String::as_str));
        self.cluster.command(&words.collect::<Vec<_>>())
    }

    /// The follower's own incremental may be in the way.
    async fn back_up(&self, options: &str) {
        let line = format!("backup live INTO $C --database shop --recovery-point 2s{options}");
        eventually("a backup succeeds", || async {
            (self.try_command(&line).code == 0).then_some(())
        })
        .await;
    }

    async fn cause(&mut self, event: Event) {
        match event {
            Event::Incremental => self.back_up(" --append").await,
            Event::Compaction => {
                self.back_up(" --append").await;
                self.back_up(" --append").await;
                self.try_command("backups compact $C").assert_ok();
            }
            Event::Full => self.back_up("").await,
            Event::Grant => drop(
                self.source
                    .psql("shop", "GRANT SELECT ON w0.parents TO app"),
            ),
            Event::NewColumn => drop(
                self.source
                    .psql("shop", "ALTER TABLE w1.proof ADD added int DEFAULT 7"),
            ),
            Event::NewType => drop(
                self.source
                    .psql("shop", "ALTER TABLE w0.proof ALTER step TYPE bigint"),
            ),
            Event::Rebuild => {
                self.source
                    .psql("shop", "CREATE TABLE stray (id int PRIMARY KEY)");
                eventually("the standby has the table", || async {
                    self.spare.try_psql("shop", "TABLE stray").ok()
                })
                .await;
                // No rehearsal sees this key, so the next schema change fails in its last comparison.
                self.spare.psql("shop", "BEGIN READ WRITE; ALTER TABLE stray ADD FOREIGN KEY (id) REFERENCES stray; COMMIT");
                self.source.psql("shop", "ALTER TABLE stray ADD note text");
            }
            Event::KillWorker => {
                self.cluster.workers[0].kill();
                self.cluster.workers[0].restart();
            }
            Event::KillCoordinator => {
                self.cluster.coordinators[0].kill();
                self.cluster.coordinators[0].restart();
            }
            Event::CrashSpare => {
                self.spare.kill();
                self.spare.launch();
            }
        }
    }

    async fn print_status(&self, occasion: &str) {
        let listed = self
            .cluster
            .client()
            .list_jobs(v1::ListJobsRequest::default())
            .await;
        for job in listed
            .unwrap_or_default()
            .jobs
            .iter()
            .filter(|job| !job.has_ended())
        {
            println!(
                "{occasion}: {} {}: {}",
                job.kind, job.id, job.running_status
            );
        }
    }

    /// Checks the standby until it has the source's present state. Returns what changes if it is loaded again.
    async fn watch(&self, occasion: &str) -> String {
        let steps: Vec<_> = (0..WRITERS)
            .map(|writer| format!("(SELECT step FROM w{writer}.proof)"))
            .collect();
        let present: u64 = self
            .source
            .psql("shop", &format!("SELECT {}", steps.join("+")))
            .parse()
            .expect("a number");
        eventually(occasion, || async {
            tokio::time::sleep(LOOK_INTERVAL).await;
            self.print_status(occasion).await;
            count_steps(&self.spare, occasion).filter(|steps| *steps >= present)?;
            self.spare
                .try_psql("shop", "SELECT xmin FROM still WHERE id = 1")
                .ok()
        })
        .await
    }
}

async fn follow_events(seed: u64, mut events: Vec<Event>) {
    let mut system = StandbyCluster::start(seed).await;
    let is_over = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = (0..WRITERS)
        .map(|writer| {
            let source = system.source;
            let is_over = Arc::clone(&is_over);
            tokio::task::spawn_blocking(move || write_randomly(source, writer, seed, &is_over))
        })
        .collect();
    let stop = StopWriters(is_over);
    system.back_up("").await;
    system
        .try_command("standby add shop FROM $C --into-source spare")
        .assert_ok();
    let mut loaded = system.watch("the start").await;
    events.shuffle(&mut StdRng::seed_from_u64(seed));
    for event in events {
        let occasion = format!("seed {seed}, after {event:?}");
        system.cause(event).await;
        system.watch(&occasion).await;
        let before = std::mem::replace(&mut loaded, system.watch(&occasion).await);
        assert_eq!(loaded != before, event == Event::Rebuild, "{occasion}");
    }
    drop(stop);
    for writer in writers {
        writer.await.expect("no write fails");
    }
    system.watch("the end").await;
    // A standby has no lag while it is being built again.
    wait_until("the metrics have the standby's lag", || {
        let metrics = system.cluster.metrics(0).expect("metrics");
        metrics.contains("holdfast_standby_lag_seconds{")
    });
    system.try_command("point add last $C").assert_ok();
    system
        .try_command("standby promote shop FROM $C --into-source spare --accept old-open")
        .assert_ok();
    assert_eq!(
        differences(system.source, &system.spare, "shop"),
        [""; 0],
        "seed {seed}"
    );

    // A comparison would hide a wrong step.
    let jobs = system
        .cluster
        .client()
        .list_jobs(v1::ListJobsRequest::default())
        .await
        .expect("jobs")
        .jobs;
    let notes: Vec<_> = jobs.iter().flat_map(|job| &job.notes).collect();
    assert!(
        !notes.iter().any(|note| note.contains("differed")),
        "seed {seed}: {notes:?}"
    );
}

/// Stops the writers even if the test fails.
struct StopWriters(Arc<AtomicBool>);

impl Drop for StopWriters {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_step_is_a_state_of_the_source_through_a_kill_and_a_rebuild() {
    for seed in seeds() {
        follow_events(seed, vec![Event::KillWorker, Event::Rebuild]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: 2 min"]
async fn every_step_is_a_state_of_the_source_whatever_is_killed() {
    let events = [
        Event::Incremental,
        Event::Compaction,
        Event::Full,
        Event::Grant,
        Event::NewColumn,
        Event::NewType,
        Event::Rebuild,
        Event::KillWorker,
        Event::KillCoordinator,
        Event::CrashSpare,
    ];
    for seed in seeds() {
        follow_events(seed, events.to_vec()).await;
    }
}
