//! Servers whose history changes under a chain: by a rollback, a failover, a new database or an upgrade.

mod following;
mod lost_commits;
mod rollbacks;
mod upgrades;

use holdfast_postgres_testing::{Proxy, client_tools_18};
use holdfast_tests::eventually;

use crate::protect::Machine;

const ORDERS: &str = "CREATE TABLE orders (id int PRIMARY KEY);
    INSERT INTO orders SELECT generate_series(1, 100)";

/// Protects `shop` at an address that can lead to another server later.
fn protect_through(machine: &Machine<'_>, address: &Proxy, options: &str) {
    let dsn = format!("postgres://postgres@127.0.0.1:{}/shop", address.port());
    let options = format!("--recovery-point 1s --no-encryption --prove never {options}");
    machine.expect(&machine.protect_at(&dsn, &options), 0, "shop is protected");
}

/// Returns the option for the tools that work with every version of the server.
fn newest_tools() -> String {
    format!("--pg-tools={}", client_tools_18().display())
}

/// Repeats a shell line until its output has a text, and returns that output.
async fn wait_for_text(machine: &Machine<'_>, line: &str, text: &str) -> String {
    eventually(text, || async {
        Some(machine.types(line).stdout).filter(|output| output.contains(text))
    })
    .await
}

/// Waits until a follower has stored every commit so far.
async fn wait_for_point(machine: &Machine<'_>) {
    wait_for_text(machine, "holdfast point add stored", "stored").await;
}
