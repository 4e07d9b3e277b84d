//! The change log. This crate has the hold that retains the log, the readers of changes, and the
//! fold that reduces changes by key. It also reads snapshots and page ranges, which the changes
//! make exact.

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
