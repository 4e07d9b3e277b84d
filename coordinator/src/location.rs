//! Resolves the URIs of a request to the stores of a collection, and to the form that the ledger
//! stores.
//!
//! The ledger stores addresses in clear text, and everything else encrypted. A user's URIs are
//! encrypted as written, so that altering a connection later also renews the secrets of running
//! jobs.

use holdfast_collection::{CollectionStore, CollectionUri, Location, Reference};
use holdfast_ledger::Ledger;
use holdfast_node::ClusterKey;
use holdfast_types::{CollectionAccess, ConnectionName, CopyTarget, Fault, JobSpec};
use std::collections::BTreeSet;
use std::fmt;

use crate::core::Core;
use crate::stored_location::{location_of, resolve, written};

/// The stores of a collection, as a request names them. It prints as the address of the default
/// store.
#[derive(Debug, Clone)]
pub(crate) struct Collection {
    location: Location,
    /// The URI of each store as it was written, or `None` if nothing needs to be stored.
    sealed: Option<String>,
    connections: Vec<ConnectionName>,
}

impl fmt::Display for Collection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.location.default_store(), f)
    }
}

impl Collection {
    /// Resolves the stores to write to.
    pub(crate) fn to_write(core: &Core, first: &str, more: &[String]) -> Result<Self, Fault> {
        Self::read(core, first, more, Location::to_write)
    }

    /// Resolves the stores to read from, the default one first.
    pub(crate) fn to_read(core: &Core, first: &str, more: &[String]) -> Result<Self, Fault> {
        Self::read(core, first, more, Location::to_read)
    }

    /// Resolves the stores to restore from or inspect, the default one first. A bare address takes
    /// its credentials from a schedule or job that uses it, because users are shown addresses
    /// without credentials and pass them back.
    pub(crate) fn to_restore(core: &Core, first: &str, more: &[String]) -> Result<Self, Fault> {
        let key = &core.config.cluster_key;
        let complete = |text: &str| core.replica.read(|ledger| as_known(ledger, key, text));
        let more: Vec<String> = more.iter().map(|text| complete(text)).collect();
        Self::to_read(core, &complete(first), &more)
    }

    fn read(
        core: &Core,
        first: &str,
        more: &[String],
        order: impl Fn(Vec<CollectionUri>) -> Result<Location, Fault>,
    ) -> Result<Self, Fault> {
        let key = &core.config.cluster_key;
        let texts = std::iter::once(first).chain(more.iter().map(String::as_str));
        let read = |ledger: &Ledger| {
            let mut read = Vec::new();
            let mut connections = BTreeSet::new();
            for text in texts {
                let reference: Reference = text.parse()?;
                if let Reference::External(external) = &reference {
                    connections.insert(external.connection.clone());
                }
                read.push((text.trim().to_owned(), resolve(ledger, key, &reference)?));
            }
            Ok::<_, Fault>((read, connections))
        };
        let (read, connections) = core.replica.read(read)?;
        let location = order(read.iter().map(|(_, uri)| uri.clone()).collect())?;
        let sealed = if connections.is_empty() {
            location.expose()
        } else {
            let text_of = |store: &CollectionUri| {
                let found = read.iter().find(|(_, uri)| uri == store);
                found.map_or_else(|| store.expose(), |(text, _)| text.clone())
            };
            let lines: Vec<String> = location.stores().iter().map(text_of).collect();
            Some(lines.join("\n"))
        };
        Ok(Self {
            location,
            sealed,
            connections: connections.into_iter().collect(),
        })
    }

    /// Creates a collection of one store that needs no secrets.
    #[cfg(test)]
    pub(crate) fn plain(text: &str) -> Self {
        let uri: CollectionUri = text.parse().expect("a URI");
        Self {
            location: Location::from(uri),
            sealed: None,
            connections: Vec::new(),
        }
    }

    /// Returns all stores.
    pub(crate) fn location(&self) -> &Location {
        &self.location
    }

    /// Returns the data that the ledger stores in addition to the address.
    pub(crate) fn access(&self, key: &ClusterKey) -> CollectionAccess {
        let address = self.to_string();
        CollectionAccess {
            localities: self.location.localities(),
            connections: self.connections.clone(),
            sealed: self
                .sealed
                .as_ref()
                .map(|text| key.seal_secret(&address, text)),
        }
    }
}

/// Expands a bare address to the full URI that a schedule or job uses for it. Returns any other
/// text unchanged.
fn as_known(ledger: &Ledger, key: &ClusterKey, text: &str) -> String {
    let address = match text.parse::<Reference>() {
        Ok(Reference::Store(uri)) if uri.scheme().is_cloud() && uri.is_address() => uri.to_string(),
        _ => return text.to_owned(),
    };
    let schedules = ledger.schedules().flat_map(|schedule| {
        let template = &*schedule.template;
        let copy = template
            .copy
            .as_ref()
            .map(|copy| (copy.to.collection.as_str(), &copy.to.access));
        copy.into_iter()
            .chain([(template.collection.as_str(), &template.access)])
    });
    // The newest job comes first.
    let jobs = ledger.jobs().rev().flat_map(|job| {
        let spec: &JobSpec = job.spec();
        let copy = spec
            .copy_target()
            .map(|to| (to.collection.as_str(), &to.access));
        copy.into_iter().chain([(spec.collection(), spec.access())])
    });
    let leads_there = |line: &String| {
        let reference = line.parse::<Reference>().ok();
        let store = reference.and_then(|reference| resolve(ledger, key, &reference).ok());
        store.is_some_and(|store| store.to_string() == address)
    };
    for (collection, access) in schedules.chain(jobs) {
        let mut others = access.localities.iter();
        let has_address = collection == address || others.any(|store| store.address == address);
        if has_address
            && access.sealed.is_some()
            && let Ok((first, more)) = written(key, collection, access)
            && let Some(line) = std::iter::once(first).chain(more).find(leads_there)
        {
            return line;
        }
    }
    text.to_owned()
}

/// Returns a collection's stores for display, the default one first. A connection appears as it was
/// given, and any other store as its address.
pub(crate) fn show_stores(
    key: &ClusterKey,
    address: &str,
    access: &CollectionAccess,
) -> (String, Vec<String>) {
    let others = access.localities.iter().map(|store| store.address.clone());
    let addresses = (address.to_owned(), others.collect());
    if access.connections.is_empty() {
        return addresses;
    }
    let Ok((first, more)) = written(key, address, access) else {
        return addresses;
    };
    let place = |text: &str, address: String| match text.parse::<Reference>() {
        Ok(Reference::External(external)) => external.to_string(),
        _ => address,
    };
    let (address, others) = addresses;
    let others = more.iter().zip(others);
    let others = others.map(|(text, address)| place(text, address));
    (place(&first, address), others.collect())
}

impl Core {
    /// Opens a job's collection for writing. One that has backups of this cluster is never created anew, because its
    /// disk may only be unmounted.
    pub(crate) async fn open_collection(
        &self,
        address: &str,
        access: &CollectionAccess,
    ) -> Result<CollectionStore, Fault> {
        self.open_guarded(address, access, None).await
    }

    /// Opens the target of a copy of `from`.
    pub(crate) async fn open_copy_target(
        &self,
        from: &CollectionStore,
        to: &CopyTarget,
    ) -> Result<CollectionStore, Fault> {
        let key = &self.config.cluster_key;
        let location = self
            .replica
            .read(|ledger| location_of(ledger, key, &to.collection, &to.access))?;
        let store = self.bounded(
            format!("opening {}", to.collection),
            from.open_target(&location),
        );
        Ok(store.await?.with_connections(&to.access.connections))
    }

    /// Returns whether this cluster has backups in a collection.
    pub(crate) fn has_backups_in(&self, address: &str) -> bool {
        self.replica
            .read(|ledger| ledger.catalogue().of_collection(address).next().is_some())
    }

    /// Like [`Self::open_collection`]. Nor is one created in which a backup has `claimed` the directory of its full.
    pub(crate) async fn open_guarded(
        &self,
        address: &str,
        access: &CollectionAccess,
        claimed: Option<&str>,
    ) -> Result<CollectionStore, Fault> {
        let key = &self.config.cluster_key;
        let location = self
            .replica
            .read(|ledger| location_of(ledger, key, address, access))?;
        let opening = async {
            if claimed.is_some() || self.has_backups_in(address) {
                CollectionStore::open_mounted(&self.stores, &location, &self.env, claimed).await
            } else {
                CollectionStore::open_all(&self.stores, &location, &self.env).await
            }
        };
        let store = self.bounded(format!("opening {address}"), opening).await?;
        Ok(store.with_connections(&access.connections))
    }

    /// Fails if this cluster has backups in a directory that shows no trace of any.
    pub(crate) async fn check_mounted(
        &self,
        address: &str,
        access: &CollectionAccess,
    ) -> Result<(), Fault> {
        if !self.has_backups_in(address) {
            return Ok(());
        }
        let store = self.open_collection(address, access).await?;
        let what = format!("looking for the backups in {address}");
        self.bounded(what, store.check_mounted()).await
    }

    /// Opens a collection that must exist. If this cluster has backups in a directory, that is unavailable while its
    /// disk is away.
    pub(crate) async fn open_existing(
        &self,
        collection: &Collection,
    ) -> Result<CollectionStore, Fault> {
        let (location, address) = (collection.location(), collection.to_string());
        let is_in_use = self.has_backups_in(&address);
        let opening = async {
            // With several stores, this would create the missing directory of a locality.
            if is_in_use && location.stores().len() == 1 {
                return CollectionStore::open_mounted(&self.stores, location, &self.env, None)
                    .await;
            }
            let store =
                CollectionStore::open_all_existing(&self.stores, location, &self.env).await?;
            Ok(if is_in_use {
                store.only_while_mounted(None)
            } else {
                store
            })
        };
        let store = self.bounded(format!("opening {address}"), opening).await?;
        Ok(store.with_connections(&collection.connections))
    }
}
