//! The disk of the backups goes away, and leaves an empty directory in its place.

use holdfast_tests::{ShopServer, TestDirectory, list_files, wait_until};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::time::Duration;

use super::machine::Machine;

const TABLES: &str = "CREATE TABLE orders (id int PRIMARY KEY); CREATE TABLE audit (what text)";

/// Mounts or unmounts the disk in one step.
fn swap_disk(home: &TestDirectory) {
    let [disk, other] = ["disk", "other"].map(|name| home.path(name));
    std::fs::create_dir_all(&other).expect("a directory");
    renameat_with(CWD, disk, CWD, other, RenameFlags::EXCHANGE).expect("an exchange");
}

/// Protects the shop, takes the disk away, and waits until that is reported.
fn protect_and_unmount(home: &TestDirectory, machine: &Machine<'_>, shop: &ShopServer) {
    machine.protect_quickly(&shop.server, "");
    machine.types("holdfast point add before").assert_ok();
    swap_disk(home);
    shop.sql("INSERT INTO orders VALUES (1); INSERT INTO audit VALUES ('ordered')");
    let health = machine.wait_for_text("holdfast health", "is its disk mounted?");
    assert_ne!(health.code, 0, "{health:?}");
}

#[test]
fn no_backup_goes_to_an_empty_mount_point_and_no_commit_is_lost() {
    let shop = ShopServer::new(TABLES);
    let home = TestDirectory::create();
    let collection = home.path("disk/shop");
    let machine = Machine::new(&home, &collection);
    protect_and_unmount(&home, &machine, &shop);
    let meanwhile = shop.sql("SELECT clock_timestamp()");
    shop.sql("INSERT INTO orders VALUES (2)");

    machine.lose_power();
    machine.types("holdfast protect --data-dir one").assert_ok();
    let full = "$(holdfast schedule list | awk '/FULL/ { print $1 }')";
    machine
        .types(&format!("holdfast schedule run {full}"))
        .assert_ok();
    machine.wait_for_text("holdfast schedule list --json", "is its disk mounted?");
    // A write that met the unmount leaves these directories.
    machine.types("mkdir -p $C/metadata").assert_ok();
    for source in ["shop", &shop.server.dsn("shop")] {
        let manual = machine.types(&format!("holdfast backup {source} INTO $C"));
        assert!(manual.stderr.contains("is its disk mounted?"), "{manual:?}");
    }
    let strays = list_files(home.path("disk"));
    assert!(strays.is_empty(), "{strays:?}");

    swap_disk(&home);
    let restore = format!(
        "holdfast restore shop --as-of '{meanwhile}' --strict --exclude-table-data audit --to {}",
        shop.server.dsn("copy")
    );
    wait_until("the log has the time without the disk", || {
        machine.types(&restore).code == 0
    });
    let rows = "SELECT array_agg(id), (SELECT count(*) FROM audit) FROM orders";
    assert_eq!(shop.server.psql("copy", rows), "{1}|0");
}

#[test]
#[ignore = "long: 2 min"]
fn jobs_that_lose_their_disk_midway_wait_for_it() {
    let shop = ShopServer::new(&format!(
        "{TABLES}; INSERT INTO orders SELECT generate_series(1, 50000)"
    ));
    let home = TestDirectory::create();
    let collection = home.path("disk/shop");
    let machine = Machine::new(&home, &collection);
    machine.protect_quickly(&shop.server, "");
    for job in [
        "backup shop INTO $C",
        "backup shop INTO $C --append",
        "verify shop",
        "restore shop --database shop --new-db-name copy",
    ] {
        let submitted = machine.types(&format!("holdfast {job} --detach"));
        submitted.assert_ok();
        let id = submitted.stdout.split_whitespace().nth(1).expect("a job");
        let show = format!("holdfast job show {id} --json | grep -m1 '\"state\"'");
        // Each absence meets the job in a later phase.
        wait_until(job, || {
            swap_disk(&home);
            std::thread::sleep(Duration::from_millis(300));
            // A write that meets the very moment is removed again.
            wait_until("the mount point is bare", || {
                list_files(home.path("disk")).is_empty()
            });
            swap_disk(&home);
            std::thread::sleep(Duration::from_millis(900));
            let state = machine.types(&show).stdout.to_lowercase();
            assert!(
                !state.contains("fail") && !state.contains("revert"),
                "{job}: {state}"
            );
            state.contains("succeeded")
        });
    }
    assert_eq!(machine.list_chains().len(), 2);
    assert_eq!(
        shop.server.psql("copy", "SELECT count(*) FROM orders"),
        "50000"
    );
}

#[test]
#[ignore = "long: a rare corner"]
fn the_protection_starts_anew_in_an_empty_directory_once_that_is_allowed() {
    let shop = ShopServer::new(TABLES);
    let home = TestDirectory::create();
    let collection = home.path("disk/shop");
    let machine = Machine::new(&home, &collection);
    protect_and_unmount(&home, &machine, &shop);

    machine.types("mkdir -p $C/metadata/index").assert_ok();
    wait_until("a new chain is followed", || {
        machine.list_chains().len() == 1 && machine.types("holdfast point add after").code == 0
    });
    let restore = format!(
        "holdfast restore shop --as-of latest --to {}",
        shop.server.dsn("copy")
    );
    machine.expect(&restore, 0, "shop as copy: 2 rows");

    std::fs::remove_dir_all(home.path("other")).expect("the first disk goes");
    swap_disk(&home);
    let removal = "holdfast unprotect shop --yes --data-dir one";
    let slots = || shop.sql("SELECT count(*) FROM pg_replication_slots");
    machine.expect(removal, 4, "--accept last-commits");
    assert_eq!(slots(), "1");
    machine.expect(
        &format!("{removal} --accept last-commits"),
        0,
        "not protected",
    );
    assert_eq!(slots(), "0");
}
