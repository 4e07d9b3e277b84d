//! Restores `latest` at random moments and without the cluster, and looks for the acknowledged commits.

use holdfast_postgres_testing::Server;
use holdfast_tests::{TestDirectory, type_line};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use super::journal::{Commit, Journal, RestoreResult, SHOP};
use super::world::World;

/// The time between two restores, in milliseconds.
const PAUSE: RangeInclusive<u64> = 2_000..=12_000;
/// The time between two restores while the test waits for one.
const SHORTEST_PAUSE: Duration = Duration::from_secs(2);

/// Selects the orders that have both rows of their commit.
const WHOLE_ORDERS: &str = "SELECT id FROM shop.orders JOIN shop.order_tags ON order_id = id";

/// The ids of the restored commits, by database.
type RestoredIds = BTreeMap<String, BTreeSet<i64>>;

/// Restores the whole source onto the spare server.
pub(super) struct Restorer {
    spare: Arc<Server>,
    uri: String,
    random: StdRng,
    last_end: Duration,
    pause: Duration,
}

impl Restorer {
    pub(super) fn new(world: &World, seed: u64) -> Self {
        Self {
            spare: Arc::clone(&world.spare),
            uri: world.store.direct_uri(),
            random: StdRng::seed_from_u64(seed),
            last_end: Duration::ZERO,
            pause: Duration::ZERO,
        }
    }

    pub(super) fn restore_if_due(&mut self, journal: &Journal) {
        let is_awaited = journal.lock().is_awaiting_restore;
        let pause = if is_awaited {
            SHORTEST_PAUSE
        } else {
            self.pause
        };
        if journal.now() < self.last_end + pause {
            return;
        }
        let started = journal.now();
        let restored = self.restore(journal);
        let is_restored = |commit: &Commit| {
            let ids = restored.get(&commit.database);
            ids.is_some_and(|ids| ids.contains(&commit.id))
        };
        let (present, mut missing): (Vec<_>, Vec<_>) =
            journal.list_commits().into_iter().partition(is_restored);
        missing.retain(|commit| commit.time < started);
        let mut records = journal.lock();
        let orders = present.iter().filter(|commit| commit.database == SHOP);
        let mixes_histories = orders
            .skip_while(|order| !records.is_discarded(order))
            .any(|order| !records.is_discarded(order));
        let result = RestoreResult {
            started,
            missing,
            mixes_histories,
        };
        let oldest = records.list_owed(&result).next();
        let age = oldest.map_or(Duration::ZERO, |commit| started - commit.time);
        self.last_end = journal.now();
        let took = self.last_end - started;
        journal.print(&format!("a restore of {took:.1?} lacks the last {age:.1?}"));
        records.restores.push(result);
        self.pause = Duration::from_millis(self.random.random_range(PAUSE));
    }

    /// Restores, reads the result and drops it. A restore that fails has no commits.
    fn restore(&self, journal: &Journal) -> RestoredIds {
        let directory = TestDirectory::create();
        // A refusal would count as the loss of all commits. A team accepts the shortfall, and loses only what it names.
        let line = format!(
            "holdfast restore FROM '{}' --as-of latest --accept database --accept last-commits \
             --accept emptied --to {} --pg-tools '{}'",
            self.uri,
            self.spare.dsn("postgres"),
            self.spare.binaries().display()
        );
        let output = type_line(directory.root(), &line);
        if output.code != 0 {
            let lines = output.stderr.lines();
            let reasons: Vec<_> = lines.filter(|line| !line.starts_with("RESTORE ")).collect();
            journal.print(&format!(
                "a restore exits with {}: {reasons:?}",
                output.code
            ));
        }
        // Exit code 8 stands for a restore with problems.
        let has_ended = matches!(output.code, 0 | 8);
        let names =
            "SELECT datname FROM pg_database WHERE NOT datistemplate AND datname <> 'postgres'";
        let mut restored = RestoredIds::new();
        for database in self.spare.psql("postgres", names).lines() {
            let query = match database {
                SHOP => WHOLE_ORDERS,
                _ => "SELECT id FROM notes",
            };
            if has_ended && let Ok(ids) = self.spare.try_psql(database, query) {
                let ids = ids.lines().flat_map(str::parse).collect();
                restored.insert(database.to_owned(), ids);
            }
            let sql = format!("DROP DATABASE \"{database}\" WITH (FORCE)");
            self.spare.psql("postgres", &sql);
        }
        restored
    }
}
