//! The life of a schedule, at speed: from `protect` through a disaster to `unprotect`.

use holdfast_postgres_testing::{Options, Server, local_binaries};
use holdfast_test_application::Application;
use holdfast_tests::{TestDirectory, wait_until};
use std::process::{Child, Command, Stdio};

use super::machine::Machine;
use super::service::install_service;
use crate::notifications::receivers::Webhook;

const ROLES: &str =
    "CREATE ROLE app LOGIN; CREATE ROLE backup LOGIN REPLICATION CREATEDB IN ROLE pg_read_all_data";
const LEFTOVERS: &str =
    "SELECT slot_name FROM pg_replication_slots UNION ALL SELECT pubname FROM pg_publication
    UNION ALL SELECT datname FROM pg_database WHERE datname LIKE '%holdfast%'";

fn start_server() -> Server {
    let settings = [
        ("max_connections", "100"),
        ("max_replication_slots", "10"),
        ("max_wal_senders", "10"),
    ];
    let set = |options: Options, (name, value)| options.set(name, value);
    Server::start(settings.into_iter().fold(Options::default(), set))
}

fn start_shop() -> Server {
    let server = start_server();
    server.psql("postgres", ROLES);
    server.psql("postgres", "CREATE DATABASE shop OWNER app");
    server.psql(
        "shop",
        "SET ROLE app; CREATE TABLE orders (id serial PRIMARY KEY, note text)",
    );
    server
}

/// Opens connections that do nothing until they are dropped, so that most of a stock server's 100 are taken.
fn open_idle_connections(address: &str) -> Vec<Child> {
    let connect = |_| {
        let mut psql = Command::new(local_binaries().join("psql"));
        psql.args(["-X", address]).stdin(Stdio::piped());
        psql.spawn().expect("psql starts")
    };
    (0..55).map(connect).collect()
}

#[test]
#[ignore = "long: 1 min"]
fn a_schedule_lives_through_a_reboot_and_the_loss_of_both_machines() {
    let [store, first_home, second_home] = [(); 3].map(|()| TestDirectory::create());
    let collection = store.path("shop");
    let monitor = Webhook::start(200);
    let server = start_server();
    server.psql("postgres", ROLES);
    let mut application = Application::start(&server);
    server.psql("postgres", "GRANT shop_owner TO backup");
    let first = Machine::new(&first_home, &collection);
    let idle = open_idle_connections(&server.dsn_as("app", "shop"));
    let protect = first.protect(&server, &format!("--heartbeat {}", monitor.url()));
    first.expect(&protect, 0, "shop is protected");
    wait_until("the monitor hears a beat", || {
        !monitor.requests().is_empty()
    });
    let oldest = first.list_chains();
    application.deploy();
    first.take_full();
    first
        .types("holdfast schedule update shop --keep-monthly 0")
        .assert_ok();

    first.lose_power();
    application.deploy();
    first.expect("holdfast health", 5, "holdfast protect --data-dir");
    first.expect("holdfast protect", 0, "runs");
    first.expect(
        &first.protect(&server, "--keep 1min"),
        0,
        "changes to --keep 1min",
    );
    first.await_expiry(&oldest[0]);
    first.expect(
        &first.protect(&server, "--keep 90d"),
        0,
        "changes to --keep 90d",
    );
    application.deploy();
    application.assert_undisturbed();
    application.stop();
    for mut psql in idle {
        psql.wait().expect("psql ends with its input");
    }
    let acknowledged = application.acknowledged();
    first.types("holdfast point add last").assert_ok();
    first.lose_power();
    server.kill();

    // From here on, as docs/guides/EMERGENCY.md says.
    let server = start_server();
    let second = Machine::new(&second_home, &collection);
    let address = format!("postgres://postgres@127.0.0.1:{}", server.port());
    let restore = format!("holdfast restore FROM $C --to {address} --as-of latest");
    second.expect(&restore, 4, "holdfast-NAME.passphrase");
    let passphrase = first_home.path("holdfast-shop.passphrase");
    second
        .types(&format!("{restore} --passphrase-file {passphrase}"))
        .assert_ok();
    application.assert_works(&server, "shop", &acknowledged);

    let protect = second.protect(&server, &format!("--passphrase-file {passphrase}"));
    second.expect(&format!("{protect} --dry-run"), 0, " 90d\n");
    second.expect(&protect, 8, "another one is in its place");
    second.expect("holdfast backups confirm", 0, "confirmed: ");
    let chains = second.list_chains();
    second.expect(
        &format!("holdfast backups show $C {}", chains[0]),
        0,
        "full",
    );
    second.expect(&format!("{protect} --keep 1min"), 0, "changes to");
    second.await_expiry(&chains[0]);

    second.expect("holdfast unprotect shop --yes", 0, &collection);
    assert_eq!(server.psql("shop", LEFTOVERS), "");
    second.expect(
        &format!("holdfast verify $C --local --passphrase-file {passphrase}"),
        0,
        "",
    );
}

#[test]
#[ignore = "long"]
fn a_new_machine_takes_up_the_backups_only_with_their_passphrase() {
    let [store, first_home, second_home] = [(); 3].map(|()| TestDirectory::create());
    let collection = store.path("shop");
    let server = start_shop();
    let first = Machine::new(&first_home, &collection);
    first.expect(
        &first.protect(&server, "--prove never"),
        0,
        "shop is protected",
    );
    first.expect(
        &first.protect(&server, "--keep 90d"),
        0,
        "changes to --keep 90d",
    );
    first.expect("holdfast backups show $C", 0, "full");
    let other_key = format!(
        "echo other >other; {}",
        first.protect(&server, "--passphrase-file other")
    );
    first.expect(&other_key, 4, "its backups have other keys");
    first.expect(
        "holdfast unprotect shop --dry-run",
        0,
        "the background process",
    );
    first.expect("holdfast unprotect shop", 4, "nothing was changed");
    first.expect("holdfast unprotect shop --yes", 0, "What is left");
    assert_eq!(server.psql("shop", LEFTOVERS), "");
    assert!(
        !first_home.exists("one/holdfast.pid")
            && !first_home.exists(".config/holdfast/profile.json")
    );

    let second = Machine::new(&second_home, &collection);
    let protect = second.protect(&server, "--prove never");
    second.expect(&protect, 4, "give their old passphrase");
    second.expect(
        &format!("{protect} --ignore-existing-backups --dry-run"),
        0,
        "they need their old passphrase",
    );
    let protect = format!(
        "{protect} --passphrase-file {}",
        first_home.path("holdfast-shop.passphrase")
    );
    second.expect(&format!("{protect} --name other"), 4, "add --name shop");
    second.expect(
        &format!("{protect} --dry-run --json"),
        0,
        "90d and 6 monthly",
    );
    second.expect(
        &format!("{protect} --dry-run --keep forever"),
        0,
        "for ever\n",
    );
    let receiver = Webhook::start(200);
    second.expect(
        &format!("{protect} --notify {}", receiver.url()),
        0,
        "shop is protected",
    );
    assert!(!receiver.requests().is_empty());
    let chains = second.list_chains();
    second.expect(
        &format!("holdfast backups show $C {}", chains[0]),
        0,
        "full",
    );
    second.expect("holdfast backups list $C", 0, "as oldest monthly");

    second.expect(&format!("{protect} --keep forever"), 0, "changes to");
    second.expect("holdfast schedule show shop", 0, "for ever");
    server.psql("shop", "ALTER TABLE orders ENABLE ROW LEVEL SECURITY");
    second.expect("holdfast point add lost", 8, "public.orders");
    second.expect(&protect, 8, "is not wholly protected");

    server.kill();
    second.expect(
        "holdfast unprotect shop --yes --server-is-lost",
        0,
        "drop them if it comes back",
    );
}

#[test]
fn the_cluster_becomes_a_service_and_restores_the_dropped_database_that_its_address_names() {
    let [store, home] = [(); 2].map(|()| TestDirectory::create());
    let collection = store.path("shop");
    let server = start_shop();
    server.psql(
        "shop",
        "GRANT app TO backup; INSERT INTO orders (note) VALUES ('one')",
    );
    let machine = Machine::new(&home, &collection);
    let options = "--prove never --recovery-point none";
    machine.expect(&machine.protect(&server, options), 0, "shop is protected");
    wait_until("no slot retains WAL", || {
        server.psql("shop", LEFTOVERS).is_empty()
    });
    install_service(&machine);
    wait_until("the database is dropped", || {
        server.try_psql("postgres", "DROP DATABASE shop").is_ok()
    });
    machine
        .types("holdfast restore --database shop")
        .assert_ok();
    assert_eq!(server.psql("shop", "SELECT note FROM orders"), "one");
}

#[test]
#[ignore = "long"]
fn a_second_run_renews_the_password_and_changes_the_running_follower() {
    let store = TestDirectory::create();
    let home = TestDirectory::create();
    let collection = store.path("shop");
    let rules = "host all backup 127.0.0.1/32 scram-sha-256
        host all all 127.0.0.1/32 trust
        local all all trust";
    let server = Server::start(Options::default().hba(rules));
    server.psql("postgres", ROLES);
    server.psql("postgres", "CREATE DATABASE shop OWNER app");
    let machine = Machine::new(&home, &collection);
    let protect = |password: &str, options: &str| {
        server.psql(
            "postgres",
            &format!("ALTER ROLE backup PASSWORD '{password}'"),
        );
        format!(
            "PGPASSWORD={password} {}",
            machine.protect(&server, options)
        )
    };
    machine.expect(&protect("first", "--dry-run"), 0, "GRANT \"app\"");
    machine.expect(&protect("first", ""), 0, "shop is protected");
    let other = protect("first", "--name other --ignore-existing-backups");
    machine.expect(&other, 4, "a collection of its own");
    machine.expect(&protect("second", ""), 0, "nothing else was changed");

    machine.expect(&protect("second", "--recovery-point 3s"), 0, "changes to");
    wait_until("the follower has the new recovery point", || {
        let jobs = machine.types("holdfast job list").stdout;
        let is_new = |job: &str| job.contains("following") && job.contains("recovery_point = '3s'");
        jobs.lines().any(is_new)
    });

    machine.types("holdfast schedule pause shop").assert_ok();
    machine.expect(&protect("second", ""), 8, "is not wholly protected");
}
