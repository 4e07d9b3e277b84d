//! Adds the foreign key of a partitioned table without reading its rows before the database opens.
//!
//! Before version 18, such a table cannot have a `NOT VALID` key, but its partitions can. Once their keys are
//! validated, the table's own key adopts them and reads nothing.

use holdfast_postgres_restore::RestoreProgress;
use holdfast_postgres_restore::destination::fallbacks::StepFallback;
use holdfast_postgres_restore::destination::work_database::{WorkDatabase, table_facts};
use holdfast_postgres_schema::{OrderedStep, Step, ValidatedStep};
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::session::{Session, is_lock_timeout};
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long the application is left alone after a key has not got its locks.
const YIELDING_PAUSE: Duration = Duration::from_secs(1);

/// The number of attempts to get those locks. They take ten minutes.
const MAX_ATTEMPTS: usize = 600;

/// The foreign key of a partitioned table.
pub(super) struct PartitionedKey {
    whole: Step,
    /// The same key on each partition.
    pub(super) parts: Vec<OrderedStep>,
}

/// Returns the quoted, qualified table to which a key refers.
fn find_referenced(sql: &str) -> Option<&str> {
    let (_, rest) = sql.split_once(") REFERENCES ")?;
    rest.get(..=rest.find("\"(")?)
}

/// The minor releases of November 2024 mended the adoption of a key that refers to a partitioned table.
fn adopts_keys_to_partitioned(version: u32) -> bool {
    const FIRST_MENDED: [u32; 4] = [140_014, 150_009, 160_005, 170_001];
    let own = FIRST_MENDED
        .iter()
        .find(|first| **first / 10_000 == version / 10_000);
    own.is_none_or(|first| version >= *first)
}

fn move_to_partition(key: &ValidatedStep, partition: &str, oid: &str) -> OrderedStep {
    let retarget = |step: &Step| {
        let (entry, part) = step.mark.rsplit_once('/').unwrap_or_default();
        Step {
            mark: format!("{entry}/partition {oid}/{part}"),
            sql: step.sql.replacen(&key.table, partition, 1),
            remedy: None,
            ..step.clone()
        }
    };
    OrderedStep {
        step: retarget(&key.add),
        hides_rows: false,
        validated: Some(ValidatedStep {
            table: partition.to_owned(),
            add: retarget(&key.add),
            validate: retarget(&key.validate),
        }),
    }
}

impl PartitionedKey {
    /// Takes these keys out of a plan's steps. Those that the server would adopt wrongly stay.
    pub(super) async fn extract(
        session: &Session,
        steps: &mut Vec<OrderedStep>,
    ) -> Result<Vec<Self>, Fault> {
        let mut tables = BTreeSet::new();
        for key in steps.iter().filter_map(|step| step.validated.as_ref()) {
            tables.insert(key.table.clone());
            tables.extend(find_referenced(&key.add.sql).map(str::to_owned));
        }
        let facts = table_facts(session, &tables).await?;
        let is_partitioned = |table: &str| facts.get(table).map(|facts| facts.is_partitioned);
        let can_be_split = |key: &ValidatedStep| {
            let referenced = find_referenced(&key.add.sql).filter(|table| *table != key.table);
            let is_adopted_rightly = match referenced.and_then(is_partitioned) {
                Some(true) => adopts_keys_to_partitioned(session.info().version),
                Some(false) => true,
                None => false,
            };
            is_partitioned(&key.table) == Some(true) && is_adopted_rightly
        };
        let mut keys = Vec::new();
        for step in std::mem::take(steps) {
            match &step.validated {
                Some(key) if can_be_split(key) => keys.push(Self {
                    parts: split_by_partition(session, key).await?,
                    whole: step.step,
                }),
                _ => steps.push(step),
            }
        }
        Ok(keys)
    }

    /// Returns the mark of the table's own key.
    pub(super) fn mark(&self) -> &str {
        &self.whole.mark
    }

    /// Adds the table's own key beside the application. That locks both tables for a moment, so it gives way.
    pub(super) async fn adopt_parts(
        &self,
        database: &WorkDatabase,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        let session = database.open().await?;
        let step = Step {
            sql: format!("{}\n{}", session.wait_briefly(), self.whole.sql),
            ..self.whole.clone()
        };
        for _ in 0..MAX_ATTEMPTS {
            match database
                .make(&session, &step, StepFallback::Missing, progress)
                .await
            {
                Err(fault) if is_lock_timeout(&fault) => tokio::time::sleep(YIELDING_PAUSE).await,
                made => return made,
            }
        }
        let what = format!(
            "only the present partitions have {}, because its tables were never free",
            step.name
        );
        progress.problem(&what, Some(&self.whole.manual_sql()))
    }
}

async fn split_by_partition(
    session: &Session,
    key: &ValidatedStep,
) -> Result<Vec<OrderedStep>, Fault> {
    let sql = format!(
        "SELECT relid, relid::pg_catalog.oid FROM pg_catalog.pg_partition_tree(pg_catalog.to_regclass({})) \
         WHERE isleaf ORDER BY 2",
        literal(&key.table)
    );
    let rows = query_rows(session, "cannot list partitions", &sql).await?;
    let parts = rows
        .iter()
        .map(|row| move_to_partition(key, &row.text(0), &row.text(1)));
    Ok(parts.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_gets_the_key_of_a_table_that_is_named_twice() {
        let add = r#"ALTER TABLE "s"."t" ADD CONSTRAINT "f" FOREIGN KEY ("a") REFERENCES "s"."t2"("b") NOT VALID;"#;
        assert_eq!(find_referenced(add), Some(r#""s"."t2""#));
        let step = |part: &str, sql: &str| Step {
            mark: format!("entry/7/{part}"),
            sql: sql.to_owned(),
            ..Step::default()
        };
        let key = ValidatedStep {
            table: r#""s"."t""#.to_owned(),
            add: step("add", add),
            validate: step(
                "validate",
                r#"ALTER TABLE "s"."t" VALIDATE CONSTRAINT "f";"#,
            ),
        };
        let part = move_to_partition(&key, "s.t_1", "99")
            .validated
            .expect("two steps");
        assert_eq!(part.add.sql, add.replacen(r#""s"."t""#, "s.t_1", 1));
        assert_eq!(part.validate.mark, "entry/7/partition 99/validate");
    }
}
