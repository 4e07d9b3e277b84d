//! What a promotion needs to close the database that it replaces.

use async_trait::async_trait;
use holdfast_types::{Fault, Shortfall, Timestamp};

use crate::{LayerReader, LoggedRestore};

/// Looks at a standby before its promotion. It changes nothing.
#[async_trait]
pub trait PromotionPreview: Send + Sync {
    /// Returns the standby's server, as `host:port`.
    fn name_server(&self) -> String;

    /// Returns whether a promotion has taken its last step, so that the application may have used the database.
    async fn has_begun(&self, restore: &LoggedRestore) -> Result<bool, Fault>;

    /// Fails if the promotion to this state would be refused.
    async fn check(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault>;

    /// Returns the time until which a promotion to this state would have all commits.
    async fn find_time(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<Timestamp, Fault>;
}

/// What has become of the database that a promotion replaces.
pub enum OldDatabaseState {
    /// Its server does not answer.
    Lost,
    /// The server at its address does not have it.
    Gone,
    /// It accepts no connections.
    Closed(Box<dyn ReplacedDatabase>),
    /// It takes writes.
    Open(Box<dyn ReplacedDatabase>),
}

impl std::fmt::Debug for OldDatabaseState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Lost => "Lost",
            Self::Gone => "Gone",
            Self::Closed(_) => "Closed",
            Self::Open(_) => "Open",
        })
    }
}

/// The database that a promotion replaces, on a server that answers. Its methods are in the order of their use.
#[async_trait]
pub trait ReplacedDatabase: Send + Sync {
    /// Fails unless the role can close it. Returns who else would notice the closing.
    async fn check(&self) -> Result<Vec<Shortfall>, Fault>;

    /// Commits, and returns the server's time. The follower hurries from then on.
    async fn mark_present(&mut self) -> Result<Timestamp, Fault>;

    /// Makes all writes wait, until it is closed or this value is dropped.
    async fn stop_writes(&mut self) -> Result<(), Fault>;

    /// Refuses new sessions, and ends the present ones. `new_place` is like `shop on db2:5432`.
    ///
    /// # Errors
    /// Something has changed since [`Self::stop_writes`], or the server refuses. It may be closed all the same.
    async fn close(&mut self, new_place: &str) -> Result<(), Fault>;

    /// Lets sessions in again, if it is closed.
    async fn reopen(&self) -> Result<(), Fault>;

    /// Returns the statement with which a user does the same.
    fn write_reopening(&self) -> String;

    /// Tells later backups that it has moved for good.
    async fn mark_moved(&self, new_place: &str) -> Result<(), Fault>;
}
