//! The transactions of a bug run between good ones, and are undone with `merge`. The tables must then
//! equal their twins, which have only had the good ones.

use holdfast_postgres_testing::connect;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio_postgres::Client;

use crate::exactness::followed_database::FollowedDatabase;
use crate::exactness::seeds;

const TRANSACTIONS: usize = 40;

/// `{s}` stands for a schema.
const TABLES: &str = "
CREATE SCHEMA {s};
CREATE TABLE {s}.plain (id int PRIMARY KEY, a int, b int, large text);
ALTER TABLE {s}.plain ALTER large SET STORAGE EXTERNAL;
CREATE TABLE {s}.parted (LIKE {s}.plain INCLUDING ALL) PARTITION BY HASH (id);
CREATE TABLE {s}.parted_0 PARTITION OF {s}.parted FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE {s}.parted_1 PARTITION OF {s}.parted FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE TABLE {s}.keyless (id int);
ALTER TABLE {s}.keyless REPLICA IDENTITY FULL;
CREATE TABLE {s}.runs (id int PRIMARY KEY, is_bug bool);
INSERT INTO {s}.plain SELECT n, n, n, repeat(n::text, 3000) FROM generate_series(1, 9) n;
INSERT INTO {s}.parted TABLE {s}.plain;
INSERT INTO {s}.keyless SELECT generate_series(1, 9);";

fn in_both(sql: &str) -> String {
    ["live", "twin"]
        .map(|schema| sql.replace("{s}", schema))
        .concat()
}

/// Makes transactions. No value is written twice.
struct Workload {
    random: StdRng,
    last_value: u32,
    client: Client,
}

impl Workload {
    /// A good statement takes only a row that both tables have, so that it does the same to both.
    async fn make_statement(&mut self, is_bug: bool) -> String {
        self.last_value += 1;
        let new = self.last_value;
        let table = ["plain", "parted", "keyless"][self.random.random_range(0..3)];
        let other = if is_bug { "live" } else { "twin" };
        let ids = format!(
            "SELECT id FROM live.{table} INTERSECT SELECT id FROM {other}.{table} ORDER BY 1"
        );
        let ids = self.client.query(&ids, &[]).await.expect("the keys");
        let Some(id) = ids.choose(&mut self.random).map(|row| row.get::<_, i32>(0)) else {
            return format!("INSERT INTO {{s}}.{table} VALUES ({new});");
        };
        let set = match self.random.random_range(0..9) {
            0 | 1 => return format!("INSERT INTO {{s}}.{table} VALUES ({new});"),
            // Right before an insertion, a deletion would look like a move to another partition.
            2 => {
                return format!(
                    "DELETE FROM {{s}}.{table} WHERE id = {id}; INSERT INTO {{s}}.keyless VALUES ({new});"
                );
            }
            _ if table == "keyless" => format!("id = {new}"),
            3 if is_bug => format!("id = {new}"),
            // Another row takes the key, and may have the same wrong value.
            3 => {
                let copy = format!("SELECT a FROM live.{table} WHERE id = {id}");
                let a: Option<i32> = self
                    .client
                    .query_opt(&copy, &[])
                    .await
                    .expect("a row")
                    .and_then(|row| row.get(0));
                let a = a.unwrap_or_default();
                return format!(
                    "DELETE FROM {{s}}.{table} WHERE id = {id}; INSERT INTO {{s}}.{table} VALUES ({id}, {a}, {new});"
                );
            }
            4 => format!("large = repeat('{new}', 3000)"),
            5 | 6 => format!("a = {new}"),
            _ => format!("b = {new}"),
        };
        format!("UPDATE {{s}}.{table} SET {set} WHERE id = {id};")
    }

    /// Runs some transactions, and returns the numbers of the bug's.
    async fn run(&mut self, count: usize) -> Vec<String> {
        let mut numbers = Vec::new();
        for place in 0..count {
            let is_bug = place == 0 || self.random.random_bool(0.5);
            self.client
                .batch_execute("BEGIN")
                .await
                .expect("a transaction");
            for step in 0..self.random.random_range(2..5) {
                let mut sql = self.make_statement(is_bug).await;
                if step == 0 {
                    sql = format!(
                        "INSERT INTO {{s}}.runs VALUES ({}, {is_bug});",
                        self.last_value
                    );
                }
                let sql = if is_bug {
                    sql.replace("{s}", "live")
                } else {
                    in_both(&sql)
                };
                println!("{sql}");
                self.client.batch_execute(&sql).await.expect(&sql);
            }
            let number = self
                .client
                .query_one("SELECT pg_current_xact_id()::text", &[])
                .await;
            numbers.extend(is_bug.then_some(number.expect("a number").get(0)));
            self.client.batch_execute("COMMIT").await.expect("a commit");
        }
        numbers
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn without_the_transactions_of_a_bug_the_tables_equal_their_twins() {
    for seed in seeds() {
        let shop = FollowedDatabase::with(&in_both(TABLES), &[("point_budget", "100%")]).await;
        let mut workload = Workload {
            random: StdRng::seed_from_u64(seed),
            last_value: 100,
            client: connect(shop.server, &shop.database).await,
        };
        let now = || shop.psql("SELECT clock_timestamp()");
        for has_filter in [false, true] {
            let since = now();
            let mut numbers = workload.run(TRANSACTIONS / 2).await;
            if has_filter {
                // A table's changes are known up to the last segment before DDL, and again from the first
                // point after the next one.
                shop.run("").await;
                shop.run(&in_both("ALTER TABLE {s}.plain ADD c int DEFAULT 7;"))
                    .await;
                shop.run_to_point("").await;
                shop.run_to_point("").await;
            }
            numbers.extend(workload.run(TRANSACTIONS / 2).await);
            let until = now();
            let numbers = numbers.join(",");
            shop.run("").await;
            let choice: &[&str] = if has_filter {
                &["--since", &since, "--until", &until, "--where", "is_bug"]
            } else {
                &["--transaction", &numbers]
            };
            let undo = |more: &str| {
                let more: Vec<&str> = more.split_whitespace().chain(["--yes"]).collect();
                shop.holdfast("undo", &[choice, &more].concat())
            };
            let mut undone = undo("");
            if undone.code != 0 {
                undone = undo(super::read_acceptances(&undone));
            }
            let is_only_replaced = {
                let mut conflicts = undone
                    .stdout
                    .lines()
                    .filter(|line| line.ends_with("left as it is"));
                conflicts.all(|line| line.contains("a row with its key was inserted"))
            };
            assert!(
                undone.code == 0 && is_only_replaced,
                "{}{}",
                undone.stdout,
                undone.stderr
            );
            for table in ["plain", "parted", "keyless", "runs"] {
                let [live, twin] =
                    ["live", "twin"].map(|schema| shop.rows(&[&format!("{schema}.{table}")]));
                assert!(
                    live == twin,
                    "seed {seed}, table {table}: {}",
                    undone.stdout
                );
            }
        }
    }
}
