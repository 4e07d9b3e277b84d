//! Reading the state that a restore would give, without a destination.

use bytes::Bytes;
use futures::stream::BoxStream;
use holdfast_types::{ExportPart, Fault};

/// Bytes to append to a file. A file's pieces follow each other.
#[derive(Debug, Clone, PartialEq)]
pub struct ExportPiece {
    /// A name without a directory.
    pub file: String,
    /// The next bytes.
    pub data: Bytes,
    /// How much of the part is done, from 0 to 1.
    pub fraction: f64,
}

/// One database of a backup at one time.
pub trait Exporter: Send + Sync {
    /// Computes a part. It fails for a shortfall that is not accepted. Anything else that it lacks goes to the
    /// restore's notes.
    fn read(&self, part: ExportPart) -> BoxStream<'_, Result<ExportPiece, Fault>>;

    /// Like [`Self::read`], but may leave out a table's rows that have none of `keys`. The source
    /// defines their encoding. Without keys, it leaves out nothing.
    fn read_by_keys(
        &self,
        part: ExportPart,
        keys: Vec<Bytes>,
    ) -> BoxStream<'_, Result<ExportPiece, Fault>> {
        let _ = keys;
        self.read(part)
    }
}
