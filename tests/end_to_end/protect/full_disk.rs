//! The disk of the cluster's own files fills up.

use holdfast_tests::{ShopServer, SmallDisk, TestDirectory, wait_until};

use super::machine::Machine;
use crate::notifications::receivers::Webhook;

#[test]
fn the_follower_goes_on_and_the_channel_is_told() {
    let Some([disk]) = SmallDisk::mount_all([320 << 20]) else {
        return;
    };
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    let home = TestDirectory::create();
    std::fs::create_dir(home.path("one")).expect("a directory");
    std::os::unix::fs::symlink(disk.path(), home.path("one/data")).expect("a link");
    let collection = home.path("backups/shop");
    let machine = Machine::new(&home, &collection);
    let receiver = Webhook::start(200);
    machine.protect_quickly(&shop.server, &format!("--notify {}", receiver.url()));
    // A follower that has not begun by then could not get its lease.
    machine.expect("find $C -name '*.hfl'", 0, ".hfl");
    let count = |status: &str| {
        let messages = receiver
            .accepted()
            .into_iter()
            .map(|message| message.to_string());
        messages
            .filter(|message| message.contains("disk_full") && message.contains(status))
            .count()
    };

    disk.fill_up_to(100 << 20);
    wait_until("the channel is told", || count("notification.firing") == 1);
    machine.expect("holdfast health", 8, "its disk is nearly full");
    shop.sql("INSERT INTO orders VALUES (1)");
    let line = format!(
        "HOLDFAST_COORDINATOR= holdfast restore $C --passphrase-file holdfast-shop.passphrase --to {}",
        shop.server.dsn("copy")
    );
    machine.types(&line).assert_ok();
    assert_eq!(shop.server.psql("copy", "SELECT count(*) FROM orders"), "1");

    disk.free();
    wait_until("the channel hears of the end", || {
        count("notification.resolved") == 1
    });
    machine.wait_until_well();
    assert_eq!(count("notification.firing"), 1);
}
