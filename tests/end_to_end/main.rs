//! End-to-end tests: real `holdfast` processes with PostgreSQL servers, object stores, key management
//! services and a browser. `cargo xtask servers` installs those.

#![allow(
    clippy::disallowed_methods,
    reason = "these tests use real threads and processes"
)]

mod administration;
mod applications;
mod bench_postgres;
mod coming_back;
mod command_line;
mod console;
mod copies;
mod costs;
mod customers;
mod damaged_chains;
mod dry_run;
mod emergency;
mod encryption;
mod exactness;
mod export;
mod fake_clock;
mod faults;
mod first_backup;
mod fleet;
mod health;
mod histories;
mod late_keys;
mod masks;
mod mishaps;
mod notifications;
mod one_shot;
mod operations;
mod ordinary;
mod ordinary_team;
mod postgres;
mod protect;
mod purge;
mod relay;
mod release_costs;
mod released_cluster;
mod released_collection;
mod restore_test;
mod retention;
mod round_trips;
mod scenarios;
mod schedules;
mod security;
mod server_address;
mod sql;
mod standby;
mod stores;
mod submissions;
mod surroundings;
mod undo;
mod upgrade;
mod week;
mod year;
