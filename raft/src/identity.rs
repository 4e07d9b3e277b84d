//! The file `identity.json`, which records a data directory's node and cluster, and whether the
//! node may vote.
//!
//! A node with an empty directory that a running cluster contacts may be new, or may have lost its
//! disk. In that case it has forgotten the votes that it granted and the entries that it
//! acknowledged. It is therefore *joining*: it neither votes nor stands for election until it has
//! caught up with a leader, and so regained everything that it helped to commit. It also follows
//! only a leader that the others confirm; see `newcomer`.

use holdfast_env::Env;
use holdfast_types::{ClusterId, ErrorCode, Fault, NodeId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use crate::config::RaftConfig;
use crate::key_check::KeyCheck;

const FILE: &str = "identity.json";

/// The version in which the file is written.
const VERSION: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
struct IdentityFile {
    version: u32,
    node: u64,
    /// The cluster id as 32 hexadecimal digits; `None` until the node belongs to a cluster.
    cluster: Option<String>,
    /// Whether it has yet to catch up for the first time.
    #[serde(default)]
    joining: bool,
    /// The check value, in hexadecimal, of the key with which it joined its cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_check: Option<String>,
}

/// The cluster of a node: the part of its identity that can change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct ClusterBinding {
    cluster: Option<ClusterId>,
    joining: bool,
}

/// How a node comes to belong to a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JoinMode {
    /// The cluster is new, so the node cannot have forgotten anything.
    Founding,
    /// The cluster already exists.
    Joining,
}

/// This node's identity. The cluster is set once, durably, before the node sends any message as a
/// member.
#[derive(Debug)]
pub(crate) struct NodeIdentity {
    env: Env,
    path: String,
    node: NodeId,
    /// The only cluster that it may join, if configured.
    expected: Option<ClusterId>,
    binding: Mutex<ClusterBinding>,
    /// The check value of the key that it was started with.
    key_check: KeyCheck,
    /// Held while the file is written.
    turn: tokio::sync::Mutex<()>,
}

impl NodeIdentity {
    /// Reads a data directory's identity, or creates it.
    ///
    /// # Errors
    /// `WrongCluster` if the directory belongs to another node or cluster, or was created with
    /// another key. `Corrupted` if the file is unreadable.
    pub(crate) async fn open(env: &Env, config: &RaftConfig) -> Result<Self, Fault> {
        let RaftConfig {
            data_dir,
            node,
            cluster,
            key_check,
            ..
        } = config;
        let node = *node;
        let cluster = *cluster;
        let path = format!("{data_dir}/{FILE}");
        let found = read(env, data_dir, &path).await?;
        let mut is_complete = found.is_some();
        if let Some((found_node, binding, found_check)) = &found {
            let found_node = *found_node;
            if found_node != node {
                return Err(Fault::new(
                    ErrorCode::WrongCluster,
                    format!(
                        "data directory {data_dir} belongs to node {found_node}, not to node {node}"
                    ),
                )
                .hint("start it with its own node id, or give this node an empty data directory"));
            }
            if let (Some(found), Some(configured)) = (binding.cluster, cluster)
                && found != configured
            {
                return Err(Fault::new(
                    ErrorCode::WrongCluster,
                    format!("data directory {data_dir} belongs to cluster {found}, not to cluster {configured}"),
                )
                .hint("start it with the cluster it belongs to, or give this node an empty data directory"));
            }
            if let (Some(own), Some(known)) = (key_check.to_hex(), found_check)
                && own != *known
                && let Some(cluster) = binding.cluster
            {
                return Err(key_check.changed(data_dir, cluster));
            }
            // Files from an earlier version have no key check.
            is_complete = binding.cluster.is_none() || found_check.is_some();
        }
        let binding = found.map(|(_, binding, _)| binding).unwrap_or_default();
        let identity = Self {
            env: env.clone(),
            path,
            node,
            expected: cluster,
            binding: Mutex::new(binding),
            key_check: key_check.clone(),
            turn: tokio::sync::Mutex::new(()),
        };
        if !is_complete {
            identity.store(binding).await?;
        }
        Ok(identity)
    }

    pub(crate) fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the cluster, once the node has one.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.binding().cluster
    }

    /// Returns whether its identity allows the node to vote and lead.
    pub(crate) fn may_vote(&self) -> bool {
        let binding = self.binding();
        binding.cluster.is_some() && !binding.joining
    }

    /// Binds the node to a cluster.
    ///
    /// # Errors
    /// `WrongCluster` if it belongs to another one.
    pub(crate) async fn adopt(&self, cluster: ClusterId, arrival: JoinMode) -> Result<(), Fault> {
        match self.cluster() {
            Some(own) if own == cluster => return Ok(()),
            Some(own) => return Err(self.wrong_cluster(own, cluster)),
            None => {}
        }
        let _turn = self.turn.lock().await;
        if let Some(own) = self.cluster() {
            // A concurrent message set the cluster first.
            return if own == cluster {
                Ok(())
            } else {
                Err(self.wrong_cluster(own, cluster))
            };
        }
        let binding = ClusterBinding {
            cluster: Some(cluster),
            joining: arrival == JoinMode::Joining,
        };
        self.store(binding).await?;
        tracing::info!(node = %self.node, %cluster, ?arrival, "this node now belongs to a cluster");
        Ok(())
    }

    /// Records that the node has caught up, and may vote from now on.
    pub(crate) async fn record_caught_up(&self) -> Result<(), Fault> {
        let _turn = self.turn.lock().await;
        let binding = self.binding();
        if binding.joining {
            self.store(ClusterBinding {
                joining: false,
                ..binding
            })
            .await?;
            tracing::info!(node = %self.node, "this node has caught up with its cluster");
        }
        Ok(())
    }

    fn binding(&self) -> ClusterBinding {
        *self.binding.lock()
    }

    /// Returns the value that shows other nodes that it has their key.
    pub(crate) fn key_check(&self) -> &KeyCheck {
        &self.key_check
    }

    /// Checks that a message is from this node's cluster and for this node. A node without a
    /// cluster accepts any cluster.
    pub(crate) fn check(&self, cluster: ClusterId, target: u64) -> Result<(), Fault> {
        if let Some(own) = self.cluster().or(self.expected)
            && own != cluster
        {
            return Err(self.wrong_cluster(own, cluster));
        }
        if target == self.node.0 {
            Ok(())
        } else {
            Err(Fault::new(
                ErrorCode::WrongCluster,
                format!("a message for node {target} reached node {}", self.node),
            )
            .hint("two nodes advertise the same address; give each its own"))
        }
    }

    fn wrong_cluster(&self, own: ClusterId, other: ClusterId) -> Fault {
        Fault::new(
            ErrorCode::WrongCluster,
            format!(
                "node {} belongs to cluster {own}, not to cluster {other}",
                self.node
            ),
        )
        .hint("a node changes clusters only with an empty data directory and a new id")
    }

    async fn store(&self, binding: ClusterBinding) -> Result<(), Fault> {
        let file = IdentityFile {
            version: VERSION,
            node: self.node.0,
            cluster: binding.cluster.map(|cluster| cluster.to_string()),
            joining: binding.joining,
            key_check: binding.cluster.and_then(|_| self.key_check.to_hex()),
        };
        let text =
            serde_json::to_vec_pretty(&file).map_err(|error| Fault::internal(error.to_string()))?;
        let path = self.path.clone();
        let disk = Arc::clone(&self.env.disk);
        self.env
            .blocking(move || disk.write_atomically(&path, &text))
            .await
            .map_err(|error| crate::log_engine::storage_fault(&self.path, &error))?;
        *self.binding.lock() = binding;
        Ok(())
    }
}

/// The content of the identity file, if there is one.
type StoredIdentity = Option<(NodeId, ClusterBinding, Option<String>)>;

async fn read(env: &Env, data_dir: &str, path: &str) -> Result<StoredIdentity, Fault> {
    let disk = Arc::clone(&env.disk);
    let directory = data_dir.to_owned();
    let file = path.to_owned();
    let text = env
        .blocking(move || -> std::io::Result<Option<Vec<u8>>> {
            disk.create_dir_all(&directory)?;
            if disk.exists(&file)? {
                disk.read(&file).map(Some)
            } else {
                Ok(None)
            }
        })
        .await
        .map_err(|error| crate::log_engine::storage_fault(path, &error))?;
    let Some(text) = text else {
        return Ok(None);
    };
    let damaged = |how: String| {
        Fault::corrupted(format!("{path} is damaged: {how}"))
            .hint("replace this node with a new one that has an empty data directory and a new id")
    };
    let file: IdentityFile =
        serde_json::from_slice(&text).map_err(|error| damaged(error.to_string()))?;
    if file.version != VERSION {
        return Err(Fault::unsupported(format!(
            "{path} has version {}, and this release reads only version {VERSION}",
            file.version
        ))
        .hint("start this node with the newer release that wrote it"));
    }
    let cluster = file
        .cluster
        .map(|text| text.parse::<ClusterId>())
        .transpose()
        .map_err(|fault| damaged(fault.message))?;
    let binding = ClusterBinding {
        cluster,
        joining: file.joining,
    };
    Ok(Some((NodeId(file.node), binding, file.key_check)))
}
