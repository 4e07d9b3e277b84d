//! Routine changes to a protected database and its cluster raise no warning, and weaken nothing.

use holdfast_postgres_testing::Options;
use holdfast_tests::{ShopServer, TestDirectory, wait_explained, wait_until};

use super::machine::Machine;
use crate::notifications::receivers::Webhook;

const ORDERS: &str = "CREATE TABLE orders (id serial PRIMARY KEY)";
const COUNT: &str = "SELECT count(*) FROM orders";

#[test]
fn other_backups_and_a_move_leave_the_newest_state_readable_and_encrypted() {
    let shop = ShopServer::new(ORDERS);
    let home = TestDirectory::create();
    let collection = home.path("backups/shop");
    let machine = Machine::new(&home, &collection);
    machine.protect_quickly(&shop.server, "");
    let assert_current = || {
        shop.sql("INSERT INTO orders DEFAULT VALUES");
        let answer = machine.query_newest(COUNT);
        assert_eq!(answer.stdout.trim(), shop.sql(COUNT), "{answer:?}");
    };

    let append = "holdfast backup shop INTO $C --append";
    machine
        .types(&format!(
            "{append} && {append} && holdfast backups compact shop"
        ))
        .assert_ok();

    let address = shop.server.dsn("shop");
    machine
        .types(&format!(
            "holdfast backup {address} INTO $C --passphrase-file holdfast-shop.passphrase"
        ))
        .assert_ok();
    assert_current();
    machine.types("holdfast backup shop INTO $C").assert_ok();
    assert_current();
    machine.expect(
        "holdfast schedule update shop --into $C-moved",
        0,
        "starts now",
    );
    assert_current();
    wait_until("the new collection is followed", || {
        machine.types("holdfast point add moved $C-moved").code == 0
    });
    assert_current();

    let second = "holdfast schedule add shop INTO $C-second --recurring @daily --full-backup ALWAYS --label second --first-run now";
    machine.types(second).assert_ok();
    wait_until("the second schedule has an encrypted backup", || {
        machine
            .types("holdfast backups report $C-second")
            .stdout
            .contains("AES-256-GCM, for all backups")
    });
    machine.expect(second, 0, "already exists");
}

#[test]
fn a_warning_ends_with_its_cause() {
    let shop = ShopServer::new(ORDERS);
    shop.sql("CREATE ROLE backup LOGIN REPLICATION CREATEDB; GRANT SELECT ON orders, orders_id_seq TO backup");
    let home = TestDirectory::create();
    let collection = home.path("backups/shop");
    let machine = Machine::new(&home, &collection);
    let receiver = Webhook::start(200);
    let options = format!(
        "--recovery-point 1s --prove never --notify {}",
        receiver.url()
    );
    machine.expect(
        &machine.protect(&shop.server, &options),
        0,
        "shop is protected",
    );

    shop.sql("CREATE TABLE coupons (id int PRIMARY KEY)");
    machine.types("holdfast schedule run shop").assert_ok();
    // The schedule shows the problem only until the follower's own backup, which may come at once.
    let newest = "holdfast job list --schedule shop | awk 'NR == 2 { print $1 }'";
    wait_explained("a run of the schedule lacks the table", || {
        let job = machine
            .types(&format!("holdfast job show $({newest})"))
            .stdout;
        let lacks = job.contains("succeeded") && job.contains("coupons");
        lacks.then_some(()).ok_or(job)
    });
    shop.sql("GRANT SELECT ON coupons TO backup");
    machine.wait_until_well();

    let test = "holdfast notify test $(holdfast notify list | awk 'NR == 2 { print $1 }')";
    receiver.respond_with(404);
    assert_ne!(machine.types(test).code, 0);
    machine.expect("holdfast health", 8, "fails");
    let audit = machine.types("holdfast audit | grep TestChannel").stdout;
    assert!(audit.contains("failed"), "{audit}");
    receiver.respond_with(200);
    machine.types(test).assert_ok();
    machine.wait_until_well();
}

#[test]
fn the_options_of_a_cluster_take_effect_or_are_refused() {
    let shop = ShopServer::new(ORDERS);
    let home = TestDirectory::create();
    let collection = home.path("backups/shop");
    let machine = Machine::new(&home, &collection);
    machine.protect_quickly(&shop.server, "");
    let process = || machine.types("cat one/holdfast.pid").stdout;
    let first = process();

    let protect = "holdfast protect --data-dir one";
    machine.expect(
        &format!("{protect} --listen 127.0.0.1:1"),
        2,
        "--listen is for a new cluster",
    );
    machine.expect(
        &format!("{protect} --pg-tools nowhere"),
        2,
        "has no pg_dump",
    );
    assert_eq!(process(), first);
    machine.types(&format!("{protect} --restart")).assert_ok();
    assert_ne!(process(), first);

    let tool = r#"printf '#!/bin/sh\ntouch %s/used; exec %s/pg_dump "$@"\n' $PWD $(pg_config --bindir) > tools/pg_dump"#;
    machine
        .types(&format!(
            "mkdir tools; {tool}; chmod +x tools/pg_dump; {protect} --pg-tools tools"
        ))
        .assert_ok();
    machine.take_full();
    machine.types("test -e used").assert_ok();
}

#[test]
fn a_change_that_the_server_cannot_decode_stops_nothing() {
    let shop = ShopServer::new(&format!("{ORDERS}; CREATE TYPE pair AS (a int, b bytea)"));
    let home = TestDirectory::create();
    let collection = home.path("backups/shop");
    let machine = Machine::new(&home, &collection);
    machine.protect_quickly(&shop.server, "");
    shop.sql(
        "DO $$ DECLARE old pair := (1, 'x'); BEGIN ALTER TYPE pair ALTER ATTRIBUTE b TYPE text;
           CREATE TABLE odd (p pair); INSERT INTO odd VALUES (old); END $$; DROP TABLE odd",
    );
    shop.sql("INSERT INTO orders DEFAULT VALUES");
    machine.types("holdfast point add after").assert_ok();
    assert_eq!(machine.query_newest(COUNT).stdout.trim(), "1");
    machine.wait_until_well();
}

#[test]
fn the_jobs_of_pg_cron_can_be_left_out_by_a_role_that_cannot_read_them() {
    let options = Options::default()
        .set("shared_preload_libraries", "pg_cron")
        .set("cron.database_name", "shop");
    let shop = ShopServer::with(options, ORDERS);
    shop.sql(
        "CREATE EXTENSION pg_cron; SELECT cron.schedule('0 0 1 1 *', 'SELECT 1');
         CREATE ROLE backup LOGIN REPLICATION CREATEDB IN ROLE pg_read_all_data",
    );
    let home = TestDirectory::create();
    let collection = home.path("backups/shop");
    let machine = Machine::new(&home, &collection);
    machine.expect(
        &machine.protect(&shop.server, "--prove never"),
        4,
        "--accept cron-jobs",
    );
    machine.expect(
        &machine.protect(&shop.server, "--prove never --accept cron-jobs"),
        0,
        "shop is protected",
    );

    // Nor may that role insert them on a new server.
    let dump = format!("holdfast backup {} INTO all", shop.server.dsn("shop"));
    machine
        .types(&format!(
            "{dump} && holdfast unprotect shop --yes --data-dir one"
        ))
        .assert_ok();
    shop.server
        .psql("postgres", "DROP DATABASE shop WITH (FORCE)");
    shop.server
        .psql("postgres", "CREATE DATABASE shop OWNER backup");
    shop.sql("CREATE EXTENSION pg_cron; GRANT USAGE ON SCHEMA cron TO backup");
    let target = shop.server.dsn_as("backup", "shop");
    let restore =
        format!("HOLDFAST_COORDINATOR= holdfast restore all --to {target} --no-owner --no-grants");
    machine.expect(
        &restore,
        8,
        "cron.job are missing, because the role may not insert them",
    );
    assert_eq!(shop.sql(COUNT), "0");
}

#[test]
fn the_report_lists_an_export_and_not_the_draft_of_a_mask() {
    let shop = ShopServer::new(ORDERS);
    let home = TestDirectory::create();
    let collection = home.path("backups/shop");
    let machine = Machine::new(&home, &collection);
    machine.protect_quickly(&shop.server, "");
    let report = "holdfast backups report shop";
    let nothing = "no restore, undo or export is recorded";
    let draft =
        "touch mask.toml; holdfast restore shop --new-db-name staging --mask mask.toml --dry-run";
    machine.expect(draft, 4, "add the printed lines");
    machine.expect(report, 0, nothing);
    machine
        .types("holdfast export shop --output shop.dump")
        .assert_ok();
    let listed = machine.types(report).stdout;
    assert!(!listed.contains(nothing), "{listed}");
    assert_eq!(listed.matches(" export ").count(), 1, "{listed}");
}
