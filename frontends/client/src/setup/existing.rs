//! The backups that a collection has before a protection starts there.

use holdfast_proto::v1;
use holdfast_types::{ErrorCode, Fault};
use std::collections::BTreeSet;

use super::Protection;
use crate::api::ControlApi;

/// The number of chains, from the newest back, among which one of the same content is looked for.
const CHAINS_COMPARED: usize = 8;

/// How a collection's newest chains relate to a protection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExistingBackups {
    /// The collection has no backups.
    None,
    /// The chain has the same source name, databases and keys as the protection.
    Same {
        /// The number of chains in the collection.
        chains: usize,
        /// How long they were to be kept, if the collection says so.
        retention: Option<v1::Retention>,
    },
    /// The chain is encrypted, and the protection's keys do not open it.
    OtherKeys,
    /// The chain is not encrypted, but the protection is.
    Unencrypted,
    /// The chain is of another source, or of other databases.
    OtherContent {
        /// Its source.
        source: String,
        /// Its databases and tables.
        target: v1::Target,
    },
}

impl ExistingBackups {
    /// Says what becomes of the backups, in a plan. Empty if there are none.
    #[must_use]
    pub fn describe(&self, is_taken_up: bool) -> String {
        let reason = match self {
            Self::None => return String::new(),
            Self::Same { chains, .. } if is_taken_up => {
                return format!(
                    "the collection's chains ({chains}) are taken up, and stay until they \
                     expire under the retention above"
                );
            }
            Self::Same { .. } => "the collection does not say how long they are to be kept",
            Self::OtherKeys => "they need their old passphrase or key, so keep that too",
            Self::Unencrypted => "they are not encrypted",
            Self::OtherContent { .. } => "they are of another source or of other databases",
        };
        format!("the older backups stay until you remove them: {reason}")
    }
}

impl Protection {
    /// Compares the newest chains of a collection with this protection. `keys` is `None` if it is not
    /// encrypted, and empty if its passphrase is still to be made.
    ///
    /// # Errors
    /// The collection cannot be read.
    pub async fn find_existing(
        &self,
        api: &dyn ControlApi,
        into: &str,
        keys: Option<&v1::EncryptionKeys>,
    ) -> Result<ExistingBackups, Fault> {
        let request = v1::ListBackupsRequest {
            collection: into.to_owned(),
            ..v1::ListBackupsRequest::default()
        };
        let chains = match api.list_backups(request).await {
            Err(fault) if fault.code == ErrorCode::NotFound => Vec::new(),
            other => other?.chains,
        };
        // Somebody may have added backups by hand.
        let mut existing = ExistingBackups::None;
        for chain in chains.iter().rev().take(CHAINS_COMPARED) {
            let found = self.compare(api, into, keys, chain, chains.len()).await?;
            match found {
                ExistingBackups::Same { .. } => return Ok(found),
                ExistingBackups::OtherKeys if existing == ExistingBackups::Unencrypted => {
                    existing = found
                }
                _ if existing == ExistingBackups::None => existing = found,
                _ => {}
            }
        }
        Ok(existing)
    }

    /// Compares one of a collection's `chains` with this protection.
    async fn compare(
        &self,
        api: &dyn ControlApi,
        into: &str,
        keys: Option<&v1::EncryptionKeys>,
        chain: &v1::Chain,
        chains: usize,
    ) -> Result<ExistingBackups, Fault> {
        if !chain.encrypted && keys.is_some() {
            return Ok(ExistingBackups::Unencrypted);
        }
        let request = v1::ShowBackupRequest {
            collection: into.to_owned(),
            subdir: chain.subdir.clone(),
            encryption: keys.cloned(),
            retention: true,
            ..v1::ShowBackupRequest::default()
        };
        let shown = match api.show_backup(request).await {
            Err(fault) if chain.encrypted && fault.code == ErrorCode::FailedPrecondition => {
                return Ok(ExistingBackups::OtherKeys);
            }
            other => other?,
        };
        let full = shown.layers.into_iter().next().unwrap_or_default();
        let target = full.target.unwrap_or_default();
        let is_same = full.source == self.source
            && target.tables.is_empty()
            && target.databases.iter().collect::<BTreeSet<_>>()
                == self.databases.iter().collect::<BTreeSet<_>>();
        Ok(if is_same {
            ExistingBackups::Same {
                chains,
                retention: shown.retention,
            }
        } else {
            ExistingBackups::OtherContent {
                source: full.source,
                target,
            }
        })
    }

    /// Takes up a collection's chains with their recorded retention. `keep` replaces its age.
    /// Without either, it takes up nothing, because the default could remove them too early.
    pub fn take_up(&mut self, recorded: Option<v1::Retention>, keep: Option<&str>) {
        self.takes_up = recorded.is_some() || keep.is_some();
        // An age that ends a retention for ever comes with the default's other rules.
        if let Some(recorded) =
            recorded.filter(|rules| keep.is_none() || *rules != v1::Retention::default())
        {
            self.retention = recorded;
        }
        if let Some(keep) = keep {
            self.set_keep(keep);
        }
    }
}
