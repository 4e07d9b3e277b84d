//! Points in a source's history.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

use crate::error::Fault;
use crate::lsn::Lsn;
use crate::time::Timestamp;
use crate::units::Millis;

/// A hybrid logical timestamp: wall time, and a counter that orders events within one microsecond.
///
/// After Kulkarni et al., "Logical Physical Clocks" (OPODIS 2014). Prints as CockroachDB's decimal
/// form, `<microseconds>.<counter, ten digits>`.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Hlc {
    /// Wall time.
    pub wall: Timestamp,
    /// Order within the wall time.
    pub logical: u32,
}

impl Hlc {
    /// The position before all others.
    pub const ZERO: Self = Self {
        wall: Timestamp::from_micros(0),
        logical: 0,
    };

    /// Returns the first position of a wall time.
    #[must_use]
    pub const fn at(wall: Timestamp) -> Self {
        Self { wall, logical: 0 }
    }

    /// Returns the next position after this one.
    #[must_use]
    pub const fn next(self) -> Self {
        match self.logical.checked_add(1) {
            Some(logical) => Self {
                wall: self.wall,
                logical,
            },
            None => Self::at(Timestamp::from_micros(self.wall.as_micros() + 1)),
        }
    }
}

impl fmt::Display for Hlc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:010}", self.wall.as_micros(), self.logical)
    }
}

/// A point in the history of one member.
///
/// A member's positions are ordered and all of one kind. The format refuses to mix kinds in a file,
/// window or merge. The order between kinds (every [`Hlc`] before every [`Lsn`]) says nothing about
/// time. It exists only so that positions can be kept in sorted collections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Position {
    /// An `mvcc` member: a hybrid logical timestamp.
    Hlc(Hlc),
    /// A PostgreSQL server: a commit in its write-ahead log.
    Lsn(Lsn),
}

/// The kind of position that a member uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum PositionKind {
    /// [`Position::Hlc`].
    Hlc,
    /// [`Position::Lsn`].
    Lsn,
}

impl Position {
    /// Returns the kind of this position.
    #[must_use]
    pub const fn kind(self) -> PositionKind {
        match self {
            Self::Hlc(_) => PositionKind::Hlc,
            Self::Lsn(_) => PositionKind::Lsn,
        }
    }

    /// Returns the position's wall time, or `None` for an LSN, which has none.
    #[must_use]
    pub const fn time(self) -> Option<Timestamp> {
        match self {
            Self::Hlc(hlc) => Some(hlc.wall),
            Self::Lsn(_) => None,
        }
    }
}

impl fmt::Display for PositionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Hlc => "hlc",
            Self::Lsn => "lsn",
        })
    }
}

impl From<Hlc> for Position {
    fn from(hlc: Hlc) -> Self {
        Self::Hlc(hlc)
    }
}

impl From<Lsn> for Position {
    fn from(lsn: Lsn) -> Self {
        Self::Lsn(lsn)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hlc(hlc) => fmt::Display::fmt(hlc, f),
            Self::Lsn(lsn) => fmt::Display::fmt(lsn, f),
        }
    }
}

/// The part of history that a layer contains: everything in `(after, upto]`. Both positions are of
/// the same kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// The exclusive start. `None` for a full layer, which contains everything visible at `upto`.
    pub after: Option<Position>,
    /// Inclusive end.
    pub upto: Position,
    /// Whether every version in the window is kept, or only the last of each row.
    pub history: bool,
}

/// A user's AS OF: an instant, an exact position, a relative time, or a position in a server's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AsOf {
    /// An instant.
    Time(Timestamp),
    /// An exact hybrid logical timestamp.
    Exact(Hlc),
    /// This long before now: `-10s`.
    Ago(Millis),
    /// Everything committed before a WAL position of one PostgreSQL server, such as `16/B374D848`.
    /// This is the value of `pg_current_wal_lsn()` at that moment.
    Log(Lsn),
    /// The latest time that can be restored, including the chain's collected log. Only a restore
    /// accepts it.
    Latest,
}

impl AsOf {
    /// Resolves to a position, given the current time.
    #[must_use]
    pub fn resolve(self, now: Timestamp) -> Position {
        match self {
            Self::Time(time) => Hlc::at(time).into(),
            Self::Exact(hlc) => hlc.into(),
            Self::Ago(ago) => Hlc::at(now.minus(ago)).into(),
            Self::Log(lsn) => lsn.into(),
            Self::Latest => Hlc::at(now).into(),
        }
    }

    /// Resolves to an instant, given the current time.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidArgument`](crate::ErrorCode::InvalidArgument) for a log position.
    pub fn instant(self, now: Timestamp) -> Result<Hlc, Fault> {
        if self == Self::Latest {
            let message = "only a restore can be as of \"latest\"";
            return Err(Fault::invalid(message).hint("write a time instead"));
        }
        match self.resolve(now) {
            Position::Hlc(at) => Ok(at),
            Position::Lsn(lsn) => Err(Fault::invalid(format!(
                "{lsn} is a PostgreSQL LSN, not a time"
            ))
            .hint("only a restore of a PostgreSQL server accepts an LSN; write a time instead")),
        }
    }
}

impl From<Position> for AsOf {
    /// Converts a position to its user-facing form. That is a time, unless only the exact position
    /// can express it.
    fn from(position: Position) -> Self {
        match position {
            Position::Hlc(at) if at.logical == 0 => Self::Time(at.wall),
            Position::Hlc(at) => Self::Exact(at),
            Position::Lsn(lsn) => Self::Log(lsn),
        }
    }
}

impl From<Hlc> for AsOf {
    fn from(at: Hlc) -> Self {
        Position::from(at).into()
    }
}

impl FromStr for AsOf {
    type Err = Fault;

    /// Parses CockroachDB's forms: a time, a decimal HLC, or a negative interval in `ms`, `s`, `m`
    /// or `h`. Also parses an LSN in PostgreSQL's format.
    fn from_str(text: &str) -> Result<Self, Fault> {
        let text = text.trim();
        let error = || {
            Fault::invalid(format!(
                "\"{}\" is not a valid time or position",
                text.escape_debug()
            ))
            .hint(
                "write 2026-11-23T19:08:00.5Z, or -10s, or an exact position such as \
                 1763924880500000.0000000000, or a PostgreSQL LSN such as 16/B374D848",
            )
        };
        if text.eq_ignore_ascii_case("latest") {
            return Ok(Self::Latest);
        }
        if let Ok(lsn) = text.parse::<Lsn>() {
            // Transactions are restored whole, so reject an ordinal.
            return match lsn.ordinal {
                0 => Ok(Self::Log(lsn)),
                _ => Err(error()),
            };
        }
        if let Some(interval) = text.strip_prefix('-') {
            let digits = interval.trim_end_matches(|c: char| c.is_ascii_alphabetic());
            let amount: u64 = digits.parse().map_err(|_| error())?;
            let unit = match &interval[digits.len()..] {
                "ms" => 1,
                "s" => 1000,
                "m" => 60_000,
                "h" => 3_600_000,
                _ => return Err(error()),
            };
            return Ok(Self::Ago(Millis(amount.saturating_mul(unit))));
        }
        if let Some((wall, logical)) = text.split_once('.')
            && wall.bytes().all(|byte| byte.is_ascii_digit())
            && logical.len() == 10
        {
            let wall = Timestamp::from_micros(wall.parse().map_err(|_| error())?);
            let logical = logical.parse().map_err(|_| error())?;
            return Ok(Self::Exact(Hlc { wall, logical }));
        }
        text.parse().map(Self::Time).map_err(|_| error())
    }
}

impl fmt::Display for AsOf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Time(time) => fmt::Display::fmt(time, f),
            Self::Exact(hlc) => fmt::Display::fmt(hlc, f),
            Self::Ago(ago) => write!(f, "-{}ms", ago.0),
            Self::Log(lsn) => fmt::Display::fmt(lsn, f),
            Self::Latest => f.write_str("latest"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorCode;

    #[test]
    fn latest_is_read_but_is_no_instant() {
        assert_eq!("LATEST".parse::<AsOf>().ok(), Some(AsOf::Latest));
        let instant = AsOf::Latest.instant(Timestamp::MAX);
        assert_eq!(
            instant.expect_err("no time").code,
            ErrorCode::InvalidArgument
        );
    }

    #[test]
    fn every_form_of_as_of_is_read() {
        let now = Timestamp::from_millis(1_000_000);
        let cases = [
            ("-10s", Hlc::at(Timestamp::from_millis(990_000))),
            ("-250ms", Hlc::at(Timestamp::from_millis(999_750))),
            (
                "5000000.0000000007",
                Hlc {
                    wall: Timestamp::from_millis(5_000),
                    logical: 7,
                },
            ),
            (
                "1970-01-01T00:00:01Z",
                Hlc::at(Timestamp::from_millis(1_000)),
            ),
        ];
        for (text, expected) in cases {
            assert_eq!(
                text.parse::<AsOf>().expect(text).instant(now),
                Ok(expected),
                "{text}"
            );
        }
        for text in [
            "", "-", "-10", "-s", "-10d", "soon", "1.5", "/", "1/", "1/G", "1/2+3",
        ] {
            assert!(text.parse::<AsOf>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_place_in_a_log_is_no_instant() {
        let as_of = "16/B374D848".parse::<AsOf>().expect("a place");
        assert_eq!(as_of.to_string(), "16/B374D848");
        let now = Timestamp::from_millis(1);
        assert_eq!(as_of.resolve(now), Lsn::at(0x16_B374_D848).into());
        let fault = as_of.instant(now).expect_err("no time");
        assert_eq!(fault.code, ErrorCode::InvalidArgument);
        assert!(fault.message.contains("16/B374D848"), "{fault}");
    }

    #[test]
    fn an_hlc_prints_so_that_it_can_be_read_back() {
        let hlc = Hlc {
            wall: Timestamp::from_millis(1_763_924_880_500),
            logical: 42,
        };
        assert_eq!(hlc.to_string().parse::<AsOf>(), Ok(AsOf::Exact(hlc)));
        assert!(hlc.next() > hlc);
    }

    #[test]
    fn people_read_a_time_or_a_place_in_a_log() {
        let wall = Timestamp::from_millis(1_763_924_880_500);
        let exact = Hlc { wall, logical: 42 };
        for (position, shown) in [
            (Position::from(Hlc::at(wall)), "2025-11-23T19:08:00.5Z"),
            (exact.into(), "1763924880500000.0000000042"),
            (Lsn::at(0x16_B374_D848).into(), "16/B374D848"),
        ] {
            let as_of = AsOf::from(position);
            assert_eq!(as_of.to_string(), shown);
            assert_eq!(as_of.resolve(Timestamp::MAX), position);
        }
    }

    #[test]
    fn only_a_position_that_holds_a_time_gives_one() {
        let hlc = Hlc::at(Timestamp::from_millis(9));
        assert_eq!(Position::from(hlc).time(), Some(hlc.wall));
        let lsn = Lsn::at(1 << 33);
        assert_eq!(Position::from(lsn).time(), None);
        assert_eq!(Position::from(lsn).to_string(), "2/0");
        assert_ne!(Position::from(lsn).kind(), Position::from(hlc).kind());
        // As documented, kinds are never mixed, but the order is total.
        assert!(Position::from(hlc) < Position::from(Lsn::ZERO));
    }
}
