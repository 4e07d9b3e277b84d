//! The change log: the hold that retains it, its changes and their fold, and the snapshots and page
//! ranges that it makes exact.

pub mod carry;
pub mod changes;
pub mod commits;
pub mod fold;
pub mod hold;
pub mod key;
pub mod multiset;
pub mod pages;
pub mod row_identity;
pub mod scratch_dirs;
pub mod snapshot;
pub mod standby;
pub mod summary;
pub mod visibility;
