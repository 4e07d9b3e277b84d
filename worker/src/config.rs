//! A worker's startup configuration.

use holdfast_node::ClusterKey;
use holdfast_types::{ClusterId, Fault, FollowCadence, Locality, WorkerId};
use std::time::Duration;

use crate::bounds::SPOOL_BYTES;

/// The maximum number of concurrent tasks. Each holds a few parts in memory.
const MAX_SLOTS: u32 = 256;

/// A worker's startup configuration.
#[derive(Debug, Clone)]
pub struct WorkerConfig {
    /// The worker's name, unique in the cluster.
    pub id: WorkerId,
    /// The worker's locality.
    pub locality: Locality,
    /// The number of concurrent tasks. Each holds at most three parts in memory.
    pub slots: u32,
    /// Coordinator addresses (`host:port`), at least one of which must be alive. The leader
    /// supplies the rest.
    pub coordinators: Vec<String>,
    /// The worker's cluster, if known. A leader of another cluster is rejected.
    pub cluster: Option<ClusterId>,
    /// The cluster's key.
    pub cluster_key: ClusterKey,
    /// The directory on whose disk followers spool their log while its store is unreachable.
    pub scratch_dir: String,
    /// The capacity of that spool, in bytes.
    pub spool_bytes: u64,
    /// The time that a pack of segments covers.
    pub pack_span: Duration,
    /// See [`FollowCadence::IDLE_AFTER`].
    pub idle_after: Duration,
}

impl WorkerConfig {
    /// Creates a configuration with two slots and no locality.
    #[must_use]
    pub fn new(id: WorkerId, coordinators: Vec<String>, cluster_key: ClusterKey) -> Self {
        Self {
            id,
            locality: Locality::default(),
            slots: 2,
            coordinators,
            cluster: None,
            cluster_key,
            scratch_dir: "work".to_owned(),
            spool_bytes: SPOOL_BYTES,
            pack_span: FollowCadence::PACK_SPAN,
            idle_after: FollowCadence::IDLE_AFTER,
        }
    }

    /// Validates the configuration without any I/O.
    ///
    /// # Errors
    /// `InvalidArgument`, naming the setting.
    pub fn check(&self) -> Result<(), Fault> {
        let invalid = |text: String| Err(Fault::invalid(text));
        if self.slots == 0 || self.slots > MAX_SLOTS {
            return invalid(format!(
                "a worker must have 1 to {MAX_SLOTS} slots, not {}",
                self.slots
            ));
        }
        if self.coordinators.is_empty() {
            return invalid("a worker needs the address of at least one coordinator".to_owned());
        }
        match self
            .coordinators
            .iter()
            .find(|address| !is_address(address))
        {
            Some(address) => invalid(format!(
                "coordinator address \"{}\" must be in the form host:port",
                address.escape_debug()
            )),
            None => Ok(()),
        }
    }
}

/// Returns whether `text` has the form `host:port`. Also used to validate addresses from
/// coordinators.
pub(crate) fn is_address(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && host.len() <= 255 && port.parse::<u16>().is_ok_and(|port| port != 0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> WorkerConfig {
        WorkerConfig::new(
            "w1".parse().expect("a name"),
            vec!["localhost:7000".to_owned()],
            ClusterKey::from_bytes(&[1; 32]),
        )
    }

    #[test]
    fn a_setting_that_cannot_work_is_named() {
        assert_eq!(config().check(), Ok(()));
        for slots in [0, MAX_SLOTS + 1] {
            let config = WorkerConfig { slots, ..config() };
            let fault = config.check().expect_err("slots out of range");
            assert!(fault.message.contains("slots"), "{fault}");
        }
        for address in ["localhost", "localhost:", ":1", "localhost:0", "a:99999"] {
            let config = WorkerConfig {
                coordinators: vec![address.to_owned()],
                ..config()
            };
            let fault = config.check().expect_err(address);
            assert!(fault.message.contains(address), "{fault}");
        }
    }
}
