//! Probes a store by writing, reading back and removing an object, as a backup would.

use bytes::Bytes;
use holdfast_types::{Digest, ErrorCode, Fault, Hasher};
use object_store::path::Path;
use object_store::{PutMode, PutOptions, PutPayload};
use std::time::Duration;

use crate::deadline::{CALL_DEADLINE, within};
use crate::error::is_refused_removal;
use crate::layout;
use crate::store::{CollectionStore, WAY_WITHOUT_CONDITIONS, damaged};

/// The size of one chunk of a probe, in bytes.
const PIECE: usize = 64 << 10;
/// The maximum size of a probe in bytes. The whole probe is held in memory.
const MAX_PROBE_BYTES: u64 = 256 << 20;

/// The content of a second write to an existing name, which every store must refuse.
const SECOND: &[u8] = b"a second object under one name\n";

/// The measurements of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ProbeReport {
    /// Bytes written, and read back.
    pub bytes: u64,
    /// How long writing took.
    pub wrote: Duration,
    /// How long reading took.
    pub read: Duration,
}

impl CollectionStore {
    /// Writes `bytes` bytes under an unused name, reads them back and compares them, and checks
    /// that the store refuses a second write. After a failure, removes the object if the store
    /// permits.
    ///
    /// # Errors
    /// `Corrupted` if the store returns different bytes. `Unsupported` if it accepts a second
    /// object under the name. Otherwise the store's error.
    pub async fn write_probe(&self, name: &str, bytes: u64) -> Result<ProbeReport, Fault> {
        let at = key(name)?;
        let tried = self.try_out(&at, name, bytes).await;
        if tried.is_err()
            && let Err(fault) = self.remove(&at).await
        {
            tracing::warn!(store = %self.store_uri(), %fault, "cannot remove the test object of a store check");
        }
        tried
    }

    async fn try_out(&self, at: &Path, name: &str, bytes: u64) -> Result<ProbeReport, Fault> {
        let bytes = bytes.clamp(1, MAX_PROBE_BYTES);
        let text = name.to_owned();
        let content = move || content(&text, bytes);
        let (chunks, digest) = self.env().blocking(content).await;
        let clock = std::sync::Arc::clone(&self.env().clock);
        let started = clock.monotonic();
        self.needing_conditions().put_once(at, chunks).await?;
        let written = clock.monotonic();
        let found = self.get_whole(at, bytes).await?;
        let read = clock.monotonic();
        if Digest::of(&found) != digest {
            return Err(damaged(at, "its content differs from what was written"));
        }
        self.check_put_once(at).await?;
        Ok(ProbeReport {
            bytes,
            wrote: written.saturating_sub(started),
            read: read.saturating_sub(written),
        })
    }

    /// Checks that the store refuses to overwrite an existing object, because nothing else
    /// distinguishes two writers of one name. A store that accepts the write is unsupported, and
    /// the object is then removed if possible.
    ///
    /// # Errors
    /// `Unsupported` if the store ignores the condition. Otherwise the store's error.
    pub(crate) async fn check_put_once(&self, at: &Path) -> Result<(), Fault> {
        // Use different content, because a store may deduplicate an identical write without an
        // error.
        let payload = PutPayload::from_static(SECOND);
        let put = self
            .retrying(|| {
                let options = PutOptions::from(PutMode::Create);
                let put = self.objects().put_opts(at, payload.clone(), options);
                within(CALL_DEADLINE, "writing", at, put)
            })
            .await;
        match put {
            Err(fault) if fault.code == ErrorCode::AlreadyExists => Ok(()),
            Err(fault) => Err(fault),
            Ok(_) => {
                if let Err(fault) = self.remove(at).await {
                    tracing::warn!(store = %self.store_uri(), %fault, "cannot remove the test object of a store check");
                }
                Err(Fault::unsupported(format!(
                        "{} ignores conditional writes (If-None-Match): it accepted a second write to {at} instead of refusing it",
                        self.store_uri()
                    ),
                )
                .hint(WAY_WITHOUT_CONDITIONS))
            }
        }
    }

    /// Returns whether a probe exists.
    ///
    /// # Errors
    /// The store's error.
    pub async fn sees_probe(&self, name: &str) -> Result<bool, Fault> {
        Ok(self.head(&key(name)?).await?.is_some())
    }

    /// Removes a probe, and returns whether the store allowed it. Backups work even without
    /// permission to remove objects.
    ///
    /// # Errors
    /// The store's error, other than a refusal.
    pub async fn remove_probe(&self, name: &str) -> Result<bool, Fault> {
        let at = key(name)?;
        match self.remove(&at).await {
            // A store may report success for an object under retention, but keep it.
            Ok(()) => Ok(self.head(&at).await?.is_none()),
            Err(fault) if is_refused_removal(&fault) => Ok(false),
            Err(fault) => Err(fault),
        }
    }
}

fn key(name: &str) -> Result<Path, Fault> {
    let is_legal = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if !name.is_empty() && name.len() <= 200 && name.chars().all(is_legal) {
        Ok(Path::from(layout::PROBES).join(name))
    } else {
        Err(Fault::invalid(format!(
            "\"{}\" is not a valid probe name",
            name.escape_debug()
        )))
    }
}

/// Generates incompressible bytes.
fn content(seed: &str, length: u64) -> (Vec<Bytes>, Digest) {
    let mut hasher = Hasher::new();
    let mut chunks = Vec::new();
    let mut left = usize::try_from(length).unwrap_or(usize::MAX);
    let mut block = Digest::of(seed.as_bytes());
    while left > 0 {
        let mut piece = Vec::with_capacity(PIECE);
        while piece.len() < PIECE.min(left) {
            block = Digest::of(&block.0);
            piece.extend_from_slice(&block.0);
        }
        piece.truncate(left);
        left -= piece.len();
        hasher.update(&piece);
        chunks.push(piece.into());
    }
    (chunks, hasher.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_has_its_length_and_no_two_are_alike() {
        let (chunks, digest) = content("a", 100_001);
        let length: usize = chunks.iter().map(Bytes::len).sum();
        assert_eq!(length, 100_001);
        assert_ne!(digest, content("b", 100_001).1);
        assert!(key("x/y").is_err() && key("").is_err() && key("w1-2").is_ok());
    }
}
