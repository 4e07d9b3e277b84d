//! The object keys of a collection.
//!
//! ```text
//! 2026/11/23-190800.50/                   a full: BACKUP-LOCK, data/…, parts/…, and finally MANIFEST
//! incrementals/2026/11/23-190800.50/20261124/190800.50-20261123-190800.50/     the same, for an incremental on it
//! metadata/latest/LATEST-<descending>     pointers to fulls, newest first
//! metadata/index/<full>/<descending>_…    an entry for each finished layer, newest first
//! ```

use holdfast_format::Manifest;
use holdfast_types::{Digest, Hlc, JobId, LayerPath, Tier, full_subdir};
use object_store::path::Path;

use crate::names::{ascending, descending, is_full_subdir, is_incremental_component};
use crate::uri::CollectionUri;

/// The commit point of a layer.
pub(crate) const MANIFEST: &str = "MANIFEST";
/// The claim on a layer's directory.
pub(crate) const CLAIM: &str = "BACKUP-LOCK";
/// The directory of incrementals.
pub(crate) const INCREMENTALS: &str = "incrementals";
/// The name prefix of a store's description.
pub(crate) const PART: &str = "BACKUP_PART_";
/// The directory of all records about the collection's chains.
pub(crate) const METADATA: &str = "metadata";
/// The directory of probe objects.
pub(crate) const PROBES: &str = "metadata/probes";
/// The directory of the index of finished layers.
pub(crate) const INDEX: &str = "metadata/index";
/// The directory of the marks of expired chains.
pub(crate) const EXPIRED: &str = "metadata/expired";
/// The directory of the records of removed chains.
pub(crate) const REMOVED: &str = "metadata/removed";
/// The directory of the records of chains that have shed their log and incrementals.
const SHED: &str = "metadata/shed";
/// The directory of the pins of chains.
pub(crate) const PINS: &str = "metadata/pins";
/// The directory of the records that say what copied chains hold.
pub(crate) const COPIES: &str = "metadata/copies";
/// The directory of the records of chains that a schedule has taken up from another cluster.
pub(crate) const TAKEN_UP: &str = "metadata/taken-up";
/// The directory of the records of how long schedules keep their chains.
pub(crate) const RETENTION: &str = "metadata/retention";
/// The directory of the records of stores that have received a copy.
pub(crate) const TARGETS: &str = "metadata/targets";
/// The directory of the records of layers and segments that a copy could not get.
pub(crate) const LACKING: &str = "metadata/lacking";
/// The directory of the scopes and inventories of layers.
const CONTENTS: &str = "metadata/contents";
/// The directory of the marks of followers.
pub(crate) const FOLLOWERS: &str = "metadata/followers";
/// The directory of the dismissals of followers.
pub(crate) const DISMISSED: &str = "metadata/dismissed";
/// The directory of the records of undos.
pub(crate) const UNDOS: &str = "metadata/undos";
/// The directory of the records of databases that have moved.
pub(crate) const MOVES: &str = "metadata/moves";
/// The directory of the records of restore tests.
pub(crate) const RESTORE_TESTS: &str = "metadata/restore-tests";
/// The directory of the records of how a collection's sources were protected.
pub(crate) const PROTECTION: &str = "metadata/protection";
/// The name suffix of a full's index entry.
const FULL: &str = "full";
/// The name suffix of an encrypted full's index entry.
const SEALED: &str = "sealed";

/// A layer's entry in the index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IndexLine {
    /// The layer's end.
    pub(crate) end: Hlc,
    /// For a full, whether its chain is encrypted.
    pub(crate) is_sealed: bool,
}

/// The directory of the pointers to the newest full.
pub(crate) const LATEST: &str = "metadata/latest";
/// The name prefix of such a pointer.
pub(crate) const LATEST_PREFIX: &str = "LATEST-";

/// Returns the directory of a layer.
pub(crate) fn layer(path: &LayerPath) -> Path {
    Path::from(path.to_string())
}

/// Returns the directory of a layer's data objects.
pub(crate) fn data(path: &LayerPath) -> Path {
    layer(path).join("data")
}

/// Returns the directory of a layer's file list.
pub(crate) fn parts(path: &LayerPath) -> Path {
    layer(path).join("parts")
}

/// Returns the directory of a job's work files.
pub(crate) fn work(path: &LayerPath, job: JobId) -> Path {
    layer(path).join("work").join(job.to_string())
}

/// Returns the directory of a chain's key info, inside the directory of its full.
pub(crate) fn keys(full: &str) -> Path {
    Path::from(full).join("keys")
}

/// Returns the key of a layer's manifest.
pub(crate) fn manifest(path: &LayerPath) -> Path {
    layer(path).join(MANIFEST)
}

/// Returns the key of a layer's claim.
pub(crate) fn claim(path: &LayerPath) -> Path {
    layer(path).join(CLAIM)
}

/// Returns the directory of all incrementals of a full.
pub(crate) fn incrementals(full: &str) -> Path {
    Path::from(format!("{INCREMENTALS}/{full}"))
}

/// Returns the key of the pointer to a full that ends at `end`. The name encodes the directory's
/// time, refined by `end` if the two agree. They can differ for a source that only learns its end
/// on reaching it: such a full ends after the time in its directory name.
pub(crate) fn latest(full: &str, end: Hlc) -> Path {
    let text = if full_subdir(end.wall) == full {
        position(end)
    } else {
        format!("{}0000.{:010}", full.replace('/', ""), 0)
    };
    Path::from(format!("{LATEST}/{LATEST_PREFIX}{}", descending(&text)))
}

/// Returns the key of the description in a store that holds a locality's part of a layer.
pub(crate) fn descriptor(path: &LayerPath, number: usize, tier: &Tier) -> Path {
    let safe = |c: char| {
        if c.is_ascii_alphanumeric() || "=-.".contains(c) {
            c
        } else {
            '_'
        }
    };
    let tier: String = tier.to_string().chars().map(safe).collect();
    layer(path).join(format!("{PART}{number}_{tier}"))
}

/// Returns the key and body of a finished layer's index entry. The key contains everything that a
/// listing shows, and sorts newest first.
pub(crate) fn index(manifest: &Manifest, digest: Digest, is_sealed: bool) -> (Path, String) {
    let path = &manifest.path;
    let at = index_of(&path.full).join(entry_name(path, manifest.end, is_sealed));
    (at, format!("holdfast-index 1\nmanifest {digest}\n"))
}

/// Returns the name of a layer's index entry.
pub(crate) fn entry_name(path: &LayerPath, end: Hlc, is_sealed: bool) -> String {
    let own = match &path.incremental {
        None if is_sealed => SEALED.to_owned(),
        _ => name_in_chain(path),
    };
    format!("{}_{own}", descending(&position(end)))
}

/// Returns a name that tells a layer from the others of its chain.
fn name_in_chain(path: &LayerPath) -> String {
    let own = path.incremental.as_deref().unwrap_or(FULL);
    own.replace('/', "_")
}

/// Returns the directory of the scopes and inventories of one chain.
pub(crate) fn contents_of(full: &str) -> Path {
    Path::from(format!("{CONTENTS}/{}", full.replace('/', "")))
}

/// Returns the key of a layer's scope.
pub(crate) fn scope(path: &LayerPath) -> Path {
    contents_of(&path.full).join(format!("{}.scope", name_in_chain(path)))
}

/// Returns the key of a layer's census.
pub(crate) fn census(path: &LayerPath) -> Path {
    contents_of(&path.full).join(format!("{}.census", name_in_chain(path)))
}

/// Returns the key of an encrypted layer's inventory.
pub(crate) fn inventory(path: &LayerPath) -> Path {
    contents_of(&path.full).join(format!("{}.inventory", name_in_chain(path)))
}

/// Returns whether a key in [`contents_of`] names a scope or an inventory.
pub(crate) fn is_contents_record(at: &Path) -> bool {
    matches!(at.extension(), Some("scope" | "inventory"))
}

/// Returns the directory of the records of what a copy lacks of one chain.
pub(crate) fn lacking_of(full: &str) -> Path {
    Path::from(format!("{LACKING}/{}", full.replace('/', "")))
}

/// Returns the directory of one chain's index entries.
pub(crate) fn index_of(full: &str) -> Path {
    Path::from(format!("{INDEX}/{}", full.replace('/', "")))
}

/// Returns the key of the record that a store has received a copy.
pub(crate) fn target(store: &CollectionUri) -> Path {
    let address = Digest::of(store.to_string().as_bytes());
    Path::from(TARGETS).join(address.to_string())
}

/// Returns the key of an expired chain's mark.
pub(crate) fn mark(full: &str) -> Path {
    Path::from(format!("{EXPIRED}/{}", full.replace('/', "")))
}

/// Returns the key of a removed chain's record.
pub(crate) fn removed(full: &str) -> Path {
    Path::from(format!("{REMOVED}/{}", full.replace('/', "")))
}

/// Returns the key of a shed chain's record.
pub(crate) fn shed(full: &str) -> Path {
    Path::from(format!("{SHED}/{}", full.replace('/', "")))
}

/// Returns the key of one of several records of a chain in a directory.
pub(crate) fn record(directory: &str, full: &str, name: &str) -> Path {
    Path::from(format!("{directory}/{}_{name}", full.replace('/', "")))
}

/// Parses such a key into its chain and its own name.
pub(crate) fn read_record(at: &Path) -> Option<(String, &str)> {
    let (chain, name) = at.filename()?.split_once('_')?;
    Some((read_chain(chain)?, name))
}

/// Parses the directory of a full without its slashes.
fn read_chain(digits: &str) -> Option<String> {
    let full = format!(
        "{}/{}/{}",
        digits.get(..4)?,
        digits.get(4..6)?,
        digits.get(6..)?
    );
    is_full_subdir(&full).then_some(full)
}

/// Returns the chain that a mark belongs to, or `None` if the key is not a mark.
pub(crate) fn chain_of_mark(at: &Path) -> Option<String> {
    read_chain(at.filename()?).filter(|full| mark(full) == *at)
}

/// Parses the key of an index entry into its layer and content, or returns `None` if it is not one.
pub(crate) fn indexed(at: &Path) -> Option<(LayerPath, IndexLine)> {
    let parts: Vec<String> = at.parts().map(|part| part.as_ref().to_owned()).collect();
    let [.., chain, line] = parts.as_slice() else {
        return None;
    };
    let full = read_chain(chain)?;
    let (end, own) = line.split_once('_')?;
    let end = read_position(&ascending(end)?)?;
    let path = match own {
        FULL | SEALED => LayerPath::full(full.clone()),
        own => LayerPath::incremental(full.clone(), own.replacen('_', "/", 1)),
    };
    let is_own = match &path.incremental {
        None => true,
        Some(own) => own
            .split('/')
            .enumerate()
            .all(|(level, name)| is_incremental_component(level, name)),
    };
    let is_sealed = own == SEALED;
    is_own.then_some((path, IndexLine { end, is_sealed }))
}

/// Formats a position for use in names. The length is fixed, so that names sort like positions.
fn position(at: Hlc) -> String {
    let time = at.wall;
    format!(
        "{}.{:06}.{:010}",
        time.format("%Y%m%d-%H%M%S"),
        time.as_micros() % 1_000_000,
        at.logical
    )
}

fn read_position(text: &str) -> Option<Hlc> {
    let (time, logical) = text.rsplit_once('.')?;
    let (date, time) = time.split_once('-')?;
    let year = date.get(..4)?;
    let month = date.get(4..6)?;
    let day = date.get(6..)?;
    let hour = time.get(..2)?;
    let minute = time.get(2..4)?;
    let second = time.get(4..)?;
    let wall = format!("{year}-{month}-{day}T{hour}:{minute}:{second}Z");
    let at = Hlc {
        wall: wall.parse().ok()?,
        logical: logical.parse().ok()?,
    };
    (position(at) == text).then_some(at)
}

/// Returns whether a pointer's name matches this full. Both contain the full's end, to a hundredth
/// of a second.
pub(crate) fn points_to(pointer: &Path, full: &str) -> bool {
    // The pointer's text starts with `YYYY/MM/DD-HHMMSS.ss` without the slashes.
    let text = descending(&full.replace('/', ""));
    let name = pointer.filename().unwrap_or_default();
    is_full_subdir(full)
        && name
            .strip_prefix(LATEST_PREFIX)
            .is_some_and(|rest| rest.starts_with(&text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::Timestamp;

    #[test]
    fn a_pointer_belongs_to_one_full() {
        let time = Timestamp::from_micros(1_790_000_000_123_456);
        let pointer = latest(&full_subdir(time), Hlc::at(time));
        assert!(points_to(&pointer, &full_subdir(time)));
        let later = Timestamp::from_micros(time.as_micros() + 10_000);
        assert!(!points_to(&pointer, &full_subdir(later)));
        assert!(!points_to(&pointer, ""));
    }

    #[test]
    fn a_line_of_the_index_says_which_layer_and_where_it_ends() {
        let end = Hlc {
            wall: Timestamp::from_micros(1_790_000_000_123_456),
            logical: 7,
        };
        assert_eq!(read_position(&position(end)), Some(end));
        let full = full_subdir(end.wall);
        let own = holdfast_types::incremental_subdir(end.wall, end.wall);
        for (name, path) in [
            (FULL.to_owned(), LayerPath::full(full.clone())),
            (SEALED.to_owned(), LayerPath::full(full.clone())),
            (
                own.replace('/', "_"),
                LayerPath::incremental(full.clone(), own.clone()),
            ),
        ] {
            let at = index_of(&full).join(format!("{}_{name}", descending(&position(end))));
            let is_sealed = name == SEALED;
            assert_eq!(indexed(&at), Some((path, IndexLine { end, is_sealed })));
        }
        for foreign in [
            "x",
            "metadata/index/x/y",
            "metadata/index/20260101-000000.00/zz_full",
        ] {
            assert_eq!(indexed(&Path::from(foreign)), None, "{foreign}");
        }
    }

    #[test]
    fn a_mark_says_of_which_chain_it_is() {
        let full = "2026/11/23-190800.50";
        assert_eq!(chain_of_mark(&mark(full)), Some(full.to_owned()));
        for foreign in ["metadata/expired/README", "metadata/expired/20261123", "x"] {
            assert_eq!(chain_of_mark(&Path::from(foreign)), None, "{foreign}");
        }
    }

    #[test]
    fn a_pointer_is_named_by_the_directory_and_not_by_a_later_end() {
        let at = |micros: u64| Timestamp::from_micros(1_790_000_000_120_000 + micros);
        let named = full_subdir(at(3_456));
        let exact = latest(&named, Hlc::at(at(3_456)));
        let late = latest(&named, Hlc::at(at(70_000_000)));
        assert!(points_to(&late, &named));
        assert_eq!(late, latest(&named, Hlc::at(at(0))), "the hundredth alone");
        assert!(late > exact, "the newest first");
        let next = full_subdir(at(10_000));
        assert!(
            latest(&next, Hlc::at(at(10_000))) < late,
            "whatever they end at"
        );
    }
}
