//! The streams of a block, each compressed with settings for its kind of data.

use holdfast_types::{ErrorCode, Fault};
use std::io::Cursor;
use zstd::zstd_safe::{CParameter, Strategy};

use super::STREAM_ZSTD;
use crate::indexed_file::compressor;

/// At this level each kind of stream has tuned parameters, at about the same speed. Other levels
/// use zstd's defaults.
const TUNED_LEVEL: i32 = 1;
/// The average field length, in bytes, from which text counts as long.
const LONG: usize = 64;

/// The kind of data in a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamKind {
    /// Byte planes of numbers.
    Numbers,
    /// One-byte indices into a word list. Matches of a few words are worthwhile.
    Words,
    /// Short texts and similar data. Matches of six letters are worthwhile.
    Short,
    /// Long texts and documents. They dominate the size where they occur, and repeat over long
    /// distances, so a larger table and window find more in about the same time. (`ZSTD_dfast`
    /// gains a few per cent more, for a third more time.)
    Long,
}

impl StreamKind {
    /// Chooses the kind of a text from its total bytes and number of fields.
    pub(super) fn of(bytes: usize, fields: usize) -> Self {
        if bytes.checked_div(fields).unwrap_or(0) < LONG {
            Self::Short
        } else {
            Self::Long
        }
    }

    const fn parameters(self) -> [CParameter; 5] {
        use CParameter::{ChainLog, HashLog, MinMatch, WindowLog};
        match self {
            Self::Numbers => [
                WindowLog(19),
                HashLog(14),
                ChainLog(13),
                MinMatch(6),
                CParameter::Strategy(Strategy::ZSTD_fast),
            ],
            Self::Words => [
                WindowLog(20),
                HashLog(14),
                ChainLog(13),
                MinMatch(5),
                CParameter::Strategy(Strategy::ZSTD_fast),
            ],
            Self::Short => [
                WindowLog(19),
                HashLog(15),
                ChainLog(13),
                MinMatch(6),
                CParameter::Strategy(Strategy::ZSTD_fast),
            ],
            Self::Long => [
                WindowLog(21),
                HashLog(15),
                ChainLog(13),
                MinMatch(7),
                CParameter::Strategy(Strategy::ZSTD_fast),
            ],
        }
    }
}

/// Compresses streams.
pub(super) struct Compressor {
    zstd: zstd::bulk::Compressor<'static>,
    is_tuned: bool,
    /// The kind of stream that the parameters are set for.
    texture: Option<StreamKind>,
}

impl Compressor {
    /// Creates a compressor for a zstd level.
    ///
    /// # Errors
    /// `InvalidArgument` if zstd rejects the level.
    pub(super) fn new(level: i32) -> Result<Self, Fault> {
        Ok(Self {
            zstd: compressor(level)?,
            is_tuned: level == TUNED_LEVEL,
            texture: None,
        })
    }

    fn compress(
        &mut self,
        texture: StreamKind,
        bytes: &[u8],
        stored: &mut Cursor<&mut Vec<u8>>,
    ) -> Result<(), Fault> {
        if self.is_tuned && self.texture != Some(texture) {
            for parameter in texture.parameters() {
                self.zstd.set_parameter(parameter).map_err(refused)?;
            }
            self.texture = Some(texture);
        }
        let outcome = self.zstd.compress_to_buffer(bytes, stored);
        outcome.map(|_| ()).map_err(refused)
    }
}

fn refused(error: std::io::Error) -> Fault {
    Fault::new(
        ErrorCode::Internal,
        format!("a column cannot be compressed: {error}"),
    )
}

/// Writes a stream, compressed only if that makes it shorter. Omits an empty stream.
pub(super) fn write_stream(
    compressor: Option<&mut Compressor>,
    texture: StreamKind,
    bytes: &[u8],
    stored: &mut Vec<u8>,
) -> Result<(), Fault> {
    if bytes.is_empty() {
        return Ok(());
    }
    let start = stored.len();
    let begin = start.saturating_add(4);
    stored.extend_from_slice(&[0; 4]);
    let mut shrank = false;
    if let Some(compressor) = compressor {
        stored.reserve(zstd::zstd_safe::compress_bound(bytes.len()));
        let mut cursor = Cursor::new(&mut *stored);
        cursor.set_position(begin as u64);
        compressor.compress(texture, bytes, &mut cursor)?;
        shrank = stored.len().saturating_sub(begin) < bytes.len();
    }
    if !shrank {
        stored.truncate(begin);
        stored.extend_from_slice(bytes);
    }
    // Lengths fit: a block holds less than 2^31 bytes.
    let length = stored.len().saturating_sub(begin) as u32;
    let head = length | if shrank { STREAM_ZSTD } else { 0 };
    if let Some(place) = stored.get_mut(start..begin) {
        place.copy_from_slice(&head.to_le_bytes());
    }
    Ok(())
}
