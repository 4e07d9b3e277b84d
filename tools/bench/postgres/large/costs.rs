//! Measures one backup beside a writer and a monitor. Their own pages and CPU time do not count.

use holdfast_types::Fault;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::table::{EventTable, parse_number};
use crate::local_error;
use crate::postgres::export::backup;
use crate::postgres::figures::Sample;
use crate::postgres::program::Program;
use crate::postgres::{Bench, processor};

/// The `application_name` of the writer and of the monitor.
const APPLICATION: &str = "bench-application";
/// How long the writer runs before each backup.
const WRITING_TIME: Duration = Duration::from_secs(2);
/// The writer updates this many of the newest rows, so that it does not empty the cache itself.
const ACTIVE_ROWS: u64 = 10_000;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What one backup has cost.
#[derive(Debug, Serialize)]
pub(super) struct BackupCosts {
    pub(super) seconds: f64,
    /// The table's pages that the server read, from its cache or its disk.
    pub(super) pages_read: u64,
    /// Unknown if the server is on another machine.
    pub(super) server_cpu_seconds: Option<f64>,
    pub(super) holdfast_cpu_seconds: Option<f64>,
    pub(super) stored_bytes: u64,
    pub(super) retained_wal_bytes: u64,
    pub(super) oldest_snapshot_seconds: f64,
}

pub(super) async fn measure_backup(
    bench: &Bench<'_>,
    table: &EventTable<'_>,
    rate: u32,
    options: &[&str],
) -> Result<BackupCosts, Fault> {
    let log = bench.directory.join("monitor.log");
    let writer = prepare_writer(bench, table, rate)?;
    let monitor = prepare_monitor(bench, table, &log)?;
    let pages_before = count_pages_read(table).await?;
    let work = Box::pin(time_backup(bench, table, options));
    let sample = writer.beside(Box::pin(monitor.beside(work))).await?;
    let mut costs = BackupCosts {
        seconds: sample.seconds,
        pages_read: u64::try_from(count_pages_read(table).await? - pages_before).unwrap_or(0),
        server_cpu_seconds: sample.server_cpu,
        holdfast_cpu_seconds: sample.client_cpu,
        stored_bytes: sample.stored.unwrap_or(0),
        retained_wal_bytes: 0,
        oldest_snapshot_seconds: 0.0,
    };
    let lines = std::fs::read_to_string(&log)
        .map_err(|error| local_error("read the monitor's log", &error))?;
    for (wal, age) in lines.lines().filter_map(|line| line.split_once('|')) {
        costs.retained_wal_bytes = costs.retained_wal_bytes.max(parse_number(wal)?);
        costs.oldest_snapshot_seconds = costs.oldest_snapshot_seconds.max(parse_number(age)?);
    }
    Ok(costs)
}

async fn time_backup(
    bench: &Bench<'_>,
    table: &EventTable<'_>,
    options: &[&str],
) -> Result<Sample, Fault> {
    tokio::time::sleep(WRITING_TIME).await;
    let query =
        format!("SELECT pid FROM pg_stat_activity WHERE application_name = '{APPLICATION}'");
    let sessions = table.run_sql(&query).await?;
    let read_cpu = || -> f64 { sessions.lines().filter_map(processor::of_process).sum() };
    let cpu_before = read_cpu();
    let mut sample = backup(bench, &table.database, &table.database, options).await?;
    let application_cpu = read_cpu() - cpu_before;
    sample.server_cpu = sample
        .server_cpu
        .map(|all| (all - application_cpu).max(0.0));
    Ok(sample)
}

/// Waits until all other sessions have ended, and so have reported their counts.
async fn count_pages_read(table: &EventTable<'_>) -> Result<i64, Fault> {
    let sessions = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()";
    while table.read_number::<u32>(sessions).await? > 1 {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let pages =
        "SELECT pg_stat_get_blocks_fetched('events'::regclass) - last_value FROM writer_pages";
    table.read_number(pages).await
}

fn prepare_writer(bench: &Bench<'_>, table: &EventTable<'_>, rate: u32) -> Result<Program, Fault> {
    let first = table.rows.saturating_sub(ACTIVE_ROWS);
    let last = table.rows - 1;
    let script = format!("\\set id random({first}, {last})\nSELECT update_event(:id)\n");
    let pgbench = Program::new("pgbench")
        .args(["-n", "-M", "prepared", "-T", "10000000"])
        .args(["-R", &rate.to_string(), "-f"])
        .args([write_script(bench, "writer.pgbench", &script)?])
        .args([bench.server.url(&table.database)])
        .env("PGAPPNAME", APPLICATION)
        // One client could not keep its rate if it waited for the disk.
        .env("PGOPTIONS", "-c synchronous_commit=off");
    Ok(bench.server.sealed(pgbench))
}

/// One psql runs all the time, because each process that ends would count as Holdfast's CPU time.
fn prepare_monitor(
    bench: &Bench<'_>,
    table: &EventTable<'_>,
    log: &Path,
) -> Result<Program, Fault> {
    let script = write_script(bench, "monitor.sql", include_str!("monitor.sql"))?;
    let psql = bench.server.psql(Some(&table.database), &[]);
    psql.args(["-f"])
        .args([script])
        .env("PGAPPNAME", APPLICATION)
        .output_to(log)
}

fn write_script(bench: &Bench<'_>, name: &str, text: &str) -> Result<PathBuf, Fault> {
    let path = bench.directory.join(name);
    std::fs::write(&path, text).map_err(|error| local_error("write a script", &error))?;
    Ok(path)
}
