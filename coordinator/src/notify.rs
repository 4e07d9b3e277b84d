//! Notifications. The leader compares the cluster's health with the open notifications in the
//! ledger, and records the difference. The ledger queues a message for each channel, and the leader
//! delivers it. A message leaves its queue only after the receiver has accepted it.

pub(crate) mod channels;
mod delivery;
mod disk_alarm;
mod heartbeat;
mod watch;

use holdfast_ledger::MAX_NOTIFICATION_TEXT;
use holdfast_types::printable;

pub(crate) use channels::{channel_state, list, put, remove, test};
pub(crate) use delivery::start as start_delivery;
pub(crate) use disk_alarm::start as start_disk_alarm;
pub(crate) use watch::start as start_watch;

/// Returns a text as one line that the ledger accepts.
fn shortened(text: &str) -> String {
    const ELLIPSIS: char = '…';
    let mut text = printable(text);
    if text.len() > MAX_NOTIFICATION_TEXT {
        text.truncate(text.floor_char_boundary(MAX_NOTIFICATION_TEXT - ELLIPSIS.len_utf8()));
        text.push(ELLIPSIS);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_cut_between_characters() {
        assert_eq!(shortened("a\nb"), r"a\nb");
        let cut = shortened(&"ü".repeat(MAX_NOTIFICATION_TEXT));
        assert!(cut.len() <= MAX_NOTIFICATION_TEXT && cut.ends_with("ü…"));
    }
}
