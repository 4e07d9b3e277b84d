//! A chain is removed only if something is left, and nobody follows it.

use holdfast_tests::{assert_ends, eventually, find_files};
use std::fs;
use std::path::Path;

use crate::shop::{ShopCollection, list_chains};

const KEEP_ONE: [&str; 2] = ["--keep-fulls", "1"];

#[test]
fn the_last_backup_of_an_excluded_table_stays_and_that_of_a_dropped_one_goes() {
    let shop = ShopCollection::create();
    let partial = ["--exclude-table", "orders"];
    for options in [&[] as &[&str], &[], &partial, &partial] {
        shop.back_up(options);
    }
    let chains = list_chains(&shop.first);
    let reason = "it is the last backup of the tables that match orders";
    assert_ends(&shop.backups("expire", &KEEP_ONE), 0, reason);
    assert_eq!(
        list_chains(&shop.first),
        [1, 3].map(|index| chains[index].clone())
    );
    assert_ends(&shop.backups("remove", &[&chains[1]]), 0, reason);

    // An earlier release has recorded no exclusions.
    fs::remove_dir_all(shop.place.path("first/metadata/contents")).expect("removed");
    let expired = shop.backups("expire", &KEEP_ONE);
    assert_ends(&expired, 0, "it is the last backup of shop.public.orders");

    shop.server.psql("shop", "DROP TABLE orders");
    shop.back_up(&[]);
    shop.backups("expire", &KEEP_ONE).assert_ok();
    assert_eq!(list_chains(&shop.first).len(), 1);
}

#[test]
#[ignore = "long"]
fn a_chain_neither_expires_nor_sheds_while_the_newer_one_lacks_a_file() {
    let shop = ShopCollection::create();
    for options in [
        &["--start-chain"] as &[&str],
        &["--append"],
        &["--start-chain"],
        &["--append"],
    ] {
        shop.back_up(options);
    }
    let chains = list_chains(&shop.first);
    let incrementals = Path::new(&shop.first).join("incrementals");
    let manifests = || find_files(&shop.first, "MANIFEST").len();
    let aside = shop.place.path("aside");
    for (directory, ending) in [
        (Path::new(&shop.first), ".hfc"),
        (incrementals.as_path(), ".hfp"),
        (incrementals.as_path(), "MANIFEST"),
    ] {
        let lost = find_files(directory.join(&chains[1]), ending).remove(0);
        fs::rename(&lost, &aside).expect("moved");
        for rule in [&KEEP_ONE as &[&str], &["--keep-yearly", "5", "--shed"]] {
            assert_ends(&shop.backups("expire", rule), 0, "is damaged");
        }
        fs::rename(&aside, &lost).expect("moved back");
        assert_eq!(manifests(), 4);
    }
    shop.backups("expire", &KEEP_ONE).assert_ok();
    assert_eq!(manifests(), 2);
}

#[tokio::test]
#[ignore = "long"]
async fn a_followed_chain_is_not_removed_and_a_follower_without_its_chain_starts_anew() {
    let shop = ShopCollection::create();
    let mut follower = shop.follow().await;
    let refused = shop.backups("remove", &["LATEST", "--yes"]);
    assert_ends(&refused, 4, "follows its log");

    let lose_chains = |name: &str| {
        fs::rename(&shop.first, shop.place.path(name)).expect("moved");
        // Without it, the place is taken for a disk that is not mounted.
        fs::create_dir_all(Path::new(&shop.first).join("metadata/index")).expect("created");
    };
    let wait_for_new_chain = async || {
        eventually("a new chain is followed", || async {
            let manifest = find_files(&shop.first, "MANIFEST").pop()?;
            let chain = manifest.parent()?.strip_prefix(&shop.first).ok()?;
            find_files(Path::new(&shop.first).join("log").join(chain), ".hfl").pop()
        })
        .await
    };
    lose_chains("while running");
    wait_for_new_chain().await;
    follower.kill();
    let log = follower.log();
    assert!(log.contains("starting a new chain"), "{log}");
    lose_chains("while stopped");
    follower.restart();
    wait_for_new_chain().await;
}
