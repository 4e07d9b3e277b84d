//! Formats a standby's lag and delay.

use holdfast_client::v1;
use holdfast_types::Millis;

use crate::ui;

pub(super) fn show_seconds(seconds: f64) -> String {
    ui::duration(Millis((seconds * 1000.0) as u64))
}

/// Returns the age of a standby's rows beyond its delay, if that is known.
pub(crate) fn describe_lag(standby: &v1::Standby) -> Option<String> {
    (standby.lag_seconds >= 0.0).then(|| show_seconds(standby.lag_seconds))
}
