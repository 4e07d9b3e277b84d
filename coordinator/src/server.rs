//! A coordinator process. One port serves Raft, workers, control, health and reflection, and the
//! leader actor runs behind it.

use holdfast_collection::StoreProvider;
use holdfast_env::{Env, Identity};
use holdfast_keys::KeyService;
use holdfast_ledger::Ledger;
use holdfast_node::Supervised;
use holdfast_proto::{DESCRIPTORS, NodesOnly, Peer, fault_to_status, incoming};
use holdfast_raft::{KeyCheck, Participation, RaftNode};
use holdfast_types::{ErrorCode, Fault, Opaque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::Request;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;
use tonic_health::server::HealthReporter;

use crate::access;
use crate::access::HostShares;
use crate::access::state::Access;
use crate::actors::leader::Leader;
use crate::actors::term_loop::LoopActor;
use crate::api::sample_trends;
use crate::api::{ControlService, Coordinator, init_cluster, watch_peers};
use crate::config::{Bootstrap, CoordinatorConfig};
use crate::core::Core;
use crate::job_ids::JobIds;
use crate::lag_history::LagHistory;
use crate::leader_term::CurrentTerm;
use crate::link::{WorkerLinkService, not_leader};
use crate::replica::Replica;

/// The interval between the server's HTTP/2 pings, and the timeout for their response. A dead
/// worker or client machine is detected within their sum. They are longer than the clients' own, so
/// that a worker that stutters under load keeps its stream. Its lease decides in any case.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(4);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(4);
/// The maximum number of streams per connection.
const MAX_STREAMS: u32 = 1024;
/// The maximum size of a request's headers, in bytes.
const MAX_HEADERS: u32 = 16 * 1024;
/// The largest request to the health and reflection services, in bytes. Anybody may call them.
const MAX_QUERY: usize = 1024;
/// The control requests that one address may be sending at once.
const MAX_UNREAD: usize = 256;
/// How long streams get to end by themselves at shutdown.
const GRACE: Duration = Duration::from_millis(500);
/// The pause between two attempts to create the cluster that a node is configured to create.
const INIT_PAUSE: Duration = Duration::from_millis(200);
/// The service name under which the health of the whole process is queried.
const CONTROL_SERVICE: &str = "holdfast.v1.Control";

impl Coordinator {
    /// Starts a coordinator on the current tokio `LocalSet`: its actors stay on this thread.
    ///
    /// The network of `env` must come from [`holdfast_node::Tls`], or no process can connect.
    ///
    /// With [`Bootstrap::Init`] and no other members, the cluster exists when this returns; with
    /// other members it is founded as soon as they can be reached.
    ///
    /// # Errors
    /// The address cannot be listened on, the data directory cannot be opened or belongs to another
    /// node or cluster, or to one with another key.
    pub async fn start(
        mut config: CoordinatorConfig,
        env: Env,
        stores: Arc<dyn StoreProvider>,
    ) -> Result<CoordinatorHandle, Fault> {
        let listener = env.net.listen(&config.listen).await.map_err(|error| {
            Fault::unavailable(format!("cannot listen on {}: {error}", config.listen))
                .hint("is another process using the port?")
        })?;
        let address = listener.local_address();
        if config.raft.advertised_address.is_empty() {
            config.raft.advertised_address.clone_from(&address);
        }
        config.raft.key_check = KeyCheck {
            value: config.cluster_key.check_value(),
            origin: config.cluster_key.origin().to_owned(),
        };
        let observer = config.on_apply.clone().map(|hook| hook.0);
        let node = RaftNode::start_observed(config.raft.clone(), env.clone(), observer).await?;
        let core = Arc::new(Core {
            replica: Replica::new(node, env.clone(), config.raft.election_min),
            ids: JobIds::new(config.raft.node),
            lags: LagHistory::default(),
            current_term: CurrentTerm::default(),
            peers: Opaque::default(),
            access: Opaque::new(Access::new()),
            closing: CancellationToken::new(),
            keys: KeyService::new(env.clone()),
            config,
            env,
            stores,
        });
        access::start(&core);
        let api = Coordinator::new(Arc::clone(&core));
        let server = serve(&core, &api, listener);
        let leader = Leader::start(Arc::clone(&core));
        tokio::spawn(sample_lags(Arc::clone(&core)));
        tokio::spawn(watch_peers(Arc::clone(&core)));
        let disk_alarm = crate::notify::start_disk_alarm(&core);
        let handle = CoordinatorHandle {
            core,
            api,
            address,
            server: Some(server),
            _leader: leader,
            _disk_alarm: disk_alarm,
        };
        handle.bootstrap().await?;
        Ok(handle)
    }
}

/// Serves everything on one port until the core is closing.
fn serve(
    core: &Arc<Core>,
    api: &Coordinator,
    listener: Box<dyn holdfast_env::Listener>,
) -> JoinHandle<()> {
    let control = ControlService::new(api, core.config.limits);
    let (reporter, health) = tonic_health::server::health_reporter();
    tokio::spawn(report_health(Arc::clone(core), reporter));
    let nodes = NodesOnly::new(Arc::clone(&core.env.clock));
    let mut router = Server::builder()
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
        .max_concurrent_streams(MAX_STREAMS)
        .http2_max_header_list_size(MAX_HEADERS)
        .add_service(nodes.guard(core.replica.node().service()))
        .add_service(WorkerLinkService::new(Arc::clone(core), nodes).into_server())
        .add_service(InterceptedService::new(
            control.into_server(),
            limit_unread(),
        ))
        .add_service(health.max_decoding_message_size(MAX_QUERY));
    if core.config.reflection {
        let reflection = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .build_v1();
        match reflection {
            Ok(reflection) => {
                router = router.add_service(reflection.max_decoding_message_size(MAX_QUERY));
            }
            // The descriptors are built in, so this is a defect. It should not stop the cluster.
            Err(error) => tracing::error!(%error, "cannot start gRPC reflection"),
        }
    }
    let closing = core.closing.clone();
    let node = core.config.raft.node;
    tokio::spawn(async move {
        let served = router
            .serve_with_incoming_shutdown(incoming(listener), closing.cancelled_owned())
            .await;
        if let Err(error) = served {
            tracing::error!(%node, %error, "the server has failed");
        }
    })
}

/// Bounds the memory that one address can occupy. A request is buffered whole before its
/// credentials are checked.
fn limit_unread() -> impl Interceptor + Clone {
    let shares = Arc::new(HostShares::new(MAX_UNREAD));
    move |mut request: Request<()>| {
        let peer = Peer::of(&request);
        if *peer.identity.get() != Identity::Node {
            let share = shares.take(&peer.address).ok_or_else(|| {
                let message = "this address has too many requests in flight";
                let fault = Fault::new(ErrorCode::ResourceExhausted, message);
                fault_to_status(&fault.hint("try again in a moment"))
            })?;
            request.extensions_mut().insert(share);
        }
        Ok(request)
    }
}

/// Reports this node as serving while it knows a leader, so that a load balancer avoids a
/// partitioned node.
async fn report_health(core: Arc<Core>, reporter: HealthReporter) {
    let mut leadership = core.replica.leadership();
    loop {
        let serves = leadership.borrow_and_update().leader.is_some();
        let status = if serves {
            tonic_health::ServingStatus::Serving
        } else {
            tonic_health::ServingStatus::NotServing
        };
        reporter.set_service_status("", status).await;
        reporter.set_service_status(CONTROL_SERVICE, status).await;
        tokio::select! {
            biased;
            () = core.closing.cancelled() => return,
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

/// A running coordinator. Dropping it stops its actors and its server, but not Raft. Call
/// [`CoordinatorHandle::shutdown`] for that.
pub struct CoordinatorHandle {
    core: Arc<Core>,
    api: Coordinator,
    address: String,
    server: Option<JoinHandle<()>>,
    _leader: Leader,
    _disk_alarm: Supervised<LoopActor>,
}

impl Drop for CoordinatorHandle {
    fn drop(&mut self) {
        self.core.closing.cancel();
    }
}

impl fmt::Debug for CoordinatorHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CoordinatorHandle")
            .field("node", &self.core.config.raft.node)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

impl CoordinatorHandle {
    /// Returns the listen address, with its actual port.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The node's API, without a wire in between. It checks no rights: a front end that serves
    /// other callers gets theirs from [`holdfast_client::Logins::log_in`].
    #[must_use]
    pub fn api(&self) -> Coordinator {
        self.api.clone()
    }

    /// Returns the Raft node, for checks and statistics.
    #[must_use]
    pub fn raft(&self) -> &RaftNode {
        self.core.replica.node()
    }

    /// Returns whether this node is the active leader, which runs its actors and accepts workers.
    #[must_use]
    pub fn is_leading(&self) -> bool {
        self.core.current_term.handle().is_some()
    }

    /// Returns whether a member has yet to advance a chain's hold to the chain's newest layer.
    #[must_use]
    pub fn is_advancing_holds(&self) -> bool {
        self.core.replica.read(|ledger| {
            let active = ledger.holds().filter(|hold| hold.releasing.is_none());
            let mut chains = active.filter_map(|hold| hold.chain.as_ref());
            chains.any(|chain| !chain.behind.is_empty())
        })
    }

    /// Waits until the node can no longer serve: its storage failed, it was removed from the
    /// cluster, or the cluster has another key. The process should then exit.
    pub async fn ended(&self) -> Fault {
        let mut participation = self.core.replica.node().participation();
        loop {
            match &*participation.borrow_and_update() {
                Participation::Running => {}
                Participation::Removed => {
                    return Fault::precondition(format!(
                        "node {} was removed from its cluster",
                        self.core.config.raft.node
                    ))
                    .hint("its data directory can be deleted");
                }
                Participation::Stopped(fault) => return fault.clone(),
            }
            if participation.changed().await.is_err() {
                return Fault::unavailable("raft has stopped");
            }
        }
    }

    /// Shuts down. Hands over leadership if possible, ends every stream, and releases the data
    /// directory.
    pub async fn shutdown(mut self) {
        access::audit::close(&self.core).await;
        self.core.replica.node().shutdown().await;
        if let Some(present) = self.core.current_term.handle() {
            present.term.over.cancel();
            present.term.sessions.close_all(|| not_leader(&self.core));
            self.core.current_term.clear();
        }
        self.core.closing.cancel();
        if let Some(mut server) = self.server.take() {
            let stopped = tokio::time::timeout(GRACE, &mut server).await;
            if stopped.is_err() {
                // Watch streams last as long as their readers.
                server.abort();
            }
        }
    }

    async fn bootstrap(&self) -> Result<(), Fault> {
        let Bootstrap::Init(members) = self.core.config.bootstrap.clone() else {
            return Ok(());
        };
        if self.core.replica.node().cluster().is_some() {
            return Ok(());
        }
        let own = self.core.config.raft.node;
        if members.iter().all(|(node, _)| *node == own) {
            init_cluster(&self.core, &members).await?;
            return Ok(());
        }
        let core = Arc::clone(&self.core);
        tokio::spawn(async move {
            while core.replica.read(Ledger::cluster).is_none() && !core.closing.is_cancelled() {
                if let Err(fault) = init_cluster(&core, &members).await {
                    tracing::warn!(%fault, "cannot initialise the cluster yet");
                    tokio::time::sleep(INIT_PAUSE).await;
                }
            }
        });
        Ok(())
    }
}

const LAG_INTERVAL: Duration = Duration::from_secs(10);

/// Samples each source's lag until the coordinator closes.
async fn sample_lags(core: Arc<Core>) {
    while core
        .closing
        .run_until_cancelled(tokio::time::sleep(LAG_INTERVAL))
        .await
        .is_some()
    {
        // Without a leader the ledger stands still, although the followers go on.
        if core.replica.leader().is_some() {
            let now = core.env.clock.now();
            let days = core
                .replica
                .read(|ledger| sample_trends(ledger, &core.config.cluster_key, now));
            let lags = days.into_iter().map(|(source, day)| (source, day.lag));
            core.lags.record(now, lags.collect());
        }
    }
}
