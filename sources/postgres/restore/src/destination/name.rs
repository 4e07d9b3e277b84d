//! The names of a restore's hidden objects.

use holdfast_postgres_schema::HIDDEN;
use holdfast_types::{JobId, ScratchMark};

/// The names of one restored database's hidden objects. They depend only on the job, so any worker
/// can derive them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreName {
    base: String,
    test_mark: Option<ScratchMark>,
}

/// Precedes the mark at the end of the name of a restore test's database.
pub(super) const TEST: &str = "_test";

impl RestoreName {
    /// Creates the names for the job's database with index `number`.
    #[must_use]
    pub fn new(job: JobId, number: u32) -> Self {
        Self {
            base: format!("{HIDDEN}{job}_{number}"),
            test_mark: None,
        }
    }

    /// Creates the names for the objects that follow a database's late tables.
    pub(crate) fn of_last_objects(job: JobId, number: u32) -> Self {
        Self {
            base: format!("{HIDDEN}{job}_{number}_last"),
            test_mark: None,
        }
    }

    /// Creates the names for a database in which a change of the standby with this OID is rehearsed.
    pub fn of_rehearsal(job: JobId, standby: u32, nonce: u32) -> Self {
        Self {
            base: format!("{HIDDEN}{job}_{nonce:x}_for{standby}"),
            test_mark: None,
        }
    }

    /// Returns the regular expression of all such names of a standby.
    pub fn match_rehearsals(standby: u32) -> String {
        format!("^{HIDDEN}[0-9]+_[0-9a-f]+_for{standby}$")
    }

    /// Creates the names for a database of a restore test.
    #[must_use]
    pub(crate) fn of_test(job: JobId, number: u32, mark: ScratchMark) -> Self {
        Self {
            base: format!("{HIDDEN}{job}_{number}{TEST}{mark}"),
            test_mark: Some(mark),
        }
    }

    /// Creates the names for a scratch database in which somebody looks at a backup.
    pub fn of_query(mark: ScratchMark) -> Self {
        Self {
            base: format!("{}{mark}", Self::query_prefix()),
            test_mark: Some(mark),
        }
    }

    /// Returns what precedes the mark in those names.
    pub fn query_prefix() -> String {
        format!("{HIDDEN}query{TEST}")
    }

    /// Returns the mark, if the database belongs to a restore test.
    pub(super) fn test_mark(&self) -> Option<ScratchMark> {
        self.test_mark
    }

    /// Returns the database's name while it is being loaded.
    #[must_use]
    pub fn database(&self) -> &str {
        &self.base
    }

    /// The scratch database, in which tables are renamed without their rows.
    #[must_use]
    pub fn scratch(&self) -> String {
        format!("{}_names", self.base)
    }

    /// Returns the schema that contains the marks.
    #[must_use]
    pub fn schema(&self) -> &str {
        &self.base
    }

    /// Returns the staging schema for the objects of the `number`th schema, until they are
    /// published.
    #[must_use]
    pub fn stage(&self, number: usize) -> String {
        format!("{}_s{number}", self.base)
    }
}
