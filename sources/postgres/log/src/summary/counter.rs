//! Counts the changes of each transaction, without decoding its rows.

use bytes::Bytes;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::pgoutput::{Message, decode};
use holdfast_types::changes::{RowCounts, TransactionSummary};
use holdfast_types::{Fault, Timestamp};
use std::collections::BTreeMap;

use crate::changes::begun_by;

/// Turns `pgoutput` messages into summaries of their transactions.
#[derive(Debug, Default)]
pub struct TransactionCounter {
    names: BTreeMap<Oid, String>,
    open: TransactionSummary,
    /// The counts that `open` does not have yet.
    counts: BTreeMap<Oid, RowCounts>,
}

impl TransactionCounter {
    /// Starts with the names of some tables. A stored truncation describes only its first table.
    pub fn knowing<'a>(layouts: impl Iterator<Item = &'a Layout>) -> Self {
        Self {
            names: layouts
                .map(|layout| (layout.oid, layout.display_name()))
                .collect(),
            ..Self::default()
        }
    }

    /// Takes the next message. Returns the transaction that it ends, if that changed a table.
    ///
    /// # Errors
    /// `Corrupted` if the message is malformed.
    pub fn count(&mut self, message: &Bytes) -> Result<Option<TransactionSummary>, Fault> {
        match message.first() {
            Some(b'I') => self.counts_of(message)?.inserted += 1,
            Some(b'U') => self.counts_of(message)?.updated += 1,
            Some(b'D') => self.counts_of(message)?.deleted += 1,
            Some(b'O') => self.open.time = Timestamp::default(),
            Some(b'C') => {
                self.name_counts();
                return Ok(Some(std::mem::take(&mut self.open))
                    .filter(|transaction| !transaction.tables.is_empty()));
            }
            Some(b'R' | b'T') => self.decode(message)?,
            _ => {
                if let Some(begun) = begun_by(message)? {
                    self.open.commit = Some(begun.commit.0);
                    self.open.number = Some(begun.xid);
                    self.open.time = begun.time.unwrap_or_default();
                }
            }
        }
        Ok(None)
    }

    fn counts_of(&mut self, change: &[u8]) -> Result<&mut RowCounts, Fault> {
        let oid = change.get(1..).and_then(<[u8]>::first_chunk);
        let oid = oid.ok_or_else(|| Fault::corrupted("a change names no relation"))?;
        Ok(self
            .counts
            .entry(Oid(u32::from_be_bytes(*oid)))
            .or_default())
    }

    fn decode(&mut self, message: &Bytes) -> Result<(), Fault> {
        match decode(message.clone())? {
            Message::Relation(relation) => {
                // The OID may have stood for another table until now, so the counts so far are
                // filed under the old name.
                self.name_counts();
                let schema = &relation.schema;
                let name = &relation.name;
                let name = [schema.as_ref(), b".", name.as_ref()].concat();
                self.names
                    .insert(relation.oid, String::from_utf8_lossy(&name).into_owned());
            }
            Message::Truncate { relations, .. } => {
                for relation in relations {
                    self.counts.entry(relation).or_default().truncations += 1;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn name_counts(&mut self) {
        while let Some((oid, counts)) = self.counts.pop_first() {
            let name = self
                .names
                .get(&oid)
                .cloned()
                .unwrap_or_else(|| format!("relation {oid}"));
            self.open.tables.entry(name).or_default().add(counts);
        }
    }
}
