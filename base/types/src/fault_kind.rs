//! The underlying causes of errors, by which other processes decide.

use serde::{Deserialize, Serialize};

use crate::{MovedDatabase, released_text};

/// The length of a SQLSTATE, in bytes.
const SQL_STATE_BYTES: usize = 5;
/// The most names of shortfalls that an error has, and that a request accepts.
pub(crate) const MAX_SHORTFALL_NAMES: usize = 200;
/// The length limit of such a name, in bytes. It holds the name of a column with its table and schema.
pub(crate) const MAX_SHORTFALL_NAME_BYTES: usize = 300;

/// The underlying cause of a [`Fault`](crate::Fault). It is sent and stored with the error. The ledger stores
/// the names of the variants and their fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FaultKind {
    /// A database server has answered with an error.
    Server {
        /// The server's code, such as `28P01`.
        sql_state: String,
    },
    /// A database server gives no connection or no answer.
    Unreachable,
    /// A cutover has moved the database.
    MovedDatabase(MovedDatabase),
    /// The collection has no finished full backup.
    NoFullBackup,
    /// The result would have [shortfalls](crate::Shortfall) that the user has not accepted.
    Shortfalls {
        /// The names that accept them.
        names: Vec<String>,
    },
}

impl FaultKind {
    /// Returns an error's kind. Releases up to 0.5.0 give none, so their sentences are recognised instead.
    #[must_use]
    pub fn find(given: Option<Self>, message: &str) -> Option<Self> {
        given.or_else(|| released_text::read_fault(message))
    }

    /// Whether a server has refused the role, its password or its address.
    #[must_use]
    pub fn is_refused_login(&self) -> bool {
        matches!(self, Self::Server { sql_state } if sql_state == "28P01" || sql_state == "28000")
    }

    /// Cuts the fields to the length that is sent and stored.
    #[must_use]
    pub fn bounded(self) -> Self {
        match self {
            Self::Server { mut sql_state } => {
                sql_state.truncate(sql_state.floor_char_boundary(SQL_STATE_BYTES));
                Self::Server { sql_state }
            }
            Self::MovedDatabase(moved) => Self::MovedDatabase(moved.bounded()),
            Self::Shortfalls { mut names } => {
                names.retain(|name| name.len() <= MAX_SHORTFALL_NAME_BYTES);
                names.truncate(MAX_SHORTFALL_NAMES);
                Self::Shortfalls { names }
            }
            other => other,
        }
    }
}
