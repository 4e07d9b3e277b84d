//! Caches encoded job specifications, so that each is encoded once per job and not once per grant.

use bytes::Bytes;
use holdfast_ledger::{Job, Ledger};
use holdfast_node::ClusterKey;
use holdfast_proto::to_json;
use holdfast_types::{Fault, JobId, JobSpec, MemberRecord, RestoreJob, SealedBytes, Timestamp};
use parking_lot::Mutex;
use std::collections::BTreeMap;

use crate::stored_location::for_worker;

/// The maximum number of cached specifications. Beyond it, the cache is cleared.
const MAX_SPECS: usize = 256;

/// An encoded specification, and its inputs.
type CachedSpec = (Bytes, SpecInputs);

/// The inputs of a specification: the times at which its connections last changed, the members of
/// its source, its sealed values, and the version of its settings.
type SpecInputs = (Vec<Timestamp>, Vec<MemberRecord>, Seals, u32);

/// The current cluster key, the sealed URIs and the sealed data keys. A new key changes them.
type Seals = (String, Option<SealedBytes>, Vec<SealedBytes>);

/// The cache of encoded specifications.
#[derive(Debug, Default)]
pub(crate) struct SpecCache(Mutex<BTreeMap<JobId, CachedSpec>>);

impl SpecCache {
    /// Returns a job's specification as JSON, with the current secrets of its connections and the
    /// current addresses of its members.
    ///
    /// # Errors
    /// The cluster key cannot decrypt a connection.
    pub(crate) fn of(&self, ledger: &Ledger, key: &ClusterKey, job: &Job) -> Result<Bytes, Fault> {
        let used = job.spec().access().connections.iter();
        let changed: Vec<Timestamp> = used
            .filter_map(|name| ledger.connection(name))
            .map(|connection| connection.changed_at)
            .collect();
        let source = job.spec().source().and_then(|name| ledger.source(name));
        let members = source.map_or(&[][..], |source| &source.members);
        let data_keys: Vec<_> = job
            .spec()
            .chain_keys()
            .map(|key| key.sealed.clone())
            .collect();
        let seals = (key.id(), job.spec().access().sealed.clone(), data_keys);
        let mut specs = self.0.lock();
        if let Some((spec, (connections, reached, sealed, version))) = specs.get(&job.id())
            && *connections == changed
            && reached == members
            && *sealed == seals
            && *version == job.settings_version()
        {
            return Ok(spec.clone());
        }
        if specs.len() >= MAX_SPECS {
            specs.clear();
        }
        let mut spec = for_worker(ledger, key, job.spec())?;
        if let JobSpec::Restore(restore) = &mut spec
            && let RestoreJob::Standby { standby, .. } = &mut restore.job
        {
            standby.keys = None;
        }
        let spec = to_json(&spec);
        let inputs = (changed, members.to_vec(), seals, job.settings_version());
        specs.insert(job.id(), (spec.clone(), inputs));
        Ok(spec)
    }
}
