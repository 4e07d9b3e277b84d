//! The summary of a finished tuple file.

use holdfast_types::{ByteCount, Digest, ObjectRef, RowCount};

/// Totals of a finished tuple file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TupleFileSummary {
    /// Length of the file.
    pub length: ByteCount,
    /// Digest of all its bytes, unless it `needs_encryption`.
    pub digest: Digest,
    /// Whether it was written [for encryption](super::TupleFileWriter::for_envelope). Its digest
    /// then only identifies the content, and the file must not be stored as it is.
    pub needs_encryption: bool,
    /// Rows in it.
    pub rows: RowCount,
    /// The length of the rows in COPY format, including field counts and lengths.
    pub logical: ByteCount,
}

impl TupleFileSummary {
    /// Returns the file's reference for checkpoints and manifests. The name must have the tuple
    /// file suffix ([`holdfast_types::ObjectKind::suffix`]).
    #[must_use]
    pub fn object_ref(&self, name: impl Into<String>) -> ObjectRef {
        ObjectRef {
            name: name.into(),
            length: self.length,
            digest: self.digest,
            rows: self.rows,
            logical: self.logical,
        }
    }
}
