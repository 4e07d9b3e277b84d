//! Lets tests shorten the long pauses of the leader's loops, all with one switch.

use holdfast_types::fail_point;
use std::time::Duration;

const TEST_PAUSE: Duration = Duration::from_secs(1);

/// Returns the pause to make between two rounds or attempts. A release always makes the usual one.
pub(crate) fn choose_pause(usual: Duration) -> Duration {
    if fail_point::is_active("short-pauses") {
        usual.min(TEST_PAUSE)
    } else {
        usual
    }
}
