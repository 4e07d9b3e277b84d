//! Talks to a server: connections, sessions, `COPY`, the replication protocol and their values.

pub mod backslashes;
mod connections;
pub mod copy;
pub mod database_lock;
pub mod dsn;
pub mod event_triggers;
pub mod hurry;
pub mod identifier;
pub mod layout;
pub mod lock_capacity;
pub mod moved;
pub mod other_database;
pub mod pgoutput;
pub mod plugin;
pub mod provider;
pub mod qualified_name;
pub mod replication;
pub mod search_path;
pub mod session;
pub mod sql_tokens;
pub mod test_decoding;
pub mod text_form;
pub mod text_row;
pub mod throttle;
pub mod tuple;
pub mod value_shape;
