//! Stores the rows of one part: in the layer, or in work files for the last step.

use bytes::{Bytes, BytesMut};
use holdfast_env::Env;
use holdfast_postgres_log::changes::frame;
use holdfast_postgres_log::pages::PART_BYTES;
use holdfast_postgres_server::layout::Layout;
use holdfast_source::ExtentWriter;
use holdfast_types::Fault;
use std::sync::Arc;

use super::RowWriter;
use crate::early_reads::row_digests::RowDigester;

/// The rows of a usual part may be a little larger than its pages.
const MAX_OBJECT_BYTES: u64 = PART_BYTES + PART_BYTES / 8;

/// The destination of one part.
pub(super) enum PartSink<'a> {
    /// With the bytes of the objects that have ended.
    Layer(RowWriter<'a>, u64),
    WorkFiles(Box<ExtentSink>),
}

/// Writes blocks of rows or of digests, each after its length.
pub(super) struct ExtentSink {
    pub(super) env: Env,
    pub(super) extent: ExtentWriter,
    /// A comparison keeps only digests.
    pub(super) digester: Option<Arc<RowDigester>>,
    pub(super) bytes: u64,
}

impl ExtentSink {
    async fn push(&mut self, rows: Bytes) -> Result<(), Fault> {
        self.bytes += rows.len() as u64;
        let block = match self.digester.clone() {
            Some(digester) => self.env.blocking(move || digester.digest(&rows)).await?,
            None => rows,
        };
        let mut framed = BytesMut::new();
        frame(&block, &mut framed);
        self.extent.write(&framed).await
    }
}

impl PartSink<'_> {
    /// Adds whole rows. A restore loads objects side by side, so none may be much larger than a usual part.
    pub(super) async fn push(&mut self, layout: &Layout, rows: Bytes) -> Result<(), Fault> {
        match self {
            Self::Layer(writer, ended) => {
                if writer.bytes() >= MAX_OBJECT_BYTES {
                    *ended += writer.begin_next(layout).await?;
                }
                writer.push(rows).await
            }
            Self::WorkFiles(sink) => sink.push(rows).await,
        }
    }

    /// Ends a part that cannot be read completely. See [`RowWriter::cut_short`].
    pub(super) async fn cut_short(self, fault: Fault) -> Fault {
        match self {
            Self::Layer(writer, _) => writer.cut_short(fault).await,
            Self::WorkFiles(_) => fault,
        }
    }

    /// Ends the part before the page `end`. Returns the bytes of its rows.
    pub(super) async fn finish(self, end: u64) -> Result<u64, Fault> {
        match self {
            Self::Layer(writer, ended) => Ok(ended + writer.end().await?),
            Self::WorkFiles(sink) => {
                sink.extent.finish(end).await?;
                Ok(sink.bytes)
            }
        }
    }
}
