//! Checks that two nodes have the same cluster key, without revealing it.

use holdfast_types::{ClusterId, ErrorCode, Fault, NodeId};
use std::fmt;

/// A value derived from the cluster key that reveals nothing about it, and the key's origin. The
/// default matches every key, for clusters without one.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct KeyCheck {
    /// Equal for the key files of one cluster, also after its key was changed.
    pub value: Vec<u8>,
    /// The path of the key file, for messages.
    pub origin: String,
}

impl fmt::Debug for KeyCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyCheck({})", self.origin)
    }
}

impl KeyCheck {
    /// Returns whether the other side may have the same key.
    pub(crate) fn agrees(&self, other: &[u8]) -> bool {
        self.value.is_empty() || other.is_empty() || self.value == other
    }

    /// Returns the value in hexadecimal, as written to files.
    pub(crate) fn to_hex(&self) -> Option<String> {
        (!self.value.is_empty()).then(|| self.value.iter().map(|b| format!("{b:02x}")).collect())
    }

    fn describe(&self) -> String {
        match self.origin.as_str() {
            "" => "its cluster key".to_owned(),
            path => format!("the key file {path}"),
        }
    }

    /// Builds the error for a node whose key differs from the one that its directory was created
    /// with.
    pub(crate) fn changed(&self, data_dir: &str, cluster: ClusterId) -> Fault {
        let text = format!(
            "data directory {data_dir} belongs to cluster {cluster}, and {} does not match that cluster's key",
            self.describe()
        );
        wrong_key(text)
    }

    /// Builds the error for a node that lacks the key of the cluster that it should join.
    pub(crate) fn refused(&self, node: NodeId, cluster: ClusterId, from: u64) -> Fault {
        let text = format!(
            "node {node} cannot join cluster {cluster}: {} does not match the key of node {from}",
            self.describe()
        );
        wrong_key(text)
    }

    /// Builds the error for a request from a node with another key.
    pub(crate) fn stranger(&self, node: NodeId, from: u64) -> Fault {
        let text = format!(
            "the cluster key of node {from} differs from that of node {node}, which was read from {}",
            self.describe()
        );
        wrong_key(text)
    }
}

fn wrong_key(text: String) -> Fault {
    Fault::new(ErrorCode::WrongCluster, text)
        .hint("copy the key file of a coordinator of the cluster, and start the node with it (--key-file)")
}
