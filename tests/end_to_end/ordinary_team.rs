//! What an ordinary team does with Holdfast while its application runs. Each test ends with the
//! application's checks: it is unharmed, and it works on the result.

mod harms;
mod moving;
mod providers;
mod replica_reads;
mod replicas;

use holdfast_postgres_testing::{Options, Server};
use holdfast_test_application::{Application, require_passwords};
use holdfast_tests::{
    Output, Process, STEP_TIMEOUT, TestDirectory, assert_ends, eventually, type_line, wait_for_sql,
    wait_until,
};
use std::time::Duration;

use crate::protect::Machine;

/// The default of a cutover's `--max-pause`.
const MAX_PAUSE: Duration = Duration::from_secs(60);

const PRODUCTS: &str = "SELECT count(*), sum(price) FROM products";

fn start_server() -> Server {
    Server::start(require_passwords(Options::default()))
}

/// A directory in which somebody types commands without a cluster. The collection is `./c`.
struct Terminal(TestDirectory);

impl Terminal {
    fn open() -> Self {
        Self(TestDirectory::create())
    }

    fn run(&self, line: &str) -> Output {
        type_line(self.0.root(), &format!("holdfast {line}"))
    }

    /// Starts a command in the background. Its words contain no spaces.
    fn start(&self, name: &str, line: &str) -> Process {
        let line = line.replace("./c", &self.0.path("c"));
        let mut words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        words.extend(["--state-dir".to_owned(), self.0.path(name)]);
        Process::start(name, self.0.root(), words)
    }

    /// Starts a follower, and waits until the collection has the present.
    async fn follow(&self, server: &Server) -> Process {
        let line = format!("backup {} INTO ./c --recovery-point 1s", server.dsn("shop"));
        let follower = self.start("follower", &line);
        eventually("the log is followed", || async {
            (self.run("point add followed ./c").code == 0).then_some(())
        })
        .await;
        follower
    }
}

#[test]
fn a_protected_application_gets_its_rows_back_and_outlives_its_server() {
    let server = start_server();
    let mut application = Application::start(&server);
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    let pooled = machine.protect_at(&application.pooled_dsn(), "");
    machine.expect(&pooled, 4, "a pooler that shares server connections");
    let protect = machine.protect_at(&server.dsn("shop"), "--recovery-point 1s");
    machine.expect(&protect, 0, "shop is protected");

    assert_eq!(application.migrate(PRODUCTS), "200|20100.00");
    let accident = application.migrate(
        "BEGIN; DELETE FROM products WHERE id > 20; UPDATE products SET price = 0; SELECT pg_current_xact_id(); COMMIT",
    );
    application.migrate("UPDATE products SET price = 7 WHERE id = 1");
    machine.expect("holdfast point add accident", 0, "accident");
    machine.expect("holdfast changes shop --kind delete", 0, &accident);
    let undo = format!("holdfast undo shop --transaction {accident} --yes");
    machine.expect(&undo, 4, "--on-conflict");
    machine.expect(&format!("{undo} --on-conflict skip"), 0, "199 rows written");
    assert_eq!(application.migrate(PRODUCTS), "200|20106.00");

    application.deploy();
    let acknowledged = application.acknowledged();
    machine.expect("holdfast point add last", 0, "last");
    machine.expect("holdfast unprotect shop", 4, "nothing was changed");
    machine.expect("holdfast unprotect shop --yes", 0, "What is left");
    application.assert_unharmed();
    assert_eq!(server.psql("postgres", "TABLE pg_replication_slots"), "");

    let spare = start_server();
    let restore = format!(
        "HOLDFAST_COORDINATOR= holdfast restore FROM $C --to {} --as-of last",
        spare.dsn("shop")
    );
    machine.expect(&restore, 4, "passphrase");
    let with_key = format!("{restore} --passphrase-file holdfast-shop.passphrase");
    machine.expect(&with_key, 0, "succeeded");
    application.assert_works(&spare, "shop", &acknowledged);
}

#[tokio::test]
async fn a_standby_follows_a_deploy_and_is_promoted_after_the_loss_of_its_source() {
    let server = start_server();
    let spare = start_server();
    let mut application = Application::start(&server);
    let terminal = Terminal::open();
    let mut follower = terminal.follow(&server).await;
    let standby = format!("shop FROM ./c --to {}", spare.dsn("shop"));
    let promote = format!("standby promote {standby}");
    assert_ends(&terminal.run(&promote), 1, "no standby shop");
    let mut keeper = terminal.start("keeper", &format!("standby add {standby}"));
    wait_for_sql(&spare, "shop", "count(*) > 100 FROM shop.orders").await;

    application.deploy();
    // The promotion would apply the deploy too, so the standby must show it before.
    let has_deploy = "(SELECT score_1 = 1 FROM shop.customers WHERE id = 1)
        AND NOT EXISTS (TABLE shop.feature_1)";
    wait_for_sql(&spare, "shop", has_deploy).await;
    // Only the follower shows this command that the old database is in service.
    assert_ends(&terminal.run(&promote), 4, "--accept old-open");
    let acknowledged = application.acknowledged();
    // A later commit could reach the log without a complete point, and the promotion would report its loss.
    application.stop();
    terminal.run("point add last ./c").assert_ok();
    follower.kill();
    application.assert_unharmed();
    server.kill();

    assert_ends(&terminal.run(&promote), 0, "promoted:  shop");
    application.assert_works(&spare, "shop", &acknowledged);
    assert_eq!(keeper.wait(STEP_TIMEOUT), 0, "{}", keeper.log_tail());
    let again = terminal.run(&format!("standby add {standby}"));
    assert_ends(&again, 4, "--accept moved");
    let restore = format!("restore ./c --to {}", spare.dsn("copy"));
    let place = format!("has moved to shop on 127.0.0.1:{}", spare.port());
    assert_ends(&terminal.run(&restore), 4, &place);
    assert_ends(
        &terminal.run(&format!("{restore} --as-of last --dry-run")),
        0,
        "",
    );
}

#[test]
fn a_cutover_moves_the_application_with_every_acknowledged_commit() {
    let old = start_server();
    let new = start_server();
    let application = Application::start(&old);
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    let to = new.dsn("shop");
    let options = format!("--standby {to} --prove never --recovery-point 1s --no-encryption");
    let protect = machine.protect_at(&old.dsn("shop"), &options);
    for expected in ["keeps the standby", "has the standby already"] {
        machine.expect(&protect, 0, expected);
    }
    machine.expect("holdfast standby list", 0, "shop_standby");
    let health = machine.types("holdfast health");
    assert!(!health.stdout.contains("source remove"), "{health:?}");

    let cutover = format!("holdfast standby cutover shop --into-source shop_standby --to {to}");
    let pooled = format!("{cutover} --old {} --dry-run", application.pooled_dsn());
    machine.expect(&pooled, 4, "a pooler that shares server connections");
    remove_slot_limit(&new);
    let unlimited = format!("{cutover} --old {}", old.dsn("shop"));
    machine.expect(&format!("{unlimited} --yes"), 4, "--accept unlimited-wal");
    let unconfirmed = format!("{unlimited} --accept unlimited-wal");
    machine.expect(&unconfirmed, 4, "add --yes");
    application.assert_undisturbed();

    machine.expect(&format!("{unconfirmed} --yes"), 0, "can be used");
    application.assert_closed_out(MAX_PAUSE);
    application.assert_works(&new, "shop", &application.acknowledged());
    assert_backups_have_moved(&machine, &old, &new);
}

#[test]
fn a_promotion_closes_an_old_database_that_answers_and_loses_no_commit() {
    let old = start_server();
    let new = start_server();
    let application = Application::start(&old);
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    let options = format!(
        "--standby {} --prove never --recovery-point 1s",
        new.dsn("shop")
    );
    machine.expect(
        &machine.protect_at(&old.dsn("shop"), &options),
        0,
        "keeps the standby",
    );

    let promote = "holdfast standby promote shop --into-source shop_standby";
    old.psql(
        "shop",
        "SELECT pg_create_logical_replication_slot('warehouse', 'pgoutput')",
    );
    machine.expect(promote, 4, "--accept feed:warehouse");
    old.psql("shop", "SELECT pg_drop_replication_slot('warehouse')");
    application.assert_undisturbed();

    remove_slot_limit(&new);
    let promoted = machine.types(promote);
    for expected in ["the old database is closed", "max_slot_wal_keep_size"] {
        assert_ends(&promoted, 0, expected);
    }
    application.assert_closed_out(MAX_PAUSE);
    application.assert_works(&new, "shop", &application.acknowledged());
    assert_backups_have_moved(&machine, &old, &new);
}

fn remove_slot_limit(server: &Server) {
    server.psql("postgres", "ALTER SYSTEM SET max_slot_wal_keep_size = -1");
    server.psql("postgres", "SELECT pg_reload_conf()");
    wait_until("the server has no limit", || {
        server.psql("postgres", "SHOW max_slot_wal_keep_size") == "-1"
    });
}

/// Checks that the source `shop` goes on with the new server, and has left nothing on the old one.
fn assert_backups_have_moved(machine: &Machine<'_>, old: &Server, new: &Server) {
    new.psql("shop", "CREATE TABLE public.later AS SELECT 1 AS id");
    wait_until("the old server has no slot", || {
        old.psql("postgres", "TABLE pg_replication_slots")
            .is_empty()
    });
    wait_until("a query finds the new table", || {
        let query =
            machine.types("holdfast query shop --as-of latest 'SELECT id + 41 FROM public.later'");
        query.code == 0 && query.stdout.contains("42")
    });
    wait_until("all is well", || machine.types("holdfast health").code == 0);
}
