//! Backs up a member as a job would. Spans run in any order and twice, settling is killed and
//! retried, and layers are reassembled.

mod busy;
mod chains;
mod check;
mod crashes;
mod damage;
mod harm;
mod locks;
mod noted;
mod patterns;
mod rights;
mod schema;
mod small;
mod standby;
mod store;
mod support;
mod traps;
mod trouble;
