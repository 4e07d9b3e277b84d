//! The rows by which a scanned table differs between two complete points.
//!
//! Both points share their oldest copies, and a row that has left those copies never comes back. So
//! once both points take equally many rows from the remaining copies, the rows are the same and
//! need not be read.

use holdfast_env::Env;
use holdfast_postgres_layer::point::TableCopy;
use holdfast_postgres_layer::scanned_rows::LiveRows;
use holdfast_postgres_server::layout::Oid;
use holdfast_source::LayerReader;
use holdfast_types::Fault;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use crate::point::RestoredPoint;

/// All that a later point needs to know of a scanned table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableCopies {
    rows: u64,
    copies: Vec<TableCopy>,
    objects: BTreeMap<u32, String>,
}

impl TableCopies {
    /// Returns the number of copies that both begin with.
    pub fn count_shared(&self, other: &Self) -> usize {
        let is_same = |(own, others): &(&TableCopy, &TableCopy)| {
            own == others
                && own.pieces.iter().all(|piece| {
                    self.objects.get(&piece.object) == other.objects.get(&piece.object)
                })
        };
        self.copies
            .iter()
            .zip(&other.copies)
            .take_while(is_same)
            .count()
    }
}

/// Takes the rows of one side. It may block.
pub trait RowSink: Send + 'static {
    fn take(&mut self, row: &[u8]) -> Result<(), Fault>;
}

/// One of the two points.
struct Side<S> {
    live: LiveRows,
    sink: S,
}

impl<S: RowSink> Side<S> {
    /// Takes the live rows, except those that are also live on the `other` side. Blocking.
    fn feed(&mut self, bytes: &[u8], other: Option<&LiveRows>) -> Result<(), Fault> {
        self.live.feed(bytes, |address, row| match other {
            Some(other) if other.is_live(address) => Ok(()),
            _ => self.sink.take(row),
        })
    }
}

impl RestoredPoint {
    pub fn list_copies(&self, table: Oid) -> TableCopies {
        let Some(table) = self.contents.tables.get(&table) else {
            return TableCopies::default();
        };
        let pieces = table.copies.iter().flat_map(|copy| &copy.pieces);
        let objects = pieces.filter_map(|piece| {
            Some((
                piece.object,
                self.contents.objects.get(&piece.object)?.clone(),
            ))
        });
        TableCopies {
            rows: table.rows,
            copies: table.copies.clone(),
            objects: objects.collect(),
        }
    }

    /// Reads the rows to remove from an earlier point's table, and those to add. Some may be in both.
    pub async fn read_difference<S: RowSink>(
        &self,
        env: &Env,
        table: Oid,
        earlier: &TableCopies,
        [removed, added]: [S; 2],
        layer_reader: &dyn LayerReader,
    ) -> Result<[S; 2], Fault> {
        let later = self.list_copies(table);
        let shared = earlier.count_shared(&later);
        let mut old = self
            .read_own(env, earlier, shared, removed, layer_reader)
            .await?;
        let mut new = self
            .read_own(env, &later, shared, added, layer_reader)
            .await?;
        let mut left = later.copies[..shared].iter().rev();
        while earlier.rows + new.live.count != later.rows + old.live.count {
            let copy = left
                .next()
                .ok_or_else(|| Fault::corrupted("the copies of a complete point do not add up"))?;
            for piece in &copy.pieces {
                let bytes = self.read_piece(piece, &later.objects, layer_reader).await?;
                let feeding = env.blocking(move || {
                    old.feed(&bytes, Some(&new.live))?;
                    new.feed(&bytes, Some(&old.live)).map(|()| (old, new))
                });
                (old, new) = feeding.await?;
            }
            old.live.end_copy(&copy.ranges)?;
            new.live.end_copy(&copy.ranges)?;
        }
        Ok([old.sink, new.sink])
    }

    /// Reads the copies that only one side has.
    async fn read_own<S: RowSink>(
        &self,
        env: &Env,
        table: &TableCopies,
        shared: usize,
        sink: S,
        layer_reader: &dyn LayerReader,
    ) -> Result<Side<S>, Fault> {
        let mut side = Side {
            live: LiveRows::default(),
            sink,
        };
        for copy in table.copies[shared..].iter().rev() {
            for piece in &copy.pieces {
                let bytes = self.read_piece(piece, &table.objects, layer_reader).await?;
                side = env
                    .blocking(move || side.feed(&bytes, None).map(|()| side))
                    .await?;
            }
            side.live.end_copy(&copy.ranges)?;
        }
        Ok(side)
    }
}
