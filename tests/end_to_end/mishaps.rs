//! Ordinary situations in which a backup tool easily gives a wrong result, fails without need, or
//! harms the application.

mod answers;
mod bugs_and_migrations;
mod collections;
mod comparisons;
mod deploys;
mod limits;
mod merges;
mod omissions;
mod overlooked_ddl;
mod protection;
mod quiet_times;
mod schedules;
mod targets;
mod times;
mod timescale;
mod undos;
mod yielding;

use holdfast_postgres_testing::Options;
use holdfast_tests::ShopServer;

/// Starts a server, runs `sql` in `shop`, and backs it up into `./c`.
fn back_up(options: Options, sql: &str) -> ShopServer {
    let shop = ShopServer::with(options, sql);
    let backup = shop.types("holdfast backup $SERVER/shop INTO ./c");
    backup.assert_ok();
    shop
}
