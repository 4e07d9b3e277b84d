//! The list of a window's transactions, which a layer with history has.

use bytes::{BufMut, BytesMut};
use holdfast_postgres_log::summary::Summary;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_source::{LayerReader, LayerWriter};
use holdfast_types::Fault;
use holdfast_types::changes::TransactionSummary;
use serde::{Deserialize, Serialize};
use std::ops::Range;

use crate::catalog::{from_json, to_json};

/// The size at which an object is closed, in bytes.
const OBJECT_BYTES: usize = 8 << 20;

/// A part of the list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionPart {
    /// The object, with one line of JSON for each transaction.
    pub object: String,
    /// The range of the log that contains the commits of these transactions.
    pub window: Range<WalPosition>,
    pub summary: Summary,
}

impl TransactionPart {
    /// Reads all its transactions, in commit order.
    pub async fn read(
        &self,
        layer: usize,
        layer_reader: &dyn LayerReader,
    ) -> Result<Vec<TransactionSummary>, Fault> {
        let lines = layer_reader.blob(layer, &self.object).await?;
        lines
            .split_inclusive(|byte| *byte == b'\n')
            .map(from_json)
            .collect()
    }
}

/// Writes the list.
#[derive(Default)]
pub struct TransactionWriter {
    lines: BytesMut,
    window: Range<WalPosition>,
    summary: Summary,
    written: Vec<TransactionPart>,
}

impl TransactionWriter {
    pub async fn add(
        &mut self,
        transaction: TransactionSummary,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<(), Fault> {
        let commit = transaction
            .commit
            .map(WalPosition)
            .ok_or_else(|| Fault::internal("a counted transaction has no commit"))?;
        if self.lines.is_empty() {
            self.window.start = commit;
        }
        self.window.end = commit.plus(1);
        self.lines.put_slice(&to_json(&transaction)?);
        self.lines.put_u8(b'\n');
        self.summary.add(transaction);
        if self.lines.len() >= OBJECT_BYTES {
            self.write(layer_writer).await?;
        }
        Ok(())
    }

    pub async fn finish(
        mut self,
        layer_writer: &mut dyn LayerWriter,
    ) -> Result<Vec<TransactionPart>, Fault> {
        if !self.lines.is_empty() {
            self.write(layer_writer).await?;
        }
        Ok(self.written)
    }

    async fn write(&mut self, layer_writer: &mut dyn LayerWriter) -> Result<(), Fault> {
        self.written.push(TransactionPart {
            object: layer_writer.catalog(self.lines.split().freeze()).await?,
            window: self.window.clone(),
            summary: std::mem::take(&mut self.summary),
        });
        Ok(())
    }
}
