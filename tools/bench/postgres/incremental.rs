//! Measures incrementals of a small and a large database with the same number of changed rows.

use holdfast_types::Fault;

use super::Bench;
use super::data::{BenchTable, Spread, fill, tables};
use super::export::backup;
use super::figures::{Medians, Sample, Series, slope};

/// The size of the large database as a multiple of the small one.
pub(super) const GROWTH: u64 = 4;

/// The collection of the large database.
const LARGE_CHAIN: &str = "chain-large";

/// Incrementals after the same changes, at both sizes.
#[derive(Debug)]
pub(super) struct Incremental {
    pub(super) spread: Spread,
    pub(super) changed_rows: u64,
    pub(super) small: Series,
    pub(super) large: Series,
}

/// The fulls that start the chains, and their incrementals.
#[derive(Debug)]
pub(super) struct Chains {
    pub(super) small_full: Sample,
    pub(super) large_full: Sample,
    pub(super) incrementals: Vec<Incremental>,
    /// Incrementals that compare all of the large database with its server.
    pub(super) compared: Series,
    /// Incrementals after each of its tables got a column.
    pub(super) altered: Series,
}

/// Measures the chains. In both databases, the number of changed rows is a hundredth of the large
/// database's rows.
pub(super) async fn run(bench: &Bench<'_>, size: u64) -> Result<Chains, Fault> {
    let small_tables = tables(size / GROWTH);
    let small = bench.server.create("small").await?;
    fill(&bench.server, &small, &small_tables).await?;
    let counts: Vec<u64> = bench.tables.iter().map(BenchTable::hundredth).collect();
    let sizes = [
        (small.as_str(), small_tables.as_slice(), "chain-small"),
        (bench.main.as_str(), bench.tables.as_slice(), LARGE_CHAIN),
    ];
    let mut fulls = Vec::new();
    for (database, _, collection) in sizes {
        fulls.push(backup(bench, database, collection, &["--start-chain"]).await?);
    }
    let mut incrementals: Vec<Incremental> = Spread::ALL
        .into_iter()
        .map(|spread| Incremental {
            spread,
            changed_rows: match spread {
                Spread::Nowhere => 0,
                _ => counts.iter().sum(),
            },
            small: Series::default(),
            large: Series::default(),
        })
        .collect();
    for round in 0..u64::from(bench.rounds) {
        for incremental in &mut incrementals {
            for (database, tables, collection) in sizes {
                let changes: Vec<String> = tables
                    .iter()
                    .zip(&counts)
                    .filter_map(|(table, count)| table.change(incremental.spread, *count, round))
                    .collect();
                if !changes.is_empty() {
                    touch(bench, database, &changes).await?;
                    backup(bench, database, collection, &["--append"]).await?;
                    bench.server.run_sql(Some(database), &changes).await?;
                }
                let sample = backup(bench, database, collection, &["--append"]).await?;
                if database == small {
                    incremental.small.samples.push(sample)
                } else {
                    incremental.large.samples.push(sample)
                }
            }
        }
    }
    bench.server.drop(&small).await?;
    let mut fulls = fulls.into_iter();
    Ok(Chains {
        small_full: fulls.next().unwrap_or_default(),
        large_full: fulls.next().unwrap_or_default(),
        incrementals,
        compared: compare_all(bench).await?,
        altered: add_columns(bench).await?,
    })
}

async fn compare_all(bench: &Bench<'_>) -> Result<Series, Fault> {
    let mut series = Series::default();
    for _ in 0..bench.rounds {
        let sample = backup(bench, &bench.main, LARGE_CHAIN, &["--append", "--compare"]).await?;
        series.samples.push(sample);
    }
    Ok(series)
}

async fn add_columns(bench: &Bench<'_>) -> Result<Series, Fault> {
    let alter = async |action: &str| {
        let tables = bench.tables.iter();
        let statements: Vec<_> = tables
            .map(|table| format!("ALTER TABLE {} {action}", table.name))
            .collect();
        bench.server.run_sql(Some(&bench.main), &statements).await?;
        backup(bench, &bench.main, LARGE_CHAIN, &["--append"]).await
    };
    let mut series = Series::default();
    for _ in 0..bench.rounds {
        series.samples.push(alter("ADD added int DEFAULT 1").await?);
        alter("DROP added").await?;
    }
    Ok(series)
}

/// Applies the changes once before the measured run. The first change to a page after a checkpoint
/// writes the whole page to the WAL, which takes time to decode. In a larger database the same
/// number of rows covers more pages, so Holdfast would appear to read more.
async fn touch(bench: &Bench<'_>, database: &str, changes: &[String]) -> Result<(), Fault> {
    // Checkpoint now, so that none falls between the two runs. If the role may not do this, the
    // benchmark still works, but an occasional round is slower.
    let _ = bench.server.run_sql(None, &["CHECKPOINT".to_owned()]).await;
    bench
        .server
        .run_sql(Some(database), changes)
        .await
        .map(drop)
}

impl Incremental {
    /// Returns how a figure grows with the data.
    pub(super) fn slope(&self, of: fn(&Sample) -> Option<f64>) -> Option<f64> {
        slope(
            self.small.median(of)?,
            self.large.median(of)?,
            GROWTH as f64,
        )
    }

    /// Returns the medians for both sizes.
    pub(super) fn lines(&self) -> [Medians; 2] {
        let line = |series: &Series, size: &str| Medians {
            name: format!("incremental, {} rows, {size} data", self.spread.as_str()),
            ..series.line()
        };
        [
            line(&self.small, "a quarter of the"),
            line(&self.large, "all the"),
        ]
    }
}
