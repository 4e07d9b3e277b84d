//! An upgrade of PostgreSQL needs one command before, and none after.

use holdfast_postgres_testing::{Options, Proxy, Release, Server};
use holdfast_tests::{ShopServer, TestDirectory};

use super::{ORDERS, newest_tools, protect_through, wait_for_point, wait_for_text};
use crate::protect::Machine;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_schedule_follows_an_upgraded_server_by_itself() {
    let install = |name| Options::of_release(Release::install(name).expect(name));
    let old = ShopServer::with(install("17.4"), ORDERS);
    let address = Proxy::start(old.server.port()).await;
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    protect_through(&machine, &address, &newest_tools());
    old.sql("INSERT INTO orders VALUES (101)");

    // The command would lose the commits that a paused follower lacks.
    let follower = "$(holdfast job list | awk '$2 == \"FOLLOW\" { print $1 }')";
    machine
        .types(&format!("holdfast job pause {follower}"))
        .assert_ok();
    wait_for_text(&machine, "holdfast job list", "paused").await;
    machine.expect(
        "holdfast source prepare-upgrade shop",
        4,
        "holdfast job resume",
    );
    machine
        .types(&format!("holdfast job resume {follower}"))
        .assert_ok();

    machine.expect(
        "holdfast source prepare-upgrade shop",
        0,
        "newer major version",
    );
    machine.expect("holdfast health", 8, "resumes by itself after the upgrade");
    assert_eq!(old.sql("SELECT count(*) FROM pg_replication_slots"), "0");
    old.sql("ALTER SYSTEM RESET max_slot_wal_keep_size");
    old.server.stop();
    let options = install("18.6").initdb("--no-data-checksums");
    let new = Server::upgraded_from(&old.server, options);
    let restore = format!(
        "HOLDFAST_COORDINATOR= holdfast restore $C --as-of latest {} --to",
        newest_tools()
    );
    let before = new.dsn("before");
    machine.expect(&format!("{restore} {before}"), 0, "101 rows");

    address.lead_to(new.port());
    wait_for_text(&machine, "holdfast health", "all is well").await;
    new.psql("shop", "INSERT INTO orders VALUES (102)");
    wait_for_point(&machine).await;
    let after = new.dsn("after");
    machine.expect(&format!("{restore} {after}"), 0, "102 rows");
}
