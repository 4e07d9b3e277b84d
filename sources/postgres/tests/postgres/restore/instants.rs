//! Restores to random instants of random histories, in which tables, definitions, roles and
//! databases are created, changed and dropped. Each restore either matches the server, or is
//! rejected with the names of only those objects whose changes the log does not record.
//!
//! There are no other writers, so the server itself is the reference for each instant.

use holdfast_postgres::layer::catalog::{DatabaseCatalog, last_before};
use holdfast_postgres_testing::{Options, Server, Version};
use holdfast_source::{LoggedRestore, LoggedSource, Notes, Steps};
use holdfast_types::{ErrorCode, HoldId, JobId, Position, RestoreOptions, TableName, Target};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};

use crate::collection::Chain;
use crate::restore::history::{log_end, now};
use crate::restore::{PART, member, restorer, rows_of, schema_of};

/// The number of layers with history in each chain.
const LAYERS: usize = 3;

/// The number of steps per layer.
const STEPS: usize = 6;

/// The number of instants restored per layer.
const INSTANTS: usize = 2;

const HOLD: u64 = 70;

const LARGE_OBJECTS: &str = "large objects";

/// The initial schema of each database, for every seed.
const SCHEMA: &str = "CREATE TYPE mood AS ENUM ('sad', 'happy');
    CREATE FUNCTION twice(n int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT n * 2';
    CREATE TABLE first (id int PRIMARY KEY, v text, m mood DEFAULT 'sad');
    INSERT INTO first SELECT n, md5(n::text) FROM generate_series(1, 200) n;
    CREATE TABLE second (id serial PRIMARY KEY, v text);
    INSERT INTO second (v) SELECT md5(n::text) FROM generate_series(1, 100) n;
    CREATE TABLE third (id int PRIMARY KEY, n int CHECK (n > 0));
    INSERT INTO third SELECT n, n FROM generate_series(1, 50) n;
    CREATE VIEW seen AS SELECT id, twice(id) AS t FROM first;
    CREATE MATERIALIZED VIEW counted AS SELECT count(*) AS n FROM third WITH NO DATA;
    CREATE SEQUENCE numbers;";

/// Changes that the log records completely. `{n}` is a different number each time.
const LOGGED: [&str; 9] = [
    "UPDATE first SET v = '{n}' WHERE id % 7 = {n} % 7",
    "DELETE FROM first WHERE id % 31 = {n} % 31; INSERT INTO first VALUES (1000 + {n}, 'new', 'happy')",
    "INSERT INTO second (v) VALUES ('{n}'), ('and {n}')",
    "TRUNCATE second",
    "TRUNCATE third; INSERT INTO third VALUES ({n} + 1, 7)",
    "UPDATE third SET id = -id WHERE id % 3 = {n} % 3",
    "CREATE TEMP TABLE passing (id serial, v text)",
    "ANALYZE",
    "REINDEX TABLE first",
];

/// Changes that the log does not record, with the objects that a rejection may name.
const UNLOGGED: [(&str, &[&str]); 22] = [
    ("INSERT INTO loose VALUES ('{n}')", &["public.loose"]),
    ("DELETE FROM loose", &["public.loose"]),
    (
        "CREATE TABLE new_{n} (id int PRIMARY KEY); INSERT INTO new_{n} VALUES ({n})",
        &["public.new_"],
    ),
    ("CREATE TABLE bare_{n} (v text)", &["public.bare_"]),
    (
        "DROP TABLE third CASCADE",
        &["public.third", "public.counted"],
    ),
    ("ALTER TABLE first ADD c_{n} int", &["public.first"]),
    (
        "ALTER TABLE first ADD c int; ALTER TABLE first DROP c",
        &["public.first"],
    ),
    (
        "ALTER TABLE second RENAME TO other; ALTER TABLE other RENAME TO second",
        &["public.second"],
    ),
    ("ALTER TABLE second RENAME v TO v_{n}", &["public.second"]),
    ("CREATE INDEX ON first (v)", &["public.first"]),
    ("VACUUM FULL first", &["public.first"]),
    ("ALTER VIEW seen ALTER id SET DEFAULT {n}", &["public.seen"]),
    (
        "CREATE OR REPLACE FUNCTION twice(n int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT n + {n}'",
        &["public.twice"],
    ),
    // A new label counts for the tables of its type too, because it may have had another name at first.
    (
        "ALTER TYPE mood ADD VALUE 'm{n}'",
        &["public.mood", "public.first"],
    ),
    ("GRANT SELECT ON first TO PUBLIC", &["public.first"]),
    ("ALTER SEQUENCE numbers INCREMENT {n}", &["public.numbers"]),
    ("COMMENT ON TABLE second IS '{n}'", &["public.second"]),
    ("CREATE SCHEMA s_{n}", &["schema s_"]),
    (
        "DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET work_mem = ''{n}MB''', current_database()); END $$",
        &["database settings", "database d_"],
    ),
    ("CREATE ROLE hf_{n}", &["role hf_"]),
    ("SELECT lo_from_bytea(0, 'one')", &[LARGE_OBJECTS]),
    ("DROP VIEW seen", &["public.seen"]),
];

/// The state of a server at one position.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Moment {
    at: Position,
    databases: BTreeMap<String, (String, String)>,
}

/// Name fragments of the objects whose changes in a window the log does not record.
type UnloggedChanges = BTreeSet<&'static str>;

struct RandomServer {
    server: Server,
    random: StdRng,
    number: u32,
    jobs: u64,
    /// Databases that are in no layer yet. One that is dropped before the next layer leaves no
    /// trace.
    young: BTreeSet<String>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn an_instant_is_what_was_or_is_refused_by_name() {
    let number = |name: &str, usual: u64| {
        let text = std::env::var(name).ok();
        text.map_or(usual, |text| text.parse().expect("a number"))
    };
    let first = number("HOLDFAST_EXACTNESS_FIRST", 1);
    let version = Version::requested().unwrap_or_else(Version::local);
    for seed in first..first + number("HOLDFAST_EXACTNESS_SEEDS", 2) {
        println!("seed {seed}");
        let mut random_server = RandomServer {
            server: Server::start(Options::of(version)),
            random: StdRng::seed_from_u64(seed),
            number: 0,
            jobs: 0,
            young: BTreeSet::new(),
        };
        let counts = random_server.run().await;
        println!(
            "seed {seed}: {} instants restored whole, {} refused",
            counts.0, counts.1
        );
    }
}

/// Returns the schema without the objects that exist only while a chain is active.
fn definitions(server: &Server, database: &str) -> String {
    let schema = schema_of(server, database);
    let lines = schema
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with("--"));
    lines.collect::<Vec<_>>().join("\n")
}

impl RandomServer {
    fn databases(&self) -> Vec<String> {
        let names = self.server.psql(
            "postgres",
            "SELECT datname FROM pg_database WHERE datname LIKE 'd\\_%' ORDER BY 1",
        );
        names.lines().map(ToOwned::to_owned).collect()
    }

    fn make_database(&mut self) {
        self.number += 1;
        let name = format!("d_{}", self.number);
        self.server
            .psql("postgres", &format!("CREATE DATABASE {name}"));
        self.server.psql(&name, SCHEMA);
        self.young.insert(name.clone());
        if self.random.random_bool(0.1) {
            self.server.psql(
                &name,
                "CREATE TABLE loose (v text); INSERT INTO loose VALUES ('one')",
            );
        }
    }

    fn moment(&mut self) -> Moment {
        let contents =
            |name: &String| (rows_of(&self.server, name), definitions(&self.server, name));
        let databases = self.databases().into_iter();
        let databases = databases
            .map(|name| (name.clone(), contents(&name)))
            .collect();
        let at = if self.random.random_bool(0.5) {
            now(&self.server)
        } else {
            log_end(&self.server)
        };
        Moment { at, databases }
    }

    /// Makes a change, and returns the objects for which the log does not record it.
    fn step(&mut self, is_unlogged: bool) -> &'static [&'static str] {
        self.number += 1;
        let number = self.number.to_string();
        let databases = self.databases();
        let database = databases
            .choose(&mut self.random)
            .expect("one stays")
            .clone();
        if !is_unlogged {
            let sql = LOGGED
                .choose(&mut self.random)
                .expect("some")
                .replace("{n}", &number);
            println!("{database}: {sql}");
            // The object to change may have been dropped.
            let _ = self.server.try_psql(&database, &sql);
            return &[];
        }
        match self.random.random_range(0..12u32) {
            0 => {
                self.make_database();
                &["database d_"]
            }
            1 if databases.len() > 1 && !self.young.contains(&database) => {
                self.server.psql(
                    "postgres",
                    &format!("DROP DATABASE {database} WITH (FORCE)"),
                );
                &["database d_"]
            }
            _ => {
                let (sql, names) = UNLOGGED.choose(&mut self.random).expect("some");
                let sql = sql.replace("{n}", &number);
                println!("{database}, not in the log: {sql}");
                match self.server.try_psql(&database, &sql) {
                    Ok(_) => names,
                    Err(_) => &[],
                }
            }
        }
    }

    /// Takes a layer and releases the log before it, as jobs do.
    async fn back_up(&mut self, store: &mut Chain, history: bool) {
        // An idle member would prevent a database from being dropped.
        let source = member(&self.server, "instants");
        store
            .backup(&source, HOLD, Target::Source, history, |_| {})
            .await;
        let layer = store.0.last().expect("a layer").catalogs().into_iter();
        let ends = layer.map(|bytes| DatabaseCatalog::decode(&bytes).expect("a catalog").end);
        let end = last_before(ends.min().expect("a database"));
        let moved = source.advance_hold(HoldId(HOLD), end).await;
        moved.expect("moved on");
        self.young.clear();
        println!("-- a layer");
    }

    async fn run(&mut self) -> (usize, usize) {
        self.make_database();
        self.make_database();
        let mut store = Chain::default();
        self.back_up(&mut store, false).await;
        let mut windows: Vec<(Vec<Moment>, UnloggedChanges)> = Vec::new();
        for _ in 0..LAYERS {
            let mut moments = Vec::new();
            let mut untold = UnloggedChanges::new();
            // Large objects are never in the log, so those of an earlier window count too.
            if windows
                .iter()
                .any(|(_, earlier)| earlier.contains(LARGE_OBJECTS))
            {
                untold.insert(LARGE_OBJECTS);
            }
            // Every third window has no unlogged change. Most of the others have one.
            let count = [0, 0, 1, 1, 1, 2]
                .choose(&mut self.random)
                .copied()
                .unwrap_or(0);
            let mut steps: Vec<bool> = (0..STEPS).map(|step| step < count).collect();
            steps.shuffle(&mut self.random);
            let mut instants: Vec<usize> = (0..STEPS).collect();
            instants.shuffle(&mut self.random);
            instants.truncate(INSTANTS);
            for (number, is_unlogged) in steps.into_iter().enumerate() {
                untold.extend(self.step(is_unlogged));
                if instants.contains(&number) {
                    moments.push(self.moment());
                }
            }
            // A change from the next layer must not appear at the last instant.
            untold.extend(self.step(false));
            self.back_up(&mut store, true).await;
            windows.push((moments, untold));
        }
        member(&self.server, "instants")
            .release(HoldId(HOLD))
            .await
            .expect("released");
        let mut restored = 0;
        let mut refused = 0;
        for (number, (moments, untold)) in windows.iter().enumerate() {
            let layers = Chain(store.0[..number + 2].to_vec());
            for moment in moments {
                if Box::pin(self.restore_all(&layers, moment, untold)).await {
                    restored += 1
                } else {
                    refused += 1
                }
                Box::pin(self.restore_tables(&layers, moment, untold)).await;
            }
        }
        (restored, refused)
    }

    fn restore_of(
        &mut self,
        target: Target,
        moment: &Moment,
        name: impl Fn(&str) -> String,
    ) -> LoggedRestore {
        self.jobs += 1;
        let names = moment.databases.keys();
        LoggedRestore {
            job: JobId(7000 + self.jobs),
            as_of: Some(moment.at),
            databases: names.map(|old| (old.clone(), name(old))).collect(),
            tables: BTreeMap::new(),
            into_existing: matches!(target, Target::Tables(_)),
            target,
            options: RestoreOptions::default(),
            purpose: Default::default(),
            resolved: Default::default(),
            part_size: PART,
            notes: Notes::default(),
            steps: Steps::default(),
        }
    }

    /// Restores everything, and returns whether that was possible.
    async fn restore_all(
        &mut self,
        layers: &Chain,
        moment: &Moment,
        untold: &UnloggedChanges,
    ) -> bool {
        let new = |old: &str| format!("then_{old}");
        let restore = self.restore_of(Target::Source, moment, new);
        let at = moment.at;
        match layers.restore(&restorer(&self.server), &restore).await {
            Ok(_) => {
                let notes = restore.notes.take().concat();
                assert!(
                    !notes.contains("created and dropped"),
                    "as of {at}: {notes}"
                );
                let names =
                    "SELECT datname FROM pg_database WHERE datname LIKE 'then\\_%' ORDER BY 1";
                let there = self.server.psql("postgres", names);
                let want: Vec<String> = moment.databases.keys().map(|old| new(old)).collect();
                assert_eq!(
                    there.lines().collect::<Vec<_>>(),
                    want,
                    "as of {at}; {untold:?}"
                );
                for (old, (rows, schema)) in &moment.databases {
                    assert_eq!(
                        &rows_of(&self.server, &new(old)),
                        rows,
                        "{old} as of {at}; {untold:?}"
                    );
                    assert_eq!(
                        &definitions(&self.server, &new(old)),
                        schema,
                        "{old} as of {at}; {untold:?}"
                    );
                    self.server
                        .psql("postgres", &format!("DROP DATABASE {}", new(old)));
                }
                true
            }
            Err(fault) => {
                assert_eq!(fault.code, ErrorCode::NotCovered, "{fault:?}");
                let (_, named) = fault.message.split_once("at that time: ").expect("names");
                for object in named.split("), ") {
                    let is_loose = object.contains("public.loose");
                    let is_unlogged = untold.iter().any(|name| object.contains(name));
                    assert!(
                        is_loose || is_unlogged,
                        "as of {at}: {object} is refused, and only {untold:?} changed: {fault:?}"
                    );
                }
                false
            }
        }
    }

    /// Restores the tables that had only logged changes, which is always possible.
    async fn restore_tables(&mut self, layers: &Chain, moment: &Moment, untold: &UnloggedChanges) {
        let Some((old, (rows, _))) = moment.databases.first_key_value() else {
            return;
        };
        let is_still = |table: &&str| {
            let needs = match *table {
                "public.first" => &["public.first", "public.mood"][..],
                other => &[other],
            };
            !needs.iter().any(|name| untold.contains(name))
        };
        let all = ["public.first", "public.second", "public.third"];
        let there = |table: &&str| rows.contains(&format!("{table}|"));
        let still: Vec<&str> = all.into_iter().filter(is_still).filter(there).collect();
        if still.is_empty() || untold.contains("database d_") {
            return;
        }
        let name = |table: &&str| TableName {
            database: old.clone(),
            table: (*table).to_owned(),
        };
        let target = Target::Tables(still.iter().map(name).collect());
        let restore = self.restore_of(target, moment, |_| "tables".to_owned());
        self.server.psql("postgres", "CREATE DATABASE tables");
        let restored = layers.restore(&restorer(&self.server), &restore).await;
        restored
            .unwrap_or_else(|fault| panic!("{still:?} as of {}: {fault:?}; {untold:?}", moment.at));
        let got = rows_of(&self.server, "tables");
        let want: Vec<&str> = rows
            .lines()
            .filter(|line| {
                still
                    .iter()
                    .any(|table| line.starts_with(&format!("{table}|")))
            })
            .collect();
        assert_eq!(
            got.lines().collect::<Vec<_>>(),
            want,
            "{still:?} as of {}",
            moment.at
        );
        self.server.psql("postgres", "DROP DATABASE tables");
    }
}
