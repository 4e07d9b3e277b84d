//! Span files (`.hfs`): sorted row versions in compressed, digested blocks, with an index at the
//! end.
//!
//! ```text
//! header (16) │ block │ block │ … │ footer (index and totals) │ trailer (56)
//! ```

mod block;
mod index;
mod reader;
mod summary;
mod writer;

pub use block::GroupValues;
pub use index::{SpanBlock, SpanIndex, SpanTail};
pub use reader::SpanFileReader;
pub use summary::SpanFileSummary;
pub use writer::{SpanFileOptions, SpanFileWriter};

use crate::indexed_file::FileForm;
use holdfast_types::PositionKind;

const FORM: FileForm = FileForm {
    what: "a span file",
    header_magic: b"HFSPAN\r\n",
    trailer_magic: b"HFSPEND\n",
    newest: 2,
};
/// The name of a span file in error messages.
const WHAT: &str = FORM.what;
/// The maximum block length, before and after compression: one row of maximum size plus its
/// framing.
const MAX_BLOCK_LENGTH: usize = (1 << 30) + (1 << 21);

/// Returns the file version for a kind of position. Version 2 adds only LSNs. Files without them
/// are still written as version 1, byte for byte, so that older builds can read them.
const fn version_for(positions: PositionKind) -> u16 {
    match positions {
        PositionKind::Hlc => 1,
        _ => 2,
    }
}
