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
mod repair;
mod script;
mod verdict;

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{Process, ShopServer};

use application::Application;
use database::{ROLES, create_database, read_content};
use repair::{add_point, repair_accident};
use script::{Accident, read_accidents};
use verdict::{Verdict, judge_repair, print_evidence};

/// The accidents of the gate.
const COMMON: [&str; 8] = [
    "application_delete_across_partitions",
    "application_jsonb_key_beside_a_trigger",
    "django_users_deleted_with_their_orders",
    "django_backfill_in_batches",
    "django_rename_taken_for_remove_and_add",
    "rails_posts_deleted_with_their_tags",
    "rails_migration_makes_prices_integers",
    "rails_migration_drops_an_indexed_column",
];

/// The number of accidents that share a server and a follower.
const ACCIDENTS_PER_SERVER: usize = 8;

/// The number of accidents that may be partial or refused.
const MAX_INEXACT: usize = 2;

#[tokio::test]
async fn common_accidents_in_deploys_are_undone_exactly() {
    let mut accidents = read_accidents();
    accidents.retain(|accident| COMMON.contains(&accident.name.as_str()));
    let verdicts = try_accidents(&accidents).await;
    assert_eq!(verdicts, [Verdict::Exact; COMMON.len()]);
}

#[tokio::test]
#[ignore = "long"]
async fn of_forty_accidents_nearly_all_are_undone_exactly_and_none_wrongly() {
    let mut accidents = read_accidents();
    assert_eq!(accidents.len(), 40);
    if let Ok(words) = std::env::var("HOLDFAST_ACCIDENTS") {
        accidents.retain(|accident| words.split(',').any(|word| accident.name.contains(word)));
        assert!(!accidents.is_empty(), "no accident matches {words}");
    }
    let mut verdicts = Vec::new();
    for neighbours in accidents.chunks(ACCIDENTS_PER_SERVER) {
        verdicts.extend(try_accidents(neighbours).await);
    }
    let count = |kind| verdicts.iter().filter(|verdict| **verdict == kind).count();
    let (exact, wrong) = (count(Verdict::Exact), count(Verdict::Wrong));
    let (partial, refused) = (count(Verdict::Partial), count(Verdict::Refused));
    let totals = format!("{exact} exact, {partial} partial, {refused} refused, {wrong} WRONG");
    println!("{totals}");
    assert!(wrong == 0 && partial + refused <= MAX_INEXACT, "{totals}");
}

/// Stages accidents under one follower, repairs them, and prints and returns their verdicts.
async fn try_accidents(accidents: &[Accident]) -> Vec<Verdict> {
    let shop = ShopServer::new(ROLES);
    let twins = Server::start(Options::default());
    twins.psql("postgres", ROLES);
    let mut applications = Vec::new();
    for accident in accidents {
        let session = create_database(&shop.server, accident).await;
        applications.push(Application::new(accident, session));
    }
    let _follower = follow_server(&shop).await;

    let mut incidents = Vec::new();
    for application in &mut applications {
        incidents.push(application.stage_accident().await);
    }
    add_point(&shop).await;

    let mut verdicts = Vec::new();
    for (application, incident) in applications.iter_mut().zip(&incidents) {
        let name = &application.accident.name;
        let twin_session = create_database(&twins, application.accident).await;
        let repair = repair_accident(&shop, application, incident).await;
        application.replay_history(&twin_session).await;
        let (live, twin) = (read_content(&shop.server, name), read_content(&twins, name));
        let verdict = judge_repair(&repair, &live, &twin);
        println!("{verdict:7}  exit {}  {name}", repair.code);
        if verdict != Verdict::Exact {
            print_evidence(&repair, &live, &twin);
        }
        verdicts.push(verdict);
    }
    verdicts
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
