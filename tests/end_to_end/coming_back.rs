//! A restore gives what was asked for, where it was asked for, and the application's roles can use it.

mod losses;
mod newest_state;
mod providers;
mod requests;
mod roles;
mod targets;

use holdfast_tests::{ShopServer, assert_ends};

/// Runs a shell line, and checks its exit code and a part of its output.
#[track_caller]
fn expect(shop: &ShopServer, line: &str, code: i32, text: &str) {
    assert_ends(&shop.types(line), code, text);
}

#[track_caller]
fn back_up(shop: &ShopServer, options: &str) {
    expect(
        shop,
        &format!("holdfast backup $SERVER/shop INTO ./c {options}"),
        0,
        "succeeded",
    );
}

/// Lists the databases, except those of every server.
fn list_databases(shop: &ShopServer) -> String {
    let sql =
        "SELECT string_agg(datname, ' ' ORDER BY datname) FROM pg_database WHERE oid >= 16384";
    shop.server.psql("postgres", sql)
}
