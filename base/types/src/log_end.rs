//! Asks a server whether it has commits that a collection lacks.

use serde::{Deserialize, Serialize};

use crate::{DatabaseName, Fault, RelationId};

/// Where a collection's record of one database ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    /// The database's number in the chain.
    pub database: RelationId,
    /// The database's name in the chain.
    pub name: DatabaseName,
    /// The system id of its server, if the chain has recorded that.
    pub system_id: Option<u64>,
    /// The collection has every commit before this position.
    pub position: u64,
    /// The tables that matter, as `schema.table`, `schema.*` or `*`. Empty: all.
    pub tables: Vec<String>,
    /// The snapshot under which the log's last segment describes the database. Empty: there is none.
    #[serde(default)]
    pub snapshot: String,
    /// The marks of the definitions under that snapshot, as JSON. Empty: they are unknown.
    #[serde(default)]
    pub marks: String,
}

impl LogEnd {
    /// Takes the marks from a segment's description. The rest has the passwords of roles, and is not sent around.
    #[must_use]
    pub fn read_marks(description: &[u8]) -> String {
        let description = serde_json::from_slice(description).unwrap_or(serde_json::Value::Null);
        let marks = description.pointer("/schema/marks");
        marks.map(ToString::to_string).unwrap_or_default()
    }

    /// Takes the snapshot from a segment's details. The rest may have values of rows, and is not sent around.
    #[must_use]
    pub fn read_snapshot(details: &[u8]) -> String {
        #[derive(Deserialize)]
        struct Details {
            snapshot: String,
        }
        let details = serde_json::from_slice::<Details>(details);
        details.map(|details| details.snapshot).unwrap_or_default()
    }
}

/// What a server has after a [`LogEnd`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogRemainder {
    /// The database is dropped or closed, or this is another server.
    NoDatabase,
    /// Another database of the same server has taken its name, and has tables.
    Replaced,
    /// The database is there, but no hold has kept its log.
    NoHold,
    /// No later commit has changed a row of the tables.
    NoCommits,
    /// No later commit has changed such a row, but one has written a definition or created a large object.
    Definitions,
    /// A later commit has changed such a row.
    Commits,
    /// The database and a hold are there, but the log cannot be read.
    Unreadable(Fault),
}
