//! What a restore must know to load a standby. The standby's own crate does the rest.
//!
//! A standby has only the *early* definitions. Without the late ones nothing fires, the tables do not depend on each
//! other, and the application's roles have no rights.

pub mod pg_cron;

use holdfast_postgres_schema::{Clause, Entry, Kind};
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;

use crate::plan::definitions::DatabaseSchema;

/// The comment of a standby. Unlike its position, this can be read while the database is being renamed.
pub const STANDBY_COMMENT: &str = "a standby that Holdfast keeps";

/// Whether a database is a standby whose promotion has not begun.
pub async fn is_standby(session: &Session, name: &str) -> Result<bool, Fault> {
    let sql = format!(
        "SELECT FROM pg_catalog.pg_database WHERE datname = {} AND pg_catalog.shobj_description(oid, 'pg_database') = '{STANDBY_COMMENT}'",
        literal(name)
    );
    Ok(!query_rows(session, "cannot list databases", &sql)
        .await?
        .is_empty())
}

/// Whether a standby has such an entry.
pub fn is_early(entry: &Entry) -> bool {
    match entry.kind() {
        Kind::Session | Kind::Database | Kind::Rows => false,
        Kind::ForeignKey | Kind::EventTrigger | Kind::Publication | Kind::Subscription => false,
        Kind::Rights | Kind::Remark => false,
        // From version 18, rows may violate a `NOT NULL`.
        Kind::Constraint => !entry.has_clause(Clause::NotValid),
        _ => match entry.label.as_str() {
            // A check is only apart from its table if rows may violate it, or if it reads that table.
            "CHECK CONSTRAINT" | "POLICY" | "ROW SECURITY" | "TRIGGER" | "USER MAPPING" => false,
            // This one is the query of a view.
            "RULE" => entry.name.ends_with(" _RETURN"),
            _ => true,
        },
    }
}

impl DatabaseSchema {
    /// Returns the test for early entries. An index that reads a table would be stale, and might reject rows.
    pub fn choose_early(&self) -> impl Fn(&Entry) -> bool + use<> {
        let reading = self
            .archive
            .with_dependents(self.archive.find_reading_indexes());
        move |entry| is_early(entry) && !reading.contains(&entry.id)
    }

    /// Returns the test for the entries that a standby has. Those of [`pg_cron`] come between the early and the
    /// late ones.
    pub fn choose_present(&self) -> impl Fn(&Entry) -> bool + use<> {
        let is_early = self.choose_early();
        let of_jobs = pg_cron::find_job_entries(&self.archive);
        move |entry| is_early(entry) && !of_jobs.contains(&entry.id)
    }

    /// Leaves out the late definitions, and all owners.
    pub fn keep_early(&mut self) {
        let is_early = self.choose_present();
        self.subset.entries.retain(is_early);
        self.options.owners = false;
    }
}
