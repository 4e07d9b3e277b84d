//! A copy never looks better than its source, or than itself.

use holdfast_tests::{Output, assert_ends, find_files, run};
use std::fs;
use std::path::Path;

use crate::shop::{ShopCollection, find_segments, list_chains};

fn copy(shop: &ShopCollection, to: &str) -> Output {
    run(&["copy", &shop.first, to, "--local"])
}

fn verify(collection: &str, options: &[&str]) -> Output {
    run(&[&["verify", collection, "--local"], options].concat())
}

fn cut_short(file: &Path) {
    let bytes = fs::read(file).expect("it can be read");
    fs::write(file, &bytes[..bytes.len() / 2]).expect("it can be written");
}

#[test]
#[ignore = "long"]
fn an_encrypted_copy_gets_back_what_it_lost_and_shows_what_its_source_lost() {
    let shop = ShopCollection::create();
    let second = shop.place.path("second");
    shop.back_up(&[&shop.new_key()[..], &["--start-chain"]].concat());
    copy(&shop, &second).assert_ok();
    for ending in [".hfc", ".hfk", "MANIFEST"] {
        cut_short(&find_files(&second, ending)[0]);
    }
    fs::remove_file(&find_files(&second, ".hfp")[0]).expect("removed");
    copy(&shop, &second).assert_ok();
    verify(&second, &shop.key()).assert_ok();

    shop.back_up(&[&shop.key()[..], &["--append"]].concat());
    let lost = find_files(shop.place.path("first/incrementals"), ".hfc").remove(0);
    let aside = shop.place.path("aside");
    fs::rename(&lost, &aside).expect("moved");
    assert_ends(&copy(&shop, &second), 8, "is not copied whole");
    assert_ends(&verify(&second, &shop.key()), 6, "is missing");
    fs::rename(&aside, &lost).expect("moved back");
    copy(&shop, &second).assert_ok();
    verify(&second, &shop.key()).assert_ok();
}

#[test]
fn a_chain_that_the_source_has_lost_is_missing_in_the_copy_too() {
    let shop = ShopCollection::create();
    shop.back_up(&[]);
    shop.back_up(&[]);
    let chains = list_chains(&shop.first);
    fs::remove_dir_all(Path::new(&shop.first).join(&chains[1])).expect("removed");
    let second = shop.place.path("second");
    assert_ends(&copy(&shop, &second), 8, &chains[1]);
    assert_eq!(list_chains(&second), chains[..1]);
    assert_ends(&verify(&second, &[]), 6, &chains[1]);
}

#[tokio::test]
async fn a_copy_mends_its_log_and_reports_that_of_its_source() {
    let shop = ShopCollection::create();
    let mut follower = shop.follow().await;
    shop.wait_for_segments(4).await;
    follower.kill();
    let second = shop.place.path("second");
    copy(&shop, &second).assert_ok();
    let log = shop.place.path("second/log");
    fs::remove_file(&find_files(&log, ".hfc")[0]).expect("removed");
    fs::remove_file(&find_files(&log, ".hfl")[1]).expect("removed");
    cut_short(&find_files(&log, ".hfl")[0]);
    copy(&shop, &second).assert_ok();
    verify(&second, &[]).assert_ok();

    let segments = find_segments(&shop.first);
    let last = segments.last().expect("a segment");
    cut_short(last);
    let third = shop.place.path("third");
    assert_ends(&copy(&shop, &third), 8, "its log");
    assert_ends(&verify(&third, &[]), 6, "could not be copied");

    fs::remove_file(last).expect("removed");
    fs::remove_file(&segments[1]).expect("removed");
    let fourth = shop.place.path("fourth");
    assert_ends(&copy(&shop, &fourth), 8, "the segment before");
}

#[test]
fn a_target_that_is_the_source_or_has_vanished_is_reported() {
    let shop = ShopCollection::create();
    shop.back_up(&[]);
    let link = shop.place.path("link");
    std::os::unix::fs::symlink(&shop.first, &link).expect("a link");
    assert_ends(&copy(&shop, &link), 2, "cannot be copied to itself");

    let second = shop.place.path("second");
    copy(&shop, &second).assert_ok();
    fs::remove_dir_all(&second).expect("removed");
    assert_ends(&copy(&shop, &second), 5, "is its disk mounted?");
    fs::create_dir_all(format!("{second}/metadata/index")).expect("a directory");
    assert_ends(&copy(&shop, &second), 8, "has vanished");
    copy(&shop, &second).assert_ok();
    verify(&second, &[]).assert_ok();
}

#[test]
fn pins_are_passed_on_and_a_copy_keeps_its_own() {
    let shop = ShopCollection::create();
    shop.back_up(&[]);
    let second = shop.place.path("second");
    let pin_after_copy = || {
        copy(&shop, &second).assert_ok();
        let listed = run(&["backups", "list", &second, "--local", "--json"]).json();
        listed["chains"][0]["pin"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    let pin = |reason| {
        shop.backups("pin", &["LATEST", "--reason", reason])
            .assert_ok()
    };
    let unpin = || shop.backups("unpin", &["LATEST"]).assert_ok();
    pin("the audit");
    assert_eq!(pin_after_copy(), "the audit");
    unpin();
    assert_eq!(pin_after_copy(), "");

    run(&[
        "backups", "pin", &second, "LATEST", "--reason", "own", "--local",
    ])
    .assert_ok();
    pin("another audit");
    assert_eq!(pin_after_copy(), "own");
    unpin();
    assert_eq!(pin_after_copy(), "own");
}
