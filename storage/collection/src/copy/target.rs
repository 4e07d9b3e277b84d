//! Checks that the target of a copy is a second place, and the same one as before.

use bytes::Bytes;
use holdfast_types::{Fault, LayerPath};
use object_store::path::Path;

use crate::layout;
use crate::store::CollectionStore;
use crate::uri::CollectionUri;

/// The record that a store has received a copy. That store has it, and so has the collection that
/// was copied.
const RECORD: &[u8] = b"holdfast-target 1\n";

impl CollectionStore {
    /// Checks that no store of `target` is one of this collection's. Addresses cannot show that,
    /// because of links, mounts and host names. So it writes an object to each, and looks for it
    /// here.
    ///
    /// # Errors
    /// `InvalidArgument` if two stores are the same. Otherwise a store's error.
    pub async fn check_distinct_from(&self, target: &Self) -> Result<(), Fault> {
        let target = target.numbered_after(self);
        for number in 0..target.stores() {
            let store = target.numbered(number)?;
            let name = format!("copy-{:016x}", self.env().entropy.next_u64());
            let at = Path::from(layout::PROBES).join(name.as_str());
            store.put_once(&at, vec![Bytes::from(name)]).await?;
            let same = self.find_store_with(&at).await;
            if let Err(fault) = store.remove(&at).await {
                tracing::debug!(store = %store.store_uri(), %fault, "cannot remove a test object");
            }
            if let Some(same) = same? {
                let other = store.store_uri();
                let message =
                    format!("{same} cannot be copied to itself: {other} is the same place");
                return Err(Fault::invalid(message).hint("name another collection"));
            }
        }
        Ok(())
    }

    async fn find_store_with(&self, at: &Path) -> Result<Option<CollectionUri>, Fault> {
        for number in 0..self.stores() {
            let store = self.numbered(number)?;
            if store.head(at).await?.is_some() {
                return Ok(Some(store.store_uri().clone()));
            }
        }
        Ok(None)
    }

    /// Returns the stores of `target` that have received a copy of this collection, and now have no
    /// trace of it.
    ///
    /// # Errors
    /// A store's error.
    pub async fn find_vanished_stores(&self, target: &Self) -> Result<Vec<CollectionUri>, Fault> {
        let target = target.numbered_after(self);
        let mut vanished = Vec::new();
        for number in 0..target.stores() {
            let store = target.numbered(number)?;
            let at = layout::target(store.store_uri());
            let has_vanished = store.head(&at).await?.is_none()
                && self.default_store().head(&at).await?.is_some()
                && (number > 0 || store.list_chains().await?.is_empty());
            if has_vanished {
                vanished.push(store.store_uri().clone());
            }
        }
        Ok(vanished)
    }

    /// Returns whether this collection has a chain's full, or has removed the chain itself.
    ///
    /// # Errors
    /// The store's error.
    pub async fn accounts_for_chain(&self, full: &str) -> Result<bool, Fault> {
        Ok(self.has_manifest(&LayerPath::full(full)).await?
            || self.is_expired(full).await?
            || self.is_removed(full).await?)
    }

    /// Records in both collections that the stores of `target` receive a copy. This collection may
    /// be read-only, and then goes without the record.
    ///
    /// # Errors
    /// An error of the target's stores.
    pub async fn record_target(&self, target: &Self) -> Result<(), Fault> {
        let target = target.numbered_after(self);
        for number in 0..target.stores() {
            let store = target.numbered(number)?;
            let at = layout::target(store.store_uri());
            store.put_record_if_absent(&at).await?;
            if let Err(fault) = self.default_store().put_record_if_absent(&at).await {
                tracing::debug!(collection = %self.uri(), %fault, "cannot record a copy");
            }
        }
        Ok(())
    }

    async fn put_record_if_absent(&self, at: &Path) -> Result<(), Fault> {
        if self.head(at).await?.is_none() {
            self.put_once(at, vec![Bytes::from_static(RECORD)]).await?;
        }
        Ok(())
    }
}
