//! A few rows are found through the key index, and without it.

use holdfast_tests::ShopServer;
use std::fs;
use std::path::{Path, PathBuf};

use super::{assert_refused, numbered};

/// Tables of six blocks. The tests ask only for rows of the first and the last two.
const TABLES: &str = "
CREATE TABLE orders (gone int, id int PRIMARY KEY, state text, note text);
ALTER TABLE orders ALTER note SET STORAGE EXTERNAL;
INSERT INTO orders SELECT 0, n, 'new', repeat(md5(n::text), 100) FROM generate_series(1, 1900) n;
CREATE TABLE tokens (n int, id uuid, realm varchar(9), note text, PRIMARY KEY (realm, id));
ALTER TABLE tokens ALTER note SET STORAGE EXTERNAL;
INSERT INTO tokens SELECT id, md5(id::text)::uuid, 'it''s', note FROM orders";

const DIGEST: &str = "SELECT md5(string_agg(o::text, '' ORDER BY id)) FROM orders o;
    SELECT md5(string_agg(t::text, '' ORDER BY n)) FROM tokens t";

/// Its update of a key leaves the long value under the old key.
const ACCIDENT: &str = "UPDATE orders SET state = 'lost' WHERE id IN (3, 1890);
    UPDATE orders SET id = -5 WHERE id = 5; DELETE FROM tokens WHERE n IN (4, 1880)";

const BY_KEYS: &str = "SELECT o.id, o.state, md5(o.note), t.n FROM orders o, tokens t
    WHERE o.id IN (-5, 3, 5, 6, 7, 1891) AND t.id = md5('9')::uuid AND t.realm = 'it''s' ORDER BY 1";

fn flip_middle_byte(path: &Path) {
    let mut bytes = fs::read(path).expect("an object");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(path, bytes).expect("written");
}

fn list_indexes(shop: &ShopServer, collection: &str) -> Vec<PathBuf> {
    let mut files = shop.files(collection, ".hfs");
    files.retain(|path| path.with_extension("hft").exists());
    files
}

/// Asserts that a backup answers a statement as the server does.
#[track_caller]
fn assert_same_answer(shop: &ShopServer, backup: &str, statement: &str) {
    let output = shop.types(&format!(
        "holdfast query {backup} --server $SERVER/postgres --format csv \"{statement}\""
    ));
    output.assert_ok();
    let (_, rows) = output.stdout.split_once('\n').expect("a heading");
    assert_eq!(rows.trim().replace(',', "|"), shop.sql(statement));
}

#[tokio::test]
async fn a_few_rows_need_only_their_blocks() {
    let shop = ShopServer::new(TABLES);
    let _follower = shop.follow().await;
    // Whoever reads a whole table now fails.
    for file in shop.files("c", ".hft") {
        flip_middle_byte(&file);
    }
    let count = "holdfast query ./c --server $SERVER/postgres 'SELECT count(*) FROM orders'";
    assert_refused(&shop.types(count), "checksum");

    let expected = shop.sql(DIGEST);
    let accident = shop.sql(&numbered(ACCIDENT));
    let after = shop.now();
    shop.wait_for_log().await;
    assert_same_answer(&shop, &format!("./c --as-of {after}"), BY_KEYS);
    let moved = "SELECT md5(note) FROM orders WHERE id = -5";
    assert_same_answer(&shop, &format!("./c --as-of {after}"), moved);
    let row = shop.types("holdfast changes ./c --table orders --key id=1890");
    assert!(row.stdout.contains("state: new → lost"), "{}", row.stderr);
    let undo = format!("holdfast undo ./c --transaction {accident} --to $SERVER/shop --yes");
    shop.types(&undo).assert_ok();
    assert_eq!(shop.sql(DIGEST), expected);
}

#[test]
#[ignore = "long"]
fn an_encrypted_copy_has_the_index_and_answers_without_it() {
    let shop = ShopServer::new(TABLES);
    let backup = "holdfast backup $SERVER/shop INTO ./first --passphrase-file key";
    shop.types(&format!(
        "echo a long passphrase >key; {backup} --start-chain"
    ))
    .assert_ok();
    shop.sql(ACCIDENT);
    shop.sql("UPDATE orders SET note = note || '.' WHERE id > 6; DELETE FROM orders WHERE id = 7");
    shop.sql("ALTER TABLE orders DROP gone");
    shop.types(&format!("{backup} --append && holdfast copy ./first ./c"))
        .assert_ok();
    let copy = "./c --passphrase-file key";
    assert_same_answer(&shop, copy, BY_KEYS);
    let also_whole = "SELECT id, (SELECT count(*) FROM orders) FROM orders WHERE id = 3";
    assert_same_answer(&shop, copy, also_whole);

    let [one, other]: [PathBuf; 2] = list_indexes(&shop, "c").try_into().expect("two indexes");
    flip_middle_byte(&one);
    fs::remove_file(other).expect("removed");
    assert_same_answer(&shop, copy, BY_KEYS);
}
