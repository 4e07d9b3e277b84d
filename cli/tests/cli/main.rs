//! Tests of the built binary that need no other server.

mod bench;
mod binary;
mod service;
