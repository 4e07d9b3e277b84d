//! The kinds of job. Each has its requests, its checks and the leader's part of its work.
//! [`crate::submit`] has what their submissions share.

pub(crate) mod backup;
pub(crate) mod copy;
pub(crate) mod expiry;
pub(crate) mod refresh;
pub(crate) mod restore;
pub(crate) mod restore_test;
pub(crate) mod standby;
pub(crate) mod undo;
pub(crate) mod verify;
