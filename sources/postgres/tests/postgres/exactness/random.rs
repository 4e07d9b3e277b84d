//! Seeded workloads.

use holdfast_postgres::log::changes::Event;
use holdfast_postgres::log::fold::{DEFAULT_MEMORY, Fold, KeepVersions};
use holdfast_postgres::log::key::Key;
use holdfast_postgres::server::layout::{Oid, WalPosition};
use holdfast_postgres::server::session::Session;
use holdfast_postgres::server::tuple::Tuple;
use holdfast_postgres_testing::{Options, Server, Version};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio_postgres::Client;

use crate::exactness::backup::{
    Base, Chain, Layer, MEMORY, apply, apply_history, needs_new_snapshot, restore,
};
use crate::exactness::database::{State, assert_same, session, truth};
use crate::exactness::slot::{Life, Slot};
use crate::exactness::workload::{self, Pace, TABLES, Workload};

/// The number of page ranges per table.
const RANGES: u32 = 6;

/// The number of instants in the history window that are compared with the server's state.
const INSTANTS: usize = 3;

/// The number of commits in the history window that are compared with a plain replay.
const COMMITS: usize = 4;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_incremental_and_history_are_exact_while_writers_run() {
    let number = |name: &str, usual: u64| {
        let text = std::env::var(name).ok();
        text.map_or(usual, |text| text.parse().expect("a number"))
    };
    let first = number("HOLDFAST_EXACTNESS_FIRST", 1);
    for seed in first..first + number("HOLDFAST_EXACTNESS_SEEDS", 1) {
        println!("seed {seed}");
        run(seed).await;
    }
}

/// Returns a server of the version in `HOLDFAST_EXACTNESS_VERSION`, or else Debian's.
fn server() -> &'static Server {
    static OTHER: OnceLock<Server> = OnceLock::new();
    match Version::requested() {
        Some(version) => OTHER.get_or_init(|| Server::start(Options::of(version))),
        None => Server::of_test(),
    }
}

async fn run(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let server = server();
    let database = server.create_database("exact");
    workload::create(server, &database);
    let pace = Pace {
        truncates_one_in: 20,
        // PostgreSQL can miss a `TRUNCATE` that commits while a slot is being created. Decoding from that slot then
        // fails with "could not map filenode".
        skips_truncations: Arc::new(AtomicBool::new(true)),
        is_slow: Arc::default(),
    };
    let workload = Workload::start(server, &database, seed, 4, &pace);
    tokio::time::sleep(Duration::from_millis(200)).await;
    let mut chain = Chain::hold(server, &database, &TABLES).await;
    pace.skips_truncations.store(false, Ordering::Relaxed);
    let base = read_base(&chain, &mut random).await;

    let (f, layer, want) = finish(&chain, chain.start, &base, &mut random).await;
    let full = restore(&base, &layer);
    assert_same(
        &format!("seed {seed}: full at {f}"),
        &full,
        &want,
        &chain.planned,
    );

    // The incremental starts from the tables as of the final snapshot.
    chain.planned = layer.layouts;
    let mut instants = Vec::new();
    for number in 0..INSTANTS {
        pause(&mut random).await;
        let slot = Slot::create(
            server,
            &database,
            &format!("i{number}_{database}"),
            Life::Temporary,
        )
        .await;
        let client = session(server, &database, Some(&slot.snapshot)).await;
        instants.push((slot.position, truth(&client, &chain.planned).await));
    }
    let none = Base::default();
    let (t, layer, want) = finish(&chain, f, &none, &mut random).await;
    let incremental = apply(&full, &layer);
    assert_same(
        &format!("seed {seed}: incremental at {t}"),
        &incremental,
        &want,
        &chain.planned,
    );

    let transactions = workload.stop().await;
    instants.push((t, want));
    history(&chain, &full, f..t, instants, seed, &mut random).await;
    println!(
        "seed {seed}: {transactions} transactions, log {} bytes",
        t.since(chain.start)
    );
    server.psql(
        &database,
        &format!("SELECT pg_drop_replication_slot('hold_{database}')"),
    );
}

async fn pause(random: &mut StdRng) {
    tokio::time::sleep(Duration::from_millis(random.random_range(20..150))).await;
}

/// Reads page ranges in random order, each at its own snapshot, with vacuum in between.
async fn read_base(chain: &Chain, random: &mut StdRng) -> Base {
    let admin = holdfast_postgres_testing::connect(chain.server, &chain.database).await;
    let mut ranges = Vec::new();
    for oid in chain.planned.keys() {
        let pages = chain.pages(&admin, *oid).await;
        let step = pages / RANGES + 1;
        for number in 0..RANGES {
            let end = (number + 1 < RANGES).then_some((number + 1) * step);
            ranges.push((*oid, number * step, end));
        }
    }
    ranges.shuffle(random);
    let rewrite = random.random_range(0..ranges.len() * 2);
    let mut base = Base::default();
    for (number, (oid, from, to)) in ranges.into_iter().enumerate() {
        chain.read_pages(&mut base, oid, from, to).await;
        match random.random_range(0..4u32) {
            0 => vacuum(&admin, "VACUUM fm").await,
            1 => vacuum(&admin, "VACUUM fu, fg, ft").await,
            _ => pause(random).await,
        }
        if number == rewrite {
            let table = TABLES[random.random_range(0..TABLES.len())];
            vacuum(&admin, &format!("VACUUM FULL {table}")).await;
        }
    }
    base
}

async fn vacuum(admin: &Client, sql: &str) {
    // It may lose a deadlock against the writers. The test does not depend on it.
    let _ = admin.batch_execute(sql).await;
}

/// The number of finish attempts after which the tables are locked, so that truncations wait.
const ATTEMPTS_BEFORE_LOCKING: u32 = 2;

/// Finishes the window that begins at `from`. Returns its end, the layer, and the server's state at
/// that point.
///
/// Most of the window is folded before the snapshot is taken, so that little can happen between the
/// snapshot and the reads. In half of the cases the snapshot's holder dies, and a later one takes
/// over the folded changes.
async fn finish(
    chain: &Chain,
    from: WalPosition,
    base: &Base,
    random: &mut StdRng,
) -> (WalPosition, Layer, State) {
    let early = Slot::create(
        chain.server,
        &chain.database,
        &format!("early_{}", chain.database),
        Life::Temporary,
    )
    .await
    .position;
    let mut done = (chain.fold(KeepVersions::Last, from..early).await, early);
    let mut is_killed = random.random_bool(0.5);
    for attempt in 0..10 {
        let name = format!("f{attempt}_{}_{}", from.0, chain.database);
        let slot = Slot::create(chain.server, &chain.database, &name, Life::Temporary).await;
        let client = session(chain.server, &chain.database, Some(&slot.snapshot)).await;
        if attempt >= ATTEMPTS_BEFORE_LOCKING {
            let lock = format!(
                "LOCK TABLE {} IN ACCESS SHARE MODE",
                TABLES.map(|name| format!("public.{name}")).join(", ")
            );
            client.execute(&lock).await.expect("locks");
        }
        let at = slot.position;
        let (fold, until) = done;
        let mut stream = chain.stream(until..at).await;
        let fold = fold
            .take(&chain.env, &mut stream.stream)
            .await
            .expect("folded");
        let folded = fold.finish().expect("folded");
        if std::mem::take(&mut is_killed) {
            // The holder dies. The folded changes carry over to the next snapshot.
            drop(client);
            done = (
                Fold::resume(folded, &chain.directory(), MEMORY).expect("resumed"),
                at,
            );
            continue;
        }
        match chain.finish_in(&client, folded, at, &base.rewritten).await {
            Ok(layer) => {
                // Use the same session. Another one could queue behind a TRUNCATE that waits for
                // this one.
                let want = truth(&client, &chain.planned).await;
                // The result is a valid reference only if no rows were removed from its snapshot.
                if is_whole(chain, &client).await {
                    return (at, layer, want);
                }
            }
            Err(fault) if needs_new_snapshot(&fault) => {}
            Err(fault) => panic!("{fault}"),
        }
        done = (chain.fold(KeepVersions::Last, from..at).await, at);
    }
    panic!("no snapshot lasted");
}

/// Returns whether no relation was truncated since the session's snapshot.
async fn is_whole(chain: &Chain, session: &Session) -> bool {
    for layout in chain.planned.values() {
        if let Err(fault) = holdfast_postgres::log::pages::check_file_node(session, layout).await {
            assert!(needs_new_snapshot(&fault), "{fault}");
            return false;
        }
    }
    true
}

/// Compares a history window with the server's state at some instants, and with a plain replay at
/// some commits.
async fn history(
    chain: &Chain,
    start: &State,
    window: Range<WalPosition>,
    instants: Vec<(WalPosition, State)>,
    seed: u64,
    random: &mut StdRng,
) {
    let fold = chain.fold(KeepVersions::All, window.clone()).await;
    let history = fold.finish_history().expect("sorted");
    let rewritten = history.reshaped().clone();
    assert!(rewritten.is_empty(), "the workload changes no table's form");
    for (at, want) in &instants {
        let resolved = history
            .as_of(*at, &chain.directory(), MEMORY)
            .expect("resolved");
        let got = apply_history(start, &resolved);
        // A truncation after the instant removed rows from the reference, but not from the history.
        let want: State = want
            .iter()
            .filter(|(oid, rows)| !rows.is_empty() || got.get(oid).is_none_or(BTreeMap::is_empty))
            .map(|(oid, rows)| (*oid, rows.clone()))
            .collect();
        assert_same(
            &format!("seed {seed}: history at {at}"),
            &got,
            &want,
            &chain.planned,
        );
    }
    let events = read_all(chain, window).await;
    let mut ends: Vec<WalPosition> = events
        .iter()
        .filter_map(|event| match event {
            Event::Commit(transaction) => Some(WalPosition(transaction.commit.0 + 1)),
            _ => None,
        })
        .collect();
    ends.shuffle(random);
    for end in ends.into_iter().take(COMMITS) {
        let want = replay(start, &events, end);
        let resolved = history
            .as_of(end, &chain.directory(), DEFAULT_MEMORY)
            .expect("resolved");
        let got = apply_history(start, &resolved);
        assert_same(
            &format!("seed {seed}: replay to {end}"),
            &got,
            &want,
            &chain.planned,
        );
    }
}

async fn read_all(chain: &Chain, window: Range<WalPosition>) -> Vec<Event> {
    let mut stream = chain.stream(window).await;
    let mut events = Vec::new();
    while let Some(event) = stream.stream.next().await.expect("events") {
        events.push(event);
    }
    events
}

/// Returns the result of a plain row-by-row replay.
fn replay(start: &State, events: &[Event], end: WalPosition) -> State {
    let mut state: BTreeMap<Oid, BTreeMap<Key, Tuple>> = start.clone();
    for event in events {
        match event {
            Event::Row(change) if change.position.commit < end => {
                let rows = state.entry(change.relation).or_default();
                let old = rows.remove(change.old_key.as_ref().unwrap_or(&change.key));
                if let Some(new) = &change.new {
                    let row = match (new.is_whole(), old) {
                        (true, _) => new.clone(),
                        (false, old) => new.filled_from(&old.expect("there")).expect("columns"),
                    };
                    rows.insert(change.key.clone(), row);
                }
            }
            Event::Truncate(truncation) if truncation.position.commit < end => {
                for relation in &truncation.relations {
                    state.remove(relation);
                }
            }
            _ => {}
        }
    }
    state
}
