//! Schedules: their requests, their semantics and their views. [`crate::actors::schedule_clock`]
//! runs them.

mod alter;
mod backup_request;
mod chain_end;
mod control;
mod copy;
mod create;
mod last_incremental;
mod overdue;
mod pace;
mod restore_test;
mod view;

pub(crate) use alter::alter;
pub(crate) use backup_request::{additions_of, former_rings, make_request, open_keys};
pub(crate) use chain_end::{ChainEnds, ends_chain};
pub(crate) use control::control;
pub(crate) use create::{create, is_there};
pub(crate) use last_incremental::take_last_incremental;
pub(crate) use view::list;
