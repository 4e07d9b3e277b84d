//! Splits the long checks into parts of equal length. The parts of one commit are the same everywhere.

use std::cmp::Reverse;
use std::str::FromStr;

use super::LongCheck;

/// More parts than this would mostly be empty.
const MAX_PARTS: usize = 1000;

/// One of several parts, such as `2/8`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Part {
    /// It counts from 1.
    number: usize,
    count: usize,
}

impl FromStr for Part {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (number, count) = text.split_once('/')?;
            Some(Self {
                number: number.parse().ok()?,
                count: count.parse().ok()?,
            })
        };
        match parse() {
            Some(part) if (1..=part.count).contains(&part.number) && part.count <= MAX_PARTS => {
                Ok(part)
            }
            _ => Err(format!(
                "write 2/8 for the second of eight parts; there are at most {MAX_PARTS}"
            )),
        }
    }
}

impl Part {
    /// Deals the checks, the longest first, each to the part that is shortest so far.
    pub(super) fn take_share(self, mut checks: Vec<LongCheck<'_>>) -> Vec<LongCheck<'_>> {
        checks.sort_by_key(|check| Reverse(check.estimate_seconds()));
        let mut lengths = vec![0; self.count];
        checks.retain(|check| {
            let shortest = (0..self.count)
                .min_by_key(|part| lengths[*part])
                .unwrap_or(0);
            lengths[shortest] += check.estimate_seconds();
            shortest + 1 == self.number
        });
        checks
    }
}

#[cfg(test)]
mod tests {
    use super::super::{describe, list_checks};
    use super::*;
    use crate::tree::Tree;

    /// The number of parts that `.github/workflows/nightly.yml` runs.
    const NIGHTLY_PARTS: usize = 10;

    #[test]
    fn a_part_is_one_of_its_count() {
        assert_eq!(
            "2/8".parse(),
            Ok(Part {
                number: 2,
                count: 8
            })
        );
        for wrong in ["0/8", "9/8", "2", "2/", "1/0", "a/b", "1/1001"] {
            assert!(wrong.parse::<Part>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_nightly_parts_have_each_check_once_and_take_half_an_hour_at_most() {
        let tree = Tree::read().expect("the tree");
        let all = list_checks(&tree);
        let mut dealt = Vec::new();
        for number in 1..=NIGHTLY_PARTS {
            let count = NIGHTLY_PARTS;
            let share = Part { number, count }.take_share(all.clone());
            let seconds: u32 = share.iter().map(|check| check.estimate_seconds()).sum();
            assert!(seconds <= 30 * 60, "{seconds} s: add a part");
            dealt.extend(share);
        }
        let list_sorted = |checks| {
            let mut lines: Vec<_> = describe(checks).lines().map(str::to_owned).collect();
            lines.sort();
            lines
        };
        assert_eq!(list_sorted(&dealt), list_sorted(&all));
    }
}
