//! `holdfast bench follow`: runs the same `pgbench` load without protection, with `pg_receivewal`,
//! with a plain chain and with a followed one.

use holdfast_types::{ByteCount, Fault, Millis, SegmentId, Timestamp};
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use super::export::{backup, backup_program};
use super::program::Program;
use super::server::Server;
use super::{Bench, local_error, points, processor, size_of, with_bench};
use holdfast_cli::args::FollowBenchArgs;
use holdfast_cli::context::Context;
use holdfast_cli::exit::Exit;
use holdfast_cli::one_shot::read_server;
use holdfast_cli::output::Table;

/// The interval between checks of the slot and of the collection.
const POLL: Duration = Duration::from_secs(1);
/// The longest wait for a full backup, and for a follower to catch up.
const PATIENCE: Duration = Duration::from_secs(3600);
/// The distance between the instants whose lag is computed, in milliseconds.
const LAG_STEP: usize = 10;

/// A way to protect the database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Protection {
    Nothing,
    ReceiveWal,
    Chain,
    Follow,
    /// A followed chain, while definitions change.
    Deploy,
}

/// The figures of one load.
#[derive(Debug, Serialize)]
struct LoadFigures {
    protection: Protection,
    transactions_per_second: f64,
    /// Unknown if the server is on another machine.
    server_cpu_seconds: Option<f64>,
    wal_bytes: u64,
    /// The most WAL that a slot of the database retained.
    retained_bytes: u64,
    /// The collected log, extrapolated to an hour of this load.
    log: Option<LogFigures>,
    /// The duration of an incremental after the load.
    incremental_seconds: Option<f64>,
}

#[derive(Debug, Serialize)]
struct LogFigures {
    lag_p50_seconds: f64,
    lag_p99_seconds: f64,
    /// The age of the newest complete point.
    point_age_p50_seconds: f64,
    point_age_p99_seconds: f64,
    segments_per_hour: u64,
    bytes_per_hour: u64,
}

/// A segment in the collection.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct StoredSegment {
    until: Timestamp,
    written: Timestamp,
    path: PathBuf,
}

pub(crate) async fn run(context: &Context, arguments: FollowBenchArgs) -> Result<Exit, Fault> {
    let server = read_server(context, &arguments.server, arguments.password.as_ref()).await?;
    let measuring = async |bench: &Bench<'_>| {
        use Protection::{Chain, Deploy, Follow, Nothing, ReceiveWal};
        let mut all = Vec::new();
        let deploy = arguments.points.then_some(Deploy);
        for protection in [Nothing, ReceiveWal, Chain, Follow]
            .into_iter()
            .chain(deploy)
        {
            let note = format!("{} s of load: {}", arguments.seconds, protection.name());
            context.output.note(note);
            all.push(Box::pin(measure(bench, &arguments, protection)).await?);
        }
        Ok::<_, Fault>(all)
    };
    let server = Server::new(server);
    let directory = arguments.directory.clone();
    let figures = with_bench(context, server, directory, (1, Vec::new()), measuring).await?;
    context.output.result(&figures, || text(&figures));
    Ok(Exit::Ok)
}

impl Protection {
    fn name(self) -> &'static str {
        match self {
            Self::Nothing => "no backup",
            Self::ReceiveWal => "pg_receivewal",
            Self::Chain => "a chain",
            Self::Follow => "a followed chain",
            Self::Deploy => "a followed chain in a deploy",
        }
    }
}

/// Measures one way on a new database.
async fn measure(
    bench: &Bench<'_>,
    arguments: &FollowBenchArgs,
    protection: Protection,
) -> Result<LoadFigures, Fault> {
    let name = format!("{protection:?}").to_lowercase();
    let server = &bench.server;
    let directory = bench.directory.join(&name);
    let database = server.create(&name).await?;
    let url = server.url(&database);
    let scale = arguments.scale.to_string();
    let filling = Program::new("pgbench").args(["-i", "-q", "-s", &scale, &url]);
    server.sealed(filling).run().await?;
    // Without a key, the changes of this table would not be read.
    let key = "ALTER TABLE pgbench_history ADD id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY";
    server.run_sql(Some(&database), &[key.to_owned()]).await?;

    if arguments.points {
        points::add_tables(server, &database).await?;
    }
    let changing = points::change_tables(server, &database, protection == Protection::Deploy);
    let loading = Box::pin(async {
        tokio::select! {
            figures = load(bench, arguments, &database, protection) => figures,
            Err(fault) = changing, if arguments.points => Err(fault),
        }
    });
    let mut figures = match protection {
        Protection::Nothing => loading.await?,
        Protection::Chain => {
            backup(bench, &database, &name, &["--start-chain"]).await?;
            loading.await?
        }
        Protection::ReceiveWal => {
            std::fs::create_dir(&directory)
                .map_err(|error| local_error("make a directory", &error))?;
            let receiver = Program::new("pg_receivewal").args(["--synchronous", "-n", "-d", &url]);
            let receiver = server.sealed(receiver.args(["-D"]).args([&directory]));
            receiver
                .beside(async {
                    wait_until(|| size_of(&directory) > 0).await?;
                    loading.await
                })
                .await?
        }
        Protection::Follow | Protection::Deploy => {
            let more = ["--recovery-point", arguments.recovery_point.as_str()];
            let follower = backup_program(bench, &database, &name, &more)?;
            follower
                .beside(followed(bench, &directory.join("log"), loading))
                .await?
        }
    };
    if matches!(protection, Protection::Chain | Protection::Follow) {
        let incremental = backup(bench, &database, &name, &["--append"]).await?;
        figures.incremental_seconds = Some(incremental.seconds);
    }
    server.drop(&database).await?;
    Ok(figures)
}

pub(super) async fn wait_until(is_done: impl Fn() -> bool) -> Result<(), Fault> {
    let waiting = async {
        while !is_done() {
            tokio::time::sleep(POLL).await;
        }
    };
    let waited = tokio::time::timeout(PATIENCE, waiting).await;
    waited.map_err(|error| local_error("wait for the log", &error))
}

/// Runs the load once the log is being collected in `directory`, and measures that log.
async fn followed(
    bench: &Bench<'_>,
    directory: &Path,
    loading: impl Future<Output = Result<LoadFigures, Fault>>,
) -> Result<LoadFigures, Fault> {
    wait_until(|| !segments(directory).is_empty()).await?;
    let clock = &bench.meter.env.clock;
    let start = clock.now();
    let count = segments(directory).len();
    let bytes = size_of(directory);
    let mut figures = loading.await?;
    let end = clock.now();
    wait_until(|| {
        segments(directory)
            .iter()
            .any(|segment| segment.until >= end)
    })
    .await?;
    let mut stored = segments(directory);
    stored.sort_unstable();
    let lags = lags(&stored, start, end);
    let named = stored
        .iter()
        .filter_map(|segment| Some((segment.written, points::read_point(&segment.path)?)));
    let ages = points::ages(&named.collect::<Vec<_>>(), instants(start, end));
    let per_hour = |amount: u64| amount.saturating_mul(3_600_000) / end.since(start).0.max(1);
    figures.log = Some(LogFigures {
        lag_p50_seconds: percentile(&lags, 50),
        lag_p99_seconds: percentile(&lags, 99),
        point_age_p50_seconds: percentile(&ages, 50),
        point_age_p99_seconds: percentile(&ages, 99),
        segments_per_hour: per_hour(stored.len().saturating_sub(count) as u64),
        bytes_per_hour: per_hour(size_of(directory).saturating_sub(bytes)),
    });
    Ok(figures)
}

/// Runs `pgbench`, and watches the server meanwhile.
async fn load(
    bench: &Bench<'_>,
    arguments: &FollowBenchArgs,
    database: &str,
    protection: Protection,
) -> Result<LoadFigures, Fault> {
    let server = &bench.server;
    let number = async |sql: String| {
        let answer = server.run_sql(Some(database), &[sql]).await?;
        let parsed = answer.parse::<u64>();
        parsed.map_err(|error| local_error("read a number from the server", &error))
    };
    let position = || number("SELECT pg_current_wal_lsn() - '0/0'".to_owned());
    let cpu = || bench.meter.postmaster.and_then(processor::of_server);
    let seconds = arguments.seconds.to_string();
    let clients = arguments.clients.to_string();
    let pgbench = Program::new("pgbench").args(["-n", "-M", "prepared", "-T", &seconds]);
    let pgbench = pgbench.args(["-c", &clients, &server.url(database)]);

    let wal_before = position().await?;
    let cpu_before = cpu();
    let mut running = Box::pin(server.sealed(pgbench).run());
    let mut retained_bytes = 0;
    while tokio::time::timeout(POLL, &mut running)
        .await
        .ok()
        .transpose()?
        .is_none()
    {
        let retained = "SELECT coalesce(max(pg_current_wal_lsn() - restart_lsn), 0) FROM pg_replication_slots WHERE database = current_database()";
        retained_bytes = number(retained.to_owned()).await?.max(retained_bytes);
    }
    let server_cpu_seconds = cpu().zip(cpu_before).map(|(after, before)| after - before);
    let wal_bytes = position().await?.saturating_sub(wal_before);
    let transactions = number("SELECT count(*) FROM pgbench_history".to_owned()).await?;
    Ok(LoadFigures {
        protection,
        transactions_per_second: transactions as f64 / f64::from(arguments.seconds),
        server_cpu_seconds,
        wal_bytes,
        retained_bytes,
        log: None,
        incremental_seconds: None,
    })
}

/// Returns the segments below a path.
fn segments(path: &Path) -> Vec<StoredSegment> {
    let own = || {
        let id: SegmentId = path.file_name()?.to_str()?.parse().ok()?;
        let modified = std::fs::metadata(path).ok()?.modified().ok()?;
        let micros = modified.duration_since(UNIX_EPOCH).ok()?.as_micros();
        Some(StoredSegment {
            until: id.until,
            written: Timestamp::from_micros(u64::try_from(micros).ok()?),
            path: path.to_owned(),
        })
    };
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    let below = entries.flat_map(|entry| segments(&entry.path()));
    own().into_iter().chain(below).collect()
}

/// Returns how long each instant of a period took to become restorable, in ascending order. The
/// segments must be sorted.
fn lags(segments: &[StoredSegment], start: Timestamp, end: Timestamp) -> Vec<Millis> {
    let lag = |instant: Timestamp| {
        let first = segments.get(segments.partition_point(|segment| segment.until < instant))?;
        Some(first.written.since(instant))
    };
    let mut lags: Vec<Millis> = instants(start, end).filter_map(lag).collect();
    lags.sort_unstable();
    lags
}

fn instants(start: Timestamp, end: Timestamp) -> impl Iterator<Item = Timestamp> {
    let offsets = (0..end.since(start).0).step_by(LAG_STEP);
    offsets.map(move |offset| start.plus(Millis(offset)))
}

/// Returns a percentile of sorted times, in seconds.
pub(super) fn percentile(sorted: &[Millis], percent: usize) -> f64 {
    sorted
        .get(sorted.len() * percent / 100)
        .map_or(0, |lag| lag.0) as f64
        / 1000.0
}

fn text(all: &[LoadFigures]) -> String {
    let seconds = |value: Option<f64>| {
        value
            .map(|seconds| format!("{seconds:.1} s"))
            .unwrap_or_default()
    };
    let mut table = Table::new(&[
        "protection",
        "transactions/s",
        "server CPU",
        "WAL",
        "most WAL retained",
        "incremental",
    ]);
    for figures in all {
        table.row([
            figures.protection.name().to_owned(),
            format!("{:.0}", figures.transactions_per_second),
            seconds(figures.server_cpu_seconds),
            ByteCount(figures.wal_bytes).to_string(),
            ByteCount(figures.retained_bytes).to_string(),
            seconds(figures.incremental_seconds),
        ]);
    }
    let logs = all.iter().filter_map(|figures| {
        let log = figures.log.as_ref()?;
        Some(format!(
            "\n{}:\nlag from commit to durable: p50 {:.2} s, p99 {:.2} s\nage of the newest complete point: p50 {:.2} s, p99 {:.2} s\ncollected in an hour: {} segments, {}\n",
            figures.protection.name(),
            log.lag_p50_seconds,
            log.lag_p99_seconds,
            log.point_age_p50_seconds,
            log.point_age_p99_seconds,
            log.segments_per_hour,
            ByteCount(log.bytes_per_hour)
        ))
    });
    format!("{table}{}", logs.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instant_waits_for_the_first_segment_that_reaches_it() {
        let at = Timestamp::from_millis;
        let segment = |until, written| StoredSegment {
            until: at(until),
            written: at(written),
            path: PathBuf::new(),
        };
        let stored = [segment(110, 115), segment(130, 200)];
        assert_eq!(lags(&stored, at(100), at(140)), [5, 15, 70, 80].map(Millis));
    }
}
