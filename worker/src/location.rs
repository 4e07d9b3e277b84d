//! Opens collections from the address and access data that the leader sends.

use holdfast_collection::{CollectionStore, CollectionUri, Location};
use holdfast_types::{CollectionAccess, Fault};

use crate::core::Core;

impl Core {
    /// Returns the stores of a collection, with their secrets decrypted.
    fn location(&self, address: &str, access: &CollectionAccess) -> Result<Location, Fault> {
        match &access.sealed {
            None => address.parse::<CollectionUri>().map(Location::from),
            Some(sealed) => {
                let opened = self.config.cluster_key.open_secret(address, sealed)?;
                Location::of_exposed(&opened)
            }
        }
    }

    /// Opens a collection for writing.
    pub(crate) async fn open_collection(
        &self,
        address: &str,
        access: &CollectionAccess,
    ) -> Result<CollectionStore, Fault> {
        let location = self.location(address, access)?;
        let store = CollectionStore::open_all(&self.stores, &location, &self.env).await?;
        Ok(store.with_connections(&access.connections))
    }

    /// Opens a collection that must exist.
    pub(crate) async fn open_existing(
        &self,
        address: &str,
        access: &CollectionAccess,
    ) -> Result<CollectionStore, Fault> {
        let location = self.location(address, access)?;
        let store = CollectionStore::open_all_existing(&self.stores, &location, &self.env).await?;
        Ok(store.with_connections(&access.connections))
    }
}
