//! The records by which an undo tells the writes of earlier undos from those of the application.
//!
//! A record names a transaction. It is written before that writes anything, so the transaction may never have
//! committed.

use bytes::Bytes;
use holdfast_types::Fault;
use object_store::path::Path;

use crate::layout;
use crate::store::CollectionStore;

/// The content of every record. Tools that copy trees drop empty objects.
const CONTENT: &str = "holdfast-undo 1\n";

fn make_key(full: &str, transaction: u64) -> Path {
    layout::record(layout::UNDOS, full, &transaction.to_string())
}

fn read_transaction(at: &Path) -> Option<u64> {
    let (_, name) = layout::read_record(at)?;
    name.parse().ok()
}

impl CollectionStore {
    /// Records the transaction of an undo. The record is removed with the chain of `full`.
    ///
    /// # Errors
    /// The store's error.
    pub async fn record_undo(&self, full: &str, transaction: u64) -> Result<(), Fault> {
        let body = vec![Bytes::from_static(CONTENT.as_bytes())];
        let key = make_key(full, transaction);
        self.default_store().put_once(&key, body).await?;
        Ok(())
    }

    /// Lists the recorded transactions of all chains.
    ///
    /// # Errors
    /// The store's error.
    pub async fn list_undos(&self) -> Result<Vec<u64>, Fault> {
        let listed = self.list_directory(&Path::from(layout::UNDOS)).await?;
        let keys = listed.objects.iter().map(|meta| &meta.location);
        Ok(keys.filter_map(read_transaction).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The key of a record, and then its content.
    const FIXTURE: &str = include_str!("../../../tests/compat/undo-record-v1.txt");

    #[test]
    fn version_1_is_written_and_read() {
        let (key, content) = FIXTURE.split_once('\n').expect("two lines");
        let transaction = (1 << 32) + 5;
        assert_eq!(read_transaction(&Path::from(key)), Some(transaction));
        assert_eq!(make_key("2026/11/23-190800.50", transaction).as_ref(), key);
        assert_eq!(content, CONTENT);
        assert_eq!(read_transaction(&Path::from("metadata/undos/README")), None);
    }
}
