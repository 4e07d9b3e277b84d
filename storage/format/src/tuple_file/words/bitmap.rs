//! Compares 64 bytes at once, so that a loop can skip to the interesting ones.

/// The number of bytes that one bitmap covers.
pub(super) const CHUNK: usize = 64;
/// The highest bit of each byte.
const HIGH: u64 = 0x8080_8080_8080_8080;
/// Gathers the highest bit of each byte in the highest byte.
const GATHER: u64 = 0x0002_0408_1020_4081;

/// Returns a bitmap of the bytes from `least` up, lowest bit first.
#[inline]
pub(super) fn at_least(chunk: &[u8; CHUNK], least: u8) -> u64 {
    // The compiler turns this into vector instructions.
    let flags = chunk.map(|byte| if byte >= least { 0xff } else { 0 });
    let mut bitmap = [0u8; 8];
    for (bits, eight) in bitmap.iter_mut().zip(flags.as_chunks::<8>().0) {
        *bits = ((u64::from_le_bytes(*eight) & HIGH).wrapping_mul(GATHER) >> 56) as u8;
    }
    u64::from_le_bytes(bitmap)
}

/// Calls `each` with the place of every byte from `least` up, which must not be 0.
#[inline]
pub(super) fn each_at_least(bytes: &[u8], least: u8, mut each: impl FnMut(usize)) {
    let (chunks, rest) = bytes.as_chunks();
    let mut last = [0; CHUNK];
    last.iter_mut().zip(rest).for_each(|(to, from)| *to = *from);
    for (chunk, at) in chunks.iter().chain([&last]).zip((0usize..).step_by(CHUNK)) {
        let mut bitmap = at_least(chunk, least);
        while bitmap != 0 {
            each(at.wrapping_add(bitmap.trailing_zeros() as usize));
            bitmap &= bitmap.wrapping_sub(1);
        }
    }
}
