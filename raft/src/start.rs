//! Start-up and shutdown of a node.

use futures::future::BoxFuture;
use holdfast_env::Env;
use holdfast_types::Fault;
use openraft::Raft;
use std::sync::Arc;
use tokio::sync::{Semaphore, watch};

use crate::config::RaftConfig;
use crate::core::Core;
use crate::disk_watch::{self, FreeSpace};
use crate::identity::NodeIdentity;
use crate::leadership::{Participation, WatchInputs};
use crate::log_engine::{SnapshotPointer, storage_fault};
use crate::log_store::{LogStore, RaftLogEntries};
use crate::log_writer::LogWriter;
use crate::machine::Machine;
use crate::machine_store::MachineStore;
use crate::membership_watch;
use crate::network::Network;
use crate::newcomer::ConfirmedLeader;
use crate::peers::PeerConnections;
use crate::snapshot::SnapshotStore;
use crate::type_config::{Runtime, TypeConfig};

/// Opens everything and starts raft.
pub(crate) fn start(
    config: RaftConfig,
    env: Env,
    machine: Arc<dyn Machine>,
) -> BoxFuture<'static, Result<Arc<Core>, Fault>> {
    Box::pin(open(config, env, machine))
}

async fn open(config: RaftConfig, env: Env, machine: Arc<dyn Machine>) -> Result<Arc<Core>, Fault> {
    config.openraft_config()?;
    let started = env.clock.monotonic();
    let identity = NodeIdentity::open(&env, &config).await?;
    let identity = Arc::new(identity);
    let NodeStorage {
        log,
        writer,
        reader,
        snapshots,
    } = open_stores(&config, &env, &machine).await?;
    let restored = machine.header().last.map_or(0, |id| id.index);
    let (applied_sender, applied) = watch::channel(restored);
    let store = MachineStore {
        env: env.clone(),
        machine: Arc::clone(&machine),
        snapshots: Arc::clone(&snapshots),
        applied: applied_sender,
    };
    let peers = Arc::new(PeerConnections::new(&env, Arc::clone(&identity), &config));
    let (peer_report, judged) = watch::channel(Participation::Running);
    let network = Network {
        env: env.clone(),
        peers: Arc::clone(&peers),
        append_timeout: config.election_max,
        chunk_timeout: config.chunk_timeout,
        peer_report: peer_report.clone(),
    };
    let raft = match start_engine(&config, &env, network, log, store).await {
        Ok(raft) => raft,
        Err(fault) => {
            writer.close().await;
            return Err(fault);
        }
    };
    let (stop, stopping) = watch::channel(false);
    let watched = WatchInputs {
        raft: raft.clone(),
        writer: writer.clone(),
        log: reader,
        machine: Arc::clone(&machine),
        peer_report: judged,
        stop: stopping,
    };
    let (leadership, participation) = watched.start(&config);
    let core = Core {
        in_flight: Semaphore::new(config.max_in_flight),
        config,
        env,
        raft,
        machine,
        identity,
        peers,
        snapshots,
        writer,
        leadership,
        participation,
        peer_report,
        applied,
        room: FreeSpace::default(),
        key_file: watch::Sender::new(None),
        stop,
        leader: ConfirmedLeader::default(),
        started,
        receiving: tokio::sync::Mutex::new(()),
    };
    core.enable_elections();
    let core = Arc::new(core);
    membership_watch::start(Arc::clone(&core));
    disk_watch::start(Arc::clone(&core)).await;
    Ok(core)
}

/// Starts openraft with a random seed for this node.
async fn start_engine(
    config: &RaftConfig,
    env: &Env,
    network: Network,
    log: LogStore,
    store: MachineStore,
) -> Result<Raft<TypeConfig, MachineStore>, Fault> {
    let engine = Arc::new(config.openraft_config()?);
    let raft = Raft::new(config.node.0, engine, network, log, store);
    let seed = env.entropy.next_u64();
    Runtime::scope(seed, raft)
        .await
        .map_err(|error| start_fault(config, &error))
}

/// The open log and snapshots of a data directory.
struct NodeStorage {
    log: LogStore,
    writer: LogWriter,
    reader: RaftLogEntries,
    snapshots: Arc<SnapshotStore>,
}

/// Opens the log and snapshots, and loads the last snapshot into the state machine.
async fn open_stores(
    config: &RaftConfig,
    env: &Env,
    machine: &Arc<dyn Machine>,
) -> Result<NodeStorage, Fault> {
    let data_dir = &config.data_dir;
    let (log, pointer) =
        LogStore::open(env, data_dir, config.cache_bytes, config.log_syncs).await?;
    let writer = log.writer();
    let reader = log.reader();
    let snapshots = SnapshotStore::new(env, data_dir, writer.clone(), reader.clone());
    if let Some(pointer) = pointer
        && let Err(fault) = restore(env, data_dir, &snapshots, machine, pointer).await
    {
        // Release the file, so that the next attempt can open it.
        writer.close().await;
        return Err(fault);
    }
    Ok(NodeStorage {
        log,
        writer,
        reader,
        snapshots: Arc::new(snapshots),
    })
}

/// Loads the last snapshot into the state machine.
async fn restore(
    env: &Env,
    data_dir: &str,
    snapshots: &SnapshotStore,
    machine: &Arc<dyn Machine>,
    pointer: SnapshotPointer,
) -> Result<(), Fault> {
    let name = format!("{data_dir}/{}", pointer.name);
    let (header, state) = snapshots
        .resume(pointer)
        .await
        .map_err(|error| storage_fault(&name, &error))?;
    let machine = Arc::clone(machine);
    env.blocking(move || machine.install(header, &state))
        .await
        .map_err(|fault| fault.context(format!("raft snapshot {name}")))
}

fn start_fault(config: &RaftConfig, error: &dyn std::error::Error) -> Fault {
    Fault::corrupted(format!(
        "raft of node {} cannot start from {}: {error}",
        config.node, config.data_dir
    ))
    .hint("replace this node with a new one that has an empty data directory and a new id")
}

/// Transfers leadership, stops Raft, makes the queued writes durable and closes the files.
pub(crate) fn shutdown(core: &Core) -> BoxFuture<'_, ()> {
    Box::pin(close(core))
}

async fn close(core: &Core) {
    if let Some(successor) = core.successors().first() {
        // This is best effort. Without it, the others elect a leader after their election timeout.
        let handed = tokio::time::timeout(
            core.config.election_min,
            core.transfer_as_leader(successor.node.0),
        );
        if let Ok(Err(fault)) = handed.await {
            tracing::debug!(node = %core.config.node, %fault, "leadership was not handed over");
        }
    }
    if let Err(error) = core.raft.shutdown().await {
        tracing::warn!(node = %core.config.node, %error, "raft stopped with an error");
    }
    core.stop.send_replace(true);
    core.writer.close().await;
    core.snapshots.close();
}
