//! Times on the command line. A time without an offset is in this machine's time zone.

use holdfast_client::Zone;
use holdfast_env::{Clock, SystemClock};
use holdfast_types::changes::TransactionSide;
use holdfast_types::{Age, AsOf, Fault, Millis, PointName, Timestamp};
use std::fmt;

fn now() -> Timestamp {
    SystemClock::new().now()
}

/// Parses an as-of time in this machine's zone.
pub(super) fn as_of(text: &str) -> Result<AsOf, Fault> {
    Zone::of_machine().as_of(text, now())
}

/// The argument of `restore --as-of`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RestoreTime {
    At(AsOf),
    Point(PointName),
    Side(TransactionSide),
}

impl fmt::Display for RestoreTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At(as_of) => as_of.fmt(f),
            Self::Point(name) => name.fmt(f),
            Self::Side(side) => side.fmt(f),
        }
    }
}

/// Parses a side of a transaction, an as-of time, or else the name of a point.
pub(super) fn restore_time(text: &str) -> Result<RestoreTime, Fault> {
    if let Some(side) = TransactionSide::read(text) {
        return Ok(RestoreTime::Side(side));
    }
    let point = |fault| text.parse().map(RestoreTime::Point).map_err(|_| fault);
    as_of(text).map(RestoreTime::At).or_else(point)
}

/// Parses the cutoff for expiry: an age or a time.
pub(super) fn older_than(text: &str) -> Result<String, Fault> {
    Zone::of_machine().older_than(text, now())
}

/// Parses an age.
pub(super) fn age(text: &str) -> Result<Millis, Fault> {
    let age = Age::read(text)?;
    age.map(|Age(age)| age)
        .ok_or_else(|| Fault::invalid("an age is a number with w, d, h or min, such as 36h"))
}

/// Reads an age or a time, and returns the time in RFC 3339.
pub(super) fn since(text: &str) -> Result<String, Fault> {
    instant(text).map(|time| time.to_string())
}

/// Reads an age or a time.
pub(super) fn instant(text: &str) -> Result<Timestamp, Fault> {
    let time = match Age::read(text.strip_prefix('-').unwrap_or(text))? {
        Some(Age(age)) => Some(now().minus(age)),
        None => Zone::of_machine().read(text, now())?,
    };
    let message = "write an age such as 36h, or a time such as 2026-11-24 08:00";
    time.ok_or_else(|| Fault::invalid(message))
}

/// Parses the time of a schedule's first run.
pub(super) fn first_run(text: &str) -> Result<String, Fault> {
    Zone::of_machine().first_run(text, now())
}
