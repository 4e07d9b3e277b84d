//! What a protected server's health says after a cutover has closed its databases.

use holdfast_postgres::server::moved::add_mark;
use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{TestDirectory, wait_until};
use serde_json::Value;

use super::Machine;

/// Enough rows that their disappearance would count as a loss.
const ORDERS: &str = "CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders SELECT generate_series(1, 20000); ANALYZE";

fn start_server(databases: &[&str]) -> Server {
    let server = Server::start(Options::default());
    for name in databases {
        server.psql("postgres", &format!("CREATE DATABASE {name}"));
    }
    server.psql("shop", ORDERS);
    server
}

/// Does to a database what a cutover does.
fn close(server: &Server, name: &str, new: &Server) {
    let mark = add_mark(Some("ours"), &format!("{name} on 127.0.0.1:{}", new.port()));
    let sql = format!(
        "ALTER DATABASE {name} ALLOW_CONNECTIONS false; COMMENT ON DATABASE {name} IS '{mark}'"
    );
    server.psql("postgres", &sql);
    let sql =
        format!("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{name}'");
    server.psql("postgres", &sql);
}

/// Waits until the health has `count` problems, all about a cutover. Returns their remedies.
#[track_caller]
fn wait_for_moves(machine: &Machine<'_>, count: usize, text: &str) -> Vec<String> {
    let read = |field: &str| {
        let output = machine.types("holdfast health --json");
        for advice in ["ALLOW_CONNECTIONS", "emptied", "\"critical\""] {
            assert!(!output.stdout.contains(advice), "{output:?}");
        }
        let health: Value = serde_json::from_str(&output.stdout).expect("the health");
        let problems = health["problems"].as_array().into_iter().flatten();
        let texts = problems.map(|problem| problem[field].as_str().unwrap_or_default().to_owned());
        texts.collect::<Vec<_>>()
    };
    wait_until(
        &format!("the health has {count} problems with: {text}"),
        || {
            let problems = read("what");
            problems.len() == count && problems.iter().all(|what| what.contains(text))
        },
    );
    read("remedy")
}

/// Runs the commands that a remedy offers for the new database.
fn protect_as_offered(machine: &Machine<'_>, remedy: &str) {
    for command in remedy.split('`').skip(1).step_by(2) {
        if command.starts_with("holdfast protect") {
            machine
                .types(&format!("{command} --yes --data-dir one"))
                .assert_ok();
        } else if command.starts_with("holdfast schedule") {
            machine.types(command).assert_ok();
        }
    }
}

#[test]
#[ignore = "long"]
fn a_moved_database_is_protected_at_its_new_place_as_health_offers() {
    let [old, new] = [(); 2].map(|()| start_server(&["shop"]));
    let home = TestDirectory::create();
    let collection = home.path("backups/c");
    let machine = Machine::new(&home, &collection);
    let options = "--recovery-point 2s --keep 3d --prove never --no-encryption";
    machine
        .types(&machine.protect_at(&old.dsn("shop"), options))
        .assert_ok();
    let update =
        "holdfast schedule update shop --keep-weekly 3 --exclude-table logs --time-zone Asia/Tokyo";
    machine.types(update).assert_ok();

    // A cutover that gives up opens the database again. Nobody has removed the mark here.
    close(&old, "shop", &new);
    wait_for_moves(&machine, 1, "a cutover has moved database shop");
    old.psql("postgres", "ALTER DATABASE shop ALLOW_CONNECTIONS true");
    wait_for_moves(&machine, 0, "");
    let address = old.dsn("shop");
    let copy = format!(
        "holdfast backup {address} INTO ./d && holdfast restore FROM ./d --to {}",
        new.dsn("copy")
    );
    machine.types(&copy).assert_ok();
    let comment =
        "SELECT shobj_description(oid, 'pg_database') FROM pg_database WHERE datname = 'copy'";
    assert_eq!(new.psql("postgres", comment), "ours");

    close(&old, "shop", &new);
    let remedy = wait_for_moves(&machine, 1, "a cutover has moved database shop").remove(0);
    assert!(remedy.contains("`holdfast unprotect shop`"), "{remedy}");
    for line in [
        "holdfast source check shop",
        "holdfast backup shop INTO $C-once",
    ] {
        let output = machine.types(line);
        let said = format!("{}{}", output.stdout, output.stderr);
        assert!(
            output.code != 0 && said.contains("leave it closed"),
            "{output:?}"
        );
    }
    protect_as_offered(&machine, &remedy);
    let listed = machine.types("holdfast schedule list --json").json();
    let settings = |source: &str| {
        let mut schedules = listed
            .as_array()
            .or(listed["schedules"].as_array())
            .into_iter()
            .flatten();
        let full = schedules.find(|own| own["source"] == source && own["backup_type"] == "FULL");
        let full = full.unwrap_or_else(|| panic!("{listed}"));
        [
            "recurrence",
            "keep",
            "keep_calendar",
            "time_zone",
            "options",
            "keys",
        ]
        .map(|name| full[name].clone())
    };
    assert_eq!(settings("shop_2"), settings("shop"));
    wait_for_moves(&machine, 1, "its old backups are still set up");
    let removal = machine.types("holdfast unprotect shop --yes --data-dir one");
    removal.assert_ok();
    assert!(!removal.stderr.contains("may be missing"), "{removal:?}");
    assert_eq!(
        old.psql("postgres", "SELECT count(*) FROM pg_replication_slots"),
        "0"
    );
    wait_for_moves(&machine, 0, "");
}

#[test]
#[ignore = "long"]
fn a_servers_backups_go_on_without_its_moved_databases() {
    let old = start_server(&["shop", "crm"]);
    let new = Server::start(Options::default());
    let home = TestDirectory::create();
    let collection = home.path("backups/c");
    let machine = Machine::new(&home, &collection);
    let options = "--name old --recovery-point 2s --prove never --no-encryption";
    machine
        .types(&machine.protect_at(&old.dsn("postgres"), options))
        .assert_ok();
    old.psql("shop", "INSERT INTO orders VALUES (0)");
    wait_until("the follower makes a point", || {
        machine.types("holdfast point add last $C").code == 0
    });

    close(&old, "shop", &new);
    let remedy = wait_for_moves(&machine, 1, "a cutover has moved database shop").remove(0);
    assert!(remedy.contains("go on without it"), "{remedy}");
    let slots = "SELECT count(*) FROM pg_replication_slots WHERE database = 'shop'";
    wait_until("its slot is gone", || old.psql("postgres", slots) == "0");
    wait_for_moves(&machine, 1, "a cutover has moved database shop");
    let check = machine.types("holdfast source check old");
    assert!(
        check.code == 0 && !check.stdout.contains("ALLOW_CONNECTIONS"),
        "{check:?}"
    );
    // The promotion of a cutover may come after that layer.
    let restore = format!(
        "holdfast restore FROM $C --database shop --as-of last --to {}",
        new.dsn("postgres")
    );
    machine.types(&restore).assert_ok();
    assert_eq!(new.psql("shop", "SELECT count(*) FROM orders"), "20001");

    close(&old, "crm", &new);
    for remedy in wait_for_moves(&machine, 2, "a cutover has moved database") {
        assert!(remedy.contains("`holdfast unprotect old`"), "{remedy}");
    }
}
