//! Reads a whole collection that release 0.5.0 wrote: `tests/compat/collection-0.5.0.tar.gz`.
//!
//! It is encrypted, and comes from PostgreSQL 15. Its history:
//!
//! 1. A full has 100 `orders`, a line in the keyless table `notes`, and a large object.
//! 2. An incremental has ten paid orders, and the new column `gift`.
//! 3. In the log, 20 orders become gifts, and `notes` gets a second line. The point `gifts` follows.
//! 4. Transaction 728 deletes 50 orders. The point `accident` follows.

use holdfast_tests::{ShopServer, assert_ends, workspace_path};

const CONTENTS: &str = "SELECT count(*), count(*) FILTER (WHERE state = 'paid'), count(gift),
    (SELECT count(*) FROM notes), encode(lo_get(7000), 'escape') FROM orders";

#[test]
fn a_collection_of_the_last_release_is_verified_listed_and_restored() {
    let shop = ShopServer::new("SELECT");
    let archive = workspace_path("tests/compat/collection-0.5.0.tar.gz");
    let unpack = format!(
        "mkdir c && tar -C c -xf '{}' && umask 077 && echo 'correct horse battery staple' >key",
        archive.display()
    );
    shop.types(&unpack).assert_ok();
    let run = |line: &str| shop.types(&format!("holdfast {line} --passphrase-file key"));

    run("verify ./c").assert_ok();
    assert_ends(&run("changes ./c --since 2027-01-01"), 0, " 728 ");
    for (name, state, expected) in [
        ("before", "--as-of gifts", "100|10|20|2|invoice"),
        ("after", "", "50|10|20|2|invoice"),
        (
            "layer",
            "--subdir 2027/01/04-061041.36",
            "100|10|0|1|invoice",
        ),
    ] {
        run(&format!("restore ./c --to $SERVER/{name} {state}")).assert_ok();
        assert_eq!(shop.server.psql(name, CONTENTS), expected, "{name}");
    }
    let copy =
        run("restore ./c --to $SERVER/one --as-of gifts --for orders=77 --accept large-objects");
    assert_ends(&copy, 0, "large object");
    assert_eq!(shop.server.psql("one", "SELECT id FROM orders"), "77");
}
