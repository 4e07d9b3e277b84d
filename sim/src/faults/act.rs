//! The fault actions that the driver can apply to the simulation.

use std::time::Duration;

use crate::store::StoreFaults;

/// An action for the driver to apply.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum FaultAction {
    /// Kill a host. Its disk loses unsynced writes.
    Crash(String),
    /// Kill a host and erase its disk. Scripts only.
    LoseDisk(String),
    /// Restart a host.
    Bounce(String),
    /// Drop all messages from the first host to the second.
    Cut(String, String),
    /// Repair the link from the first host to the second.
    Mend(String, String),
    /// Make a host's disk nearly full (`true`), or free it again.
    Full(String, bool),
    /// Set the latency of a host's disk. Zero restores normal speed.
    SlowDisk(String, Duration),
    /// Skew a host's wall clock by this many microseconds.
    Skew(String, i64),
    /// Set the object store's faults.
    Store(StoreFaults),
    /// Hold all traffic to and from a host.
    Hold(String),
    /// Deliver a host's held traffic.
    Release(String),
    /// Set the maximum latency of a link.
    Slow(String, String, Duration),
    /// Drop this share of a link's messages, in per mille.
    Lose(String, String, u32),
    /// Drop the connection for this share of the statements to log-based servers, in per mille.
    LoseConnections(u32),
    /// Drop all slots of the log-based server with this index.
    DropSlots(usize),
    /// Make the store lose the newest segment with commits. Scripts only.
    LoseSegment,
    /// Kill the current leader, and restart it after this time. Scripts only.
    CrashLeader(Duration),
    /// Cut the current leader off from the other coordinators for this time. Scripts only.
    CutLeader(Duration),
    /// Erase the disk of a follower that is not cut off, and restart it after this time. Scripts
    /// only.
    LoseFollowersDisk(Duration),
    /// Hold the traffic of the workers that have leases, for this time. Scripts only.
    HoldBusiestWorker(Duration),
}
