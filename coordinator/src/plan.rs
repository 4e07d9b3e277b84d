//! Task planning: pure functions from the ready tasks and the available workers to a list of
//! leases. The dispatcher proposes the result. Nothing here reads a clock or holds state.

pub(crate) mod assign;
mod locality;
mod score;
pub(crate) mod spread;

pub use assign::{Assignment, JobDemand, TaskDemand, WorkerFailures, WorkerView, assign};
pub(crate) use locality::may_run;
pub use score::Score;
pub(crate) use spread::spread;
