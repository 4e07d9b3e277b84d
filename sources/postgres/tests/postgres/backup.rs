//! Backs up a member as a job would. Spans run in any order and twice, settling is killed and
//! retried, and layers are reassembled.

mod busy_server;
mod chains;
mod check;
mod crashes;
mod damage;
mod large_tables;
mod locks;
mod notes;
mod obstacles;
mod patterns;
mod pitfalls;
mod resource_limits;
mod rights;
mod schema;
mod small_tables;
mod standby;

mod support;
mod text_forms;
