//! The tasks of backups and compactions. Those of log-based sources have files of their own.

pub(super) mod compaction;
pub(super) mod logged;
pub(super) mod logged_compaction;
pub(super) mod logged_plan;
pub(super) mod logged_span;
pub(super) mod plan;
pub(super) mod settle;
pub(super) mod span;
