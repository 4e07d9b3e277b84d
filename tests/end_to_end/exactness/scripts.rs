//! Writers that change tables of every kind, and their definitions, in steps that can be repeated.
//!
//! Each has a schema of its own, and counts its steps there in the same transactions. So a copy of
//! the database tells how far each writer was, and repeating that many steps gives its true state.
//! That also holds for a snapshot that is no prefix of the commit order.

use holdfast_postgres_testing::{Server, connect};
use holdfast_types::Timestamp;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;

const WRITERS: u32 = 3;

const TABLES: [&str; 8] = [
    "keyed", "named", "loose", "wide", "whole", "indexed", "cache", "parts",
];

/// Returns the statements that create a writer's objects. `wide` has several ranges of pages, and
/// `keyed` is too large for an incremental to copy it without need.
fn schema(writer: u32) -> String {
    let rows = TABLES.map(|table| {
        let count = if table == "wide" { 900 } else { 200 };
        format!("INSERT INTO {table} SELECT i, i, md5(i::text) FROM generate_series(1, {count}) i")
    });
    format!(
        "CREATE SCHEMA w{writer}; SET search_path = w{writer};
         CREATE TABLE steps (id int PRIMARY KEY, done int); INSERT INTO steps VALUES (1, 0);
         CREATE TYPE mood AS ENUM ('low', 'high');
         CREATE TABLE keyed (id int PRIMARY KEY, n int, v text, m mood DEFAULT 'low', pad char(900) DEFAULT '')
             WITH (fillfactor = 10);
         CREATE TABLE named (id numeric, n int, v text, PRIMARY KEY (v, id));
         CREATE TABLE loose (id int, n int, v text, m mood[] DEFAULT '{{low}}');
         CREATE TABLE wide (id int, n int, v text, pad char(900) DEFAULT '') WITH (fillfactor = 10);
         CREATE TABLE whole (id int, n int, v text); ALTER TABLE whole REPLICA IDENTITY FULL;
         CREATE TABLE indexed (id int NOT NULL UNIQUE, n int, v text);
         ALTER TABLE indexed REPLICA IDENTITY USING INDEX indexed_id_key;
         CREATE UNLOGGED TABLE cache (id int PRIMARY KEY, n int, v text);
         CREATE TABLE parts (id int PRIMARY KEY, n int, v text) PARTITION BY RANGE (id);
         CREATE TABLE parts_0 PARTITION OF parts FOR VALUES FROM (0) TO (500);
         CREATE TABLE parts_1 PARTITION OF parts FOR VALUES FROM (500) TO (1000);
         {}",
        rows.join(";")
    )
}

pub(crate) fn create(server: &Server, database: &str) {
    for writer in 0..WRITERS {
        server.psql(database, &schema(writer));
    }
}

fn change_rows(random: &mut StdRng, writer: u32) -> String {
    let table = TABLES[random.random_range(0..TABLES.len())];
    let id = random.random_range(1..1000);
    let big = random.random_range(0..1_000_000);
    let object = 70_000 + writer * 10 + id % 4;
    match random.random_range(0..16u32) {
        0..=2 => {
            format!("INSERT INTO {table} VALUES ({id}, {big}, '{big}') ON CONFLICT DO NOTHING")
        }
        3..=5 => format!("UPDATE {table} SET n = {big} WHERE id % 199 = {}", id % 199),
        6 | 7 => format!("DELETE FROM {table} WHERE id = {id}"),
        8 => format!("UPDATE {table} SET id = {} WHERE id = {id}", big % 1000),
        9 => format!(
            "UPDATE {table} SET v = (SELECT string_agg(md5(i::text), '' ORDER BY i)
             FROM generate_series({big}, {big} + 70) i) WHERE id = {}",
            id % 20
        ),
        10 => format!("SAVEPOINT s; DELETE FROM {table}; ROLLBACK TO s"),
        11 | 12 => format!("SAVEPOINT s; UPDATE {table} SET n = -n WHERE id = {id}; RELEASE s"),
        13 => format!("SELECT lo_from_bytea({object}, '{big}')"),
        14 => format!("SELECT lo_put({object}, {}, '{big}')", big % 9000),
        _ => format!("SELECT lo_unlink({object})"),
    }
}

fn change_definition(random: &mut StdRng) -> String {
    let table = TABLES[random.random_range(0..TABLES.len())];
    let n = random.random_range(0..3);
    let big = random.random_range(0..1_000_000);
    match random.random_range(0..21u32) {
        0 | 1 => format!("ALTER TABLE {table} ADD c{n} int DEFAULT {big}"),
        2 => format!("ALTER TABLE {table} DROP c{n}"),
        3 => format!("ALTER TABLE {table} ALTER n TYPE bigint"),
        4 => format!("ALTER TABLE {table} RENAME c{n} TO c{}", (n + 1) % 3),
        5 => format!("CREATE INDEX {table}_{n} ON {table} (n)"),
        6 => format!("CREATE TABLE extra_{n} AS SELECT id, {big} AS n FROM keyed"),
        7 => format!("DROP TABLE extra_{n}"),
        8 => "ALTER TABLE whole RENAME TO x; ALTER TABLE cache RENAME TO whole; ALTER TABLE x RENAME TO cache".to_owned(),
        9 => format!("TRUNCATE {table}; INSERT INTO {table} SELECT i, {big}, i FROM generate_series(1, 200) i"),
        10 => "ALTER TABLE parts DETACH PARTITION parts_1".to_owned(),
        11 => "ALTER TABLE parts ATTACH PARTITION parts_1 FOR VALUES FROM (500) TO (1000)".to_owned(),
        12 => "ALTER TYPE mood RENAME VALUE 'low' TO 'x'; ALTER TYPE mood RENAME VALUE 'high' TO 'low';
               ALTER TYPE mood RENAME VALUE 'x' TO 'high'".to_owned(),
        13 => "ALTER TABLE loose SET UNLOGGED".to_owned(),
        14 => "ALTER TABLE loose SET LOGGED".to_owned(),
        15 => format!("ALTER TABLE keyed REPLICA IDENTITY {}", ["DEFAULT", "FULL", "DEFAULT"][n]),
        16 => format!("ALTER TABLE named REPLICA IDENTITY NOTHING; UPDATE named SET id = -id WHERE id % 9 = {n}; ALTER TABLE named REPLICA IDENTITY DEFAULT"),
17 => format!("ALTER TABLE {table} SET UNLOGGED; UPDATE {table} SET n = {big}; ALTER TABLE {table} SET LOGGED"),
18 => format!("ALTER TABLE {table} RENAME TO x; DELETE FROM x WHERE id % 50 = {n}; ALTER TABLE x RENAME TO {table}"),
19 => "GRANT USAGE ON SCHEMA public TO PUBLIC".to_owned(),
_ => format!("CREATE OR REPLACE VIEW seen AS SELECT {big} AS n"),
    }
}

/// A transaction that committed.
struct Step {
    sql: String,
    /// A time before its commit.
    began: Timestamp,
}

#[derive(Default)]
struct Signals {
    is_over: AtomicBool,
    /// Whether the writers only change rows.
    is_calm: AtomicBool,
}

/// Takes random steps until it is told to stop.
async fn write(
    server: &'static Server,
    database: String,
    writer: u32,
    seed: u64,
    signals: Arc<Signals>,
) -> Vec<Step> {
    let mut random = StdRng::seed_from_u64(seed * 1000 + u64::from(writer));
    let client = connect(server, &database).await;
    let setup = format!(
        "SET search_path = w{writer}; SET synchronous_commit = {}",
        writer != 1
    );
    client.batch_execute(&setup).await.expect("settings");
    let mut steps = Vec::new();
    while !signals.is_over.load(Ordering::Relaxed) {
        let may_lock = !signals.is_calm.load(Ordering::Relaxed);
        let mut sql: Vec<String> = (0..3).map(|_| change_rows(&mut random, writer)).collect();
        if may_lock && random.random_ratio(1, 60) {
            sql[1] = change_definition(&mut random);
        }
        let sql = format!("{}; UPDATE steps SET done = done + 1", sql.join("; "));
        let clock = "SELECT (extract(epoch FROM clock_timestamp()) * 1e6)::int8";
        let micros: i64 = client.query_one(clock, &[]).await.expect("a time").get(0);
        // A step may break a constraint, or name an object that does not exist.
        let is_done = client.batch_execute(&format!("BEGIN; {sql}")).await.is_ok();
        let open_ms = if random.random_ratio(1, 40) { 700 } else { 10 };
        tokio::time::sleep(Duration::from_millis(random.random_range(0..open_ms))).await;
        client.batch_execute("COMMIT").await.expect("an end");
        let began = Timestamp::from_micros(micros.unsigned_abs());
        steps.extend(is_done.then_some(Step { sql, began }));
        if may_lock && random.random_ratio(1, 30) {
            let how = if random.random_ratio(1, 6) {
                "FULL"
            } else {
                ""
            };
            let table = TABLES[random.random_range(0..TABLES.len())];
            let vacuum = format!("VACUUM {how} {table}");
            client
                .batch_execute(&vacuum)
                .await
                .expect("nothing is in its way for long");
        }
    }
    steps
}

/// The running writers.
pub(crate) struct Writers {
    signals: Arc<Signals>,
    tasks: Vec<JoinHandle<Vec<Step>>>,
}

impl Writers {
    pub(crate) fn start(server: &'static Server, database: &str, seed: u64) -> Self {
        let signals = Arc::<Signals>::default();
        let start = |writer| {
            tokio::spawn(write(
                server,
                database.to_owned(),
                writer,
                seed,
                Arc::clone(&signals),
            ))
        };
        let tasks = (0..WRITERS).map(start).collect();
        Self { signals, tasks }
    }

    /// Waits for something that constant DDL can prevent. If it is late, there is no DDL meanwhile.
    pub(crate) async fn let_happen<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        if let Ok(done) = tokio::time::timeout(Duration::from_secs(4), &mut work).await {
            return done;
        }
        self.signals.is_calm.store(true, Ordering::Relaxed);
        let done = work.await;
        self.signals.is_calm.store(false, Ordering::Relaxed);
        done
    }

    pub(crate) async fn stop(self) -> Scripts {
        self.signals.is_over.store(true, Ordering::Relaxed);
        let mut scripts = Vec::new();
        for task in self.tasks {
            scripts.push(task.await.expect("no panic"));
        }
        Scripts(scripts)
    }
}

/// The steps of each writer.
pub(crate) struct Scripts(Vec<Vec<Step>>);

impl Scripts {
    /// Builds a database from as many steps as `copy` has. Returns its name, and the time at which
    /// the last of those steps began.
    pub(crate) async fn repeat_as_in(&self, server: &Server, copy: &str) -> (String, Timestamp) {
        let database = server.create_database("repeated");
        create(server, &database);
        let client = connect(server, &database).await;
        let mut last = Timestamp::default();
        for (writer, steps) in self.0.iter().enumerate() {
            let done = server.psql(copy, &format!("SELECT done FROM w{writer}.steps"));
            let setup = format!("SET search_path = w{writer}; SET synchronous_commit = off");
            client.batch_execute(&setup).await.expect("settings");
            for step in &steps[..done.parse().expect("a number")] {
                let sql = format!("BEGIN; {}; COMMIT", step.sql);
                client.batch_execute(&sql).await.expect("it worked before");
                last = last.max(step.began);
            }
        }
        (database, last)
    }
}
