//! Finding an accident in the collected changes, and undoing it in the live database.

mod accidents;
mod crashes;
mod definitions;
mod deploys;
mod generated;
mod key_index;
mod later_changes;
mod listing;
mod one_shot;
mod random;
mod random_sets;
mod rows;

use holdfast_tests::{Output, assert_ends};
use serde_json::Value;

use crate::exactness::followed_database::FollowedDatabase;

/// Customers whose orders go with them.
const SHOP: &str = "
CREATE TABLE customers (id serial PRIMARY KEY, name text NOT NULL, email text UNIQUE);
INSERT INTO customers (name, email) SELECT 'c' || n, n || '@example.org' FROM generate_series(1, 20) n;
CREATE TABLE sales (id int8 GENERATED ALWAYS AS IDENTITY PRIMARY KEY, customer int REFERENCES customers ON DELETE CASCADE,
    state text, total numeric, twice numeric GENERATED ALWAYS AS (total * 2) STORED);
INSERT INTO sales (customer, state, total) SELECT n % 20 + 1, 'new', n FROM generate_series(1, 200) n";

/// Wraps statements in a transaction that prints its number.
fn numbered(sql: &str) -> String {
    format!("BEGIN; {sql}; SELECT pg_current_xact_id(); COMMIT")
}

/// Returns the query for all rows of some tables.
fn select_all(tables: &[&str]) -> String {
    let select = |table: &&str| format!("SELECT t::text FROM {table} t ORDER BY 1;");
    tables.iter().map(select).collect()
}

/// Asserts that a command failed for a reason.
#[track_caller]
fn assert_refused(output: &Output, reason: &str) {
    let Output {
        code,
        stdout,
        stderr,
    } = output;
    assert!(
        *code != 0 && stderr.contains(reason),
        "{code}: {stdout}\n{stderr}"
    );
}

/// Returns the options with which a refused undo would go on.
pub(crate) fn read_acceptances(refused: &Output) -> &str {
    let mut hints = refused
        .stderr
        .lines()
        .filter_map(|line| line.split_once("in spite of it with "));
    hints.next().map_or("", |(_, options)| options)
}

/// Asserts that a shortfall stops an undo, and that the undo succeeds with the options that its hint names.
#[track_caller]
pub(crate) fn accept(reason: &str, undo: impl Fn(&str) -> Output) -> Output {
    let refused = undo("");
    assert_ends(&refused, 4, reason);
    let accepted = undo(read_acceptances(&refused));
    accepted.assert_ok();
    accepted
}

impl FollowedDatabase {
    pub(crate) fn psql(&self, sql: &str) -> String {
        self.server.psql(&self.database, sql)
    }

    fn rows(&self, tables: &[&str]) -> String {
        self.psql(&select_all(tables))
    }

    /// Runs one transaction, waits until it is collected, and returns its number.
    pub(crate) async fn commit(&self, sql: &str) -> String {
        let number = self.psql(&numbered(sql));
        self.run("").await;
        number
    }

    /// Runs a command on the collection.
    fn holdfast(&self, command: &str, more: &[&str]) -> Output {
        let cluster = &self.followed.system.cluster;
        cluster.command(&[&[command, &cluster.collection()], more].concat())
    }

    fn undo(&self, transaction: &str, more: &[&str]) -> Output {
        self.holdfast("undo", &[&["--transaction", transaction], more].concat())
    }

    /// Like [`accept`], for the undo of a transaction.
    #[track_caller]
    fn undo_despite(&self, transaction: &str, reason: &str) -> Output {
        accept(reason, |more| {
            let options: Vec<&str> = more.split_whitespace().chain(["--yes"]).collect();
            self.undo(transaction, &options)
        })
    }

    /// Returns the transactions that `changes` lists.
    fn list(&self, more: &[&str]) -> Vec<Value> {
        let output = self.holdfast("changes", &[more, &["--json"]].concat());
        output.assert_ok();
        output.json()["transactions"]
            .as_array()
            .expect("a list")
            .clone()
    }
}
