//! Tests of every stored format: round trips, damaged bytes and old versions.

mod compat;
mod envelope;
mod key_index;
mod lists;
mod span_file;
mod tuple_file;
