//! The tasks of restores and restore tests. Those of log-based sources have files of their own.

pub(super) mod check;
pub(super) mod end;
pub(super) mod logged;
pub(super) mod logged_end;
pub(super) mod logged_plan;
pub(super) mod logged_span;
pub(super) mod plan;
pub(super) mod private_test;
pub(super) mod span;
