//! Accidents that people report, beside a writer and just after a deploy's DDL.
//!
//! Each has a database of its own, and a twin on another server. The twin gets the same deploys and the
//! same requests, but not the mistakes. After the repair, the two must have the same rows and definitions.
//!
//! `HOLDFAST_ACCIDENTS` limits the long test to the accidents whose names contain one of its words:
//!
//! ```text
//! HOLDFAST_ACCIDENTS=rails_,double_import cargo test --test end_to_end undo::accidents -- --ignored --nocapture
//! ```

mod application;
mod database;
mod outcome;
mod repair;
mod script;

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{Process, ShopServer};

use application::Application;
use database::{ROLES, create_database, read_content};
use outcome::{RepairOutcome, judge_repair, print_evidence};
use repair::{add_point, repair_accident};
use script::{Accident, read_accidents};

/// The accidents that must always be undone exactly.
const COMMON: [&str; 8] = [
    "application_jsonb_key_beside_a_trigger",
    "django_users_deleted_with_their_orders",
    "rails_migration_drops_an_indexed_column",
    "application_new_partition_emptied",
    "django_backfill_in_batches",
    "django_rename_taken_for_remove_and_add",
    "rails_tags_merged_wrongly",
    "rails_migration_makes_prices_integers",
];

/// The gate tries this many of the common accidents, one for each schema.
const ACCIDENTS_IN_GATE: usize = 3;

/// The number of accidents that share a server and a follower.
const ACCIDENTS_PER_SERVER: usize = 8;

/// The accidents whose rows the collection cannot have. A counter has built on the wrong value, and rows were
/// deleted between a rewrite and the next complete point.
const INEXACT: [&str; 2] = [
    "application_delete_after_a_rewrite",
    "rails_counter_cache_reset",
];

/// What the log has of a deletion from a table without a primary key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Identity {
    /// Nothing. The writer removes rows of the same parents as the accident, so some repairs stay partial.
    Default,
    /// The row, because the user has followed the advice of `holdfast protect`.
    Advised,
}

impl Identity {
    fn apply(self, server: &Server, database: &str) {
        const STATEMENTS: &str = "SELECT format('ALTER TABLE %s REPLICA IDENTITY FULL;', oid::regclass) FROM pg_class c
            WHERE relkind = 'r' AND oid >= 16384 AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary)";
        if self == Self::Advised {
            server.psql(database, &server.psql(database, STATEMENTS));
        }
    }
}

#[tokio::test]
async fn common_accidents_in_deploys_are_undone_exactly() {
    let mut accidents = read_accidents();
    accidents.retain(|accident| COMMON[..ACCIDENTS_IN_GATE].contains(&accident.name.as_str()));
    let outcomes = try_accidents(&accidents, Identity::Default).await;
    assert_eq!(outcomes, [RepairOutcome::Exact; ACCIDENTS_IN_GATE]);
}

#[tokio::test]
#[ignore = "long: 4 min"]
async fn of_forty_accidents_none_is_undone_wrongly() {
    let inexact = try_all_accidents(Identity::Default).await;
    assert!(inexact.len() <= 9, "{inexact:?}");
    let is_common = |name: &String| COMMON.contains(&name.as_str());
    assert!(!inexact.iter().any(is_common), "{inexact:?}");
}

#[tokio::test]
#[ignore = "long: 4 min"]
async fn with_replica_identities_nearly_all_accidents_are_undone_exactly() {
    let mut inexact = try_all_accidents(Identity::Advised).await;
    inexact.retain(|name| !INEXACT.contains(&name.as_str()));
    assert!(inexact.is_empty(), "{inexact:?}");
}

/// Returns the names of the accidents that were partial or refused. Fails if any was undone wrongly.
async fn try_all_accidents(identity: Identity) -> Vec<String> {
    let mut accidents = read_accidents();
    assert_eq!(accidents.len(), 40);
    if let Ok(words) = std::env::var("HOLDFAST_ACCIDENTS") {
        accidents.retain(|accident| words.split(',').any(|word| accident.name.contains(word)));
        assert!(!accidents.is_empty(), "no accident matches {words}");
    }
    let mut outcomes = Vec::new();
    for neighbours in accidents.chunks(ACCIDENTS_PER_SERVER) {
        outcomes.extend(try_accidents(neighbours, identity).await);
    }
    let count = |kind| outcomes.iter().filter(|outcome| **outcome == kind).count();
    let totals = format!(
        "{identity:?} identities: {} exact, {} partial, {} refused, {} WRONG",
        count(RepairOutcome::Exact),
        count(RepairOutcome::Partial),
        count(RepairOutcome::Refused),
        count(RepairOutcome::Wrong)
    );
    println!("{totals}");
    assert_eq!(count(RepairOutcome::Wrong), 0, "{totals}");
    let judged = accidents.into_iter().zip(outcomes);
    judged
        .filter(|(_, outcome)| *outcome != RepairOutcome::Exact)
        .map(|(accident, _)| accident.name)
        .collect()
}

/// Stages accidents under one follower, repairs them, and prints and returns their outcomes.
async fn try_accidents(accidents: &[Accident], identity: Identity) -> Vec<RepairOutcome> {
    let shop = ShopServer::new(ROLES);
    let twins = Server::start(Options::default());
    twins.psql("postgres", ROLES);
    let mut applications = Vec::new();
    for accident in accidents {
        let session = create_database(&shop.server, accident).await;
        identity.apply(&shop.server, &accident.name);
        applications.push(Application::new(accident, session));
    }
    let _follower = follow_server(&shop).await;

    let mut incidents = Vec::new();
    for application in &mut applications {
        incidents.push(application.stage_accident().await);
    }
    add_point(&shop).await;

    let mut outcomes = Vec::new();
    for (application, incident) in applications.iter_mut().zip(&incidents) {
        let name = &application.accident.name;
        let twin_session = create_database(&twins, application.accident).await;
        identity.apply(&twins, name);
        let repair = repair_accident(&shop, application, incident).await;
        application.replay_history(&twin_session).await;
        let (live, twin) = (read_content(&shop.server, name), read_content(&twins, name));
        let outcome = judge_repair(&repair, &live, &twin);
        println!("{outcome:7}  exit {}  {name}", repair.code);
        if outcome != RepairOutcome::Exact {
            print_evidence(&repair, &live, &twin);
        }
        outcomes.push(outcome);
    }
    outcomes
}

/// Protects all databases of the server continuously, in the collection `c`.
async fn follow_server(shop: &ShopServer) -> Process {
    let server = format!("postgres://postgres@127.0.0.1:{}", shop.server.port());
    let (into, state) = (shop.directory.path("c"), shop.directory.path("follower"));
    let line = format!("backup {server} INTO {into} --recovery-point 2s --state-dir {state}");
    let words = line.split(' ').map(String::from).collect();
    let follower = Process::start("follower", shop.directory.root(), words);
    let count = "SELECT count(*) FROM pg_database WHERE NOT datistemplate";
    let databases = shop.server.psql("postgres", count);
    shop.wait_for_logs(databases.parse().expect("a count"))
        .await;
    follower
}
