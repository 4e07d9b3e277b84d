//! Keeps the copies of scanned tables up to date.
//!
//! A table has a stack of copies. Each point adds one for the ranges whose digests changed. Every
//! [`FAN_IN`] copies of a level are replaced by one that is read from the server, and the whole
//! stack is replaced once the changes outweigh the first copy. So a restore reads few copies, and
//! at most about twice the table.

use holdfast_postgres_layer::point::{Piece, PointContents, ScannedTable, TableCopy};
use holdfast_postgres_layer::scanned_rows::CopyEncoder;
use holdfast_postgres_log::pages::lock_unchanged;
use holdfast_postgres_log::visibility::SnapshotIds;
use holdfast_postgres_server::layout::{Handling, Oid};
use holdfast_postgres_server::session::{Session, is_lock_timeout, name_holders};
use holdfast_types::{ByteCount, Fault, fail_point};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::UNLOCK;
use super::bundles::Bundles;
use super::meter::Meter;
use super::table_reads::{RangeDigests, TableRead, TableToScan};
use super::work::{estimate_scan, estimate_sending};
use crate::PostgresMember;

/// The number of copies of one level that become one copy of the next.
const FAN_IN: usize = 8;

/// The size up to which a table is always copied in full, in bytes.
const SMALL_BYTES: u64 = 4 << 10;

/// The size of the largest table that is scanned. It bounds the memory of digests and bitmaps.
const MAX_BYTES: ByteCount = ByteCount(32 << 30);

/// The size of the largest new or altered table with a key that is scanned. The incremental that
/// its change has started copies it anyway.
const MAX_KEYED_BYTES: ByteCount = ByteCount(256 << 20);

/// The bytes of records that are encoded at once.
const BATCH_BYTES: usize = 256 << 10;

const SIZE: &str = "SELECT pg_catalog.pg_table_size($1::pg_catalog.oid)";

struct KnownTable {
    stored: ScannedTable,
    /// `None` if an earlier follower made the copies.
    digests: Option<RangeDigests>,
}

/// The next copy of a table.
#[derive(Debug, PartialEq, Eq)]
enum NextCopy {
    Full,
    /// It replaces all copies but the first `kept`.
    Changes {
        kept: usize,
        level: u8,
        ranges: Vec<Range<u32>>,
    },
}

/// The copies of one database's scanned tables. Those of a table change only when its scan has
/// succeeded, and stay valid if the point then fails.
#[derive(Default)]
pub(super) struct Scanner {
    tables: BTreeMap<Oid, KnownTable>,
    bundles: Bundles,
}

impl Scanner {
    /// Continues the copies of an earlier follower's point.
    pub(super) fn resume(contents: PointContents) -> Self {
        let tables = contents.tables.into_iter();
        let known = |stored| KnownTable {
            stored,
            digests: None,
        };
        Self {
            tables: tables.map(|(oid, stored)| (oid, known(stored))).collect(),
            bundles: Bundles::resume(contents.objects),
        }
    }

    pub(super) fn keep_only(&mut self, is_scanned: impl Fn(Oid) -> bool) {
        self.tables.retain(|oid, _| is_scanned(*oid));
    }

    /// Stores the objects of all copies, and adds the tables to a point.
    pub(super) async fn store(
        &mut self,
        contents: &mut PointContents,
        meter: &mut Meter<'_>,
    ) -> Result<(), Fault> {
        let tables = self.tables.iter();
        contents.tables = tables
            .map(|(oid, table)| (*oid, table.stored.clone()))
            .collect();
        let copies = contents.tables.values().flat_map(|table| &table.copies);
        let used = copies
            .flat_map(|copy| &copy.pieces)
            .map(|piece| piece.object);
        contents.objects = self.bundles.store(&used.collect(), meter).await?;
        Ok(())
    }

    /// Brings a table's copies to the session's snapshot, and leaves the table unlocked.
    pub(super) async fn scan(
        &mut self,
        member: &PostgresMember,
        session: &Session,
        table: &TableToScan,
        snapshot: &SnapshotIds,
        meter: &mut Meter<'_>,
    ) -> Result<(), Fault> {
        match self.update(member, session, table, snapshot, meter).await {
            Err(fault) if is_lock_timeout(&fault) => {
                session.execute("ROLLBACK").await?;
                Err(name_holders(session, &[table.layout.oid.0], fault).await)
            }
            other => other,
        }
    }

    async fn update(
        &mut self,
        member: &PostgresMember,
        session: &Session,
        table: &TableToScan,
        snapshot: &SnapshotIds,
        meter: &mut Meter<'_>,
    ) -> Result<(), Fault> {
        let oid = table.layout.oid;
        let known = self.tables.get_mut(&oid).filter(|known| known.is_of(table));
        if known.is_none() {
            lock_within_limit(session, table).await?;
        }
        let began = meter.cost();
        let digests = table.read_digests(session).await?;
        let rows = digests.values().map(|(rows, _)| rows).sum();
        if table.has_addresses() {
            let last_range = digests.keys().next_back().copied();
            meter.add_work(estimate_scan(last_range.unwrap_or(0), rows));
        } else {
            meter.add_time(began);
        }
        let (next, mut copies) = match known {
            Some(known) if known.digests.as_ref() == Some(&digests) => {
                // New enum labels are watched from now on.
                known.stored.stamp.clone_from(&table.stamp);
                return Ok(());
            }
            Some(known) => (known.plan(&digests, snapshot), known.stored.copies.clone()),
            None => (NextCopy::Full, Vec::new()),
        };
        let mut writer = ScanWriter {
            member,
            bundles: &mut self.bundles,
            meter,
            pieces: Vec::new(),
        };
        lock_within_limit(session, table).await?;
        let named = |fault: Fault| fault.context(table.layout.display_name());
        let (level, ranges) = match next {
            NextCopy::Full => {
                copies.clear();
                let rows = table.read_all(session).await.map_err(named)?;
                writer.write(rows).await.map_err(named)?;
                (0, join(digests.keys().copied().collect()))
            }
            NextCopy::Changes {
                kept,
                level,
                ranges,
            } => {
                copies.truncate(kept);
                let mut xmin = copies.last().map_or(0, |copy| copy.xmin);
                if fail_point::is_active("scan-skips-new-rows") {
                    xmin = snapshot.xmin;
                }
                for ranges in &ranges {
                    let rows = table
                        .read_since(session, ranges, xmin)
                        .await
                        .map_err(named)?;
                    writer.write(rows).await.map_err(named)?;
                }
                (level, ranges)
            }
        };
        session.execute(UNLOCK).await?;
        copies.push(TableCopy {
            level,
            xmin: snapshot.xmin,
            ranges,
            pieces: writer.pieces,
        });
        let stored = ScannedTable {
            file_node: table.layout.file_node,
            stamp: table.stamp.clone(),
            has_addresses: table.has_addresses(),
            rows,
            copies,
        };
        let digests = Some(digests);
        self.tables.insert(oid, KnownTable { stored, digests });
        Ok(())
    }
}

impl KnownTable {
    /// Whether the copies are of the table's present file and columns. `CLUSTER` and `ADD COLUMN`
    /// can leave the digests as they were.
    fn is_of(&self, table: &TableToScan) -> bool {
        // A crash since the earlier follower empties an unlogged table, and may reuse its ids.
        let is_unlogged = table.traits.is_unlogged && self.digests.is_none();
        self.stored.file_node == table.layout.file_node
            && self.stored.has_addresses == table.has_addresses()
            && table
                .stamp
                .has_form_of(&self.stored.stamp.excuse_harmless_ddl(&table.stamp))
            && !is_unlogged
    }

    fn plan(&self, digests: &RangeDigests, snapshot: &SnapshotIds) -> NextCopy {
        let copies = &self.stored.copies;
        let Some((first, changes)) = copies.split_first() else {
            return NextCopy::Full;
        };
        let changed_bytes: u64 = changes.iter().map(TableCopy::bytes).sum();
        if !self.stored.has_addresses
            || !snapshot.is_near(first.xmin)
            || first.bytes() <= SMALL_BYTES.max(changed_bytes)
        {
            return NextCopy::Full;
        }
        let mut kept = copies.len();
        let mut level = 0;
        while kept >= FAN_IN
            && copies[kept + 1 - FAN_IN..kept]
                .iter()
                .all(|copy| copy.level == level)
        {
            kept -= FAN_IN - 1;
            level += 1;
        }
        let mut ranges: BTreeSet<u32> = match &self.digests {
            Some(known) => known
                .keys()
                .chain(digests.keys())
                .copied()
                .filter(|range| known.get(range) != digests.get(range))
                .collect(),
            None => ranges_of(copies).chain(digests.keys().copied()).collect(),
        };
        ranges.extend(ranges_of(&copies[kept..]));
        NextCopy::Changes {
            kept,
            level,
            ranges: join(ranges),
        }
    }
}

fn ranges_of(copies: &[TableCopy]) -> impl Iterator<Item = u32> {
    copies.iter().flat_map(|copy| copy.ranges.clone()).flatten()
}

/// Joins adjacent numbers.
fn join(numbers: BTreeSet<u32>) -> Vec<Range<u32>> {
    let mut joined: Vec<Range<u32>> = Vec::new();
    for number in numbers {
        match joined.last_mut().filter(|last| last.end == number) {
            Some(last) => last.end += 1,
            None => joined.push(number..number + 1),
        }
    }
    joined
}

/// Locks a table for reading, and checks that it is not too large.
async fn lock_within_limit(session: &Session, table: &TableToScan) -> Result<(), Fault> {
    let layout = &table.layout;
    lock_unchanged(session, layout).await?;
    let bytes: i64 = session.query_one(SIZE, &[&layout.oid.0]).await?.get(0);
    let limit = match layout.handling {
        Handling::Keyed => MAX_KEYED_BYTES,
        _ => MAX_BYTES,
    };
    if bytes.unsigned_abs() <= limit.0 {
        return Ok(());
    }
    let name = layout.display_name();
    let advice = &table.advice;
    Err(Fault::precondition(format!(
        "{name} is larger than {limit}, which is too large to scan: {advice}"
    )))
}

/// Writes the records of one copy.
struct ScanWriter<'a, 'b> {
    member: &'a PostgresMember,
    bundles: &'a mut Bundles,
    meter: &'a mut Meter<'b>,
    pieces: Vec<Piece>,
}

impl ScanWriter<'_, '_> {
    async fn write(&mut self, mut rows: TableRead<'_>) -> Result<(), Fault> {
        let mut encoder = CopyEncoder::default();
        let mut count = 0;
        loop {
            count += 1;
            let has_more = rows.encode_next(&mut encoder).await?;
            if encoder.bytes.len() >= BATCH_BYTES || !has_more {
                let work = estimate_sending(std::mem::take(&mut count), encoder.bytes.len());
                self.meter.add_work(work);
                let began = self.meter.now();
                self.member.throttle.pass(encoder.bytes.len() as u64).await;
                self.meter.refund(self.meter.now().saturating_sub(began));
                self.bundles
                    .append(&encoder.bytes, &mut self.pieces, self.meter)
                    .await?;
                encoder.bytes.clear();
            }
            if !has_more {
                return Ok(());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_postgres_layer::catalog::RelationStamp;
    use holdfast_postgres_server::layout::FileNode;

    fn copy(level: u8, ranges: Vec<Range<u32>>, bytes: usize) -> TableCopy {
        let pieces = vec![Piece {
            object: 0,
            bytes: 0..bytes,
        }];
        TableCopy {
            level,
            xmin: 100,
            ranges,
            pieces,
        }
    }

    fn digests(hashes: &[(u32, &str)]) -> RangeDigests {
        let digest = |(range, hash): &(u32, &str)| (*range, (1, (*hash).to_owned()));
        hashes.iter().map(digest).collect()
    }

    /// A table of a megabyte with rows in the ranges 0, 1 and 2.
    fn table() -> KnownTable {
        let stored = ScannedTable {
            file_node: FileNode(1),
            stamp: RelationStamp::default(),
            has_addresses: true,
            rows: 3,
            copies: vec![copy(0, join([0, 1, 2].into()), 1 << 20)],
        };
        let digests = Some(digests(&[(0, "a"), (1, "b"), (2, "c")]));
        KnownTable { stored, digests }
    }

    fn plan(table: &KnownTable, xmax: u64) -> NextCopy {
        let snapshot = format!("{xmax}:{xmax}:").parse().expect("a snapshot");
        table.plan(&digests(&[(0, "a"), (1, "x"), (4, "d")]), &snapshot)
    }

    fn changes(kept: usize, level: u8, ranges: &[u32]) -> NextCopy {
        let ranges = join(ranges.iter().copied().collect());
        NextCopy::Changes {
            kept,
            level,
            ranges,
        }
    }

    #[test]
    fn a_copy_covers_the_ranges_that_changed_or_may_have() {
        let mut table = table();
        assert_eq!(plan(&table, 200), changes(1, 0, &[1, 2, 4]));
        table.digests = None;
        assert_eq!(plan(&table, 200), changes(1, 0, &[0, 1, 2, 4]));
    }

    #[test]
    fn a_merged_copy_covers_the_ranges_of_those_that_it_replaces() {
        let mut table = table();
        for (level, range) in [(1, 7), (0, 9)] {
            let copies = vec![copy(level, join([range].into()), 10); FAN_IN - 1];
            table.stored.copies.extend(copies);
        }
        assert_eq!(plan(&table, 200), changes(1, 2, &[1, 2, 4, 7, 9]));
        table.stored.copies.pop();
        assert_eq!(plan(&table, 200), changes(2 * FAN_IN - 2, 0, &[1, 2, 4]));
    }

    #[test]
    fn a_table_is_copied_again_after_many_changes_or_transactions() {
        let mut table = table();
        assert_eq!(plan(&table, 1 << 31), NextCopy::Full);
        table.stored.copies.push(copy(0, Vec::new(), 1 << 20));
        assert_eq!(plan(&table, 200), NextCopy::Full);
    }
}
