//! Tells a conversion of a column from the application's writes, by what became of the values in a sample of rows.
//!
//! The application gives a few rows new values that do not follow from the old ones, or many rows the same value. A
//! conversion follows a rule, whether it runs as one statement, in batches or row by row.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Fewer changed values show no rule.
pub(crate) const MIN_ROWS: usize = 10;

/// The number of different values that count as varied.
const MIN_VARIETY: usize = 3;

/// The factors that counters and balances show after ordinary writes.
const SMALL_CHANGE: Range<f64> = 0.85..1.15;

/// A stored or live value. `None` is `NULL`.
pub(crate) type Value<'a> = Option<&'a [u8]>;

/// A sampled row whose value differs from the stored one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ChangedValue<'a> {
    pub(crate) old: Value<'a>,
    pub(crate) new: Value<'a>,
    /// `new / old`, if both are numbers.
    pub(crate) factor: Option<f64>,
    /// The transaction that last wrote the row.
    pub(crate) writer: u32,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ColumnKind {
    /// Texts and documents, which an application seldom changes in most rows.
    Text,
    /// Timestamps, which an application replaces all the time.
    Time,
    #[default]
    Other,
}

/// One column in the sampled rows.
#[derive(Debug, Default)]
pub(crate) struct ColumnSample<'a> {
    pub(crate) changed: Vec<ChangedValue<'a>>,
    /// The live values of all sampled rows.
    pub(crate) live: Vec<Value<'a>>,
    pub(crate) kind: ColumnKind,
}

/// The rule that the changed values follow.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Conversion<'a> {
    /// Numbers were multiplied by the same factor.
    Scaled,
    /// One transaction has computed a value for each of many rows, or most texts have changed.
    Computed,
    /// Each of these values mostly became one other, and no row has it any more. That only concerns the rows of an undo that have one of them.
    Replaced(BTreeSet<Value<'a>>),
}

impl<'a> ColumnSample<'a> {
    pub(crate) fn find_conversion(&self) -> Option<Conversion<'a>> {
        // Rounding keeps the first digits of a factor.
        let by_factor = self.list_groups(|change| {
            let factor = change.factor?;
            (factor.is_normal() && !SMALL_CHANGE.contains(&factor)).then(|| format!("{factor:.2e}"))
        });
        if by_factor.iter().any(|group| is_varied(group)) {
            return Some(Conversion::Scaled);
        }
        let by_writer = self.list_groups(|change| Some(change.writer));
        let most = MIN_ROWS.max(self.live.len().div_ceil(2));
        let has_new_texts =
            self.kind == ColumnKind::Text && self.changed.len() >= most && is_varied(&self.changed);
        if has_new_texts || by_writer.iter().any(|group| is_varied(group)) {
            return Some(Conversion::Computed);
        }
        if self.kind == ColumnKind::Time {
            return None;
        }
        let by_values = self.list_groups(|change| Some((change.old, change.new)));
        let mut gone = BTreeSet::new();
        for group in by_values {
            let old = group[0].old;
            let others = self
                .changed
                .iter()
                .filter(|change| change.old == old)
                .count()
                - group.len();
            if others < group.len() && !self.live.contains(&old) {
                gone.insert(old);
            }
        }
        (!gone.is_empty()).then_some(Conversion::Replaced(gone))
    }

    /// Groups the changed values by a key, and lists the groups that are large enough.
    fn list_groups<K: Ord>(
        &self,
        find_key: impl Fn(&ChangedValue<'a>) -> Option<K>,
    ) -> Vec<Vec<ChangedValue<'a>>> {
        let mut groups: BTreeMap<K, Vec<_>> = BTreeMap::new();
        for change in &self.changed {
            if let Some(key) = find_key(change) {
                groups.entry(key).or_default().push(*change);
            }
        }
        let groups = groups.into_values();
        groups.filter(|group| group.len() >= MIN_ROWS).collect()
    }
}

/// Whether both the old and the new values differ among themselves.
fn is_varied(changes: &[ChangedValue<'_>]) -> bool {
    let old: BTreeSet<_> = changes.iter().map(|change| change.old).collect();
    let new: BTreeSet<_> = changes.iter().map(|change| change.new).collect();
    old.len().min(new.len()) >= MIN_VARIETY
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges 100 rows, given each row's old value, new value and writer.
    fn judge(is_text: bool, describe: impl Fn(u32) -> (u32, u32, u32)) -> String {
        let rows: Vec<_> = (1..=100).map(describe).collect();
        let bytes: Vec<_> = rows
            .iter()
            .map(|(old, new, _)| [old.to_be_bytes(), new.to_be_bytes()])
            .collect();
        let mut sample = ColumnSample {
            kind: if is_text {
                ColumnKind::Text
            } else {
                ColumnKind::Other
            },
            ..ColumnSample::default()
        };
        for (&(old, new, writer), [old_bytes, new_bytes]) in rows.iter().zip(&bytes) {
            sample.live.push(Some(new_bytes));
            if old != new {
                sample.changed.push(ChangedValue {
                    old: Some(old_bytes),
                    new: Some(new_bytes),
                    factor: (!is_text).then(|| f64::from(new) / f64::from(old)),
                    writer,
                });
            }
        }
        format!("{:?}", sample.find_conversion())
    }

    #[test]
    fn a_conversion_shows_however_it_was_run() {
        let some_row_by_row = judge(false, |n| (n, if n <= 20 { n * 100 } else { n }, n));
        assert_eq!(some_row_by_row, "Some(Scaled)");
        let in_batches = judge(false, |n| (n, n + 7, n / 20));
        assert_eq!(in_batches, "Some(Computed)");
        let texts_row_by_row = judge(true, |n| (n, n + 1000, n));
        assert_eq!(texts_row_by_row, "Some(Computed)");
        let renamed_state = judge(true, |n| (n % 4, if n % 4 == 1 { 9 } else { n % 4 }, n));
        assert_eq!(renamed_state, "Some(Replaced({Some([0, 0, 0, 1])}))");
    }

    #[test]
    fn the_writes_of_an_application_are_no_conversion() {
        let counters = judge(false, |n| (n, n + 1, n));
        let counters_from_zero = judge(false, |n| (0, 1 + n % 5, n));
        let balances = judge(false, |n| (10_000 + n, 10_000 + 3 * n, n));
        let some_marked_as_read = judge(false, |n| (0, u32::from(n <= 80), 1));
        let touched_at_once = judge(false, |n| (n, 5000, 1));
        let some_titles = judge(true, |n| (n, if n <= 30 { n + 1000 } else { n }, n));
        for verdict in [
            counters,
            counters_from_zero,
            balances,
            some_marked_as_read,
            touched_at_once,
            some_titles,
        ] {
            assert_eq!(verdict, "None");
        }
    }
}
