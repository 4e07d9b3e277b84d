//! Builds and sends the requests of the control API that several commands need.

pub(crate) mod change_scope;
pub(crate) mod collection_choice;
pub(crate) mod customer;
pub(crate) mod fields;
pub(crate) mod known_backups;
pub(crate) mod members;
pub(crate) mod repeated_add;
pub(crate) mod restore;
pub(crate) mod schedule_update;
pub(crate) mod table_names;
