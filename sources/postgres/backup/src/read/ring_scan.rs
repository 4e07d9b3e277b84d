//! Reads the parts of a large table without pushing the application's pages out of shared buffers.
//!
//! Only a sequential scan reuses a small ring of buffers, and a range of `ctid` does not. With
//! `synchronize_seqscans`, a sequential scan starts about where the table's last one stopped. So a part
//! is a scan with a `LIMIT`, and the next part continues it under a new snapshot.
//!
//! That **scan position** is only a hint: other scans move it, and a restart loses it. The
//! addresses of the rows say what a scan has really covered, and the rest of the part is read by
//! address. So a wrong hint can push pages out of the cache, but cannot lose a row.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::tuple::take;
use holdfast_types::Fault;
use std::fmt;
use std::ops::Range;

/// The server records a scan's position at every page whose number is a multiple of this.
const POSITION_STEP: u32 = 16;

/// The distance in pages at which the position counts as right.
const NEAR: u32 = 2 * POSITION_STEP;

/// The number of pages that are worth skipping, to keep one page from being read by address.
const SKIPS_PER_SPARED_PAGE: u32 = 8;

/// A row's `ctid`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RowAddress {
    pub(super) page: u32,
    item: u16,
}

impl RowAddress {
    /// Returns the address before all rows of a page.
    pub(super) fn start_of(page: u32) -> Self {
        Self { page, item: 0 }
    }

    /// Splits a row whose first column is its address. Returns the other fields too.
    pub(super) fn split_row(mut row: &[u8]) -> Result<(Self, &[u8]), Fault> {
        // The number of columns and the address's length come first.
        let start = take::<12>(&mut row).ok_or_else(|| Fault::corrupted("a row has no address"))?;
        let [.., a, b, c, d, high, low] = start;
        let address = Self {
            page: u32::from_be_bytes([a, b, c, d]),
            item: u16::from_be_bytes([high, low]),
        };
        Ok((address, row))
    }
}

impl fmt::Display for RowAddress {
    /// Writes the address as a constant of SQL.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "'({},{})'::pg_catalog.tid", self.page, self.item)
    }
}

/// What the next transaction does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RingStep {
    /// Reads up to this many rows from the scan position.
    Scan { rows: u64 },
    /// Moves the scan position over these pages, and keeps no row.
    Skip(Range<u32>),
    /// Reads these pages by address.
    Fetch(Range<u32>),
}

/// What one task has learned about the scans of a table.
#[derive(Debug)]
pub(super) struct RingScan {
    table_pages: u32,
    rows_per_page: f64,
    /// The pages that may still be skipped. Another scan may move the position back again and again.
    skippable: u32,
}

impl RingScan {
    pub(super) fn new(table_pages: u32) -> Self {
        Self {
            table_pages,
            rows_per_page: 1.0,
            skippable: table_pages,
        }
    }

    /// Chooses how to get at the pages of `part`, while a scan would start at the page `position`.
    pub(super) fn choose_step(&mut self, position: u32, part: Range<u32>) -> RingStep {
        let pages = part.end - part.start;
        if pages <= NEAR {
            return RingStep::Fetch(part);
        }
        let ahead = position.saturating_sub(part.start);
        let distance = match ahead {
            0 => part.start - position,
            // A scan goes on at the first page when it has reached the last.
            _ => self.table_pages.saturating_sub(position) + part.start,
        };
        let is_near = position.abs_diff(part.start) <= NEAR;
        let is_skip_worthwhile = ahead == 0 || distance / SKIPS_PER_SPARED_PAGE <= ahead;
        if !is_near && is_skip_worthwhile && distance < self.skippable {
            let skipped = distance.clamp(NEAR, pages);
            self.skippable = self.skippable.saturating_sub(skipped);
            return RingStep::Skip(position..position.saturating_add(skipped));
        }
        if is_near || part.contains(&position) {
            let rows = f64::from(part.end - position) * self.rows_per_page;
            return RingStep::Scan {
                rows: rows.ceil() as u64,
            };
        }
        RingStep::Fetch(part)
    }

    /// Learns from a scan how many rows make a part.
    pub(super) fn learn_from(&mut self, scan: &ScannedRows) {
        if scan.pages_seen > 0 {
            self.rows_per_page = scan.rows_seen as f64 / f64::from(scan.pages_seen);
        }
    }
}

/// Takes from a scan the rows of one unbroken run of pages.
#[derive(Debug)]
pub(super) struct ScannedRows {
    allowed: Range<u32>,
    /// The number of columns after the address.
    columns: u16,
    previous: Option<RowAddress>,
    /// Whether the scan has gone back to the table's first page after a row was taken.
    has_wrapped: bool,
    /// The first page and the last row that were taken. All rows between them were taken too.
    taken: Option<(u32, RowAddress)>,
    rows_seen: u64,
    pages_seen: u32,
}

impl ScannedRows {
    pub(super) fn new(allowed: Range<u32>, columns: u16) -> Self {
        Self {
            allowed,
            columns,
            previous: None,
            has_wrapped: false,
            taken: None,
            rows_seen: 0,
            pages_seen: 0,
        }
    }

    /// Returns the rows of a block that belong to the run, without their addresses.
    pub(super) fn filter(&mut self, block: &[u8]) -> Result<Bytes, Fault> {
        let mut rows = BytesMut::with_capacity(block.len());
        for row in rows_of(block, usize::from(self.columns) + 1) {
            let (address, fields) = RowAddress::split_row(row?)?;
            if self.admit(address) {
                rows.put_u16(self.columns);
                rows.put_slice(fields);
            }
        }
        Ok(rows.freeze())
    }

    fn admit(&mut self, address: RowAddress) -> bool {
        self.rows_seen += 1;
        match self.previous.replace(address) {
            Some(previous) if previous < address => self.pages_seen += address.page - previous.page,
            _ => {
                self.pages_seen += 1;
                self.has_wrapped = self.taken.is_some();
            }
        }
        if self.has_wrapped || !self.allowed.contains(&address.page) {
            return false;
        }
        self.taken.get_or_insert((address.page, address)).1 = address;
        true
    }

    /// Returns the end of the part, and the addresses that it still lacks. Both bounds of a gap are exclusive.
    pub(super) fn find_gaps(&self) -> (u32, Vec<[RowAddress; 2]>) {
        let start = RowAddress::start_of(self.allowed.start);
        let Some((first_page, last)) = self.taken else {
            let end = self.allowed.end.min(self.allowed.start + POSITION_STEP);
            return (end, vec![[start, RowAddress::start_of(end)]]);
        };
        let end = last.page + 1;
        let mut gaps = vec![[last, RowAddress::start_of(end)]];
        if first_page > start.page {
            gaps.push([start, RowAddress::start_of(first_page)]);
        }
        (end, gaps)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_position_is_moved_only_if_that_spares_the_cache_enough() {
        let steps = [
            (4992, RingStep::Scan { rows: 1008 }),
            (5300, RingStep::Scan { rows: 700 }),
            (0, RingStep::Skip(0..1000)),
            (4500, RingStep::Skip(4500..5000)),
            (7000, RingStep::Fetch(5000..6000)),
            (90_000, RingStep::Skip(90_000..91_000)),
        ];
        for (position, step) in steps {
            assert_eq!(
                RingScan::new(100_000).choose_step(position, 5000..6000),
                step
            );
        }
    }

    #[test]
    fn a_position_that_keeps_falling_back_is_given_up() {
        let mut ring = RingScan::new(10_000);
        let steps = std::iter::repeat_with(|| ring.choose_step(0, 5000..6000));
        let skips = steps.take_while(|step| matches!(step, RingStep::Skip(_)));
        assert_eq!(skips.take(100).count(), 5);
    }

    proptest! {
        #[test]
        fn a_scan_from_anywhere_and_its_gaps_have_each_row_of_the_part_once(
            table in prop::collection::btree_set((0_u32..40, 1_u16..5), 0..120),
            position in 0_u32..40,
            limit in 1_usize..150,
            start in 0_u32..40,
            pages in 1_u32..40,
        ) {
            let table = table.into_iter().map(|(page, item)| RowAddress { page, item });
            let mut table: Vec<RowAddress> = table.collect();
            let (before, after) = table.split_at(table.partition_point(|row| row.page < position));
            let mut scan = ScannedRows::new(start..start + pages, 1);
            let mut read = Vec::new();
            for row in after.iter().chain(before).take(limit) {
                if scan.admit(*row) {
                    read.push(*row);
                }
            }
            let (end, gaps) = scan.find_gaps();
            for [low, high] in gaps {
                read.extend(table.iter().filter(|row| low < **row && **row < high));
            }
            read.sort_unstable();
            table.retain(|row| (start..end).contains(&row.page));
            prop_assert!(start < end && end <= start + pages);
            prop_assert_eq!(read, table);
        }
    }
}
