//! The key info objects of a chain. Each is written once, and the one with the highest number is
//! current.

use bytes::Bytes;
use holdfast_format::{Envelope, KeyInfo, KeyInfoName};
use holdfast_types::{ErrorCode, Fault, LayerPath};
use object_store::path::Path;

use crate::error::as_damage;
use crate::layout;
use crate::store::{CollectionStore, damaged};

impl CollectionStore {
    /// Returns the newest readable key info object of a chain, or `None` if there is none and the
    /// chain is not encrypted.
    ///
    /// An older object is still valid for every key that has not been dropped since, so losing one
    /// object does not lose the chain.
    ///
    /// # Errors
    /// `Corrupted` if the chain is encrypted, but none is readable. Otherwise the store's error.
    pub async fn key_info(&self, full: &str) -> Result<Option<KeyInfo>, Fault> {
        let mut names = self.list_key_info(full).await?;
        if names.is_empty() {
            return Box::pin(self.check_not_sealed(full)).await.map(|()| None);
        }
        names.sort_unstable();
        let mut damage = None;
        for name in names.into_iter().rev() {
            let at = layout::keys(full).join(name.to_string());
            let parse = |bytes: Bytes| {
                let info = KeyInfo::decode(&bytes)?;
                if info.full == full && info.number == name.0 {
                    Ok(info)
                } else {
                    Err(damaged(
                        &at,
                        "it belongs to another chain, or its number does not match its name",
                    ))
                }
            };
            match self.get_parsed(&at, parse).await {
                Ok(info) => return Ok(Some(info)),
                Err(fault) if fault.code == ErrorCode::Corrupted => {
                    tracing::warn!(collection = %self.uri(), %fault, "key info is damaged");
                    damage.get_or_insert(fault);
                }
                // Removed since it was listed.
                Err(fault) if fault.code == ErrorCode::NotFound => {}
                Err(fault) => return Err(fault),
            }
        }
        damage.map_or(Ok(None), Err)
    }

    /// Fails if a chain that has no key info is encrypted all the same.
    async fn check_not_sealed(&self, full: &str) -> Result<(), Fault> {
        let at = layout::manifest(&LayerPath::full(full));
        // Whoever reads the manifest next reports its errors.
        match self
            .get_parsed(&at, |stored| Ok(Envelope::looks_sealed(&stored)))
            .await
        {
            Ok(true) => {
                let keys = layout::keys(full);
                let message =
                    format!("the chain is encrypted, and its key info in {keys} is missing");
                Err(as_damage(Fault::corrupted(message)))
            }
            Ok(false) | Err(_) => Ok(()),
        }
    }

    /// Writes an encoded key info object. It is durable when this returns.
    ///
    /// # Errors
    /// `AlreadyExists` if a different object has its number.
    pub async fn put_key_info(&self, full: &str, number: u32, info: Bytes) -> Result<(), Fault> {
        let at = layout::keys(full).join(KeyInfoName(number).to_string());
        self.put_once(&at, vec![info]).await.map(drop)
    }

    /// Removes a chain's key info objects with a smaller number, as far as the store permits.
    /// Returns the error for each one that remains.
    ///
    /// # Errors
    /// The error of listing them.
    pub async fn remove_key_info_before(
        &self,
        full: &str,
        number: u32,
    ) -> Result<Vec<Fault>, Fault> {
        let mut refused = Vec::new();
        for name in self.list_key_info(full).await? {
            if name.0 < number {
                let at = layout::keys(full).join(name.to_string());
                refused.extend(self.remove(&at).await.err());
            }
        }
        Ok(refused)
    }

    /// Removes the key info that an abandoned full has written. Returns the number of objects.
    pub(crate) async fn sweep_key_info(&self, full: &str) -> Result<u64, Fault> {
        let directory = layout::keys(full);
        let mut removed = 0;
        for name in self.list_key_info(full).await? {
            self.remove(&directory.clone().join(name.to_string()))
                .await?;
            let drafts = self.remove_drafts(&directory, format!("{name}#"));
            removed += 1 + drafts.await?;
        }
        // The first object may exist only as a draft.
        let drafts = self.remove_drafts(&directory, format!("{}#", KeyInfoName(1)));
        Ok(removed + drafts.await?)
    }

    /// Lists the key info objects. Skips empty ones, which are placeholders from tools that copy
    /// trees.
    async fn list_key_info(&self, full: &str) -> Result<Vec<KeyInfoName>, Fault> {
        let directory: Path = layout::keys(full);
        let listed = self.list_objects::<KeyInfoName>(&directory).await?;
        let names = listed.into_iter().filter(|(_, size)| *size > 0);
        Ok(names.map(|(name, _)| name).collect())
    }
}
