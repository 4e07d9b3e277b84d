//! What tells a standby that its server has lost from one that somebody has dropped or promoted.

use std::time::Duration;

/// The server at a standby's address. Durations are by its own clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StandbyServer {
    /// Identifies its data, if the role may read that.
    pub id: Option<u64>,
    /// The time since its data was created, if the role may read that.
    pub age: Option<Duration>,
    /// The time since it was started.
    pub uptime: Duration,
    /// What has the standby's name there.
    pub name: StandbyName,
    /// Whether it has a database that the job has loaded, and not yet given that name.
    pub has_loaded_database: bool,
}

/// What has a standby's name on its server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StandbyName {
    /// No database.
    Free,
    /// A database without tables, as a container creates at its first start.
    EmptyDatabase,
    /// The standby, or another database that is in use.
    Taken,
}
