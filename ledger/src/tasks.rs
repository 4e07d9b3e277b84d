//! A job's task list, designed so that a million spans need tens of MiB.
//!
//! Tasks are numbered in order of creation: one plan per member, then the spans of each member,
//! then one finish and one revert per member. Steps (plan, finish, revert) are few and stored
//! plainly. Spans are stored in chunks, where neighbours share their bounds. A chunk whose spans
//! are all finished shrinks to its first bound.

mod chunk;
mod draft;
mod segment;
mod step;
mod table;
mod view;
mod work;

pub(crate) use chunk::{ActiveSpan, Chunk, SlotRef, TaskEntry};
pub(crate) use segment::Segment;
pub(crate) use step::StepRun;
pub(crate) use table::{TaskIndex, TaskTable};
pub use view::{ReadyTask, TaskKind, TaskView};
pub use work::Lease;
pub(crate) use work::LeaseState;
