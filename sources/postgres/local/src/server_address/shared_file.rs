//! Reads a service or password file, which PostgreSQL's own clients also read.

use holdfast_env::{decode_shared_text, read_at_most, with_line_feeds};
use std::io;

/// The maximum size of such a file, in bytes.
const MAX_BYTES: u64 = 1 << 20;

pub(super) fn read_shared(file: &str) -> io::Result<String> {
    let text = decode_shared_text("it", read_at_most(file, MAX_BYTES)?);
    text.map(with_line_feeds)
        .map_err(|fault| io::Error::new(io::ErrorKind::InvalidData, fault))
}
