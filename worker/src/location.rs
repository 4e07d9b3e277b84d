//! Opens collections from the address and access data that the leader sends.

use holdfast_collection::{CollectionStore, CollectionUri, Location};
use holdfast_types::{CollectionAccess, CopyTarget, Fault, JobSpec};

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

    /// Opens the collection of a running job, which waits while the collection's disk is not mounted.
    pub(crate) async fn open_mounted(&self, spec: &JobSpec) -> Result<CollectionStore, Fault> {
        let access = spec.access();
        let location = self.location(spec.collection(), access)?;
        let opening =
            CollectionStore::open_mounted(&self.stores, &location, &self.env, spec.chains().next());
        Ok(opening.await?.with_connections(&access.connections))
    }

    /// Opens the target of a copy of `from`.
    pub(crate) async fn open_copy_target(
        &self,
        from: &CollectionStore,
        to: &CopyTarget,
    ) -> Result<CollectionStore, Fault> {
        let store = from
            .open_target(&self.location(&to.collection, &to.access)?)
            .await?;
        Ok(store.with_connections(&to.access.connections))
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
