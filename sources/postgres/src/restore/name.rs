//! The names of a restore's hidden objects.

use holdfast_types::JobId;

/// The names of one restored database's hidden objects. They depend only on the job, so any worker
/// can derive them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreName {
    base: String,
}

/// The prefix of hidden databases and schemas. Backups skip them.
pub(crate) const HIDDEN: &str = "holdfast_restore_";

impl RestoreName {
    /// Creates the names for the job's database with index `number`.
    #[must_use]
    pub fn new(job: JobId, number: u32) -> Self {
        Self {
            base: format!("{HIDDEN}{job}_{number}"),
        }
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
