//! End-to-end tests that run and kill real `holdfast` processes on loopback.
//!
//! This library is the harness. The tests are in `tests/smoke/` and `tests/end_to_end/`, one file
//! per scenario.

mod binary;
mod cluster;
mod data;
mod files;
mod one_shot;
mod process;
mod scrape;
mod servers;
mod shop_server;
mod small_disk;
mod waiting;

// The manifest needs these for their features.
use holdfast_keys as _;
use proptest as _;

pub use binary::{holdfast_binary, prepare_command, search_path, workspace_path};
pub use cluster::{Cluster, Shape, is_over, whole_database};
pub use data::{Accounts, Writers, create_database, databases};
pub use files::{find_files, list_files};
pub use one_shot::{TestDirectory, backup_line};
pub use process::{Output, Process, assert_ends, run, run_with, type_line};
pub use scrape::scrape;
pub use servers::{
    Pgbench, Truth, adds_up, clock, content, left_behind, make_bank, record, register_servers,
    server_with_bank,
};
pub use shop_server::{SMALL, ShopServer};
pub use small_disk::SmallDisk;
pub use waiting::{
    STEP_TIMEOUT, eventually, wait_explained, wait_for_replay, wait_for_sql, wait_until, within,
    within_explained,
};
