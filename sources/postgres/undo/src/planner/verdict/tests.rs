use holdfast_types::Timestamp;
use holdfast_types::changes::{RowCounts, SchemaChange};
use std::collections::BTreeMap;

use super::*;
use crate::planner::evidence::{ChangedColumn, FilledTable, Rewrite};
use crate::planner::timeline::Timeline;

const UNCONVERTED: &str = "unconverted:public.orders";
const NONE: [&str; 0] = [];

/// A word is a transaction, numbered from 1. `d` is DDL, `o` and `u` update a row of `orders` and `users`, `U` many, and `+` and `-`
/// change the ORM's record.
fn parse_steps(steps: &str) -> Vec<TransactionSummary> {
    let parse = |(word, number): (&str, u32)| {
        let mut step = TransactionSummary {
            commit: Some(u64::from(number) * 10),
            number: Some(number),
            time: Timestamp::default(),
            ..TransactionSummary::default()
        };
        for letter in word.chars() {
            let mut counts = RowCounts::default();
            let (table, count) = match letter {
                'o' => ("public.orders", &mut counts.updated),
                'u' | 'U' => ("public.users", &mut counts.updated),
                '+' => ("public.schema_migrations", &mut counts.inserted),
                '-' => ("public.schema_migrations", &mut counts.deleted),
                _ => {
                    let index = "public.an_index".to_owned();
                    step.schema.insert(index, SchemaChange::Created);
                    continue;
                }
            };
            *count = if letter == 'U' { 1000 } else { 1 };
            step.tables.insert(table.to_owned(), counts);
        }
        step
    };
    steps.split_whitespace().zip(1..).map(parse).collect()
}

/// Returns the names of the shortfalls, after 50 orders were deleted and 1,000 were left.
fn judge(steps: &str, change: impl FnOnce(&mut OldRows, &mut Option<Rewrite>)) -> Vec<String> {
    let steps = parse_steps(steps);
    let mut old = OldRows {
        deleted: 50,
        live_rows: 1000,
        ..OldRows::default()
    };
    let mut rewrite = None;
    change(&mut old, &mut rewrite);
    let evidence = Evidence {
        timeline: Timeline::new("public.orders".to_owned(), &steps),
        is_logged: true,
        old_rows: Some(old),
        rewrite,
        replacement: None,
        moves: Vec::new(),
    };
    let verdict = evidence.judge();
    let shortfalls = verdict.always.into_iter();
    let shortfalls = shortfalls.chain(verdict.if_written.shortfalls);
    shortfalls.flat_map(|shortfall| shortfall.names).collect()
}

fn update(commit: u64, rows: u64, is_undo: bool) -> LaterUpdate {
    LaterUpdate {
        commit,
        number: None,
        rows,
        is_undo,
    }
}

#[test]
fn a_recorded_migration_counts_if_it_may_have_concerned_the_rows() {
    for (steps, expected) in [
        ("", &NONE[..]),
        ("d+", &NONE),
        ("d+ o+", &["migration:2"]),
        ("+", &["migration:1"]),
        ("u+", &NONE),
        ("U+", &["migration:1"]),
        ("o+ o-", &NONE),
    ] {
        assert_eq!(judge(steps, |_, _| ()), expected, "{steps}");
    }
    let linked = BTreeMap::from([("public.users".to_owned(), true)]);
    assert_eq!(judge("u+", |old, _| old.links = linked), ["migration:1"]);
    assert_eq!(judge("u+", |old, _| old.live_rows = 3), ["migration:1"]);
}

#[test]
fn a_new_column_counts_if_it_was_filled_in_bulk_or_too_few_rows_tell() {
    let with = |filled, seen, updates: &[LaterUpdate]| {
        judge("", |old, _| {
            old.updates = updates.to_vec();
            old.new_columns = vec![NewColumn {
                filled,
                seen,
                ..NewColumn::default()
            }];
        })
    };
    assert_eq!(with(0, 1000, &[update(7, 500, false)]), NONE);
    assert_eq!(with(20, 1000, &[]), NONE);
    assert_eq!(with(20, 1000, &[update(7, 20, false)]), [UNCONVERTED]);
    assert_eq!(with(100, 1000, &[]), [UNCONVERTED]);
    assert_eq!(with(0, 49, &[]), [UNCONVERTED]);
}

#[test]
fn a_few_filled_rows_count_if_a_migration_ran_around_their_update() {
    for (commit, expected) in [(15, &[UNCONVERTED][..]), (5, &NONE)] {
        let found = judge("d +", |old, _| {
            old.updates = vec![update(commit, 4, false)];
            old.new_columns = vec![NewColumn {
                filled: 4,
                seen: 1000,
                ..NewColumn::default()
            }];
        });
        assert_eq!(found, expected);
    }
}

#[test]
fn a_new_table_counts_if_it_is_linked_or_has_the_size_of_a_copy() {
    let with = |link: Option<bool>, rows| {
        judge("", |old, _| {
            let name = "public.addresses".to_owned();
            old.links.extend(link.map(|link| (name.clone(), link)));
            let touch = Touch::Created;
            old.filled_tables = vec![FilledTable { name, touch, rows }];
        })
    };
    assert_eq!(with(Some(true), 1), [UNCONVERTED]);
    assert_eq!(with(Some(true), 0), NONE);
    assert_eq!(with(Some(false), 1000), NONE);
    assert_eq!(with(None, 1000), [UNCONVERTED]);
    assert_eq!(with(None, 30), NONE);
}

#[test]
fn a_doubtful_column_counts_only_after_a_deploy() {
    let with = |steps, conversion, is_row_stamp| {
        judge(steps, |old, _| {
            let columns = vec![ChangedColumn {
                name: "amount".to_owned(),
                is_row_stamp,
                conversion,
            }];
            old.sample = Sample::Taken { rows: 500, columns };
        })
    };
    assert_eq!(with("", Conversion::Scaled, false), [UNCONVERTED]);
    assert_eq!(with("", Conversion::Doubtful, false), NONE);
    assert_eq!(with("d +", Conversion::Doubtful, false), [UNCONVERTED]);
    assert_eq!(with("d +", Conversion::Doubtful, true), NONE);
}

#[test]
fn without_a_sample_an_update_of_most_rows_counts_unless_it_was_undone() {
    let with = |rows, updates: &[LaterUpdate]| {
        judge("", |old, _| {
            old.updates = updates.to_vec();
            let columns = Vec::new();
            old.sample = Sample::Taken { rows, columns };
        })
    };
    let most = update(7, 500, false);
    assert_eq!(with(0, &[most]), [UNCONVERTED]);
    assert_eq!(with(0, &[update(7, 499, false)]), NONE);
    assert_eq!(with(0, &[most, update(8, 500, true)]), NONE);
    assert_eq!(with(100, &[most]), NONE);
}

#[test]
fn a_rewrite_counts_unless_the_values_stayed_or_a_key_was_widened() {
    let with = |values, has_only_keys| {
        judge("", |_, rewrite| {
            *rewrite = Some(Rewrite {
                columns: vec!["id".to_owned()],
                values,
                is_stored: true,
                has_only_keys,
            });
        })
    };
    assert_eq!(with(RewrittenValues::Unchanged, false), NONE);
    assert_eq!(with(RewrittenValues::Unknown, true), NONE);
    assert_eq!(with(RewrittenValues::Unknown, false), [UNCONVERTED]);
    let changed = RewrittenValues::Changed(vec!["id".to_owned()]);
    assert_eq!(with(changed, true), [UNCONVERTED]);
}

#[test]
fn a_write_between_two_whole_migrations_is_the_applications() {
    for (steps, expected) in [("d+ du+", false), ("d+ +", true), ("d +", true)] {
        let steps = parse_steps(steps);
        let timeline = Timeline::new("public.orders".to_owned(), &steps);
        assert_eq!(timeline.may_have_made(15), expected, "{steps:?}");
        assert!(timeline.may_have_made(20) && !timeline.may_have_made(25));
    }
}
