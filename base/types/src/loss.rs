//! What counts as a sudden loss of a source's data, and the alarm that a collection records.

use crate::Timestamp;

/// Returns whether a database has lost so many rows that somebody should confirm it. That is more than half,
/// or nine tenths in a small database, whose size varies more.
#[must_use]
pub fn has_lost_most_rows(before: u64, after: u64) -> bool {
    let lost = before.saturating_sub(after);
    lost >= 1000 && lost > after || lost >= 100 && lost / 9 >= after
}

/// A change of a source that nobody has confirmed yet. It is stored as a pin on the chain that has the last
/// state before it, so that every release keeps that chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LossAlarm {
    /// The tags of the affected databases. Empty if a whole server is affected.
    pub databases: Vec<String>,
    /// Whether they were replaced by others with nearly all of their rows, as after a restore.
    pub keeps_rows: bool,
    /// The end of the first backup that shows the loss.
    pub noticed_at: Timestamp,
    /// Names the state before and the state after, in one line.
    pub text: String,
    /// The reason for which the chain was pinned before.
    pub earlier_pin: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_database_must_lose_nearly_all_rows() {
        assert!(has_lost_most_rows(100, 0) && has_lost_most_rows(10_000, 4_999));
        assert!(!has_lost_most_rows(99, 0) && !has_lost_most_rows(500, 100));
        assert!(!has_lost_most_rows(10_000, 5_000) && !has_lost_most_rows(0, 10_000));
    }

    #[test]
    fn an_alarm_keeps_the_pin_that_was_there() {
        let alarm = LossAlarm {
            databases: vec!["ab12".to_owned()],
            keeps_rows: true,
            noticed_at: Timestamp::from_micros(1_790_000_000_000_001),
            text: "database shop [old]: is empty".to_owned(),
            earlier_pin: Some("audit 2026".to_owned()),
        };
        let pin = "unconfirmed loss [ab12 rows-kept] at 2026-09-21T14:13:20.000001Z: database shop [old]: is empty | also pinned: audit 2026";
        assert_eq!(alarm.to_pin(), pin);
        assert_eq!(LossAlarm::of_pin(pin), Some(alarm));
        assert_eq!(LossAlarm::of_pin("audit 2026"), None);
    }
}
