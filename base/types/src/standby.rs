//! What makes a restore keep a standby current, or promote it.

use serde::{Deserialize, Serialize};

use crate::seal::SealedBytes;
use crate::units::Millis;
use crate::{MemberRecord, RelationId, SourceName};

/// The text of the last note of a job whose standby somebody has dropped.
pub const DROPPED_NOTE: &str = "the standby was dropped";

/// The shortfall of a promotion that leaves the old database open. Accepting it makes the promotion a drill.
pub const OLD_OPEN: &str = "old-open";

/// The shortfall of a cutover after which nothing would back up the new database, or those that stay.
pub const BACKUPS: &str = "backups";

/// How a job keeps a standby.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Standby {
    /// How far it stays behind the present.
    pub delay: Millis,
    /// The role that may read it.
    pub reader: Option<String>,
    /// The keys of the request, with which the leader opens later chains. Workers do not get them.
    pub keys: Option<SealedBytes>,
}

/// The state that a promotion is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Promotion {
    /// The latest one, by default. A delayed standby refuses that.
    Unnamed,
    /// The latest one, by that name.
    Latest,
    /// That of a time or point.
    Named,
    /// The one at which a cutover has stopped the source's writes. The job waits for that cutover's orders.
    Cutover,
}

/// The server whose database a promotion replaces, as it was registered when the job was accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldServer {
    /// Its source.
    pub source: SourceName,
    /// Its address and password.
    pub member: MemberRecord,
}

/// Tells a database from all others, whatever its name and its server's address are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DatabaseIdentity {
    /// The system identifier of its server.
    pub system_id: u64,
    /// The relation that stands for it in a backup.
    pub relation: RelationId,
}
