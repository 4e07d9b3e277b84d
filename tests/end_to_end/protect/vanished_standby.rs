//! A standby that its server loses is built again. One that somebody drops is not.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{Process, ShopServer, TestDirectory, type_line, wait_until};
use std::collections::BTreeSet;
use std::time::Duration;

use super::Machine;

/// Replaces a server's data with that of a new one, which gets these statements first.
fn empty(directory: &TestDirectory, server: &Server, sql: &str) {
    let new = Server::start(Options::default());
    new.psql("postgres", sql);
    new.stop();
    server.stop();
    let [from, to] = [new.data(), server.data()].map(|path| path.display().to_string());
    let line = format!("cp -p {to}/*.conf {from} && rm -r {to} && cp -a {from} {to}");
    type_line(directory.root(), &line).assert_ok();
    server.launch();
}

#[test]
#[ignore = "long"]
fn a_vanished_standby_is_built_again_and_a_dropped_one_is_reported() {
    let [server, spare] = [(); 2].map(|()| Server::start(Options::default()));
    server.psql("postgres", "CREATE DATABASE shop");
    server.psql(
        "shop",
        "CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1)",
    );
    let home = TestDirectory::create();
    let collection = home.path("c");
    let machine = Machine::new(&home, &collection);
    let options = format!(
        "--recovery-point 2s --prove never --no-encryption --standby {}",
        spare.dsn("shop")
    );
    machine
        .types(&machine.protect_at(&server.dsn("shop"), &options))
        .assert_ok();
    let wait_for_standby = || {
        wait_until("one job keeps the standby", || {
            let jobs = machine.types("holdfast job list").stdout;
            let kept = jobs
                .lines()
                .filter(|line| line.contains("STANDBY") && line.contains("running"));
            spare.try_psql("shop", "TABLE orders").as_deref() == Ok("1")
                && kept.count() == 1
                && machine
                    .types("holdfast standby list")
                    .stdout
                    .contains("as of")
                && machine.types("holdfast health").code == 0
        });
    };
    wait_for_standby();

    // A container makes an empty database at its first start.
    empty(&home, &spare, "CREATE DATABASE shop");
    wait_for_standby();

    // The worker that knew the old server is gone too.
    machine.lose_power();
    empty(&home, &spare, "SELECT");
    machine.types("holdfast protect --data-dir one").assert_ok();
    wait_for_standby();

    spare.psql("postgres", "DROP DATABASE shop WITH (FORCE)");
    wait_until("the drop is reported", || {
        let health = machine.types("holdfast health").stdout;
        health.contains("standby shop on source shop_standby was dropped")
    });
    machine.expect("holdfast standby list", 0, "no standbys");
    machine
        .types("holdfast source remove shop_standby")
        .assert_ok();
    machine.types("holdfast health").assert_ok();
}

#[test]
#[ignore = "long"]
fn a_vanished_standby_that_cannot_be_built_again_is_a_warning() {
    let [server, spare] = [(); 2].map(|()| Server::start(Options::default()));
    server.psql("postgres", "CREATE DATABASE shop");
    spare.psql("postgres", "CREATE ROLE keeper LOGIN SUPERUSER");
    let home = TestDirectory::create();
    let collection = home.path("c");
    let machine = Machine::new(&home, &collection);
    let standby = spare.dsn_as("keeper", "shop");
    let options = format!("--recovery-point 2s --prove never --no-encryption --standby {standby}");
    machine
        .types(&machine.protect_at(&server.dsn("shop"), &options))
        .assert_ok();
    empty(&home, &spare, "CREATE ROLE keeper LOGIN");
    wait_until("the health names the cause", || {
        let health = machine.types("holdfast health").stdout;
        health.contains("has vanished") && health.contains("may not create databases")
    });
    let health = machine.types("holdfast health").stdout;
    let (_, rest) = health
        .split_once("holdfast job cancel ")
        .expect("the way out");
    let job: String = rest.chars().take_while(char::is_ascii_digit).collect();
    machine
        .types(&format!("holdfast job cancel {job}"))
        .assert_ok();
    wait_until("the warning has ended", || {
        !machine
            .types("holdfast health")
            .stdout
            .contains("has vanished")
    });
}

#[tokio::test]
#[ignore = "long"]
async fn without_a_cluster_a_vanished_standby_is_built_again_and_a_drop_ends_the_command() {
    let shop =
        ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1)");
    let spare = Server::start(Options::default());
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let [from, state] = ["c", "state"].map(|name| shop.directory.path(name));
    let line = format!(
        "standby add shop FROM {from} --to {} --state-dir {state}",
        spare.dsn("shop")
    );
    let words = line.split(' ').map(String::from).collect();
    let mut keeper = Process::start("keeper", shop.directory.root(), words);
    // The command shows one job at a time, so the earlier ones have ended by then.
    let wait_for_job = |keeper: &Process, number: usize| {
        wait_until("another job keeps the standby", || {
            let log = keeper.log();
            let lines = log
                .lines()
                .filter_map(|line| line.split_once(": running, as of"));
            lines.map(|(job, _)| job).collect::<BTreeSet<_>>().len() == number
        });
    };
    wait_for_job(&keeper, 1);
    empty(&shop.directory, &spare, "SELECT");
    wait_for_job(&keeper, 2);

    // Whoever repeats the command wants a standby.
    keeper.kill();
    spare.psql("postgres", "DROP DATABASE shop WITH (FORCE)");
    keeper.restart();
    wait_for_job(&keeper, 3);
    assert_eq!(spare.psql("shop", "TABLE orders"), "1");

    spare.psql("postgres", "DROP DATABASE shop WITH (FORCE)");
    assert_eq!(
        keeper.wait(Duration::from_secs(60)),
        0,
        "{}",
        keeper.log_tail()
    );
}
