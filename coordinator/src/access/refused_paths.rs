//! Finds the local paths in the ledger that this coordinator refuses while authentication is
//! required.

use holdfast_collection::{CollectionUri, Scheme};
use holdfast_env::PathUse;
use holdfast_ledger::Ledger;
use holdfast_node::ClusterKey;
use holdfast_proto::v1;

use crate::core::Core;
use crate::encryption::{open_schedule_keys, read_ring};
use crate::stored_location::location_of;

/// A local path, and the schedule or connection that names it.
struct NamedPath {
    used_by: String,
    path: String,
    usage: PathUse,
}

/// Lists the refused paths, whether or not authentication is required yet.
pub(super) async fn list(core: &Core) -> Vec<v1::RefusedPath> {
    let key = &core.config.cluster_key;
    let named = core.replica.read(|ledger| named_paths(ledger, key));
    if named.is_empty() {
        return Vec::new();
    }
    let env = core.env.clone();
    let node = core.config.raft.node.0;
    let checking = core.env.blocking(move || {
        let is_refused = |named_path: &NamedPath| {
            env.paths
                .check_confined(&*env.disk, &named_path.path, named_path.usage)
                .is_err()
        };
        let refused = named.into_iter().filter(is_refused);
        let views = refused.map(|named_path| v1::RefusedPath {
            used_by: named_path.used_by,
            path: named_path.path,
            node,
            flag: named_path.usage.flag().to_owned(),
        });
        views.collect::<Vec<_>>()
    });
    checking.await
}

/// Skips secrets that cannot be opened, which `holdfast cluster-key status` reports.
fn named_paths(ledger: &Ledger, key: &ClusterKey) -> Vec<NamedPath> {
    let mut named = Vec::new();
    let mut note = |used_by: &str, usage, paths: Vec<String>| {
        named.extend(paths.into_iter().map(|path| NamedPath {
            used_by: used_by.to_owned(),
            path,
            usage,
        }));
    };
    for connection in ledger.connections() {
        let used_by = format!("connection {}", connection.name);
        if let Ok(store) = connection.address.parse() {
            note(&used_by, PathUse::Collection, directories(&[store]));
        }
    }
    for schedule in ledger.schedules() {
        let used_by = format!("schedule {}", schedule.id);
        let template = &schedule.template;
        if let Ok(location) = location_of(ledger, key, &template.collection, &template.access) {
            note(
                &used_by,
                PathUse::Collection,
                directories(location.stores()),
            );
        }
        let former = schedule.former_keys.iter().map(|key| &key.keys);
        let rings = former.chain([&template.keys]).flatten();
        let rings = rings.filter_map(|keys| read_ring(open_schedule_keys(key, keys).ok()).ok());
        let files = rings.flat_map(|ring| ring.local_files());
        note(&used_by, PathUse::File, files.collect());
    }
    named
}

/// Leaves `nodelocal://` out, because its directory is always allowed.
fn directories(stores: &[CollectionUri]) -> Vec<String> {
    let local = stores.iter().filter(|uri| uri.scheme() == Scheme::File);
    local.map(|uri| uri.place().to_owned()).collect()
}
