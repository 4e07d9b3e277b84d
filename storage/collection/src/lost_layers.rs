//! Finds the layers that a collection shows to have existed, but no longer has. A partial copy
//! leaves such traces: index entries, and the incrementals or log of a missing full.

use holdfast_format::Chain;
use holdfast_types::{Fault, Hlc, LayerPath};
use object_store::path::Path;
use std::collections::BTreeMap;

use crate::names::named_end;
use crate::store::CollectionStore;
use crate::{layout, log};

/// A layer that cannot be restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostLayer {
    /// Its end, or a lower bound if only its name is left.
    pub end: Hlc,
    /// Names the layer, and says what is wrong with it.
    pub fault: Fault,
}

impl LostLayer {
    fn missing(path: &LayerPath, end: Hlc) -> Self {
        let message = format!("the backup {path}, which ended at {}, is missing", end.wall);
        let hint = "copy it from the original collection, with its MANIFEST";
        Self {
            end,
            fault: Fault::corrupted(message).hint(hint),
        }
    }
}

impl CollectionStore {
    /// Returns the layers of a chain that are missing or unusable.
    ///
    /// # Errors
    /// The store's error.
    pub async fn lost_layers(&self, chain: &Chain) -> Result<Vec<LostLayer>, Fault> {
        let Some(newest) = chain.last() else {
            return Ok(Vec::new());
        };
        let directory = layout::index_of(&newest.manifest.path.full);
        let mut indexed = self.index(&directory).await?;
        for layer in chain.all_layers() {
            indexed.remove(&layer.manifest.path);
        }
        let mut lost = Vec::new();
        for (path, fault) in chain.broken() {
            let line = indexed.remove(path);
            lost.push(LostLayer {
                end: line.map_or_else(|| Hlc::at(named_end(path)), |line| line.end),
                fault: fault
                    .clone()
                    .context(format!("the backup {path} cannot be used")),
            });
        }
        for (path, line) in indexed {
            // It may have been committed since the chain was read.
            if !self.has_manifest(&path).await? {
                lost.push(LostLayer::missing(&path, line.end));
            }
        }
        Ok(lost)
    }

    /// Returns the missing fulls that are newer than `full`, each with the end of its chain.
    ///
    /// # Errors
    /// The store's error.
    pub async fn lost_chains_after(&self, full: &str) -> Result<Vec<LostLayer>, Fault> {
        let mut ends: BTreeMap<String, Hlc> = BTreeMap::new();
        for root in [layout::INCREMENTALS, log::LOG] {
            for directory in self.list_fulls_below(Path::from(root)).await? {
                let below = directory.as_ref().split_once('/').unwrap_or_default().1;
                ends.insert(
                    below.to_owned(),
                    Hlc::at(named_end(&LayerPath::full(below))),
                );
            }
        }
        for (path, line) in self.index(&Path::from(layout::INDEX)).await? {
            let end = ends.entry(path.full).or_insert(line.end);
            *end = line.end.max(*end);
        }
        let mut lost = Vec::new();
        for (other, end) in ends.iter().filter(|(other, _)| other.as_str() > full) {
            let path = LayerPath::full(other);
            // In this order, because an expiry writes its record before it removes its mark.
            let is_lost = !self.has_manifest(&path).await?
                && !self.is_expired(other).await?
                && (self.default_store().head(&layout::removed(other)).await?).is_none();
            if is_lost {
                lost.push(LostLayer::missing(&path, *end));
            }
        }
        Ok(lost)
    }
}
