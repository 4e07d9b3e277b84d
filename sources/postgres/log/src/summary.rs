//! Summaries of the change log, so that its transactions can be listed without reading their rows.
//!
//! A summary names its largest transactions, and records upper bounds for all other transactions.
//! If the bounds rule out a match, a search can skip the summarised part of the log.

mod counter;
mod migrations;

use holdfast_postgres_server::layout::WalPosition;
use holdfast_types::Timestamp;
use holdfast_types::changes::{RowCounts, TransactionSummary};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

pub use counter::TransactionCounter;
pub use migrations::{Migration, has_orm_record, is_orm_record, is_orm_table};

/// The number of transactions that a summary names.
const MAX_NAMED: usize = 24;

/// The time that one [`Rollup`] covers, in microseconds.
const ROLLUP_MICROS: u64 = 300_000_000;

/// The changes in a part of a database's log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// The largest transactions. The time of a replicated one is zero.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub largest: Vec<TransactionSummary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub others: Option<OtherTransactions>,
    /// All changes that were noticed meanwhile, and that the log lacks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stand_ins: Vec<TransactionSummary>,
    /// The transactions that changed definitions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub migrations: Vec<Migration>,
}

/// The transactions that a summary does not name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherTransactions {
    pub total: RowCounts,
    /// The weight of the largest of these transactions.
    pub max_weight: u64,
    /// For each table, the highest counts of any single transaction.
    pub maxima: BTreeMap<String, RowCounts>,
    /// The lowest and the highest of their numbers.
    pub numbers: (u32, u32),
}

/// The summary of several segments. A rollup is stored in the first segment after each multiple of
/// five minutes, and ends with that segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollup {
    pub window: Range<WalPosition>,
    /// The time of the segment before the summarised segments, or zero if the rollup's writer
    /// started later.
    pub since: Timestamp,
    pub summary: Summary,
}

impl Rollup {
    /// Returns the number of the period that a time lies in.
    pub fn period_of(time: Timestamp) -> u64 {
        time.as_micros() / ROLLUP_MICROS
    }
}

impl Summary {
    /// Adds a transaction.
    pub fn add(&mut self, transaction: TransactionSummary) {
        let weight = transaction.total().weight();
        // `largest` is in descending order, so one comparison with its last element dismisses most
        // transactions.
        let outweighs = |named: &TransactionSummary| named.total().weight() >= weight;
        if self.largest.get(MAX_NAMED - 1).is_some_and(outweighs) {
            return self.add_other(transaction);
        }
        let place = self.largest.partition_point(outweighs);
        self.largest.insert(place, transaction);
        if self.largest.len() <= MAX_NAMED {
            return;
        }
        if let Some(smallest) = self.largest.pop() {
            self.add_other(smallest);
        }
    }

    /// Adds the summary of another part.
    pub fn merge(&mut self, other: Self) {
        for transaction in other.largest {
            self.add(transaction);
        }
        self.stand_ins.extend(other.stand_ins);
        self.migrations.extend(other.migrations);
        if let Some(others) = other.others {
            self.add_others(others);
        }
    }

    /// Adds to a transaction the schema changes that this summary has recorded for the same commit.
    pub fn add_definitions(&self, mut transaction: TransactionSummary) -> TransactionSummary {
        let mut migrations = self.migrations.iter().map(|own| &own.transaction);
        if let Some(migration) = migrations.find(|own| own.commit == transaction.commit) {
            transaction.schema.clone_from(&migration.schema);
            transaction.alterations.clone_from(&migration.alterations);
        }
        transaction
    }

    fn add_other(&mut self, transaction: TransactionSummary) {
        let total = transaction.total();
        let number = transaction.number.unwrap_or_default();
        self.add_others(OtherTransactions {
            total,
            max_weight: total.weight(),
            maxima: transaction.tables,
            numbers: (number, number),
        });
    }

    fn add_others(&mut self, new: OtherTransactions) {
        let Some(others) = &mut self.others else {
            self.others = Some(new);
            return;
        };
        others.total.add(new.total);
        others.max_weight = others.max_weight.max(new.max_weight);
        others.numbers = (
            others.numbers.0.min(new.numbers.0),
            others.numbers.1.max(new.numbers.1),
        );
        for (table, counts) in new.maxima {
            let most = others.maxima.entry(table).or_default();
            *most = most.zip(counts, u64::max);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn transaction(number: u32, table: u8, deleted: u64) -> TransactionSummary {
        let counts = RowCounts {
            deleted,
            ..RowCounts::default()
        };
        TransactionSummary {
            number: Some(number),
            tables: [(format!("t{table}"), counts)].into(),
            ..TransactionSummary::default()
        }
    }

    proptest! {
        #[test]
        fn every_transaction_is_named_or_within_the_bounds(
            parts in prop::collection::vec(prop::collection::vec((0..3_u8, 1..50_u64), 0..60), 1..4)
        ) {
            let mut merged = Summary::default();
            let mut all = Vec::new();
            for part in parts {
                let mut summary = Summary::default();
                for (table, rows) in part {
                    all.push(transaction(u32::try_from(all.len()).expect("few"), table, rows));
                    summary.add(all[all.len() - 1].clone());
                }
                merged.merge(summary);
            }
            prop_assert_eq!(merged.largest.len(), all.len().min(MAX_NAMED));
            all.retain(|transaction| !merged.largest.contains(transaction));
            prop_assert_eq!(merged.others.is_none(), all.is_empty());
            let Some(others) = merged.others else { return Ok(()) };
            prop_assert_eq!(others.total.deleted, all.iter().map(|other| other.total().deleted).sum::<u64>());
            prop_assert!(merged.largest.iter().all(|transaction| transaction.total().weight() >= others.max_weight));
            for other in all {
                prop_assert!(other.total().weight() <= others.max_weight);
                for (table, counts) in &other.tables {
                    prop_assert!(counts.deleted <= others.maxima[table].deleted);
                }
                prop_assert!((Some(others.numbers.0)..=Some(others.numbers.1)).contains(&other.number));
            }
        }
    }
}
