//! Decides whether a failed attempt is repeated under a newer snapshot.

use holdfast_types::{ErrorCode, Fault};

use super::final_snapshot::misses_object;

/// The number of final snapshots to try before backing off, because the application keeps
/// truncating or dropping tables.
const ATTEMPTS: u32 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AfterFailure {
    Retry,
    /// Settling ends with the attempt's error, under this code.
    Fail(ErrorCode),
}

/// The failures of one database so far.
#[derive(Debug, Default)]
pub(super) struct RetryPolicy {
    failures: u32,
    /// The message of the previous failure, if that failure was about a missing object.
    missed_object: Option<String>,
}

impl RetryPolicy {
    /// Counts a failure, and decides what follows. The caller must have ruled out a lost hold.
    pub(super) fn count_failure(&mut self, fault: &Fault, looks_like_damage: bool) -> AfterFailure {
        self.failures += 1;
        // A dropped object is not in any later snapshot. If the same object is missing again, the
        // catalogs are damaged and retrying cannot help.
        let missed_object = misses_object(fault).then(|| fault.message.clone());
        if missed_object.is_some() && missed_object == self.missed_object {
            return AfterFailure::Fail(ErrorCode::FailedPrecondition);
        }
        self.missed_object = missed_object;
        // The hold was verified, so only this snapshot's data is gone.
        let is_gone = matches!(fault.code, ErrorCode::HistoryGone | ErrorCode::NotFound);
        // The server's functions use the current catalogs, so an object that was dropped after the
        // snapshot looks like damage.
        if (is_gone || looks_like_damage) && self.failures < ATTEMPTS {
            AfterFailure::Retry
        } else if is_gone {
            AfterFailure::Fail(ErrorCode::Unavailable)
        } else {
            AfterFailure::Fail(fault.code)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use AfterFailure::{Fail, Retry};
    use ErrorCode::{Corrupted, FailedPrecondition, HistoryGone, NotFound, Unavailable};

    #[test]
    fn a_lost_snapshot_ends_in_a_backoff_and_lasting_damage_keeps_its_code() {
        for (code, looks_like_damage, retries, last_code) in [
            (HistoryGone, false, 3, Unavailable),
            (NotFound, false, 3, Unavailable),
            (Corrupted, true, 3, Corrupted),
            (Corrupted, false, 0, Corrupted),
            (Unavailable, false, 0, Unavailable),
        ] {
            let mut policy = RetryPolicy::default();
            let mut fail = || policy.count_failure(&Fault::new(code, "failed"), looks_like_damage);
            for _ in 0..retries {
                assert_eq!(fail(), Retry, "{code:?}");
            }
            assert_eq!(fail(), Fail(last_code), "{code:?}");
        }
    }

    #[test]
    fn an_object_that_is_missing_twice_in_a_row_is_damage() {
        let mut policy = RetryPolicy::default();
        for (index, expected) in [(1, Retry), (2, Retry), (2, Fail(FailedPrecondition))] {
            let message = format!("cache lookup failed for index {index}");
            let fault = Fault::new(HistoryGone, message);
            assert_eq!(policy.count_failure(&fault, false), expected);
        }
    }
}
