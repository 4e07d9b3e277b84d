//! Access data for a collection's stores, as the ledger stores it. Displayable parts are in clear,
//! and the rest is sealed.

use serde::{Deserialize, Serialize};

use crate::ids::ConnectionName;
use crate::locality::{Locality, Tier};
use crate::seal::SealedBytes;
use crate::time::Timestamp;

/// A store that receives the data of one locality.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalityStore {
    /// The tier that it serves.
    pub tier: Tier,
    /// Its address, without secrets.
    pub address: String,
}

/// The data needed to reach a collection, in addition to its default store's address.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CollectionAccess {
    /// The locality stores, numbered from 1. The default store is number 0.
    #[serde(default)]
    pub localities: Vec<LocalityStore>,
    /// The external connections that the URIs refer to. Their secrets can be renewed at any time.
    /// Their address can change only while no job uses them.
    #[serde(default)]
    pub connections: Vec<ConnectionName>,
    /// The original URIs with parameters and secrets, one per line, sealed for the default store's
    /// address. `None` if the addresses are sufficient.
    #[serde(default)]
    pub sealed: Option<SealedBytes>,
}

impl CollectionAccess {
    /// Returns the number of the store for a locality's data: the store of its most specific tier
    /// that has one, otherwise the default.
    #[must_use]
    pub fn store_of(&self, place: &Locality) -> u16 {
        let tiers = self.localities.iter().map(|store| &store.tier);
        let found = place.most_specific(tiers).map(|at| at.saturating_add(1));
        found.and_then(|at| u16::try_from(at).ok()).unwrap_or(0)
    }

    /// Returns the tiers that have stores, in store order.
    #[must_use]
    pub fn tiers(&self) -> Vec<Tier> {
        let stores = self.localities.iter();
        stores.map(|store| store.tier.clone()).collect()
    }
}

/// An external connection: a stored URI that other URIs build on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionRecord {
    /// Its name, unique in the cluster.
    pub name: ConnectionName,
    /// The address, without parameters that do not affect the location.
    pub address: String,
    /// The URI with all its parameters, with secret values redacted.
    pub shown: String,
    /// The original URI, sealed for the connection's name.
    pub sealed: SealedBytes,
    /// The time of its creation or last change.
    pub changed_at: Timestamp,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_no_store_of_its_own_goes_to_the_default() {
        let store = |tier: &str| LocalityStore {
            tier: tier.parse().expect("a tier"),
            address: format!("memory://{tier}"),
        };
        let access = CollectionAccess {
            localities: vec![store("region=eu"), store("zone=b")],
            ..CollectionAccess::default()
        };
        let of = |place: &str| access.store_of(&place.parse().expect("a locality"));
        assert_eq!(of("region=eu,zone=b"), 2);
        assert_eq!(of("region=eu,zone=a"), 1);
        assert_eq!(of("region=us"), 0);
        assert_eq!(
            CollectionAccess::default().store_of(&Locality::default()),
            0
        );
    }
}
