//! Measures the fixed cost per table, on databases of many small tables.

use holdfast_types::Fault;

use super::Bench;
use super::data::STREAMS;
use super::export::{backup, dump};
use super::figures::{Sample, Series, interleave};
use super::import;

/// The compression level for `pg_dump`.
const LEVEL: u8 = 1;

/// A database of identical tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DatabaseShape {
    pub(super) tables: u32,
    /// The number of rows per table, of about 50 bytes each.
    rows: u32,
    /// Whether the cost per table dominates the cost of the rows.
    pub(super) are_tiny: bool,
}

impl DatabaseShape {
    /// Returns a shape with `tables` tables of twenty rows.
    pub(super) fn tiny(tables: u32) -> Self {
        Self {
            tables,
            rows: 20,
            are_tiny: true,
        }
    }

    /// Returns a shape with about 10 MB in 50 tables.
    pub(super) fn modest() -> Self {
        Self {
            tables: 50,
            rows: 4000,
            are_tiny: false,
        }
    }

    /// Returns the statement that creates and fills the tables, each with a primary key. It commits
    /// every few hundred tables, because each table takes locks.
    fn filling(self) -> String {
        let Self { tables, rows, .. } = self;
        format!(
            "DO $$ BEGIN FOR i IN 1..{tables} LOOP \
             EXECUTE format('CREATE TABLE small_%s (id int PRIMARY KEY, name text, changed_at timestamptz, amount numeric)', i); \
             EXECUTE format('INSERT INTO small_%s SELECT g, ''name '' || g, timestamptz ''2024-01-01 00:00:00Z'' + g * interval ''1 second'', \
                 g * 1.5 FROM generate_series(1, {rows}) g', i); \
             IF i % 200 = 0 THEN COMMIT; END IF; END LOOP; END $$"
        )
    }
}

/// The results for one database: ours first, then `pg_dump` and `pg_restore`.
#[derive(Debug)]
pub(super) struct SmallTablesResult {
    pub(super) shape: DatabaseShape,
    pub(super) backups: Vec<Series>,
    pub(super) restores: Vec<Series>,
    /// Incrementals in which nothing had changed.
    pub(super) unchanged: Series,
}

/// Measures a database of this shape.
pub(super) async fn run(
    bench: &Bench<'_>,
    shape: DatabaseShape,
) -> Result<SmallTablesResult, Fault> {
    let database = bench.server.create("small_tables").await?;
    let statements = [shape.filling(), "VACUUM (ANALYZE)".to_owned()];
    bench.server.run_sql(Some(&database), &statements).await?;
    let tables = shape.tables;
    let names = vec![
        format!("holdfast backup, {tables} small tables"),
        format!("pg_dump -Fd -j{STREAMS} -Z{LEVEL}, {tables} small tables"),
    ];
    let backups = interleave(bench.rounds, names, async |index| match index {
        0 => backup(bench, &database, "small-tables", &[]).await,
        _ => dump(bench, &database, LEVEL).await,
    });
    let backups = backups.await?;
    let names = vec![
        format!("holdfast restore, {tables} small tables"),
        format!("pg_restore -j{STREAMS}, {tables} small tables"),
    ];
    let restores = interleave(bench.rounds, names, async |index| match index {
        0 => import::ours(bench, &database, "small-tables").await,
        _ => import::theirs(bench, LEVEL).await,
    });
    let restores = restores.await?;
    backup(bench, &database, "small-chain", &["--start-chain"]).await?;
    let names = vec![format!("incremental of nothing, {tables} small tables")];
    let unchanged = interleave(bench.rounds, names, async |_| {
        backup(bench, &database, "small-chain", &["--append"]).await
    });
    let unchanged = unchanged.await?.pop().unwrap_or_default();
    bench.server.drop(&database).await?;
    Ok(SmallTablesResult {
        shape,
        backups,
        restores,
        unchanged,
    })
}

impl SmallTablesResult {
    /// Returns the ratio of our time to the other program's.
    pub(super) fn against(series: &[Series]) -> Option<f64> {
        match series {
            [ours, theirs] => ours.against(theirs, Sample::wall),
            _ => None,
        }
    }

    /// Returns all measured series.
    pub(super) fn series(&self) -> impl Iterator<Item = &Series> {
        let measured = self.backups.iter().chain(&self.restores);
        measured.chain([&self.unchanged])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_made_as_the_shape_says() {
        let filling = DatabaseShape::tiny(7).filling();
        assert!(filling.contains("FOR i IN 1..7 LOOP"), "{filling}");
        assert!(filling.contains("generate_series(1, 20)"), "{filling}");
    }
}
