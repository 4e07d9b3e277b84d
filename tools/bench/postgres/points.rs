//! The part of `holdfast bench follow` that measures complete points.

use bytes::Bytes;
use holdfast_format::{CatalogFile, Segment};
use holdfast_types::{Fault, Millis, Timestamp};
use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use super::server::Server;

/// The tables beside the four of `pgbench`.
const KEYED_TABLES: u32 = 146;
const KEYLESS_TABLES: u32 = 50;
const KEYLESS_ROWS: u32 = 10_000;

/// The number of seconds between two statements of a deploy.
const DEPLOY_SECONDS: u32 = 3;

/// Adds the tables of an application, of which some have no key.
pub(super) async fn add_tables(server: &Server, database: &str) -> Result<(), Fault> {
    let fill = |table: &str, rows: u32| {
        format!("INSERT INTO {table} SELECT i, i, md5(i::text) FROM generate_series(1, {rows}) i")
    };
    let keyed = (0..KEYED_TABLES).map(|number| (format!("keyed_{number}"), "PRIMARY KEY", 100));
    let keyless = (0..KEYLESS_TABLES).map(|number| (format!("keyless_{number}"), "", KEYLESS_ROWS));
    let statements = keyed.chain(keyless).map(|(table, key, rows)| {
        format!(
            "CREATE TABLE {table} (id int {key}, n int, v text); {}",
            fill(&table, rows)
        )
    });
    let statements: Vec<String> = statements.chain(["VACUUM ANALYZE".to_owned()]).collect();
    server.run_sql(Some(database), &statements).await.map(drop)
}

/// Changes a table without a key every second. A deploy also changes definitions.
pub(super) async fn change_tables(
    server: &Server,
    database: &str,
    is_deploy: bool,
) -> Result<Infallible, Fault> {
    let mut second = 0;
    loop {
        second += 1;
        let table = format!("keyless_{}", second % KEYLESS_TABLES);
        let mut statements = vec![format!("UPDATE {table} SET n = n + 1 WHERE id % 100 = 0")];
        if is_deploy && second % DEPLOY_SECONDS == 0 {
            statements.push(deploy_step(second / DEPLOY_SECONDS));
        }
        server.run_sql(Some(database), &statements).await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn deploy_step(number: u32) -> String {
    match number % 4 {
        0 => format!("ALTER TABLE pgbench_accounts ADD c{number} int DEFAULT 1"),
        1 => format!("CREATE TABLE new_{number} (id int PRIMARY KEY)"),
        2 => format!("CREATE INDEX ON keyed_{} (n)", number % KEYED_TABLES),
        _ => format!(
            "ALTER TABLE keyless_{} ADD c{number} text",
            number % KEYLESS_TABLES
        ),
    }
}

/// Returns the time of the complete point that a segment's file names.
pub(super) fn read_point(segment: &Path) -> Option<Timestamp> {
    let file = Bytes::from(std::fs::read(segment).ok()?);
    let segment = Segment::decode(&CatalogFile::decode(&file).ok()?).ok()?;
    Some(segment.point()?.time)
}

/// Returns the age of the newest durable point at each of some instants, in ascending order. Each
/// of the sorted `points` is the time at which it was written, and its own time.
pub(super) fn ages(
    points: &[(Timestamp, Timestamp)],
    instants: impl Iterator<Item = Timestamp>,
) -> Vec<Millis> {
    let age = |instant: Timestamp| {
        let durable = points.partition_point(|(written, _)| *written <= instant);
        Some(instant.since(points.get(durable.checked_sub(1)?)?.1))
    };
    let mut ages: Vec<Millis> = instants.filter_map(age).collect();
    ages.sort_unstable();
    ages
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_counts_once_it_is_written() {
        let at = Timestamp::from_millis;
        let points = [(at(20), at(10)), (at(70), at(60))];
        let instants = [15, 20, 65, 75].map(at).into_iter();
        assert_eq!(ages(&points, instants), [10, 15, 55].map(Millis));
    }
}
