//! A key index says which blocks of some tuple files may have the row with a key.
//!
//! ```text
//! page 0 │ page 1 │ … │ directory │ length of the directory (4)
//! ```
//!
//! Rows that lie in the order of their keys cost only a few bounds for each block, which are in the
//! directory. Every other row has a fingerprint in the page that its key's hash selects. A lookup
//! reads the directory and one page. It may name too many blocks, but never too few.

mod block_keys;
mod page;
mod reader;
mod section;
mod writer;

pub use block_keys::BlockKeys;
pub use reader::{IndexedFile, KeyIndex, KeyProbes};
pub use section::KeyIndexSections;
pub use writer::KeyIndexWriter;

use twox_hash::XxHash3_64;

const MAGIC: &[u8; 8] = b"HFKEYX\r\n";
const VERSION: u16 = 1;
const WHAT: &str = "a key index";

/// The hash of a key. Its upper half selects a page, and its lower half is the fingerprint.
#[derive(Debug, Clone, Copy, Default)]
struct KeyHash(u32);

impl KeyHash {
    /// Adds the value of the key's next column.
    #[inline]
    fn add_value(self, value: &[u8]) -> Self {
        Self(XxHash3_64::oneshot_with_seed(self.0.into(), value) as u32)
    }

    #[inline]
    fn select_page(self, pages: usize) -> usize {
        ((self.0 >> 16) as usize).wrapping_mul(pages) >> 16
    }

    #[inline]
    fn fingerprint(self) -> u16 {
        self.0 as u16
    }
}

/// Returns a value's *rank*: its first eight bytes as a number. Integers, times and UUIDs of version
/// 7 are in the order of their ranks.
#[inline]
fn rank_value(value: &[u8]) -> u64 {
    match value.first_chunk() {
        Some(first) => u64::from_be_bytes(*first),
        None => (value.iter()).fold(0, |rank, byte| rank << 8 | u64::from(*byte)),
    }
}

/// The lowest and highest rank in each of the key's columns.
#[derive(Clone)]
struct KeyBounds(Vec<std::ops::RangeInclusive<u64>>);

impl KeyBounds {
    fn contains(&self, ranks: &[u64]) -> bool {
        let mut columns = self.0.iter().zip(ranks);
        columns.all(|(bounds, rank)| bounds.contains(rank))
    }
}
