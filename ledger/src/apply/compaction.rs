//! Validation of compactions, which merge consecutive layers of one line.

use holdfast_types::{BackupSpec, Fault};

use super::Apply;

impl Apply<'_> {
    /// Checks a compaction. Its layers must be in the catalogue, so that the catalogue can tell
    /// merged layers from originals. The next incremental continues the original.
    pub(super) fn check_compaction(&self, spec: &BackupSpec) -> Result<(), Fault> {
        let invalid = |what: &str| Err(Fault::invalid(what));
        let Some(parent) = &spec.parent else {
            return invalid("a compaction merges incrementals, and leaves the full as it is");
        };
        if spec.history {
            return invalid("a compaction keeps final rows only");
        }
        if spec.merged().len() < 2 {
            return invalid("a compaction merges two layers at least");
        }
        let mut end = parent.end;
        let before = std::iter::once((&parent.path, &parent.manifest));
        let merged = spec.merged().iter().map(|(path, digest)| (path, digest));
        for (number, (path, digest)) in before.chain(merged).enumerate() {
            let layer = self.ledger.catalogue.layer(&spec.collection, path);
            let layer = layer.filter(|layer| {
                layer.manifest == *digest
                    && layer.path.full == spec.path.full
                    && layer.source == spec.source
            });
            let Some(layer) = layer else {
                return Err(Fault::precondition(format!(
                        "cannot merge the layer '{path}' in '{}': this cluster has no record of it",
                        spec.collection
                    ),
                )
                .hint("a cluster compacts only its own backups: take a full backup, which starts a new chain"));
            };
            if number > 0 {
                if layer.start != Some(end) {
                    return invalid("a compaction merges layers that follow one another");
                }
                end = layer.end;
            }
        }
        if end == spec.end {
            Ok(())
        } else {
            invalid("a compaction ends where the last layer does that it merges")
        }
    }
}
