//! Short ids of individual backups.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_types::{Fault, LayerPath, Timestamp, full_subdir};
use std::fmt;
use std::str::FromStr;

use crate::names::named_end;

/// The bytes per time in an id, enough for several thousand years in milliseconds.
const WIDTH: usize = 6;
/// Directory names record times to a hundredth of a second.
const RESOLUTION: u64 = 10;

/// The short id of a backup in a collection. Listings show it, and restores accept it.
///
/// It consists of the end of the chain's full and the end of the backup itself, both as recorded in
/// their directory names. It therefore identifies the same backup in every copy of the collection.
/// Two layers with the same end (one may be a merge of others) are the same backup.
///
/// The text form is the URL-safe base64 of both times in milliseconds. For a full, the two are
/// equal and only one is encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BackupId {
    full: u64,
    end: u64,
}

impl BackupId {
    /// Returns the id of the backup that a layer completes.
    #[must_use]
    pub fn of(layer: &LayerPath) -> Self {
        Self {
            full: named_end(&LayerPath::full(layer.full.clone())).as_millis(),
            end: named_end(layer).as_millis(),
        }
    }

    /// Returns the directory of the chain's full.
    #[must_use]
    pub fn full(&self) -> String {
        full_subdir(Timestamp::from_millis(self.full))
    }
}

impl fmt::Display for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = Vec::with_capacity(2 * WIDTH);
        let times = [self.full, self.end];
        let count = if self.full == self.end { 1 } else { 2 };
        for time in times.iter().take(count) {
            bytes.extend(time.to_be_bytes().into_iter().skip(8 - WIDTH));
        }
        f.write_str(&URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for BackupId {
    type Err = Fault;

    /// Parses an id. Only the canonical spelling is accepted.
    fn from_str(text: &str) -> Result<Self, Fault> {
        let read = |bytes: &[u8]| {
            bytes
                .iter()
                .fold(0u64, |time, byte| time << 8 | u64::from(*byte))
        };
        let bytes = URL_SAFE_NO_PAD.decode(text).ok();
        let id = bytes.and_then(|bytes| match bytes.len() {
            WIDTH => Some((read(&bytes), read(&bytes))),
            length if length == 2 * WIDTH => {
                let (full, end) = bytes.split_at(WIDTH);
                Some((read(full), read(end)))
            }
            _ => None,
        });
        id.filter(|(full, end)| full.is_multiple_of(RESOLUTION) && end.is_multiple_of(RESOLUTION))
            .map(|(full, end)| Self { full, end })
            .filter(|id| id.to_string() == text)
            .ok_or_else(|| {
                let text = text.escape_debug();
                Fault::invalid(format!("\"{text}\" is not a backup id"))
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::incremental_subdir;

    #[test]
    fn an_id_is_read_back_and_leads_to_its_chain() {
        let at = |millis: u64| Timestamp::from_millis(1_790_000_000_120 + millis);
        let full = LayerPath::full(full_subdir(at(0)));
        let id = BackupId::of(&full);
        assert_eq!(id.to_string(), "AaDEUGx4");
        assert_eq!(id.to_string().parse::<BackupId>().expect("legal"), id);
        assert_eq!(id.full(), full.full);

        let own = incremental_subdir(at(0), at(60_000));
        let later = BackupId::of(&LayerPath::incremental(full.full.clone(), own));
        assert_eq!(later.to_string().len(), 16);
        assert_eq!(later.to_string().parse::<BackupId>().expect("legal"), later);
        assert_eq!(later.full(), full.full);
        assert!(later > id);
    }

    #[test]
    fn what_names_a_chain_is_no_id() {
        for text in [
            "",
            "LATEST",
            "latest",
            "2026/11/23-190800.50",
            "AaDEUGx5",
            "AaDEUGx4=",
            "AaDEUGx4AaDEUGx4",
            "AaDEUGx4AaDE",
        ] {
            assert!(text.parse::<BackupId>().is_err(), "{text}");
        }
    }
}
