//! The mark that turns a restore into a restore test.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A random number that identifies the scratch databases of one restore test. It is at least a
/// billion, and fits a signed 32-bit integer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ScratchMark(u32);

impl ScratchMark {
    /// The smallest mark, and the number of marks that can be drawn.
    const BASE: u32 = 1_000_000_000;

    /// Derives a mark from random bits.
    #[must_use]
    pub fn new(random: u64) -> Self {
        Self(Self::BASE + u32::try_from(random % u64::from(Self::BASE)).unwrap_or_default())
    }

    /// Returns the mark of the job's member with this index. Two members may be the same server.
    #[must_use]
    pub fn of_member(self, member: u32) -> Self {
        Self::new(u64::from(self.0) + u64::from(member))
    }
}

impl fmt::Display for ScratchMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_get_different_marks_that_fit_an_integer() {
        for random in [0, 999_999_999, u64::MAX] {
            let mark = ScratchMark::new(random);
            assert_eq!(mark.of_member(0), mark);
            assert_ne!(mark.of_member(1), mark);
            for mark in [mark, mark.of_member(1)] {
                let number: i32 = mark.to_string().parse().expect("an integer");
                assert!(number >= 1_000_000_000);
            }
        }
    }
}
