//! Chooses the tables that a layer compares with the server.
//!
//! Each layer may read some bytes, and leaves what it does not use to the next one. The table that
//! was found equal longest ago has the next turn, and the others wait until its size is saved up.

use holdfast_postgres_server::layout::Oid;
use holdfast_types::{LayerEnd, Millis};

/// The bytes that every layer may read. A database up to this size is compared whole each time, unless it has very many
/// tables.
pub(crate) const BYTES_PER_LAYER: u64 = 32 << 20;

/// Opening a table costs the server about as much as reading this many bytes, so no table counts for less.
const MIN_TABLE_BYTES: u64 = 64 << 10;

/// The time in which the allowance grows by the size of all tables. With a layer a day, each table has
/// its turn within a week.
const CYCLE: Millis = Millis(6 * 24 * 3600 * 1000);

/// The bytes by which the allowance grows in a millisecond at most.
const MAX_RATE: u64 = 4 << 10;

/// A table that can be compared.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ComparableTable {
    pub(crate) oid: Oid,
    pub(crate) bytes: u64,
    pub(crate) equal: Option<LayerEnd>,
    /// Whether it is compared outside its turn, and outside the allowance.
    pub(crate) is_urgent: bool,
}

/// The tables to compare, and the allowance that is left.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Turn {
    pub(crate) tables: Vec<Oid>,
    pub(crate) allowance: u64,
}

/// Chooses among `candidates`, `elapsed` after a layer that left the allowance `saved`.
pub(crate) fn choose_turn(
    mut candidates: Vec<ComparableTable>,
    saved: u64,
    elapsed: Millis,
) -> Turn {
    for table in &mut candidates {
        table.bytes = table.bytes.max(MIN_TABLE_BYTES);
    }
    let total: u64 = candidates.iter().map(|table| table.bytes).sum();
    let rate = total.div_ceil(CYCLE.0).min(MAX_RATE);
    let earned = BYTES_PER_LAYER.saturating_add(rate.saturating_mul(elapsed.0));
    let mut allowance = saved.saturating_add(earned).min(total);
    candidates.sort_by_key(|table| (!table.is_urgent, table.equal, table.bytes));
    let mut tables = Vec::new();
    for candidate in candidates {
        if !candidate.is_urgent {
            let Some(left) = allowance.checked_sub(candidate.bytes) else {
                break;
            };
            allowance = left;
        }
        tables.push(candidate.oid);
    }
    Turn { tables, allowance }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::Timestamp;

    fn list_tables(sizes: &[u64]) -> Vec<ComparableTable> {
        let tables = sizes.iter().zip(0..).map(|(bytes, oid)| ComparableTable {
            oid: Oid(oid),
            bytes: *bytes,
            equal: None,
            is_urgent: false,
        });
        tables.collect()
    }

    #[test]
    fn a_small_database_is_compared_whole_and_a_touched_table_at_once() {
        let small = choose_turn(list_tables(&[0, 20 << 20, 11 << 20]), 0, Millis(1));
        assert_eq!(small.tables.len(), 3);
        let many = choose_turn(list_tables(&[0; 5000]), 0, Millis(1));
        assert_eq!(many.tables.len(), 512);
        let mut tables = list_tables(&[1 << 40, 1 << 30]);
        tables[0].is_urgent = true;
        assert_eq!(choose_turn(tables, 0, Millis(1)).tables, [Oid(0)]);
    }

    #[test]
    fn each_table_of_100_gb_has_its_turn_within_a_week() {
        const GB: u64 = 1_000_000_000;
        for (sizes, hours) in [
            (vec![100 * GB], 1),
            (vec![GB; 100], 24),
            (vec![90 * GB, 9 * GB, GB, 8192], 1),
        ] {
            let mut tables = list_tables(&sizes);
            let mut saved = 0;
            let mut read = 0;
            for hour in (hours..=28 * 24).step_by(hours.try_into().expect("few")) {
                let turn = choose_turn(tables.clone(), saved, Millis(hours * 3_600_000));
                saved = turn.allowance;
                for table in &mut tables {
                    assert!(
                        hour - table.equal.map_or(0, |end| end.position) <= 7 * 24,
                        "{sizes:?}"
                    );
                    if turn.tables.contains(&table.oid) {
                        read += table.bytes;
                        table.equal = Some(LayerEnd {
                            position: hour,
                            time: Timestamp::default(),
                        });
                    }
                }
            }
            assert!(read <= 5 * 100 * GB, "{sizes:?}: {read}");
        }
    }
}
