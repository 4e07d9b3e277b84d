//! `holdfast bench large`: counts what each kind of backup costs a server under writes. Two sizes show which
//! costs grow with the table.

mod costs;
mod table;

use holdfast_types::{ByteCount, Fault};
use serde::Serialize;

use self::costs::{BackupCosts, measure_backup};
use self::table::{EventTable, parse_number};
use super::server::Server;
use super::{Bench, MIB, with_bench};
use holdfast_cli::args::LargeBenchArgs;
use holdfast_cli::context::Context;
use holdfast_cli::exit::Exit;
use holdfast_cli::one_shot::read_server;
use holdfast_cli::output::Table;

/// The larger size as a multiple of the smaller.
const GROWTH: u64 = 10;
/// The hot table takes this fraction of the cache. A scan keeps only tables below a quarter there.
const HOT_FRACTION: u64 = 8;
/// This many scans give a page the highest usage count.
const HOT_SCANS: usize = 5;

/// One backup of the chain.
struct BackupStep {
    name: &'static str,
    /// The statement that precedes it.
    statement: Option<&'static str>,
    options: &'static [&'static str],
}

const STEPS: [BackupStep; 5] = [
    BackupStep {
        name: "full",
        statement: None,
        options: &["--start-chain"],
    },
    BackupStep {
        name: "incremental",
        statement: None,
        options: &["--append"],
    },
    BackupStep {
        name: "after GRANT",
        statement: Some("GRANT SELECT ON events TO PUBLIC"),
        options: &["--append"],
    },
    BackupStep {
        name: "after ADD COLUMN",
        statement: Some("ALTER TABLE events ADD added int DEFAULT 1"),
        options: &["--append"],
    },
    BackupStep {
        name: "with --compare",
        statement: None,
        options: &["--append", "--compare"],
    },
];

/// The figures of one size.
#[derive(Debug, Serialize)]
struct SizeFigures {
    table_bytes: u64,
    table_pages: u64,
    shared_buffers_bytes: u64,
    backups: Vec<StepFigures>,
}

#[derive(Debug, Serialize)]
struct StepFigures {
    name: &'static str,
    #[serde(flatten)]
    costs: BackupCosts,
    /// The share of the hot table that is still cached afterwards. Unknown without pg_buffercache.
    cached_share: Option<f64>,
}

pub(crate) async fn run(context: &Context, arguments: LargeBenchArgs) -> Result<Exit, Fault> {
    let server = read_server(context, &arguments.server, arguments.password.as_ref()).await?;
    let measuring = async |bench: &Bench<'_>| {
        let larger = arguments.size_mib * MIB;
        let mut sizes = Vec::new();
        for bytes in [larger / GROWTH, larger] {
            sizes.push(Box::pin(measure_size(context, bench, &arguments, bytes)).await?);
        }
        Ok::<_, Fault>(sizes)
    };
    let directory = arguments.directory.clone();
    let sizes = with_bench(
        context,
        Server::new(server),
        directory,
        (1, Vec::new()),
        measuring,
    )
    .await?;
    context.output.result(&sizes, || {
        let tables: Vec<String> = sizes.iter().map(describe_size).collect();
        tables.join("\n")
    });
    Ok(Exit::Ok)
}

async fn measure_size(
    context: &Context,
    bench: &Bench<'_>,
    arguments: &LargeBenchArgs,
    bytes: u64,
) -> Result<SizeFigures, Fault> {
    let server = &bench.server;
    let cache_size = "SELECT pg_size_bytes(current_setting('shared_buffers'))".to_owned();
    let shared_buffers_bytes: u64 = parse_number(&server.run_sql(None, &[cache_size]).await?)?;
    context.output.note(format!("loading {}", ByteCount(bytes)));
    let table = EventTable::create(server, &bytes.to_string(), bytes).await?;
    table.run_sql(include_str!("large/writer.sql")).await?;
    // In the same database, the backup itself would bring the hot table back into the cache.
    let hot = EventTable::create(
        server,
        "hot",
        bytes.min(shared_buffers_bytes / HOT_FRACTION),
    )
    .await?;
    if let Err(fault) = hot.run_sql("CREATE EXTENSION pg_buffercache").await {
        context
            .output
            .warning(&format!("the cache is not measured: {}", fault.message));
    }
    // If the role may not do this, the full shares the disk with the end of the load.
    let _ = table.run_sql("CHECKPOINT").await;
    let mut figures = SizeFigures {
        table_bytes: table
            .read_number("SELECT pg_relation_size('events')")
            .await?,
        table_pages: table
            .read_number("SELECT relpages FROM pg_class WHERE relname = 'events'")
            .await?,
        shared_buffers_bytes,
        backups: Vec::new(),
    };
    for step in STEPS {
        if let Some(statement) = step.statement {
            table.run_sql(statement).await?;
        }
        let mut options = step.options.to_vec();
        if arguments.split_tables {
            options.push("--split-tables");
        }
        hot.run_sql(&"SELECT sum(views) FROM events;".repeat(HOT_SCANS))
            .await?;
        let costs = measure_backup(bench, &table, arguments.rate, &options).await?;
        context.output.note(format!(
            "{}: {:.1} s, {} pages",
            step.name, costs.seconds, costs.pages_read
        ));
        figures.backups.push(StepFigures {
            name: step.name,
            costs,
            cached_share: hot
                .read_number(include_str!("large/cached_share.sql"))
                .await
                .ok(),
        });
    }
    server.drop(&hot.database).await?;
    server.drop(&table.database).await?;
    Ok(figures)
}

fn describe_size(size: &SizeFigures) -> String {
    let format_seconds = |seconds: f64| format!("{seconds:.1} s");
    let mut table = Table::new(&[
        "backup",
        "time",
        "pages read",
        "server CPU",
        "Holdfast CPU",
        "stored",
        "most WAL retained",
        "oldest snapshot",
        "hot pages cached",
    ]);
    for step in &size.backups {
        let costs = &step.costs;
        table.row([
            step.name.to_owned(),
            format_seconds(costs.seconds),
            costs.pages_read.to_string(),
            costs
                .server_cpu_seconds
                .map(format_seconds)
                .unwrap_or_default(),
            costs
                .holdfast_cpu_seconds
                .map(format_seconds)
                .unwrap_or_default(),
            ByteCount(costs.stored_bytes).to_string(),
            ByteCount(costs.retained_wal_bytes).to_string(),
            format_seconds(costs.oldest_snapshot_seconds),
            step.cached_share
                .map(|share| format!("{:.0}%", share * 100.0))
                .unwrap_or_default(),
        ]);
    }
    format!(
        "a table of {} in {} pages, and {} of shared buffers\n{table}",
        ByteCount(size.table_bytes),
        size.table_pages,
        ByteCount(size.shared_buffers_bytes),
    )
}
