//! Talks to a server: connections, sessions, `COPY`, the replication protocol and their values.

pub(crate) mod backslashes;
pub mod copy;
pub(crate) mod database_lock;
pub mod dsn;
pub(crate) mod event_triggers;
pub mod identifier;
pub mod layout;
pub(crate) mod lock_capacity;
pub mod pgoutput;
pub mod plugin;
pub(crate) mod provider;
pub mod replication;
pub(crate) mod search_path;
pub mod session;
pub(crate) mod sql_tokens;
pub(crate) mod test_decoding;
pub(crate) mod text_form;
pub(crate) mod text_row;
pub(crate) mod throttle;
pub mod tuple;
pub(crate) mod value_shape;
