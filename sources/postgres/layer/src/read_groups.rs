//! Reads small relations in full, many per statement, to avoid a round trip for each.

use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use holdfast_env::Env;
use holdfast_postgres_log::pages::{composite_row, copy_together, copy_unplanned};
use holdfast_postgres_server::copy::{CopyBlocks, rows_of};
use holdfast_postgres_server::identifier::Spelling;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::throttle::MemberThrottle;
use holdfast_postgres_server::tuple::{Field, fields_of};
use holdfast_source::TupleBlock;
use holdfast_types::{ErrorCode, Fault, RowSum};
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::fingerprint::{RowForms, SumBuffers};
use crate::shared_rows::block_of;

/// The maximum number of relations per statement. Their locks, and those of their indexes, are held
/// until it ends. Larger statements take longer to plan per relation.
const TOGETHER: usize = 64;

/// The maximum on-disk size of the relations in one statement, in bytes. It is small enough that
/// one group is stored while the next is read.
const TOGETHER_BYTES: u64 = 2 << 20;

/// The size to which groups shrink near the end, in bytes. Sessions then finish at about the same
/// time, and little is left to store.
const LAST_GROUP_BYTES: u64 = 512 << 10;

/// The average size in bytes from which each relation of a group gets its own statement. A combined
/// statement saves round trips, but each row costs the server 50% more.
const APART_BYTES: u64 = 128 << 10;

/// The maximum size of the rows that one group may return, in bytes. Compressed values may expand
/// greatly.
const MAX_GROUP_RESPONSE_BYTES: usize = 64 << 20;

/// Relations that are read in one transaction.
#[derive(Default)]
pub struct ReadGroup {
    pub relations: Vec<Arc<Layout>>,
    forms: Vec<RowForms>,
    bytes: u64,
    /// Whether each relation has its own statement.
    are_apart: bool,
}

/// The server's response for a group, in blocks of whole rows.
pub enum GroupBlocks {
    /// The rows of all relations, each tagged with its relation's index.
    Together(Vec<Bytes>),
    /// The rows of each relation separately.
    Apart(Vec<Vec<Bytes>>),
}

/// The rows of a relation.
#[derive(Default)]
pub struct RelationRows {
    /// The rows, in blocks that are not empty.
    pub blocks: Vec<TupleBlock>,
    pub sum: RowSum,
}

/// Splits relations into groups: first those that are read together, then those with expressions. A
/// relation that cannot be read either way is in no group.
pub fn groups(
    relations: impl Iterator<Item = (Arc<Layout>, RowForms)>,
    expressive: &BTreeSet<Oid>,
    size: impl Fn(&Layout) -> u64,
) -> Vec<ReadGroup> {
    let mut groups: Vec<ReadGroup> = Vec::new();
    let (apart, together): (Vec<_>, Vec<_>) =
        relations.partition(|(layout, _)| expressive.contains(&layout.oid));
    let all = apart.iter().chain(&together);
    let mut left: u64 = all.map(|(layout, _)| size(layout)).sum();
    for (are_apart, relations) in [(false, together), (true, apart)] {
        for (layout, forms) in relations {
            if are_apart && copy_unplanned(&layout, Spelling::Direct).is_none() {
                continue;
            }
            let bytes = size(&layout);
            let limit = (left / 2).clamp(LAST_GROUP_BYTES, TOGETHER_BYTES);
            left -= bytes;
            let is_full = |group: &ReadGroup| {
                group.are_apart != are_apart
                    || group.relations.len() >= TOGETHER
                    || group.bytes + bytes > limit
            };
            if groups.last().is_none_or(is_full) {
                groups.push(ReadGroup {
                    are_apart,
                    ..ReadGroup::default()
                });
            }
            if let Some(group) = groups.last_mut() {
                group.relations.push(layout);
                group.forms.push(forms);
                group.bytes += bytes;
            }
        }
    }
    for group in &mut groups {
        let needs_no_query =
            |layout: &Arc<Layout>| copy_unplanned(layout, Spelling::Direct).is_some();
        group.are_apart |= group.bytes >= APART_BYTES * group.relations.len() as u64
            && group.relations.iter().all(needs_no_query);
    }
    groups
}

/// Returns the relations with expressions in their indexes or statistics. The planner inlines their
/// functions, whose names may not resolve under the session's empty search path. These relations
/// are therefore read without a query.
///
/// The chunks of TimescaleDB are also read without a query. In a `UNION ALL`, TimescaleDB adds a
/// chunk's compressed rows, despite `ONLY`.
pub async fn with_expressions(session: &Session) -> Result<BTreeSet<Oid>, Fault> {
    const EXPRESSIONS: &str =
        "SELECT indrelid FROM pg_catalog.pg_index WHERE indexprs IS NOT NULL OR indpred IS NOT NULL
        UNION SELECT stxrelid FROM pg_catalog.pg_statistic_ext WHERE stxexprs IS NOT NULL
         UNION SELECT inhrelid FROM pg_catalog.pg_inherits
             WHERE EXISTS (SELECT FROM pg_catalog.pg_extension WHERE extname = 'timescaledb')";
    let rows = session.query(EXPRESSIONS, &[]).await?;
    Ok(rows.iter().map(|row| Oid(row.get(0))).collect())
}

impl ReadGroup {
    /// Fetches the rows of all relations in the group, in the session's transaction. A backup
    /// passes a `throttle` to limit the rate.
    ///
    /// # Errors
    /// A server error, or `ResourceExhausted` if the rows do not fit in memory.
    pub async fn fetch(
        &self,
        throttle: Option<&MemberThrottle>,
        session: &Session,
    ) -> Result<GroupBlocks, Fault> {
        let spelling = session.spelling();
        let mut room = MAX_GROUP_RESPONSE_BYTES;
        if !self.are_apart {
            let sql = copy_together(&self.relations, spelling);
            let blocks = blocks(throttle, session, &sql, &mut room).await?;
            return Ok(GroupBlocks::Together(blocks));
        }
        let mut all = Vec::with_capacity(self.relations.len());
        for layout in &self.relations {
            let sql = copy_unplanned(layout, spelling).ok_or_else(|| {
                Fault::unsupported(format!(
                    "{} can only be copied with a query",
                    layout.display_name()
                ))
            })?;
            all.push(blocks(throttle, session, &sql, &mut room).await?);
        }
        Ok(GroupBlocks::Apart(all))
    }

    /// Splits the fetched rows by relation, in order, and sums them.
    pub async fn split(
        self: &Arc<Self>,
        env: &Env,
        blocks: GroupBlocks,
    ) -> Result<Vec<RelationRows>, Fault> {
        let group = Arc::clone(self);
        env.blocking(move || split_by_relation(&blocks, &group))
            .await
    }
}

/// Fetches all rows of a statement, and deducts their size from the byte budget `room`.
async fn blocks(
    throttle: Option<&MemberThrottle>,
    session: &Session,
    sql: &str,
    room: &mut usize,
) -> Result<Vec<Bytes>, Fault> {
    let mut stream = session.copy_out_blocks(sql).await?;
    let mut blocks = CopyBlocks::default();
    let mut rows = Vec::new();
    while let Some(chunk) = stream.next().await {
        let chunk = chunk?;
        if let Some(throttle) = throttle {
            throttle.pass(chunk.len() as u64).await;
        }
        *room = room.checked_sub(chunk.len()).ok_or_else(|| {
            Fault::new(
                ErrorCode::ResourceExhausted,
                "the rows of small relations exceed the memory limit",
            )
        })?;
        rows.extend(blocks.feed(chunk)?);
    }
    rows.extend(blocks.finish()?);
    Ok(rows)
}

/// Splits a group's response into each relation's rows. Blocking.
fn split_by_relation(answer: &GroupBlocks, group: &ReadGroup) -> Result<Vec<RelationRows>, Fault> {
    let mut relations: Vec<RelationRows> = group
        .forms
        .iter()
        .map(|_| RelationRows::default())
        .collect();
    let known = group.relations.iter().zip(&group.forms).zip(&mut relations);
    match answer {
        GroupBlocks::Together(blocks) => {
            let mut buffers = vec![BytesMut::new(); group.relations.len()];
            for block in blocks {
                divide(block, group, &mut buffers)?;
            }
            for (buffer, ((layout, forms), relation)) in buffers.into_iter().zip(known) {
                relation.push(buffer.freeze(), layout, forms)?;
            }
        }
        GroupBlocks::Apart(all) => {
            for (blocks, ((layout, forms), relation)) in all.iter().zip(known) {
                for block in blocks {
                    relation.push(block.clone(), layout, forms)?;
                }
            }
        }
    }
    Ok(relations)
}

impl RelationRows {
    /// Adds a block of rows.
    fn push(&mut self, bytes: Bytes, layout: &Layout, forms: &RowForms) -> Result<(), Fault> {
        let block = block_of(bytes, layout.columns.len())?;
        let mut buffers = SumBuffers::default();
        for range in &block.rows {
            forms.add_stored(&mut self.sum, &block.bytes[range.clone()], &mut buffers)?;
        }
        if !block.rows.is_empty() {
            self.blocks.push(block);
        }
        Ok(())
    }
}

/// Distributes the rows of a combined block to the buffers of their relations.
fn divide(block: &Bytes, group: &ReadGroup, buffers: &mut [BytesMut]) -> Result<(), Fault> {
    let malformed =
        || Fault::corrupted("the result for several relations does not match their columns");
    for row in rows_of(block, 2) {
        let mut fields = fields_of(row?);
        let (Some(Field::Value(place)), Some(Field::Value(value))) = (fields.next(), fields.next())
        else {
            return Err(malformed());
        };
        let place: [u8; 4] = place.try_into().map_err(|_| malformed())?;
        let place = u32::from_be_bytes(place) as usize;
        let known = group.relations.get(place).zip(buffers.get_mut(place));
        let (layout, buffer) = known.ok_or_else(malformed)?;
        composite_row(value, layout, buffer).ok_or_else(malformed)?;
    }
    Ok(())
}
