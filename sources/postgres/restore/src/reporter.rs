//! Reports a restore's progress, and the objects that differ from the backup.

use holdfast_source::{LoggedRestore, Notes, Steps};
use holdfast_types::{Fault, Shortfall};
use parking_lot::Mutex;
use std::collections::BTreeSet;

use crate::finish::publish::without_secrets;
use crate::{RestoreProgress, lock};

/// Reports the progress and the notes of one database's restore.
#[derive(Debug)]
pub struct RestoreReporter {
    notes: Notes,
    steps: Steps,
    /// The database's name on the target.
    database: String,
    /// The problems reported so far, to avoid duplicates. They are all repeated at the end, in case
    /// another worker resumed the restore.
    problems: Mutex<BTreeSet<String>>,
    is_masked: bool,
}

impl RestoreReporter {
    pub fn of(restore: &LoggedRestore, database: &str) -> Self {
        Self {
            notes: restore.notes.clone(),
            steps: restore.steps.clone(),
            database: database.to_owned(),
            problems: Mutex::default(),
            is_masked: restore.options.mask.is_some(),
        }
    }
}

impl RestoreProgress for RestoreReporter {
    fn phase(&self, phase: &'static str, steps: usize, bytes: u64) {
        tracing::debug!(phase, steps, bytes, database = self.database, "restore");
        let phase = format!("{phase} of database {}", self.database.escape_debug());
        self.steps.begin(phase, steps as u64, bytes);
    }

    fn started(&self, name: &str) {
        self.steps.started(name);
    }

    fn reached(&self, name: &str, bytes: u64) {
        self.steps.reached(name, bytes);
    }

    fn ended(&self, name: &str, bytes: u64) {
        self.steps.ended(name, bytes);
    }

    fn given_up(&self, name: &str) {
        self.steps.given_up(name);
    }

    fn warning(&self, text: &str) {
        let database = self.database.escape_debug();
        self.notes.add(format!("database {database}: {text}"));
    }

    fn problem(&self, what: &str, remedy: Option<&str>) -> Result<(), Fault> {
        if !lock(&self.problems).insert(what.to_owned()) {
            return Ok(());
        }
        let database = self.database.escape_debug();
        let remedy = remedy.map(without_secrets);
        self.notes
            .problem(format!("database {database}: {what}"), remedy.as_deref())
    }

    fn shortfall(&self, shortfall: Shortfall) -> Result<(), Fault> {
        if !lock(&self.problems).insert(shortfall.what.clone()) {
            return Ok(());
        }
        let what = format!(
            "database {}: {}",
            self.database.escape_debug(),
            shortfall.what
        );
        self.notes.shortfall(Shortfall { what, ..shortfall })
    }

    fn is_masked(&self) -> bool {
        self.is_masked
    }

    fn difference(&self, what: &str, remedy: Option<&str>) -> Result<(), Fault> {
        if !lock(&self.problems).insert(what.to_owned()) {
            return Ok(());
        }
        let database = self.database.escape_debug();
        let remedy = remedy.map(without_secrets);
        self.notes
            .difference(format!("database {database}: {what}"), remedy.as_deref())
    }
}
