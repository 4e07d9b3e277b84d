//! The script that purges the Debian package, on a tree in the test's directory.

use holdfast_test_ports::free_port;
use holdfast_tests::{
    Process, STEP_TIMEOUT, ShopServer, assert_ends, list_files, wait_until, workspace_path,
};
use std::fs;
use std::net::TcpStream;

const STATE: &str = "var/lib/holdfast";

/// Lets a coordinator write its state, and stops it.
fn write_state(shop: &ShopServer) {
    let directory = &shop.directory;
    let listen = format!("127.0.0.1:{}", free_port());
    let state = directory.path(STATE);
    let words = [
        "start",
        "--single",
        "--listen",
        &listen,
        "--data-dir",
        &state,
    ];
    let mut process = Process::start("single", directory.root(), words.map(String::from).to_vec());
    wait_until("the coordinator has its state", || {
        directory.exists(&format!("{STATE}/identity.json")) && TcpStream::connect(&listen).is_ok()
    });
    process.terminate(STEP_TIMEOUT);
}

#[test]
fn a_purge_deletes_the_coordinators_state_and_keeps_backups() {
    let shop = ShopServer::new("CREATE TABLE orders AS SELECT 1 AS id");
    let directory = &shop.directory;
    let script =
        fs::read_to_string(workspace_path("packaging/debian/holdfast.postrm")).expect("the script");
    let script = script.replace("/var/", "var/").replace("/etc/", "etc/");
    assert!(
        !script.contains(" /var") && !script.contains(" /etc"),
        "{script}"
    );
    fs::write(directory.path("postrm"), script).expect("a file");

    shop.types(&format!("mkdir -p {STATE} var/backups/holdfast"))
        .assert_ok();
    write_state(&shop);
    let collections = ["var/backups/holdfast/shop", "var/lib/holdfast/shop"];
    for collection in collections {
        shop.types(&format!("holdfast backup $SERVER/shop INTO ./{collection}"))
            .assert_ok();
    }
    let backups = collections
        .map(|collection| list_files(directory.path(collection)))
        .concat();

    shop.types("sh postrm remove").assert_ok();
    assert!(directory.exists(&format!("{STATE}/raft.redb")));

    let purged = shop.types("sh postrm purge");
    for kept in [STATE, "var/backups/holdfast"] {
        assert_ends(&purged, 0, &format!("{kept} is kept"));
    }
    assert_eq!(list_files(directory.path("var")), backups);
}
