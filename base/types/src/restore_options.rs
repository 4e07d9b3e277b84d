//! Options that control what a restore creates besides rows.

use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The label of a note of the kind [`NoteKind::NextStep`].
pub const NEXT_STEP: &str = "next: ";

/// The label of a note of the kind [`NoteKind::OpenEarly`]. Scripts wait for it.
pub const OPEN_EARLY: &str = "open: ";

/// The label of a problem of the kind [`NoteKind::Access`].
pub const ACCESS: &str = "access: ";

/// The maximum length of a job's note, in bytes. Longer notes are truncated.
pub const MAX_NOTE_BYTES: usize = 600;

/// Writes the text of a note of the kind [`NoteKind::DataAsOf`].
#[must_use]
pub fn write_time_note(time: Timestamp) -> String {
    format!("data as of: {time}")
}

/// The options of a restore. Sources that contain only rows support none of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOptions {
    /// Whether to restore everything except rows.
    pub schema_only: bool,
    /// With [`Self::schema_only`], whether to read and check all rows as a restore would, without
    /// writing them.
    pub verify_data: bool,
    /// Whether to skip foreign keys to tables that are neither restored nor present. Otherwise they
    /// are an error.
    pub skip_missing_foreign_keys: bool,
    /// Whether to skip defaults whose sequence is neither restored nor present. Otherwise they are
    /// an error.
    pub skip_missing_sequences: bool,
    /// Whether to restore a sequence without its owning column, if that column's table is not
    /// restored.
    pub skip_missing_sequence_owners: bool,
    /// Whether to restore privileges, for the roles that exist.
    pub grants: bool,
    /// Whether to restore owners. Otherwise the restoring role owns everything.
    pub owners: bool,
    /// Whether to tolerate missing roles. The restoring role then takes over their objects, and
    /// objects that apply only to them are skipped. Otherwise both cases are errors.
    pub skip_missing_roles: bool,
}

impl Default for RestoreOptions {
    /// Restores everything exactly, or fails.
    fn default() -> Self {
        Self {
            schema_only: false,
            verify_data: false,
            skip_missing_foreign_keys: false,
            skip_missing_sequences: false,
            skip_missing_sequence_owners: false,
            grants: true,
            owners: true,
            skip_missing_roles: false,
        }
    }
}

impl RestoreOptions {
    /// Returns whether rows are read, either to load or only to check them.
    #[must_use]
    pub fn reads_rows(&self) -> bool {
        !self.schema_only || self.verify_data
    }

    /// Returns the non-default options, under CockroachDB's names or names in its style.
    #[must_use]
    pub fn given(&self) -> Vec<&'static str> {
        let options = [
            (self.schema_only, "schema_only"),
            (self.verify_data, "verify_backup_table_data"),
            (self.skip_missing_foreign_keys, "skip_missing_foreign_keys"),
            (self.skip_missing_sequences, "skip_missing_sequences"),
            (
                self.skip_missing_sequence_owners,
                "skip_missing_sequence_owners",
            ),
            (!self.grants, "grants = false"),
            (!self.owners, "owners = false"),
            (self.skip_missing_roles, "skip_missing_roles"),
        ];
        let given = options
            .into_iter()
            .filter_map(|(is_given, name)| is_given.then_some(name));
        given.collect()
    }
}
