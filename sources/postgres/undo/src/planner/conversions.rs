//! Tells a conversion of a column from the application's writes, by what became of the values in a sample of rows.
//!
//! A conversion by statements follows a rule that the application's writes do not. One that goes row by row may look
//! just like those writes. So after a deploy, any column that has changed in many rows is in doubt.

use std::collections::{BTreeMap, BTreeSet};

use super::thresholds::{CONVERTED_SHARE, MIN_VALUES, MIN_VARIETY, SMALL_CHANGE, count_many};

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

/// One column in the sampled rows.
#[derive(Debug, Default)]
pub(crate) struct ColumnSample<'a> {
    pub(crate) changed: Vec<ChangedValue<'a>>,
    /// The live values of all sampled rows.
    pub(crate) live: Vec<Value<'a>>,
}

/// What has become of a column's values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Conversion {
    /// Numbers have changed by the same factor.
    Scaled,
    /// Statements have computed a value for each of many rows.
    Computed,
    /// Statements have replaced some values in nearly all rows, and the undo writes such a value.
    Replaced,
    /// Many values have changed, in a way that the application may have caused too.
    Doubtful,
}

impl<'a> ColumnSample<'a> {
    /// `writes_any` says whether the undo writes one of some values.
    pub(crate) fn find_conversion<E>(
        &self,
        writes_any: impl FnOnce(BTreeSet<Value<'a>>) -> Result<bool, E>,
    ) -> Result<Option<Conversion>, E> {
        let rows = self.live.len() as u64;
        // Rounding keeps the first digits of a factor.
        let by_factor = self.list_groups(|change| {
            let factor = change.factor?;
            (factor.is_normal() && !SMALL_CHANGE.contains(&factor)).then(|| format!("{factor:.2e}"))
        });
        if by_factor.iter().any(|group| is_varied(group)) {
            return Ok(Some(Conversion::Scaled));
        }
        let by_writer = self.list_groups(|change| Some(change.writer));
        let computed = by_writer.iter().filter(|group| is_varied(group));
        if computed.map(Vec::len).sum::<usize>() as u64 * CONVERTED_SHARE > rows {
            return Ok(Some(Conversion::Computed));
        }
        let mut replaced: BTreeMap<Value<'a>, u64> = BTreeMap::new();
        for change in by_writer.iter().flatten() {
            *replaced.entry(change.old).or_default() += 1;
        }
        // Code from before a deploy may write the old value for a while.
        replaced.retain(|old, count| {
            let left = self.live.iter().filter(|value| *value == old).count() as u64;
            *count >= MIN_VALUES && left * CONVERTED_SHARE <= *count
        });
        Ok(if replaced.is_empty() {
            (self.changed.len() as u64 >= count_many(rows)).then_some(Conversion::Doubtful)
        } else if writes_any(replaced.into_keys().collect())? {
            Some(Conversion::Replaced)
        } else {
            Some(Conversion::Doubtful)
        })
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
        groups
            .filter(|group| group.len() as u64 >= MIN_VALUES)
            .collect()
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
    use std::convert::Infallible;

    /// Judges 100 rows, given each row's old value, new value and writer. The undo writes the value 1.
    fn judge(describe: impl Fn(u32) -> (u32, u32, u32)) -> String {
        let rows: Vec<_> = (1..=100).map(describe).collect();
        let bytes: Vec<_> = rows
            .iter()
            .map(|(old, new, _)| [old.to_be_bytes(), new.to_be_bytes()])
            .collect();
        let mut sample = ColumnSample::default();
        for (&(old, new, writer), [old_bytes, new_bytes]) in rows.iter().zip(&bytes) {
            sample.live.push(Some(new_bytes));
            if old != new {
                sample.changed.push(ChangedValue {
                    old: Some(old_bytes),
                    new: Some(new_bytes),
                    factor: Some(f64::from(new) / f64::from(old)),
                    writer,
                });
            }
        }
        let one = 1_u32.to_be_bytes();
        let Ok(conversion) = sample
            .find_conversion(|gone| Ok::<_, Infallible>(gone.contains(&Some(one.as_slice()))));
        format!("{conversion:?}")
    }

    #[test]
    fn a_conversion_shows_by_its_rule() {
        let some_row_by_row = judge(|n| (n, if n <= 20 { n * 100 } else { n }, n));
        assert_eq!(some_row_by_row, "Some(Scaled)");
        let in_batches = judge(|n| (1000 + n, 1007 + n, n / 20));
        assert_eq!(in_batches, "Some(Computed)");
        let with_straggler = judge(|n| (n % 4, if n % 4 == 1 && n > 1 { 9 } else { n % 4 }, 1));
        assert_eq!(with_straggler, "Some(Replaced)");
    }

    #[test]
    fn the_writes_of_an_application_are_at_most_in_doubt() {
        let counters = judge(|n| (n, n + 1, n));
        let finished_jobs = judge(|n| (0, 1, n));
        let balances = judge(|n| (10_000 + n, 10_000 + 3 * n, n));
        let some_marked_as_read = judge(|n| (0, u32::from(n <= 80), 1));
        let touched_at_once = judge(|n| (n, 5000, 1));
        let restocked = judge(|n| (1000 + n, 1000 + n + u32::from(n <= 10) * 5, 1));
        let another_value_replaced = judge(|n| (n % 4, if n % 4 == 2 { 9 } else { n % 4 }, 1));
        for verdict in [
            another_value_replaced,
            counters,
            finished_jobs,
            balances,
            some_marked_as_read,
            touched_at_once,
            restocked,
        ] {
            assert_eq!(verdict, "Some(Doubtful)");
        }
        assert_eq!(judge(|n| (n, if n <= 9 { 0 } else { n }, n)), "None");
    }
}
