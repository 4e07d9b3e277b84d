//! Schedules: their requests, their semantics and their views. [`crate::actors::schedule_clock`]
//! runs them.

mod alter;
mod backup_request;
mod chain_end;
pub(crate) mod comparison;
mod control;
pub(crate) mod create;
mod delays;
mod keys;
mod last_incremental;
mod overdue;
mod pace;
mod retention;
mod rewind;
pub(crate) mod upgrade_watch;
mod view;

pub(crate) use alter::alter;
pub(crate) use backup_request::{additions_of, make_request};
pub(crate) use chain_end::{ChainEnds, ends_chain};
pub(crate) use control::control;
pub(crate) use create::{create, is_there};
pub(crate) use keys::{former_rings, list_source_rings, open_keys};
pub(crate) use last_incremental::take_last_incremental;
pub(crate) use overdue::{awaits_first_backup, has_missed_interval, is_failing};
pub(crate) use rewind::{ClockWatch, find_unused_time};
pub(crate) use view::list;
