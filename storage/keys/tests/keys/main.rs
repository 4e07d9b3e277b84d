//! Tests of keys that need no server.

mod compat;
mod stubs;
