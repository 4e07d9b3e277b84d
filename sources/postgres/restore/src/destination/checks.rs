//! Defers check constraints that call functions until all rows are loaded, because a function may
//! read tables that are still empty. Foreign keys of extension tables are deferred too.

use super::fallbacks::StepFallback;
use super::marks::{Marks, commit_asynchronously};
use super::progress::RestoreProgress;
use super::work_database::WorkDatabase;
use holdfast_postgres_layer::catalog::{from_json, to_json};
use holdfast_postgres_schema::expressions::of_constraint;
use holdfast_postgres_schema::{Lookup, Step};
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::Fault;
use std::collections::BTreeMap;

/// The mark that checks have been removed. Any check that exists after it was added back, and must
/// stay.
const AWAY: &str = "phase/checks taken away";

/// The prefix of the marks for loads that were retried although no check was left to remove.
const RETRIED: &str = "retried/";

/// The same for loads that the check of a nested domain rejected.
const RETRIED_NESTED: &str = "retried nested/";

/// The prefix for a check's lookup mark. Its note has the search path of the check's functions, and
/// the objects that the check uses.
const LOOKUP: &str = "lookup/";

/// Selects the checks of tables and domains, except those of extensions and the provider. Inherited checks are
/// removed and added with their parent's. A check whose text contains invalid characters cannot be
/// read, and stays.
const CHECKS: &str = include_str!("checks.sql");

/// Holds for a check if a column has its domain within an array, a composite or a range. The server
/// cannot validate such a check again, so it is only removed if it may reject a row.
const IS_NESTED: &str = include_str!("check_is_nested.sql");

/// Holds for a check whose text refers to the time, the role, the database's name or a setting.
const MAY_VARY: &str = "pg_catalog.pg_get_constraintdef(c.oid) ~* '(current_|user|date|time|now\\(|age\\(|random|setting|privilege|pg_)'";

/// Holds for a check that depends on a user-defined function or operator.
const CALLS_USER_CODE: &str = include_str!("check_calls_user_code.sql");

/// Selects the foreign keys between extension tables that hold user rows. `CREATE EXTENSION`
/// creates them, but the rows are loaded in any order.
const CONFIGURATION_KEYS: &str = include_str!("configuration_keys.sql");

/// The schema of a check's table or domain.
const PLACE: &str = "(SELECT n.nspname FROM pg_catalog.pg_namespace AS n WHERE n.oid = COALESCE( \
     (SELECT relnamespace FROM pg_catalog.pg_class WHERE oid = c.conrelid), \
     (SELECT typnamespace FROM pg_catalog.pg_type WHERE oid = c.contypid)))";

/// The checks that are removed after a violation.
#[derive(Clone, Copy)]
enum Removal {
    /// Only the checks that the server can validate again.
    AllButNested,
    All,
}

impl Removal {
    /// Spares the checks of nested domains, unless the violation names one. In every language, the
    /// server's message has the names of the domain and of its check.
    async fn after(session: &Session, violation: &Fault) -> Result<Self, Fault> {
        let query = format!(
            "SELECT c.conname, d.typname FROM pg_catalog.pg_constraint AS c \
             JOIN pg_catalog.pg_type AS d ON d.oid = c.contypid WHERE c.oid >= 16384 AND {IS_NESTED}"
        );
        let nested = query_rows(session, "cannot list the checks of domains", &query).await?;
        let is_named = |name: String| violation.message.contains(&name);
        let is_violated = nested
            .iter()
            .any(|check| is_named(check.text(0)) && is_named(check.text(1)));
        Ok(if is_violated {
            Self::All
        } else {
            Self::AllButNested
        })
    }

    fn write_condition(self) -> String {
        match self {
            Self::AllButNested => format!("AND NOT {IS_NESTED}"),
            Self::All => String::new(),
        }
    }

    fn retry_prefix(self) -> &'static str {
        match self {
            Self::AllButNested => RETRIED,
            Self::All => RETRIED_NESTED,
        }
    }
}

impl Marks {
    /// Builds the statement after which a check that is left rejects rows.
    pub fn keep_checks_statement(&self) -> String {
        self.once(RETRIED) + &self.once(RETRIED_NESTED)
    }

    /// Whether a failed load has found that no check is left to remove for such a violation.
    pub(crate) async fn are_checks_deferred(
        &self,
        session: &Session,
        violation: &Fault,
    ) -> Result<bool, Fault> {
        let prefix = Removal::after(session, violation).await?.retry_prefix();
        Ok(!self.with_prefix(session, prefix).await?.is_empty())
    }
}

impl WorkDatabase {
    /// Removes the checks that may reject rows. Call this after creating the tables and before
    /// loading. The checks' functions run under the search paths of their tables and domains.
    pub async fn remove_risky_checks(
        &self,
        session: &Session,
        running_paths: &BTreeMap<(String, String), String>,
    ) -> Result<(), Fault> {
        if !self.marks.with_prefix(session, AWAY).await?.is_empty() {
            return Ok(());
        }
        let keys = format!("UNION ALL {CONFIGURATION_KEYS}");
        commit_asynchronously(session).await?;
        let may_refuse = format!("AND ({MAY_VARY} AND NOT {IS_NESTED} OR {CALLS_USER_CODE})");
        self.take_away(session, &may_refuse, &keys, running_paths)
            .await?;
        self.marks.flush(session, "checks taken away").await
    }

    /// Removes the remaining checks, because one rejected a row of `load`. Returns whether that load
    /// should be tried again.
    pub(super) async fn remove_checks(&self, load: &str, violation: &Fault) -> Result<bool, Fault> {
        let context = "cannot defer the checks";
        let session = self.open().await?;
        // Several loads may fail at once. They take turns, until their sessions close.
        run(
            &session,
            context,
            "SELECT pg_catalog.pg_advisory_lock(17, 1)",
        )
        .await?;
        let removal = Removal::after(&session, violation).await?;
        let condition = removal.write_condition();
        // The checks that call functions are already gone.
        if self
            .take_away(&session, &condition, "", &BTreeMap::new())
            .await?
        {
            return Ok(true);
        }
        // Another load may have just removed the check, so each load gets one more try.
        let is_first = self
            .marks
            .begin(&session, &format!("{}{load}", removal.retry_prefix()))
            .await?;
        if is_first {
            run(&session, context, "COMMIT").await?;
        }
        Ok(is_first)
    }

    /// Removes the checks that match `condition`. In a whole database, also removes the foreign
    /// keys that the query `keys` selects.
    async fn take_away(
        &self,
        session: &Session,
        condition: &str,
        keys: &str,
        running_paths: &BTreeMap<(String, String), String>,
    ) -> Result<bool, Fault> {
        let context = "cannot postpone check constraints until the rows are loaded";
        let first = self.marks.with_prefix(session, "check/").await?.len() / 2;
        let mut number = first;
        let checks = match &self.stages {
            stages if stages.is_empty() => format!("{CHECKS} {condition} {keys}"),
            stages => {
                let names: Vec<String> = stages.keys().map(|stage| literal(stage)).collect();
                format!("{CHECKS} {condition} AND {PLACE} IN ({})", names.join(", "))
            }
        };
        // Once a parent's check is removed, a child's own check is no longer inherited, and the
        // next round finds it.
        loop {
            let checks = query_rows(session, context, &checks).await?;
            if checks.is_empty() {
                break;
            }
            for check in checks {
                let object = check.text("alter_object");
                let name = check.text("name");
                let definition = check.text("definition");
                let uses = of_constraint(session, check.oid("oid")?).await?;
                let path =
                    running_paths.get(&(check.text("object_schema"), check.text("object_name")));
                let lookup = to_json(&(path, uses))?;
                let lookup = String::from_utf8_lossy(&lookup);
                let validation = if definition.ends_with("NOT ENFORCED") {
                    ";".to_owned()
                } else {
                    format!("{object} VALIDATE CONSTRAINT {name};")
                };
                let add = if definition.ends_with("NOT ENFORCED") {
                    format!("{object} ADD CONSTRAINT {name} {definition};")
                } else {
                    format!("{object} ADD CONSTRAINT {name} {definition} NOT VALID;")
                };
                let sql = format!(
                    "{} {} {} {object} DROP CONSTRAINT {name}",
                    self.marks
                        .statement(&format!("{LOOKUP}check/{number:06}"), Some(&lookup)),
                    self.marks
                        .statement(&format!("check/{number:06}/add"), Some(&add)),
                    self.marks
                        .statement(&format!("check/{number:06}/validate"), Some(&validation)),
                );
                // The statements go in one message, which is atomic and also works inside the caller's
                // transaction.
                run(session, context, &sql).await?;
                number += 1;
            }
        }
        Ok(number > first)
    }

    /// Adds the checks back in reverse order, and validates them. A check that the rows violate
    /// stays `NOT VALID` and is reported, because the source had the same rows.
    pub(super) async fn put_checks_back(
        &self,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        let session = self.open().await?;
        let mut notes = self.marks.notes(&session, "check/").await?;
        let total = notes.len();
        progress.phase("checks", total, 0);
        if notes.is_empty() {
            self.keep_session(session);
            return Ok(());
        }
        drop(session);
        let session = self.open_as_application().await?;
        let validator = self.open_to_compute(&self.settings.for_tables()).await?;
        commit_asynchronously(&validator).await?;
        commit_asynchronously(&session).await?;
        let done = self.marks.with_prefix(&session, "back/").await?;
        let lookups = self.marks.notes(&session, LOOKUP).await?;
        let lookups: BTreeMap<String, String> = lookups.into_iter().collect();
        // Add all checks before validating any, because validating a parent's check also covers its
        // children's.
        notes.reverse();
        let (mut statements, validations): (Vec<_>, Vec<_>) = notes
            .into_iter()
            .partition(|(mark, _)| mark.ends_with("/add"));
        if self.validates {
            statements.extend(validations);
        }
        for (mark, sql) in statements {
            let number = mark.rsplit_once('/').map_or("", |(number, _)| number);
            let lookup = match lookups.get(&format!("{LOOKUP}{number}")) {
                Some(note) => {
                    let (path, uses): (Option<String>, _) = from_json(note.as_bytes())?;
                    if mark.ends_with("/add") {
                        Lookup::of_check(path.as_ref(), uses)
                    } else {
                        Lookup::under(path.as_ref())
                    }
                }
                None => Lookup::default(),
            };
            let step = Step {
                mark: format!("back/{mark}"),
                name: "a check constraint".to_owned(),
                sql,
                lookup,
                reads_rows: mark.ends_with("/validate"),
                ..Step::default()
            };
            if !done.contains(&step.mark) {
                progress.started(&step.name);
                let (session, refusal) = if mark.ends_with("/validate") {
                    (&validator, StepFallback::NotValid)
                } else {
                    (&session, StepFallback::Missing)
                };
                self.make(session, &step, refusal, progress).await?;
            }
            progress.ended(&step.name, 0);
        }
        self.marks.flush(&session, "checks").await
    }
}
