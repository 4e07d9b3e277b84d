//! The configuration of a coordinator.

use holdfast_ledger::{Command, Ledger, LogPosition, Outcome};
use holdfast_node::ClusterKey;
use holdfast_notify::Transport;
use holdfast_raft::{Observer, RaftConfig};
use holdfast_types::NodeId;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::audit_sink::AuditSink;
use crate::control_limits::ControlLimits;

/// How a node without a log joins a cluster. A node with a log already belongs to one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Bootstrap {
    /// The node waits for `holdfast init`, or to be added to a cluster.
    #[default]
    Wait,
    /// The node creates a cluster of these coordinators, including itself. An empty list means
    /// itself alone. Exactly one node of a new cluster may do this.
    Init(Vec<(NodeId, String)>),
}

/// Called with the descriptions of violated ledger invariants. In production it aborts the process,
/// which must not act on a state known to be wrong.
#[derive(Clone)]
pub struct ViolationHook(Arc<Hook>);

type Hook = dyn Fn(&[String]) + Send + Sync;

impl ViolationHook {
    /// Creates a custom hook, for tests and the simulator.
    pub fn new(hook: impl Fn(&[String]) + Send + Sync + 'static) -> Self {
        Self(Arc::new(hook))
    }

    pub(crate) fn call(&self, violations: &[String]) {
        (self.0)(violations);
    }
}

impl Default for ViolationHook {
    fn default() -> Self {
        Self::new(|_| std::process::abort())
    }
}

impl fmt::Debug for ViolationHook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ViolationHook")
    }
}

/// Called after every command that a node applies. Only tests and the simulator use it.
#[derive(Clone)]
pub struct ApplyHook(pub(crate) Observer<Ledger>);

impl ApplyHook {
    /// Creates a hook. It runs under the lock of the node's state, so it must be quick and read
    /// only its arguments.
    pub fn new(
        hook: impl Fn(LogPosition, &Command, &Outcome, &Ledger) + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(hook))
    }
}

impl fmt::Debug for ApplyHook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ApplyHook")
    }
}

/// The configuration of a coordinator. All durations are real time on the node's own clock.
#[derive(Debug, Clone)]
pub struct CoordinatorConfig {
    /// The node's identity, its data directory and Raft's timing. An empty advertised address means
    /// the listen address.
    pub raft: RaftConfig,
    /// The `host:port` to listen on. Port 0 picks a free port.
    pub listen: String,
    /// How a node without a log joins a cluster.
    pub bootstrap: Bootstrap,
    /// The key that all processes of the cluster share.
    pub cluster_key: ClusterKey,
    /// Whether callers must log in. Otherwise everybody who reaches a port is an admin.
    pub secure: bool,
    /// Whether requests may name only the local paths that each process's environment allows.
    pub confines_paths: bool,
    /// Where the audit log is written besides the ledger.
    pub audit_sink: Option<AuditSink>,
    /// Delivers notifications. Without it, every delivery fails.
    pub notification_transport: Option<Arc<dyn Transport>>,
    /// Whom records name for a request that has no caller, as in a command without a cluster.
    pub local_caller: String,
    /// Whether to serve gRPC reflection, which takes a few milliseconds to start.
    pub reflection: bool,
    /// The limits on requests.
    pub limits: ControlLimits,
    /// How much longer than the lease duration a worker must be silent before it expires. This
    /// covers message latency and the drift between two monotonic clocks over one lease.
    pub lease_margin: Duration,
    /// Whether followers go on while no coordinator answers. This is useless if the followers run
    /// in the coordinator's process.
    pub allows_lone_followers: bool,
    /// Whether the coordinator runs only as long as one command, so that much may happen to a server
    /// between two of its runs.
    pub is_short_lived: bool,
    /// The timeout for one call to a collection.
    pub io_timeout: Duration,
    /// The first backoff of a failed effect. It doubles with each further failure, up to
    /// `effect_backoff_most`.
    pub effect_backoff_first: Duration,
    /// The maximum backoff of a failed effect, which starts at `effect_backoff_first`.
    pub effect_backoff_most: Duration,
    /// The interval between checks of the holds on log-based members. The retained log consumes
    /// those members' disks.
    pub hold_look_every: Duration,
    /// Whether to check the ledger's invariants at run time.
    pub check_invariants: bool,
    /// The hook for a violated invariant.
    pub on_violation: ViolationHook,
    /// The hook for the commands that the node applies.
    pub on_apply: Option<ApplyHook>,
}

impl CoordinatorConfig {
    /// Creates a node's configuration with default settings.
    #[must_use]
    pub fn new(raft: RaftConfig, listen: impl Into<String>, cluster_key: ClusterKey) -> Self {
        Self {
            raft,
            listen: listen.into(),
            bootstrap: Bootstrap::default(),
            cluster_key,
            secure: true,
            confines_paths: false,
            audit_sink: None,
            notification_transport: None,
            local_caller: "unknown".to_owned(),
            reflection: true,
            limits: ControlLimits::default(),
            lease_margin: Duration::from_secs(1),
            allows_lone_followers: true,
            is_short_lived: false,
            io_timeout: Duration::from_secs(45),
            effect_backoff_first: Duration::from_millis(100),
            effect_backoff_most: Duration::from_secs(30),
            hold_look_every: Duration::from_secs(60),
            check_invariants: cfg!(debug_assertions),
            on_violation: ViolationHook::default(),
            on_apply: None,
        }
    }
}
