//! The records in the copies of a scanned table, and the rows that several copies add up to.
//!
//! A table's pages form *ranges*. For each range that it covers, a copy has the rows that may be
//! newer than the copy before, and the addresses of the other live rows.
//!
//! A record is its kind (u8), the length of its body (u32 BE), and the body:
//!
//! * `R`: the page (u32 BE) and the item (u16 BE) of a row, and its values as in `COPY … BINARY`.
//! * `K`: a range (u32 BE), and for each item from 0 on 32 bytes with a bit for each page, lowest
//!   bit first. The older rows at these addresses are kept.

use bytes::{Buf, BufMut, BytesMut};
use holdfast_postgres_server::tuple::take;
use holdfast_types::Fault;
use std::collections::BTreeMap;
use std::ops::Range;

/// The number of pages in a range.
pub const RANGE_PAGES: u32 = 256;

const ROW: u8 = b'R';
const KEPT: u8 = b'K';
/// The bytes of a record before its body.
const HEADER: usize = 5;

/// A row's `ctid`, as the server sends it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address(pub [u8; 6]);

impl Address {
    /// Returns the address that stands for the `number`th row of a table without addresses.
    pub fn of_number(number: u64) -> Self {
        let [_, _, address @ ..] = number.to_be_bytes();
        Self(address)
    }

    fn range(self) -> u32 {
        let [high, middle, low, ..] = self.0;
        u32::from_be_bytes([0, high, middle, low])
    }

    /// Returns the byte and the bit of this address in the bitmap of its range.
    fn bit(self) -> (usize, u8) {
        let [.., page, high, low] = self.0;
        let item = usize::from(u16::from_be_bytes([high, low]));
        (item * ITEM_BYTES + usize::from(page / 8), 1 << (page % 8))
    }
}

/// The bytes of one item in a bitmap.
const ITEM_BYTES: usize = RANGE_PAGES as usize / 8;

/// A set of addresses in one range.
#[derive(Debug, Default)]
struct Bitmap(Vec<u8>);

impl Bitmap {
    fn insert(&mut self, address: Address) {
        let (byte, bit) = address.bit();
        let length = (byte + 1).next_multiple_of(ITEM_BYTES);
        self.0.resize(self.0.len().max(length), 0);
        self.0[byte] |= bit;
    }

    fn contains(&self, address: Address) -> bool {
        let (byte, bit) = address.bit();
        self.0.get(byte).is_some_and(|bits| bits & bit != 0)
    }

    fn add(&mut self, other: &[u8]) {
        self.0.resize(self.0.len().max(other.len()), 0);
        for (own, other) in self.0.iter_mut().zip(other) {
            *own |= other;
        }
    }

    fn intersect(&mut self, other: &Self) {
        self.0.truncate(other.0.len());
        for (own, other) in self.0.iter_mut().zip(&other.0) {
            *own &= other;
        }
    }
}

/// Encodes the records of one copy.
#[derive(Debug, Default)]
pub struct CopyEncoder {
    /// The encoded records. The caller may take them at any time.
    pub bytes: BytesMut,
    /// The kept addresses of the current range.
    kept: Option<(u32, Bitmap)>,
}

impl CopyEncoder {
    pub fn put_row(&mut self, address: Address, row: &[u8]) {
        self.put_record(ROW, &address.0, row);
    }

    pub fn keep_row(&mut self, address: Address) {
        if self
            .kept
            .as_ref()
            .is_some_and(|(range, _)| *range != address.range())
        {
            self.end_range();
        }
        let new = || (address.range(), Bitmap::default());
        self.kept.get_or_insert_with(new).1.insert(address);
    }

    /// Encodes the kept addresses. It must be called after the last row.
    pub fn end_range(&mut self) {
        if let Some((range, bitmap)) = self.kept.take() {
            self.put_record(KEPT, &range.to_be_bytes(), &bitmap.0);
        }
    }

    fn put_record(&mut self, kind: u8, start: &[u8], rest: &[u8]) {
        self.bytes.put_u8(kind);
        // The server limits a row to 1 GiB.
        let length = u32::try_from(start.len() + rest.len()).unwrap_or(u32::MAX);
        self.bytes.put_u32(length);
        self.bytes.put_slice(start);
        self.bytes.put_slice(rest);
    }
}

/// Finds the live rows in a table's copies, which it takes from the newest to the oldest. It keeps
/// about a bit for each row in a range that changed.
#[derive(Debug, Default)]
pub struct LiveRows {
    buffer: BytesMut,
    /// For the ranges that newer copies cover, the addresses that all of them keep.
    allowed: BTreeMap<u32, Bitmap>,
    /// The addresses that the current copy keeps.
    kept: BTreeMap<u32, Bitmap>,
    /// The number of live rows so far.
    pub count: u64,
}

impl LiveRows {
    /// Whether the newer copies keep the row that the current one has at an address.
    pub fn is_live(&self, address: Address) -> bool {
        let allowed = self.allowed.get(&address.range());
        allowed.is_none_or(|allowed| allowed.contains(address))
    }

    /// Takes the next bytes of the current copy, and passes each live row to `found`.
    ///
    /// # Errors
    /// `Corrupted` if a record is malformed, or the error of `found`.
    pub fn feed(
        &mut self,
        bytes: &[u8],
        mut found: impl FnMut(Address, &[u8]) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        self.buffer.extend_from_slice(bytes);
        while let Some([kind, length @ ..]) = self.buffer.first_chunk::<HEADER>().copied() {
            let end = HEADER + u32::from_be_bytes(length) as usize;
            let Some(mut body) = self.buffer.get(HEADER..end) else {
                break;
            };
            match kind {
                ROW => {
                    let address = Address(take(&mut body).ok_or_else(malformed)?);
                    if self.is_live(address) {
                        self.count += 1;
                        found(address, body)?;
                    }
                }
                KEPT => {
                    let range = u32::from_be_bytes(take(&mut body).ok_or_else(malformed)?);
                    self.kept.entry(range).or_default().add(body);
                }
                _ => return Err(malformed()),
            }
            self.buffer.advance(end);
        }
        Ok(())
    }

    /// Ends the current copy, which covers these ranges.
    ///
    /// # Errors
    /// `Corrupted` if it ends inside a record, or no table has such ranges.
    pub fn end_copy(&mut self, ranges: &[Range<u32>]) -> Result<(), Fault> {
        let is_possible = |ranges: &Range<u32>| ranges.end <= u32::MAX / RANGE_PAGES + 1;
        if !self.buffer.is_empty() || !ranges.iter().all(is_possible) {
            return Err(malformed());
        }
        let mut kept = std::mem::take(&mut self.kept);
        for range in ranges.iter().cloned().flatten() {
            let own = kept.remove(&range).unwrap_or_default();
            match self.allowed.get_mut(&range) {
                Some(allowed) => allowed.intersect(&own),
                None => {
                    self.allowed.insert(range, own);
                }
            }
        }
        Ok(())
    }
}

fn malformed() -> Fault {
    Fault::corrupted("the rows of a complete point are malformed")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn address(page: u32, item: u16) -> Address {
        Address::of_number(u64::from(page) << 16 | u64::from(item))
    }

    #[test]
    fn records_keep_their_stored_form() {
        let mut encoder = CopyEncoder::default();
        encoder.put_row(address(258, 3), b"row");
        encoder.keep_row(address(265, 1));
        encoder.end_range();
        let bitmap = [&[0; 33][..], &[2], &[0; 30]].concat();
        let expected = [
            &b"R\0\0\0\x09\0\0\x01\x02\0\x03rowK\0\0\0\x44\0\0\0\x01"[..],
            &bitmap,
        ];
        assert_eq!(encoder.bytes, expected.concat());
    }

    /// A change to the row at a page and an item: `true` writes one, and `false` deletes it.
    fn change() -> impl Strategy<Value = (Address, bool)> {
        let page = prop::sample::select(vec![0, 1, 255, 256, 900]);
        (page, 1u16..4, any::<bool>())
            .prop_map(|(page, item, writes)| (address(page, item), writes))
    }

    proptest! {
        #[test]
        fn copies_of_the_changed_ranges_add_up_to_the_table(
            steps in prop::collection::vec(prop::collection::vec(change(), 0..6), 1..8),
            chunk in 1usize..40,
        ) {
            // Each row's value is the step that wrote it.
            let mut table = BTreeMap::new();
            let mut copies = Vec::new();
            for (step, changes) in (0u8..).zip(&steps) {
                for (address, writes) in changes {
                    if *writes { table.insert(*address, step) } else { table.remove(address) };
                }
                let changed: std::collections::BTreeSet<_> = changes.iter().map(|change| change.0.range()).collect();
                let mut encoder = CopyEncoder::default();
                for (address, written) in table.iter().filter(|row| changed.contains(&row.0.range())) {
                    if *written == step { encoder.put_row(*address, &[step]) } else { encoder.keep_row(*address) }
                }
                encoder.end_range();
                copies.push((encoder.bytes, changed.iter().map(|range| *range..range + 1).collect::<Vec<_>>()));
            }
            let mut live = LiveRows::default();
            let mut found = Vec::new();
            for (bytes, ranges) in copies.iter().rev() {
                for bytes in bytes.chunks(chunk) {
                    live.feed(bytes, |address, row| { found.push((address, row[0])); Ok(()) }).expect("records");
                }
                live.end_copy(ranges).expect("a whole copy");
            }
            found.sort_unstable();
            prop_assert_eq!(found, table.into_iter().collect::<Vec<_>>());
        }

        #[test]
        fn any_bytes_are_read_or_rejected(bytes in prop::collection::vec(prop::sample::select(b"RK\0\x01\x06".to_vec()), 0..60)) {
            let mut live = LiveRows::default();
            if let Err(fault) = live.feed(&bytes, |_, _| Ok(())).and_then(|()| live.end_copy(&[])) {
                prop_assert_eq!(fault.code, holdfast_types::ErrorCode::Corrupted);
            }
        }
    }
}
