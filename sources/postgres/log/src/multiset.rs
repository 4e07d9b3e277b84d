//! Follows a table without a key as a multiset, in which equal rows cannot be told apart.
//!
//! An insertion adds a row. Under `REPLICA IDENTITY FULL`, a deletion removes one equal row, and an
//! update does both. Each change gets a unique key: the digest of the row, whether the change adds
//! the row, and the change's position. So folds and layers keep every change, without special code.
//! Additions and removals cancel out only when the changes are merged with the base.

mod difference;

use aws_lc_rs::digest::{SHA256, digest};
use futures::TryStreamExt;
use futures::stream::BoxStream;
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::tuple::Tuple;
use holdfast_source::TupleBlock;
use holdfast_types::{Fault, fail_point};
use std::sync::Arc;

use crate::changes::ChangePosition;
use crate::fold::{ChangedKeys, Fold, FoldEntry, KeepVersions, NetChanges, Op, Version};
use crate::key::Key;
use crate::row_identity::RowIdentity;
use crate::scratch_dirs::ScratchDir;
pub use difference::{MultisetRows, find_difference};

/// The number of parts in the key of a change.
pub const KEY_PARTS: usize = 2;

/// The bytes that are sorted in memory before they spill to disk.
const SORT_MEMORY: usize = 16 << 20;

/// Returns the key of a change. The keys of equal rows sort together, with the removals first.
pub(crate) fn change_key(row: &[u8], adds: bool, position: ChangePosition) -> Result<Key, Fault> {
    join_change_key(digest(&SHA256, row).as_ref(), adds, position)
}

fn join_change_key(digest: &[u8], adds: bool, position: ChangePosition) -> Result<Key, Fault> {
    let commit = position.commit.0.to_be_bytes();
    let ordinal = position.ordinal.to_be_bytes();
    let own = [&[u8::from(adds)][..], &commit, &ordinal].concat();
    Key::join(&[Some(digest), Some(&own)])
}

/// Returns the key under which [`MergedMultiset::replaced`] has a row.
pub fn content_key(row: &[u8]) -> Result<Key, Fault> {
    Key::join(&[Some(digest(&SHA256, row).as_ref())])
}

/// Returns the [`content_key`] of the row of a change.
pub fn content_of(change: &Key) -> Result<Key, Fault> {
    Key::join(&[change.parts().next()])
}

/// A multiset's changes, merged with its base.
pub struct MergedMultiset {
    /// The contents of the base rows to leave out, because a change has removed an equal row.
    pub replaced: ChangedKeys,
    /// The rows to add instead.
    pub rows: NetChanges,
    /// The number of removals that found no row.
    pub surplus: i64,
}

/// Merges a table's `changes` with its base, which it reads only if they remove rows.
///
/// # Errors
/// A failing disk, or an error from `base`.
pub async fn merge(
    scratch: &ScratchDir,
    layout: &Layout,
    identity: &RowIdentity,
    changes: &NetChanges,
    mut base: BoxStream<'_, Result<TupleBlock, Fault>>,
) -> Result<MergedMultiset, Fault> {
    let env = scratch.env();
    let relation = layout.oid;
    let columns = layout.columns.len();
    let own = scratch.clone();
    let mut entries = changes.rows();
    let splitting = move || {
        let mut all = new_fold(&own, "all")?;
        let mut removed = new_fold(&own, "removed")?;
        while let Some(entry) = entries.next_entry()? {
            if entry.op == Op::Delete && !fail_point::is_active("keeps-removed-rows") {
                removed.put(make_entry(
                    relation,
                    content_of(&entry.version.key)?,
                    Op::Delete,
                ))?;
            }
            all.put(entry)?;
        }
        let removed = removed.finish()?;
        Ok::<_, Fault>((all, removed.touched()?, removed.entries() > 0))
    };
    let (mut all, mut replaced, has_removals) = env.blocking(splitting).await?;
    let mut count = 0;
    if has_removals {
        while let Some(block) = base.try_next().await? {
            let identity = identity.clone();
            let adding = move || {
                let mut buffer = Vec::new();
                for range in &block.rows {
                    let row = Tuple::parse(block.bytes.slice(range.clone()), columns)?;
                    let logged = identity.convert(row.bytes(), &mut buffer);
                    if replaced.contains(relation, &content_key(logged)?)? {
                        count += 1;
                        // No real change has commit zero, so the key is unique. The row is copied,
                        // because a slice would keep the whole block in memory.
                        let position = ChangePosition {
                            commit: WalPosition::ZERO,
                            ordinal: count,
                        };
                        let key = change_key(logged, true, position)?;
                        let row = Tuple::parse(row.bytes().to_vec().into(), columns)?;
                        all.put(make_entry(relation, key, Op::Put { row, origin: None }))?;
                    }
                }
                Ok::<_, Fault>((all, replaced, count))
            };
            (all, replaced, count) = env.blocking(adding).await?;
        }
    }
    let own = scratch.clone();
    let cancelling = move || cancel_out(&all.finish()?, new_fold(&own, "remaining")?);
    let (rows, surplus) = env.blocking(cancelling).await?;
    Ok(MergedMultiset {
        replaced,
        rows,
        surplus,
    })
}

/// Lets each removal take one equal row. Returns the rows that remain, and the number of removals
/// that do. Blocking.
fn cancel_out(all: &NetChanges, mut remaining: Fold) -> Result<(NetChanges, i64), Fault> {
    let mut entries = all.rows();
    let mut content = None;
    let mut removals = 0;
    let mut surplus = 0;
    while let Some(entry) = entries.next_entry()? {
        let own = Some(content_of(&entry.version.key)?);
        if own != content {
            content = own;
            surplus += removals;
            removals = 0;
        }
        match entry.op {
            Op::Delete => removals += 1,
            Op::Put { .. } if removals > 0 => removals -= 1,
            Op::Put { .. } => remaining.put(entry)?,
        }
    }
    Ok((remaining.finish()?, surplus + removals))
}

fn new_fold(scratch: &ScratchDir, part: &str) -> Result<Fold, Fault> {
    let disk = Arc::clone(&scratch.env().disk);
    Ok(Fold::new(
        KeepVersions::Last,
        disk,
        &scratch.part(part)?,
        SORT_MEMORY,
    ))
}

fn make_entry(relation: Oid, key: Key, op: Op) -> FoldEntry {
    let position = ChangePosition::default();
    FoldEntry {
        version: Version {
            relation,
            key,
            position,
        },
        op,
    }
}
