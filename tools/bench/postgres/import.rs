//! The ways to import the data. Each uses its own database, which is dropped afterwards.

use holdfast_types::Fault;

use super::data::STREAMS;
use super::export::{backup, file_name};
use super::figures::{Sample, Series, interleave};
use super::pgbackrest::PgBackRest;
use super::program::Program;
use super::{Bench, removed};
use holdfast_cli::args::DEFAULT_STREAMS;

/// The database that is restored into.
const TARGET: &str = "target";

/// Measures complete restores: Holdfast with the last backup, `pg_restore` with the last dump of
/// level 1, and pgBackRest if it is there.
pub(super) async fn whole(
    bench: &Bench<'_>,
    peer: Option<&PgBackRest>,
) -> Result<Vec<Series>, Fault> {
    let mut names = vec![
        format!("holdfast restore ({DEFAULT_STREAMS} streams)"),
        format!("pg_restore -j{STREAMS} (of -Z1)"),
    ];
    names.extend(
        peer.map(|_| format!("pgbackrest restore, {STREAMS} processes (the server's files)")),
    );
    interleave(bench.rounds, names, async |index| match (index, peer) {
        (0, _) => ours(bench, &bench.main, "backup").await,
        (2, Some(peer)) => peer.restore(bench).await,
        _ => theirs(bench, 1).await,
    })
    .await
}

/// Measures loading the rows alone: Holdfast with tables that have no keys or indexes, and `COPY
/// FROM` with the same rows.
pub(super) async fn rows(bench: &Bench<'_>) -> Result<Vec<Series>, Fault> {
    let statements: Vec<String> = bench
        .tables
        .iter()
        .flat_map(|table| table.without_keys())
        .collect();
    bench.server.run_sql(Some(&bench.main), &statements).await?;
    backup(bench, &bench.main, "bare", &[]).await?;
    let names = vec![
        "holdfast restore, tables without keys and indexes".to_owned(),
        format!("COPY FROM, binary, {STREAMS} streams, the same tables"),
    ];
    interleave(bench.rounds, names, async |index| match index {
        0 => ours(bench, &bench.main, "bare").await,
        _ => raw(bench).await,
    })
    .await
}

/// Restores a database from a collection with Holdfast.
pub(super) async fn ours(
    bench: &Bench<'_>,
    database: &str,
    collection: &str,
) -> Result<Sample, Fault> {
    let target = bench.server.scratch(TARGET);
    let state = bench.directory.join("restore.state");
    removed(&state)?;
    let from = format!("file://{}", bench.directory.join(collection).display());
    let to = bench.server.address();
    let program = Program::of_holdfast()?
        .args(["restore", "FROM", &from, "--to", to, "--json"])
        .args([
            "--database",
            database,
            "--new-db-name",
            &target,
            "--state-dir",
        ])
        .args([state]);
    let sample = bench
        .meter
        .measure(vec![bench.server.sealed(program)])
        .await;
    bench.server.drop(&target).await?;
    sample
}

/// Runs `pg_restore` on the last dump of a compression level.
pub(super) async fn theirs(bench: &Bench<'_>, level: u8) -> Result<Sample, Fault> {
    let target = bench.server.create(TARGET).await?;
    let dump = bench.directory.join(format!("dump-{level}"));
    let program = Program::new("pg_restore")
        .args([&format!("-j{STREAMS}"), "-d", &bench.server.url(&target)])
        .args([dump]);
    let sample = bench
        .meter
        .measure(vec![bench.server.sealed(program)])
        .await;
    bench.server.drop(&target).await?;
    sample
}

async fn raw(bench: &Bench<'_>) -> Result<Sample, Fault> {
    let target = bench.server.create(TARGET).await?;
    let definitions: Vec<String> = bench
        .tables
        .iter()
        .map(|table| table.definition())
        .collect();
    bench.server.run_sql(Some(&target), &definitions).await?;
    let streams = (0..STREAMS as usize).map(|stream| {
        let copies = bench.tables.iter().map(|table| {
            let file = bench.directory.join(file_name(&table.name, stream));
            format!(
                "\\copy {} from '{}' (format binary)",
                table.name,
                file.display()
            )
        });
        bench
            .server
            .psql(Some(&target), &copies.collect::<Vec<_>>())
    });
    let sample = bench.meter.measure(streams.collect()).await;
    bench.server.drop(&target).await?;
    sample
}
