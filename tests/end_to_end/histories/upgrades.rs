//! An upgrade of PostgreSQL needs one command before, and none after.

use holdfast_postgres_testing::{Options, Proxy, Version};
use holdfast_tests::{ShopServer, TestDirectory};

use super::{ORDERS, newest_tools, protect_through, wait_for_point, wait_for_text};
use crate::protect::Machine;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_schedule_follows_an_upgraded_server_by_itself() {
    let old = ShopServer::with(Options::of(Version::V17), ORDERS);
    let address = Proxy::start(old.server.port()).await;
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    protect_through(&machine, &address, &newest_tools());
    old.sql("INSERT INTO orders VALUES (101)");

    machine.expect(
        "holdfast source prepare-upgrade shop",
        0,
        "newer major version",
    );
    machine.expect("holdfast health", 8, "resumes by itself after the upgrade");
    let new = ShopServer::with(Options::of(Version::V18), ORDERS);
    new.sql("INSERT INTO orders VALUES (101)");
    let restore = format!(
        "HOLDFAST_COORDINATOR= holdfast restore $C --as-of latest {} --to",
        newest_tools()
    );
    let before = new.server.dsn("before");
    machine.expect(&format!("{restore} {before}"), 0, "101 rows");
    assert_eq!(old.sql("SELECT count(*) FROM pg_replication_slots"), "0");

    old.server.stop();
    address.lead_to(new.server.port());
    wait_for_text(&machine, "holdfast health", "all is well").await;
    new.sql("INSERT INTO orders VALUES (102)");
    wait_for_point(&machine).await;
    let after = new.server.dsn("after");
    machine.expect(&format!("{restore} {after}"), 0, "102 rows");
}
