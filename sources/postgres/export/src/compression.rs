//! Compresses blocks apart from each other, so that all cores can work on one table, and joins them
//! to a stream that `pg_restore` reads.

use bytes::Bytes;
use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};
use holdfast_types::{ArchiveFormat, Fault};
use std::io::{self, Write};

/// The first bytes of a zlib stream.
const ZLIB_HEADER: [u8; 2] = [0x78, 0x01];

/// An empty deflate block that is marked as the last one.
const LAST_BLOCK: [u8; 2] = [0x03, 0x00];

/// The modulus of Adler-32.
const ADLER_BASE: u64 = 65_521;

/// The form of an archive's data.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Method {
    None,
    /// Each block is a member of a gzip file.
    Gzip(Compression),
    /// The blocks are parts of a single zlib stream, because no data may follow the end of a stream.
    Zlib(Compression),
}

/// A compressed block.
pub(crate) struct CompressedBlock {
    bytes: Bytes,
    /// For zlib, the length and the Adler-32 of its plain bytes.
    plain: (u64, u32),
}

impl Method {
    pub(crate) fn of(format: ArchiveFormat, level: u32) -> Self {
        match format {
            _ if level == 0 => Self::None,
            ArchiveFormat::Custom => Self::Zlib(Compression::new(level)),
            ArchiveFormat::Directory => Self::Gzip(Compression::new(level)),
        }
    }

    /// Compresses a block. Blocking.
    pub(crate) fn compress(self, plain: Bytes) -> Result<CompressedBlock, Fault> {
        self.try_to_compress(plain)
            .map_err(|error| Fault::internal(format!("cannot compress rows: {error}")))
    }

    fn try_to_compress(self, plain: Bytes) -> io::Result<CompressedBlock> {
        let length = plain.len() as u64;
        let buffer = || Vec::with_capacity(plain.len() / 2);
        let (bytes, checksum) = match self {
            Self::None => (plain, 1),
            Self::Gzip(level) => {
                let mut encoder = GzEncoder::new(buffer(), level);
                encoder.write_all(&plain)?;
                (encoder.finish()?.into(), 1)
            }
            Self::Zlib(level) => {
                let mut encoder = ZlibEncoder::new(buffer(), level);
                encoder.write_all(&plain)?;
                // A flush ends the deflate block at a byte boundary, so that another block can follow.
                encoder.flush()?;
                let end = encoder.get_ref().len();
                let all = Bytes::from(encoder.finish()?);
                (
                    all.slice(ZLIB_HEADER.len()..end),
                    all.last_chunk().copied().map_or(1, u32::from_be_bytes),
                )
            }
        };
        Ok(CompressedBlock {
            bytes,
            plain: (length, checksum),
        })
    }
}

/// Joins the blocks of one table or large object. It needs at least one.
pub(crate) struct Joiner {
    method: Method,
    /// The two sums of Adler-32.
    sums: (u64, u64),
}

impl Joiner {
    /// Also returns the first bytes.
    pub(crate) fn begin(method: Method) -> (Self, Bytes) {
        let header = if matches!(method, Method::Zlib(_)) {
            Bytes::from_static(&ZLIB_HEADER)
        } else {
            Bytes::new()
        };
        (
            Self {
                method,
                sums: (1, 0),
            },
            header,
        )
    }

    pub(crate) fn add(&mut self, block: CompressedBlock) -> Bytes {
        let (low, high) = self.sums;
        let (length, checksum) = block.plain;
        let before = low + ADLER_BASE - 1;
        self.sums = (
            (before + u64::from(checksum & 0xFFFF)) % ADLER_BASE,
            (high + u64::from(checksum >> 16) + length % ADLER_BASE * before) % ADLER_BASE,
        );
        block.bytes
    }

    /// Returns the last bytes.
    pub(crate) fn end(&self) -> Bytes {
        if !matches!(self.method, Method::Zlib(_)) {
            return Bytes::new();
        }
        let checksum = (self.sums.1 << 16 | self.sums.0) as u32;
        [&LAST_BLOCK[..], &checksum.to_be_bytes()].concat().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::read::{MultiGzDecoder, ZlibDecoder};
    use proptest::collection::vec;
    use proptest::prelude::*;
    use std::io::Read;

    proptest! {
        #[test]
        fn joined_blocks_are_one_valid_stream(blocks in vec((vec(any::<u8>(), 0..40), 1usize..3000), 1..5), is_custom: bool) {
            let blocks: Vec<_> = blocks.into_iter().map(|(bytes, times)| bytes.repeat(times)).collect();
            let method = Method::of(if is_custom { ArchiveFormat::Custom } else { ArchiveFormat::Directory }, 1);
            let (mut joiner, header) = Joiner::begin(method);
            let mut joined = header.to_vec();
            for block in &blocks {
                joined.extend(joiner.add(method.compress(block.clone().into()).expect("compressed")));
            }
            joined.extend(joiner.end());
            let mut plain = Vec::new();
            if is_custom { ZlibDecoder::new(&joined[..]).read_to_end(&mut plain) } else { MultiGzDecoder::new(&joined[..]).read_to_end(&mut plain) }.expect("valid");
            prop_assert_eq!(plain, blocks.concat());
        }
    }
}
