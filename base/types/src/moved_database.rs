//! A database that a cutover has moved.

use serde::{Deserialize, Serialize};

/// The maximum length of each field in a note or an error, in bytes. Real names are shorter, but the place
/// comes from a comment that the database's owner can edit.
const MAX_FIELD_BYTES: usize = 400;

/// A database that a cutover has closed, because it goes on elsewhere.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedDatabase {
    /// Its name on the old server.
    pub database: String,
    /// Its new name and server, like `shop on db2:5432`.
    pub place: String,
}

impl MovedDatabase {
    /// The hint of each message about such a database. Opening it would leave two that accept writes.
    pub const HINT: &str = "leave it closed, and back up the new one";

    pub(crate) fn bounded(mut self) -> Self {
        for text in [&mut self.database, &mut self.place] {
            text.truncate(text.floor_char_boundary(MAX_FIELD_BYTES));
        }
        self
    }
}
