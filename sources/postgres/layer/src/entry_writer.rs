//! Writes a fold's entries as objects of row versions. A batch never splits the versions of a row.

use holdfast_env::Env;
use holdfast_postgres_log::fold::{FoldEntry, FoldedRows};
use holdfast_postgres_server::layout::Oid;
use holdfast_source::{LayerWriter, Row, RowBatch};
use holdfast_types::{Fault, HeldRows};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::rows::{final_row, relation_of, version_row};

/// The target size of one batch, in bytes.
const BLOCK: usize = 1 << 20;

/// The maximum size of one row's versions, in bytes. They are reversed in memory to put the newest
/// first.
const MAX_ROW_VERSIONS_BYTES: usize = 256 << 20;

/// Whether entries are final rows or versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryForm {
    /// The final state of each row.
    Final,
    /// Every version of each row.
    Version,
}

/// The objects that a writer has written.
#[derive(Debug, Default)]
pub struct WrittenObjects {
    /// Names of the objects.
    pub names: Vec<String>,
    /// The total size of the rows, in bytes.
    pub bytes: u64,
    /// The rows and bytes of each relation that has any.
    pub relations: BTreeMap<Oid, HeldRows>,
    /// Whether a final row is [linked](FoldEntry::is_linked).
    pub has_linked_rows: bool,
}

/// Writes a fold's entries as objects of row versions.
pub struct EntryWriter {
    rows: FoldedRows,
    form: EntryForm,
    replaced: Arc<BTreeSet<Oid>>,
    ahead: Option<FoldEntry>,
    has_linked_rows: bool,
}

impl EntryWriter {
    /// Creates a writer that skips the relations in `replaced`.
    pub fn new(rows: FoldedRows, form: EntryForm, replaced: Arc<BTreeSet<Oid>>) -> Self {
        Self {
            rows,
            form,
            replaced,
            ahead: None,
            has_linked_rows: false,
        }
    }

    /// Writes objects of about `part_size` bytes.
    pub async fn write(
        mut self,
        env: &Env,
        part_size: u64,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<WrittenObjects, Fault> {
        let mut written = WrittenObjects::default();
        let mut part = 0;
        loop {
            let (back, batch) = env
                .blocking(move || {
                    let batch = self.batch()?;
                    Ok::<_, Fault>((self, batch))
                })
                .await?;
            self = back;
            if batch.is_empty() {
                break;
            }
            for row in &batch {
                let bytes = row.logical_len() as u64;
                part += bytes;
                written.bytes += bytes;
                let held = written.relations.entry(relation_of(row)?).or_default();
                held.rows += 1;
                held.bytes += bytes;
            }
            layer_writer.rows(batch).await?;
            if part >= part_size {
                written.names.extend(layer_writer.end_rows().await?);
                part = 0;
            }
        }
        if part > 0 {
            written.names.extend(layer_writer.end_rows().await?);
        }
        written.has_linked_rows = self.has_linked_rows;
        Ok(written)
    }

    /// Returns the next batch, with each row's newest version first. The batch is empty at the end.
    fn batch(&mut self) -> Result<RowBatch, Fault> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < BLOCK {
            let start = batch.len();
            let before = bytes;
            while let Some(entry) = self.next_of_row(batch.get(start))? {
                self.has_linked_rows |= entry.is_linked();
                let row = match self.form {
                    EntryForm::Final => final_row(entry)?,
                    EntryForm::Version => version_row(entry)?,
                };
                bytes += row.logical_len();
                if bytes - before > MAX_ROW_VERSIONS_BYTES && batch.len() > start {
                    return Err(Fault::unsupported(format!(
                        "one row's versions take more than {MAX_ROW_VERSIONS_BYTES} bytes"
                    ))
                    .hint("back up with history more often"));
                }
                batch.push(row);
            }
            if batch.len() == start {
                break;
            }
            if let Some(versions) = batch.get_mut(start..) {
                versions.reverse();
            }
        }
        Ok(batch)
    }

    /// Returns the next entry if it belongs to `row`. With `None`, returns any next entry.
    fn next_of_row(&mut self, row: Option<&Row>) -> Result<Option<FoldEntry>, Fault> {
        let entry = loop {
            let entry = match self.ahead.take() {
                Some(entry) => Some(entry),
                None => self.rows.next_entry()?,
            };
            match entry {
                Some(entry) if self.replaced.contains(&entry.version.relation) => {}
                Some(entry) => break entry,
                None => return Ok(None),
            }
        };
        let is_same = row.is_none_or(|row| {
            let (relation, key) = row.key.split_at_checked(4).unwrap_or_default();
            relation == entry.version.relation.0.to_be_bytes() && key == entry.version.key.bytes()
        });
        if is_same {
            Ok(Some(entry))
        } else {
            self.ahead = Some(entry);
            Ok(None)
        }
    }
}
