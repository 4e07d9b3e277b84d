//! `holdfast bench postgres`: compares our backups and restores of a real server with other tools.
//! All run on the same rows, in turn, each in its own processes. `docs/reference/BENCHMARKS.md`
//! lists the targets.

mod data;
mod export;
mod figures;
pub(super) mod follow;
mod import;
mod incremental;
pub(super) mod large;
mod pgbackrest;
mod points;
mod processor;
mod program;
mod report;
mod server;
mod small;
pub(super) mod standby;

use holdfast_types::{ByteCount, ErrorCode, Fault};
use std::path::Path;

use self::data::BenchTable;
use self::export::Export;
use self::pgbackrest::PgBackRest;
use self::program::Meter;
use self::report::{Machine, Measurements, PostgresView};
use self::server::Server;
use self::small::DatabaseShape;
use super::data::MIB;
use super::{local_error, scratch};
use holdfast_cli::args::RawAddress;
use holdfast_cli::context::Context;
use holdfast_cli::exit::Exit;
use holdfast_cli::one_shot::read_server;
use holdfast_cli::roles::interrupted;

/// The options of the benchmark.
#[derive(Debug)]
pub(super) struct PostgresOptions {
    pub(super) server: RawAddress,
    pub(super) password: Option<RawAddress>,
    pub(super) size_mib: u64,
    /// The number of twenty-row tables, in a separate database.
    pub(super) small_tables: u32,
    pub(super) rounds: u32,
    pub(super) directory: Option<String>,
}

/// The state that all measurements share.
#[derive(Debug)]
struct Bench<'a> {
    server: Server,
    meter: Meter,
    /// The directory for output files.
    directory: &'a Path,
    rounds: u32,
    /// The database that contains the rows.
    main: String,
    tables: Vec<BenchTable>,
}

pub(super) async fn run(context: &Context, plan: PostgresOptions) -> Result<Exit, Fault> {
    let server = read_server(context, &plan.server, plan.password.as_ref()).await?;
    let measuring = async |bench: &Bench<'_>| measure(context, bench, &plan).await;
    let rows = (plan.rounds, data::tables(plan.size_mib * MIB));
    let directory = plan.directory.clone();
    let view = with_bench(context, Server::new(server), directory, rows, measuring).await?;
    context.output.result(&view, || view.text());
    Ok(Exit::Ok)
}

/// Runs measurements until they end or are interrupted, and then removes their databases and files.
async fn with_bench<T>(
    context: &Context,
    server: Server,
    directory: Option<String>,
    (rounds, tables): (u32, Vec<BenchTable>),
    measuring: impl AsyncFnOnce(&Bench<'_>) -> Result<T, Fault>,
) -> Result<T, Fault> {
    let directory = scratch(directory)?;
    let bench = Bench {
        meter: Meter {
            env: context.env.clone(),
            postmaster: server.postmaster().await?,
        },
        main: server.scratch("main"),
        server,
        directory: directory.path(),
        rounds,
        tables,
    };
    let measured = tokio::select! {
        biased;
        () = interrupted() => Err(Fault::new(ErrorCode::Cancelled, "the bench was interrupted")),
        measured = Box::pin(measuring(&bench)) => measured,
    };
    let cleaned = bench.server.clean().await;
    (directory.close()).map_err(|error| local_error("remove the data", &error))?;
    measured.and_then(|measured| cleaned.map(|()| measured))
}

async fn measure(
    context: &Context,
    bench: &Bench<'_>,
    plan: &PostgresOptions,
) -> Result<PostgresView, Fault> {
    let note = |text: &str| context.output.note(text);
    let size = plan.size_mib * MIB;
    let machine = Machine::describe(bench).await?;
    note(&format!("writing about {} of rows", ByteCount(size)));
    bench.server.create("main").await?;
    data::fill(&bench.server, &bench.main, &bench.tables).await?;
    let data_bytes = export::files(bench).await?;
    let is_local = bench.meter.postmaster.is_some();
    let peer = PgBackRest::find(&bench.server, is_local, plan.directory.clone()).await?;
    let mut ways = vec![
        Export::Copy,
        Export::Backup,
        Export::Dump(0),
        Export::Dump(1),
    ];
    if let Ok(peer) = &peer {
        ways.push(Export::PgBackRest(peer));
    }
    note("reading: COPY, holdfast backup and pg_dump, in turn");
    let exports = export::run(bench, &ways).await?;
    note("restoring: holdfast restore and pg_restore, in turn");
    let imports = import::whole(bench, peer.as_ref().ok()).await?;
    note("incrementals, at two sizes");
    let chains = incremental::run(bench, size).await?;
    note("restoring only rows: holdfast restore and COPY, in turn");
    let loads = import::rows(bench).await?;
    let mut small = Vec::new();
    if plan.small_tables > 0 {
        for shape in [
            DatabaseShape::tiny(plan.small_tables),
            DatabaseShape::modest(),
        ] {
            let tables = shape.tables;
            note(&format!(
                "{tables} small tables: holdfast, pg_dump and pg_restore, in turn"
            ));
            small.push(small::run(bench, shape).await?);
        }
    }
    Ok(report::view(Measurements {
        machine,
        rounds: plan.rounds,
        data_bytes,
        exports,
        imports,
        loads,
        chains,
        small,
        pgbackrest: peer.err(),
    }))
}

/// Removes a directory and its contents, if it exists.
fn removed(directory: &Path) -> Result<(), Fault> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(local_error("remove the files of the last round", &error))
        }
        _ => Ok(()),
    }
}

/// Returns the size in bytes of a file or of all files in a directory, or 0 if the path does not
/// exist.
fn size_of(path: &Path) -> u64 {
    let Ok(metadata) = std::fs::symlink_metadata(path) else {
        return 0;
    };
    if !metadata.is_dir() {
        return metadata.len();
    }
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    entries.map(|entry| size_of(&entry.path())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_as_large_as_their_files() {
        let directory = scratch(None).expect("a directory");
        let inner = directory.path().join("a/b");
        std::fs::create_dir_all(&inner).expect("a directory");
        std::fs::write(inner.join("x"), [0; 70]).expect("a file");
        std::fs::write(directory.path().join("y"), [0; 7]).expect("a file");
        assert_eq!(size_of(directory.path()), 77);
        removed(&directory.path().join("a")).expect("removed");
        removed(&directory.path().join("a")).expect("not there is fine");
        assert_eq!(size_of(directory.path()), 7);
        assert_eq!(size_of(&inner), 0);
    }
}
