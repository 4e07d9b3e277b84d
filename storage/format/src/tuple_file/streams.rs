//! The streams of a block, each compressed with settings for its kind of data.

use holdfast_types::Fault;
use zstd::zstd_safe::zstd_sys::ZSTD_EndDirective;
use zstd::zstd_safe::{CParameter, InBuffer, OutBuffer, Strategy};

use super::STREAM_ZSTD;
use crate::indexed_file::compressor;

/// At this level each kind of stream has tuned parameters, at about the same speed. Other levels
/// use zstd's defaults.
const TUNED_LEVEL: i32 = 1;
/// The average field length, in bytes, from which text counts as long.
const LONG: usize = 64;
/// The minimum length of a stream for which the search for matches is tested.
const MIN_TESTED: usize = 4 << 10;

/// The minimum length of a byte plane that gets its own zstd block, and so its own Huffman codes.
const MIN_SEPARATE_PLANE: usize = 4 << 10;
/// Room for the header of each such block.
const BLOCK_OVERHEAD: usize = 64;

/// The content of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamContent {
    Nulls,
    Lengths,
    /// Byte planes of shuffled fields or packed numbers.
    Planes,
    /// Indices into a dictionary.
    Indices,
    /// The entries of a dictionary or a word list, and their lengths.
    Entries,
    EntryLengths,
    /// The first and second bytes of word codes.
    Codes,
    SecondBytes,
    /// Unlisted words, and their lengths.
    Literals,
    LiteralLengths,
    ShortTexts,
    LongTexts,
}

impl StreamContent {
    const COUNT: usize = Self::LongTexts as usize + 1;

    /// Chooses the stream of a text from its total bytes and number of fields.
    pub(super) fn of_text(bytes: usize, fields: usize) -> Self {
        if bytes.checked_div(fields).unwrap_or(0) < LONG {
            Self::ShortTexts
        } else {
            Self::LongTexts
        }
    }

    const fn search(self) -> MatchSearch {
        let (window_log, hash_log, min_match) = match self {
            // Matches of a few words are worthwhile.
            Self::Codes => (20, 14, 5),
            Self::Entries | Self::Literals | Self::ShortTexts => (19, 15, 6),
            // Documents dominate the size where they occur, and repeat over long distances, so a
            // larger window finds more in about the same time. `ZSTD_dfast` gains a few per cent
            // more, for a third more time.
            Self::LongTexts => (21, 15, 7),
            _ => (19, 14, 6),
        };
        MatchSearch {
            window_log,
            hash_log,
            min_match,
        }
    }
}

/// The parameters of zstd's search for matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct MatchSearch {
    window_log: u32,
    hash_log: u32,
    min_match: u32,
}

/// Finds little more than runs. In digits and in columns of a few values, other matches are
/// accidental. They take most of the time, and more bytes than Huffman codes.
const BRIEF: MatchSearch = MatchSearch {
    window_log: 19,
    hash_log: 6,
    min_match: 7,
};

/// What is known about one stream of a column.
#[derive(Debug, Clone, Copy, Default)]
enum SearchChoice {
    #[default]
    Unseen,
    /// Both searches are tried in the second block, so a file of one block pays nothing.
    Due,
    Full,
    Brief,
}

/// The search for each stream of a column. The blocks of a relation are similar.
#[derive(Debug, Default)]
pub(super) struct SearchChoices([SearchChoice; StreamContent::COUNT]);

/// Compresses streams.
pub(super) struct Compressor {
    zstd: zstd::bulk::Compressor<'static>,
    is_tuned: bool,
    /// The search that the parameters are set for.
    search: Option<MatchSearch>,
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
            search: None,
        })
    }

    /// Appends a zstd frame, and updates the choice for the next block.
    fn compress_by_choice(
        &mut self,
        stream: StreamContent,
        choice: &mut SearchChoice,
        bytes: &[u8],
        planes: usize,
        stored: &mut Vec<u8>,
    ) -> Result<(), Fault> {
        let start = stored.len();
        match choice {
            SearchChoice::Brief => return self.compress(BRIEF, bytes, planes, stored),
            _ => self.compress(stream.search(), bytes, planes, stored)?,
        }
        match choice {
            _ if !self.is_tuned || bytes.len() < MIN_TESTED => {}
            SearchChoice::Unseen => *choice = SearchChoice::Due,
            SearchChoice::Due => {
                let end = stored.len();
                self.compress(BRIEF, bytes, planes, stored)?;
                let full = end.wrapping_sub(start);
                let brief = stored.len().wrapping_sub(end);
                if brief < full {
                    *choice = SearchChoice::Brief;
                    stored.drain(start..end);
                } else {
                    *choice = SearchChoice::Full;
                    stored.truncate(end);
                }
            }
            SearchChoice::Full | SearchChoice::Brief => {}
        }
        Ok(())
    }

    fn compress(
        &mut self,
        search: MatchSearch,
        bytes: &[u8],
        planes: usize,
        stored: &mut Vec<u8>,
    ) -> Result<(), Fault> {
        if self.is_tuned && self.search != Some(search) {
            for parameter in [
                CParameter::WindowLog(search.window_log),
                CParameter::HashLog(search.hash_log),
                CParameter::MinMatch(search.min_match),
                CParameter::Strategy(Strategy::ZSTD_fast),
            ] {
                self.zstd.set_parameter(parameter).map_err(refused)?;
            }
            self.search = Some(search);
        }
        let plane = match bytes.len().checked_div(planes) {
            Some(plane @ MIN_SEPARATE_PLANE..) => plane,
            _ => bytes.len().max(1),
        };
        let bound = zstd::zstd_safe::compress_bound(bytes.len());
        stored.reserve(bound.saturating_add(planes.saturating_mul(BLOCK_OVERHEAD)));
        let context = self.zstd.context_mut();
        let end = stored.len();
        let mut output = OutBuffer::around_pos(stored, end);
        let failed = |code| refused(zstd::zstd_safe::get_error_name(code));
        (context.set_pledged_src_size(Some(bytes.len() as u64))).map_err(failed)?;
        let mut pieces = bytes.chunks(plane).peekable();
        while let Some(piece) = pieces.next() {
            let then = match pieces.peek() {
                Some(_) => ZSTD_EndDirective::ZSTD_e_flush,
                None => ZSTD_EndDirective::ZSTD_e_end,
            };
            let left = context.compress_stream2(&mut output, &mut InBuffer::around(piece), then);
            if left.map_err(failed)? > 0 {
                return Err(refused("it exceeds zstd's bound"));
            }
        }
        Ok(())
    }
}

fn refused(error: impl std::fmt::Display) -> Fault {
    Fault::internal(format!("a column cannot be compressed: {error}"))
}

/// Appends one column to a block.
pub(super) struct ColumnOutput<'a> {
    pub(super) compressor: Option<&'a mut Compressor>,
    pub(super) choices: &'a mut SearchChoices,
    pub(super) stored: &'a mut Vec<u8>,
}

impl ColumnOutput<'_> {
    /// Writes a stream, compressed only if that makes it shorter. Omits an empty stream.
    pub(super) fn stream(&mut self, stream: StreamContent, bytes: &[u8]) -> Result<(), Fault> {
        self.planes(stream, bytes, 1)
    }

    /// Writes a stream that consists of a number of equally long byte planes.
    pub(super) fn planes(
        &mut self,
        stream: StreamContent,
        bytes: &[u8],
        planes: usize,
    ) -> Result<(), Fault> {
        if bytes.is_empty() {
            return Ok(());
        }
        let start = self.stored.len();
        self.stored.extend_from_slice(&[0; 4]);
        let begin = self.stored.len();
        let mut shrank = false;
        let choice = self.choices.0.get_mut(stream as usize);
        if let (Some(compressor), Some(choice)) = (&mut self.compressor, choice) {
            compressor.compress_by_choice(stream, choice, bytes, planes, self.stored)?;
            shrank = self.stored.len().saturating_sub(begin) < bytes.len();
        }
        if !shrank {
            self.stored.truncate(begin);
            self.stored.extend_from_slice(bytes);
        }
        // Lengths fit: a block holds less than 2^31 bytes.
        let length = self.stored.len().saturating_sub(begin) as u32;
        let head = length | if shrank { STREAM_ZSTD } else { 0 };
        if let Some(place) = self.stored.get_mut(start..begin) {
            place.copy_from_slice(&head.to_le_bytes());
        }
        Ok(())
    }

    /// Returns the number of bytes that `write` produces, and discards them.
    pub(super) fn measure(
        &mut self,
        write: impl FnOnce(&mut ColumnOutput<'_>) -> Result<(), Fault>,
    ) -> Result<usize, Fault> {
        let start = self.stored.len();
        write(&mut ColumnOutput {
            compressor: self.compressor.as_deref_mut(),
            choices: &mut SearchChoices::default(),
            stored: self.stored,
        })?;
        let length = self.stored.len().saturating_sub(start);
        self.stored.truncate(start);
        Ok(length)
    }
}

/// Returns whether an encoding saves enough to be worth its time: an eighth of the plain length.
pub(super) fn is_worthwhile(encoded: usize, plain: usize) -> bool {
    encoded < plain.saturating_sub(plain.div_ceil(8))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes the same stream in three blocks. Returns the stored lengths, and the choice.
    fn three_blocks(bytes: &[u8]) -> ([usize; 3], SearchChoice) {
        let mut compressor = Compressor::new(TUNED_LEVEL).expect("a level");
        let mut choices = SearchChoices::default();
        let lengths = [(); 3].map(|()| {
            let mut output = ColumnOutput {
                compressor: Some(&mut compressor),
                choices: &mut choices,
                stored: &mut Vec::new(),
            };
            output
                .stream(StreamContent::Literals, bytes)
                .expect("written");
            let back = zstd::bulk::decompress(&output.stored[4..], bytes.len());
            assert!(back.expect("one frame") == bytes);
            output.stored.len()
        });
        (lengths, choices.0[StreamContent::Literals as usize])
    }

    #[test]
    fn matches_are_searched_only_where_that_is_shorter() {
        let digits = |number: u32| holdfast_types::Digest::of(&number.to_le_bytes()).0;
        let random: Vec<u8> = (0..2000).flat_map(digits).map(|byte| byte % 4).collect();
        let ([first, second, third], choice) = three_blocks(&random);
        assert!(matches!(choice, SearchChoice::Brief) && second < first && third == second);
        let repeated: Vec<u8> = (0..2000).flat_map(|number| digits(number % 300)).collect();
        let ([first, second, third], choice) = three_blocks(&repeated);
        assert!(matches!(choice, SearchChoice::Full) && second == first && third == first);
    }
}
