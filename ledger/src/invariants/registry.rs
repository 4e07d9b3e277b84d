//! The ids and sentences of the ledger's invariants.

use std::fmt;

/// An invariant of the ledger. `C4`, `B1` and the ids up to `J8` belong to the whole system, and
/// the ledger upholds its part of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum InvariantId {
    /// See [`InvariantId::sentence`].
    J1,
    /// See [`InvariantId::sentence`].
    J2,
    /// See [`InvariantId::sentence`].
    J3,
    /// See [`InvariantId::sentence`].
    J4,
    /// See [`InvariantId::sentence`].
    J5,
    /// See [`InvariantId::sentence`].
    J6,
    /// See [`InvariantId::sentence`].
    J7,
    /// See [`InvariantId::sentence`].
    J8,
    /// See [`InvariantId::sentence`].
    J9,
    /// See [`InvariantId::sentence`].
    J10,
    /// See [`InvariantId::sentence`].
    J11,
    /// See [`InvariantId::sentence`].
    J12,
    /// See [`InvariantId::sentence`].
    J13,
    /// See [`InvariantId::sentence`].
    C4,
    /// See [`InvariantId::sentence`].
    B1,
    /// See [`InvariantId::sentence`].
    B2,
    /// See [`InvariantId::sentence`].
    H1,
    /// See [`InvariantId::sentence`].
    H2,
    /// See [`InvariantId::sentence`].
    H3,
    /// See [`InvariantId::sentence`].
    H4,
    /// See [`InvariantId::sentence`].
    S1,
    /// See [`InvariantId::sentence`].
    S2,
    /// See [`InvariantId::sentence`].
    S3,
    /// See [`InvariantId::sentence`].
    S4,
    /// See [`InvariantId::sentence`].
    K1,
    /// See [`InvariantId::sentence`].
    A1,
    /// See [`InvariantId::sentence`].
    N1,
}

impl InvariantId {
    /// Returns its name, as in `docs/internals/INVARIANTS.md`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::J1 => "J1",
            Self::J2 => "J2",
            Self::J3 => "J3",
            Self::J4 => "J4",
            Self::J5 => "J5",
            Self::J6 => "J6",
            Self::J7 => "J7",
            Self::J8 => "J8",
            Self::J9 => "J9",
            Self::J10 => "J10",
            Self::J11 => "J11",
            Self::J12 => "J12",
            Self::J13 => "J13",
            Self::C4 => "C4",
            Self::B1 => "B1",
            Self::B2 => "B2",
            Self::H1 => "H1",
            Self::H2 => "H2",
            Self::H3 => "H3",
            Self::H4 => "H4",
            Self::S1 => "S1",
            Self::S2 => "S2",
            Self::S3 => "S3",
            Self::S4 => "S4",
            Self::K1 => "K1",
            Self::A1 => "A1",
            Self::N1 => "N1",
        }
    }

    /// Returns the invariant as one sentence.
    #[must_use]
    pub fn sentence(self) -> &'static str {
        match self {
            Self::J1 => "only legal job transitions happen, and terminal states are final",
            Self::J2 => {
                "the spans of a relation cover it exactly, from the open start to the open end"
            }
            Self::J3 => "a task has at most one current lease, and its epochs strictly increase",
            Self::J4 => "checkpoints chain, and progress never goes back",
            Self::J5 => "a finished span's last checkpoint reaches its end",
            Self::J6 => "a finished backup has its layer, which names exactly the accepted objects",
            Self::J7 => "nothing reported under a stale epoch is accepted",
            Self::J8 => "the same request key never makes two jobs",
            Self::J9 => {
                "a pending, paused or terminal job has no lease, and no worker still works on a paused job"
            }
            Self::J10 => "a job's counters equal what its tasks and its file list add up to",
            Self::J11 => "a settling span is leased only when all other spans of the job are done",
            Self::J12 => {
                "a backup whose layer exists has succeeded, unless it was cancelled or had failed before"
            }
            Self::J13 => {
                "no job fails only because a party was unreachable, slow or full for less than the job's limit"
            }
            Self::C4 => "chains are contiguous: each layer starts where its parent ended",
            Self::B1 => "a worker never holds more tasks than it has slots",
            Self::B2 => "the lists that a job keeps for display stay within their limits",
            Self::H1 => "a backup that is not terminal has its hold, at the position it reads from",
            Self::H2 => "a hold is released only when its job is terminal, and then on some member",
            Self::H4 => {
                "a hold has at most one follower, and every incremental on a followed hold reads the collected log"
            }
            Self::H3 => {
                "a chain's hold never advances beyond the end of its newest layer, where the next layer starts"
            }
            Self::S1 => "each scheduled run creates at most one job, and comes due only once",
            Self::S2 => {
                "every incremental schedule has a full schedule, and no schedule runs while paused or waiting"
            }
            Self::S3 => {
                "only full schedules have retention, and their expiries run one at a time in each collection"
            }
            Self::S4 => {
                "a restore test has a full schedule and a scratch source, and runs one job at a time"
            }
            Self::K1 => "derived data matches the state",
            Self::A1 => "no role, token or allowed store outlives its user or its source",
            Self::N1 => "a problem has one open notification, and queues are ordered and bounded",
        }
    }
}

impl fmt::Display for InvariantId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
