//! What a damaged chain leaves usable.

use holdfast_tests::{ShopServer, assert_ends};

const ORDERS: &str = "CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1), (2)";

#[test]
fn lost_key_info_is_damage_with_or_without_the_key() {
    let shop = ShopServer::new(ORDERS);
    let backup = "umask 077 && echo 'correct horse battery staple' >key &&
        holdfast backup $SERVER/shop INTO c --passphrase-file key && rm c/*/*/*/keys/1.hfk";
    shop.types(backup).assert_ok();
    for key in ["", "--passphrase-file key"] {
        let restore = shop.types(&format!("holdfast restore ./c --to $SERVER/other {key}"));
        assert_ends(&restore, 6, "its key info");
    }
}

#[test]
fn the_changes_of_a_new_chain_are_listed_beside_a_damaged_one() {
    let shop = ShopServer::new(ORDERS);
    let keep_deletion = |id: u32| {
        shop.types("holdfast backup $SERVER/shop INTO c --start-chain")
            .assert_ok();
        shop.sql(&format!("DELETE FROM orders WHERE id = {id}"));
        shop.types("holdfast backup $SERVER/shop INTO c --append --revision-history")
            .assert_ok();
    };
    keep_deletion(1);
    shop.types("truncate -s 9 $(find c -name '*.hfc')")
        .assert_ok();
    keep_deletion(2);
    let listed = shop.types("holdfast changes ./c --since 2027-01-01 --kind delete");
    assert_ends(&listed, 0, "an older chain is not read");
    assert!(listed.stdout.contains("public.orders"), "{listed:?}");

    let listed = shop.types("rm $(find c/incrementals -name MANIFEST | sort | head -n 1) && holdfast changes ./c --since 2027-01-01");
    assert_ends(&listed, 0, "because a manifest is missing");
    assert!(listed.stdout.contains("public.orders"), "{listed:?}");
}
