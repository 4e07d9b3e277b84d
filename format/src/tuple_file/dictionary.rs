//! Dictionary encoding for columns with few distinct values: each value once, and an index per row.

/// The maximum number of distinct values, so that an index fits in a byte.
pub(super) const MAX_ENTRIES: usize = 256;
/// The maximum length of a value. Long values are rarely few, and compression finds their repeats
/// anyway.
const MAX_LENGTH: usize = 32;
/// The maximum value length that a reader accepts.
pub(super) const MAX_READ_LENGTH: usize = 255;
/// The minimum number of rows per distinct value.
const MIN_ROWS_PER_VALUE: usize = 4;
/// The number of hash table slots, several per entry.
const TABLE: usize = 1024;

/// The distinct values of a column.
#[derive(Debug, Default)]
pub(super) struct Dictionary<'a> {
    pub(super) entries: Vec<&'a [u8]>,
}

impl<'a> Dictionary<'a> {
    /// Collects the distinct values in order of first occurrence, and writes each row's index to
    /// `indices`. Returns `None` if they are too many or too long.
    pub(super) fn of(
        fields: impl Iterator<Item = &'a [u8]>,
        rows: usize,
        indices: &mut Vec<u8>,
    ) -> Option<Self> {
        indices.clear();
        let max_entries = (rows / MIN_ROWS_PER_VALUE).min(MAX_ENTRIES);
        let mut entries: Vec<&[u8]> = Vec::new();
        // A slot holds the entry's index plus one; 0 is a free slot.
        let mut table = [0u16; TABLE];
        for field in fields {
            let mut slot = hash(field);
            let number = loop {
                slot %= TABLE;
                let known = table.get(slot).copied().unwrap_or(0);
                match usize::from(known).checked_sub(1) {
                    Some(number) if entries.get(number) == Some(&field) => break number,
                    Some(_) => slot = slot.wrapping_add(1),
                    None if entries.len() >= max_entries || field.len() > MAX_LENGTH => {
                        return None;
                    }
                    None => {
                        entries.push(field);
                        if let Some(free) = table.get_mut(slot) {
                            *free = entries.len() as u16;
                        }
                        break entries.len().wrapping_sub(1);
                    }
                }
            };
            indices.push(number as u8);
        }
        Some(Self { entries })
    }
}

fn hash(field: &[u8]) -> usize {
    let (words, rest) = field.as_chunks::<8>();
    let mut last = [0u8; 8];
    last.iter_mut().zip(rest).for_each(|(to, from)| *to = *from);
    let all = words.iter().chain([&last]);
    let sum = all.fold(field.len() as u64, |sum, word| {
        (sum ^ u64::from_le_bytes(*word))
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(29)
    });
    (sum >> 20) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_values_have_numbers_and_many_have_none() {
        let words: [&[u8]; 5] = [b"EUR", b"USD", b"", b"US", b"USD\0"];
        let fields: Vec<&[u8]> = (0..100).map(|row| words[row * 7 % 5]).collect();
        let mut indices = Vec::new();
        let found = Dictionary::of(fields.iter().copied(), 100, &mut indices).expect("few");
        assert_eq!(found.entries.len(), 5);
        let back: Vec<&[u8]> = indices
            .iter()
            .map(|index| found.entries[usize::from(*index)])
            .collect();
        assert_eq!(back, fields);
        let of = |different: u32, rows: u32| {
            let fields: Vec<[u8; 4]> = (0..rows)
                .map(|row| (row % different).to_le_bytes())
                .collect();
            let mut indices = Vec::new();
            let found = Dictionary::of(
                fields.iter().map(|field| &field[..]),
                fields.len(),
                &mut indices,
            );
            found.map(|found| found.entries.len())
        };
        assert_eq!(of(256, 1024), Some(256));
        assert_eq!(of(257, 9999), None);
        assert_eq!(of(256, 1023), None);
        assert_eq!(of(1, 3), None);
        let long = [7; MAX_LENGTH + 1];
        let mut indices = Vec::new();
        assert!(Dictionary::of([&long[..]; 50].into_iter(), 50, &mut indices).is_none());
    }
}
