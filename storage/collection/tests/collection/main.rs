//! Tests of collections in memory and in directories.

mod catalogue;
mod conformance;
mod directory;
mod expiring;
mod localities;
mod sealed;
mod succession;
