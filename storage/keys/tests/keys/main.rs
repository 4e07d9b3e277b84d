//! Tests of keys that need no server.

mod compat;
mod credentials;
mod stubs;
