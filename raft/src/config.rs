//! A node's configuration, and the limits that apply to every node.

use holdfast_types::{ClusterId, Fault, NodeId};
use std::time::Duration;

use crate::key_check::KeyCheck;

/// The maximum size of an encoded command, in bytes, so that an entry fits easily in one message.
/// Reports and plan batches are split far below it.
pub const MAX_COMMAND_SIZE: usize = 3 * 1024 * 1024;

/// The maximum bytes of entries in one AppendEntries, unless a single entry is larger.
pub(crate) const MAX_APPEND_SIZE: usize = 4 * 1024 * 1024;

/// The maximum number of entries in one AppendEntries. The follower syncs them with one fsync.
pub(crate) const MAX_APPEND_ENTRIES: u64 = 1024;

/// The maximum size of a Raft message on either side, in bytes. It fits a full append or forwarded
/// batch, one more entry of maximum size, and the envelope.
pub(crate) const MAX_RAFT_MESSAGE: usize = 8 * 1024 * 1024;

/// The size of a snapshot chunk, in bytes.
pub(crate) const SNAPSHOT_CHUNK_SIZE: usize = 1024 * 1024;

/// The maximum number of commands in a forwarded batch. Longer batches are split.
pub(crate) const MAX_FORWARD_COMMANDS: usize = 1024;

/// The maximum bytes of commands in a forwarded batch.
pub(crate) const MAX_FORWARD_SIZE: usize = 4 * 1024 * 1024;

const _: () = assert!(MAX_APPEND_SIZE + MAX_COMMAND_SIZE < MAX_RAFT_MESSAGE);
const _: () = assert!(MAX_FORWARD_SIZE + MAX_COMMAND_SIZE < MAX_RAFT_MESSAGE);

/// How often the log is synced for one transaction. Either way, a crash loses nothing that was acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogSyncs {
    /// A last transaction that the disk damages later looks like an interrupted one, and is rolled back. That suits a
    /// node which has promised nothing to others.
    Once,
    /// Such damage is reported.
    Twice,
}

/// The configuration of one node. All times are real time on the node's own clock.
#[derive(Debug, Clone)]
pub struct RaftConfig {
    /// This node's id. Never reused: a replacement gets a new id.
    pub node: NodeId,
    /// The directory for its log and snapshots; created if it does not exist.
    pub data_dir: String,
    /// `host:port` at which the other coordinators reach it.
    pub advertised_address: String,
    /// The cluster that it must belong to, if known. Otherwise a new node joins the first cluster
    /// that adds it.
    pub cluster: Option<ClusterId>,
    /// The check value of the cluster key. A node with a different key is never admitted.
    pub key_check: KeyCheck,
    /// The interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// The minimum election timeout. A follower starts an election after hearing no leader for
    /// `election_max` plus a random time between this and `election_max`. Also the timeout for one
    /// vote request.
    pub election_min: Duration,
    /// The maximum election timeout; see `election_min`. Also how long a follower refuses votes
    /// after it hears from a leader.
    pub election_max: Duration,
    /// The timeout for a proposal or a linearizable read, including the wait for a leader.
    pub request_timeout: Duration,
    /// The timeout for a membership change, including the new node's catch-up.
    pub membership_timeout: Duration,
    /// The timeout for one snapshot chunk, on either side.
    pub chunk_timeout: Duration,
    /// The number of entries after which a snapshot is taken and the log is purged.
    pub snapshot_entries: u64,
    /// The bytes of entries after which a snapshot is taken, regardless of their number.
    pub snapshot_bytes: u64,
    /// The number of entries kept in the log before a snapshot, so that a briefly absent node needs
    /// no snapshot.
    pub kept_entries: u64,
    /// The maximum number of proposals in flight on this node. More are refused with
    /// [`ErrorCode::ResourceExhausted`](holdfast_types::ErrorCode::ResourceExhausted).
    pub max_in_flight: usize,
    /// The free bytes below which the node hands over leadership, or refuses new work if no other
    /// node can lead. It still follows and votes.
    pub disk_reserve: u64,
    /// The interval between checks of the free disk space.
    pub disk_check_interval: Duration,
    /// Memory for the log store's pages, in bytes.
    pub cache_bytes: usize,
    /// How the log's transactions are made durable.
    pub log_syncs: LogSyncs,
}

impl RaftConfig {
    /// Returns the defaults. An election begins 1.5 to 2 s after the last heartbeat, so work
    /// resumes within 3 s of losing a leader, and five heartbeats in a row may be late. The log's
    /// page cache is limited to 32 MiB.
    #[must_use]
    pub fn new(
        node: NodeId,
        data_dir: impl Into<String>,
        advertised_address: impl Into<String>,
    ) -> Self {
        Self {
            node,
            data_dir: data_dir.into(),
            advertised_address: advertised_address.into(),
            cluster: None,
            key_check: KeyCheck::default(),
            heartbeat: Duration::from_millis(200),
            election_min: Duration::from_millis(500),
            election_max: Duration::from_millis(1000),
            request_timeout: Duration::from_secs(5),
            membership_timeout: Duration::from_secs(60),
            chunk_timeout: Duration::from_secs(10),
            snapshot_entries: 10_000,
            snapshot_bytes: 64 * 1024 * 1024,
            kept_entries: 1_000,
            max_in_flight: 8_192,
            disk_reserve: 256 * 1024 * 1024,
            disk_check_interval: Duration::from_secs(1),
            cache_bytes: 32 * 1024 * 1024,
            log_syncs: LogSyncs::Twice,
        }
    }

    /// Builds openraft's configuration.
    pub(crate) fn openraft_config(&self) -> Result<openraft::Config, Fault> {
        let config = openraft::Config {
            cluster_name: "holdfast".to_owned(),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: millis(self.election_min),
            election_timeout_max: millis(self.election_max),
            // Each chunk has its own deadline. This only limits how long openraft waits.
            install_snapshot_timeout: millis(self.membership_timeout),
            max_payload_entries: MAX_APPEND_ENTRIES,
            snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(self.snapshot_entries),
            snapshot_max_chunk_size: SNAPSHOT_CHUNK_SIZE as u64,
            max_in_snapshot_log_to_keep: self.kept_entries,
            replication_lag_threshold: self.kept_entries.max(1),
            enable_pre_vote: Some(true),
            // Enabled later, once the node is known to have caught up.
            enable_elect: false,
            // Never restore leadership. Followers may have committed entries that the leader lost
            // in a crash before its own fsync. Continuing in its old term, it would write different
            // entries under the same log ids.
            enable_leader_restore: Some(false),
            // Refill a follower that lost its disk; otherwise openraft's leader panics. This is
            // safe because such a follower does not vote until it has caught up, and never follows
            // a deposed leader. See `identity` and `newcomer`.
            allow_log_reversion: Some(true),
            backoff: Some("50ms 100ms 200ms ..500ms".to_owned()),
            ..openraft::Config::default()
        };
        config.validate().map_err(|error| {
            Fault::invalid(format!("the raft timing of node {} is invalid: {error}", self.node),
            )
            .hint("the heartbeat must be shorter than election_min, and election_min shorter than election_max")
        })
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
