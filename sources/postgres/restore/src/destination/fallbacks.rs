//! Handles objects that the server permanently rejects. If possible, such an object is created in
//! the way that it arose at the source. Otherwise it is left out, the restore continues, and a
//! problem names it with the statement that creates it.

use super::marks::Marks;
use super::progress::RestoreProgress;
use super::work_database::WorkDatabase;
use crate::finish::duplicates::{build, count_shared_keys};
use crate::select::skipped_objects::name_lost_rows;
use holdfast_postgres_schema::definition::rights::split_statements;
use holdfast_postgres_schema::{Lookup, Step, UniqueIndex, unique_index};
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::session::{Session, sql_state};
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_source::ShortfallKind;
use holdfast_types::{Fault, Shortfall};
use tokio_postgres::error::SqlState;

/// The prefix of the marks that record rejections until the restore ends.
const REFUSED: &str = "problem/";

/// The prefix for objects that are missing.
const LEFT_OUT: &str = "problem/left out/";

/// The prefix for objects that have a substitute.
const REPLACED: &str = "problem/kept/";

/// The prefix for rows that are missing from a table that exists. The table's name follows it.
const LOST_ROWS: &str = "problem/lost rows/";

/// The prefix for foreign keys that are not valid, because a live table lacks the rows that they refer to.
const ORPHANS: &str = "problem/orphans/";

/// The prefix for constraints that are missing, because the rows break them.
const BROKEN: &str = "problem/left out/broken/";

/// The prefix for objects that exist but are incomplete.
const LESS: &str = "problem/less/";

/// The prefix for objects that match the source, although PostgreSQL would not normally create
/// them.
const AS_IT_WAS: &str = "problem/as it was/";

/// The prefix for objects that a restore test may lack.
const UNTESTED: &str = "problem/untested/";

/// What helps if masked rows violate a constraint.
const MASK_REMEDY: &str = "give its columns rules whose values it accepts, or leave its rows out if it refers to a table without rows";

/// The separator between a problem and its remedy.
const SEPARATOR: char = '\u{1f}';

/// The SQLSTATEs for a statement's failed access to another server or a file. The session itself
/// survives them.
const ELSEWHERE: [&str; 3] = ["08", "58P01", "58P02"];

/// The state that remains if the server permanently rejects a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepFallback {
    /// The step's object is missing.
    Missing,
    /// The step's object is missing, even if it holds rows.
    MissingWithRows,
    /// The constraint that the step validates stays `NOT VALID`.
    NotValid,
    /// The foreign key that the step validates stays `NOT VALID`, because a live table lacks rows
    /// that the restored ones refer to.
    Orphans,
    /// The step's statements are independent, so the others still run.
    Partial,
}

/// Whether the error is permanent, so that a retry would fail too.
pub async fn is_final(session: &Session, fault: &Fault) -> bool {
    match sql_state(fault) {
        Some(state) if ELSEWHERE.iter().any(|prefix| state.starts_with(prefix)) => {
            let context = "cannot continue after an error";
            query_rows(session, context, "SELECT 1").await.is_ok()
        }
        _ => !fault.is_retryable(),
    }
}

/// Whether the server objects to a definition or a row itself, and not to the role or to its own
/// state.
pub fn is_rejection(fault: &Fault) -> bool {
    // Extensions report most errors as XX000. A function that reads an empty materialised view fails with 55000.
    const STATES: [&str; 12] = [
        "0A", "21", "22", "23", "2F", "38", "39", "3F", "42", "55000", "P0", "XX000",
    ];
    sql_state(fault).is_some_and(|state| {
        STATES.iter().any(|prefix| state.starts_with(prefix))
            && state != SqlState::INSUFFICIENT_PRIVILEGE.code()
    })
}

/// Returns the server's message without the `context` prefix.
pub fn reason(context: &str, fault: &Fault) -> String {
    let reason = fault.message.strip_prefix(context);
    let reason = reason.and_then(|reason| reason.strip_prefix(": "));
    reason.unwrap_or(&fault.message).to_owned()
}

/// Words the failure of a step that validates the source's own rows, and its remedy.
pub(crate) fn describe_unvalidated(step: &Step, reason: &str) -> (String, String) {
    (
        format!("put back NOT VALID: {}: {reason}", step.name),
        format!("correct the rows, then {}", step.manual_sql()),
    )
}

/// Runs statements under a savepoint, so that the transaction survives a rejection. Returns the
/// error if the server rejects them.
pub async fn try_in_savepoint(
    session: &Session,
    context: &str,
    sql: &str,
) -> Result<Option<Fault>, Fault> {
    run(session, context, "SAVEPOINT attempt").await?;
    match run(session, context, sql).await {
        Ok(()) => {
            run(session, context, "RELEASE SAVEPOINT attempt").await?;
            Ok(None)
        }
        Err(fault) if fault.is_retryable() => Err(fault),
        Err(fault) => {
            run(session, context, "ROLLBACK TO SAVEPOINT attempt").await?;
            Ok(Some(fault))
        }
    }
}

impl WorkDatabase {
    /// Runs a step exactly once. Idempotent.
    ///
    /// # Errors
    /// A transient error, the rejection of an object that holds rows, or any problem if the job is
    /// strict.
    pub async fn make(
        &self,
        session: &Session,
        step: &Step,
        refusal: StepFallback,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        let as_member = as_member(session, step);
        let step = as_member.as_ref().unwrap_or(step);
        let Err(fault) = self.marks.run_once(session, step).await else {
            return Ok(());
        };
        if !is_final(session, &fault).await {
            return Err(fault);
        }
        if self.try_fallback(session, step, &fault, progress).await? {
            return Ok(());
        }
        let may_be_missing = refusal == StepFallback::MissingWithRows && is_rejection(&fault);
        if step.holds_rows && !may_be_missing {
            return Err(if fault.is_retryable() {
                Fault::precondition(fault.message).caused_by(fault.cause)
            } else {
                fault
            });
        }
        if refusal == StepFallback::Partial && split_statements(&step.sql).len() > 1 {
            return self.run_singly(session, step, progress).await;
        }
        let reason = reason(&format!("cannot restore {}", step.name), &fault);
        let closed = closed_policy(&step.sql);
        let (kind, what, remedy) = match refusal {
            _ if closed.is_some() => (
                REPLACED,
                format!(
                    "{} cannot be made; a policy that shows no row is in its place: {reason}",
                    step.name
                ),
                format!("drop it, then {}", step.manual_sql()),
            ),
            _ if self.test_mark.is_some() && is_of_forbidden_extension(step, &fault) => (
                UNTESTED,
                format!(
                    "not tested: {}, which this role cannot create: {reason}",
                    step.name
                ),
                String::new(),
            ),
            StepFallback::NotValid | StepFallback::Orphans if is_forbidden(&fault) => (
                REPLACED,
                format!("put back NOT VALID: {}: {reason}", step.name),
                format!("as a role that may read all rows, {}", step.manual_sql()),
            ),
            StepFallback::NotValid => {
                let (what, remedy) = describe_unvalidated(step, &reason);
                (LESS, what, remedy)
            }
            // The late tables of an open database have the backup's rows, whatever the application did since.
            StepFallback::Orphans => (
                if self.completes_open_database {
                    REPLACED
                } else {
                    ORPHANS
                },
                format!("put back NOT VALID: {}: {reason}", step.name),
                format!(
                    "put back the rows that it refers to, then {}",
                    step.manual_sql()
                ),
            ),
            _ => (
                if is_violation(&fault) {
                    BROKEN
                } else {
                    LEFT_OUT
                },
                format!("{} is missing: {reason}", step.name),
                step.manual_sql(),
            ),
        };
        let problem = self.problem(kind, &step.mark, &what, &remedy, progress)?;
        let substitute = match (closed, replaced_view(&step.sql)) {
            (Some(policy), _) => policy + &problem,
            (None, Some(view)) => drop_with_readers(session, view).await? + &problem,
            (None, None) => problem,
        };
        let settled = Step {
            sql: substitute,
            // The substitute does not use the original's operators and functions.
            lookup: Lookup::default(),
            ..step.clone()
        };
        self.marks.run_once(session, &settled).await
    }

    /// Reports a problem, and returns the statement that records it, so that a worker that resumes
    /// the restore reports it again.
    fn problem(
        &self,
        kind: &str,
        mark: &str,
        what: &str,
        remedy: &str,
        progress: &dyn RestoreProgress,
    ) -> Result<String, Fault> {
        let what = self.with_final_names(what);
        let remedy = self.with_final_names(remedy);
        let mark = format!("{kind}{mark}");
        // An object that matches the source is only reported at the end.
        if kind != AS_IT_WAS {
            report(progress, &mark, &what, Some(&remedy))?;
        }
        let note = format!("{what}{SEPARATOR}{remedy}");
        Ok(self.marks.statement(&mark, Some(&note)))
    }

    /// Like [`Self::problem`], for rows that are missing from a table that exists.
    pub(super) fn record_loss(
        &self,
        table: &str,
        what: &str,
        remedy: &str,
        progress: &dyn RestoreProgress,
    ) -> Result<String, Fault> {
        self.problem(LOST_ROWS, table, what, remedy, progress)
    }

    /// Reports all recorded problems again, before the marks are dropped.
    pub(super) async fn report_recorded_problems(
        &self,
        session: &Session,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        for (mark, note) in self.marks.notes(session, REFUSED).await? {
            let (what, remedy) = note.split_once(SEPARATOR).unwrap_or((&note, ""));
            report(
                progress,
                &mark,
                what,
                Some(remedy).filter(|remedy| !remedy.is_empty()),
            )?;
        }
        Ok(())
    }

    /// Reports the recorded shortfalls again, which an earlier attempt may have found.
    pub async fn report_recorded_shortfalls(
        &self,
        session: &Session,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        for (mark, note) in self.marks.notes(session, REFUSED).await? {
            let (what, remedy) = note.split_once(SEPARATOR).unwrap_or((&note, ""));
            if let Some(shortfall) = find_shortfall(progress, &mark, what, Some(remedy)) {
                progress.shortfall(shortfall)?;
            }
        }
        Ok(())
    }

    /// Returns the marks of the steps whose objects are missing.
    pub async fn left_out(
        &self,
        session: &Session,
    ) -> Result<std::collections::BTreeSet<String>, Fault> {
        let marks = self.marks.with_prefix(session, LEFT_OUT).await?;
        let marks = marks.iter().filter_map(|mark| {
            mark.strip_prefix(BROKEN)
                .or_else(|| mark.strip_prefix(LEFT_OUT))
        });
        Ok(marks.map(str::to_owned).collect())
    }

    /// Replaces the names of hidden schemas and databases in `text` with their final names.
    fn with_final_names(&self, text: &str) -> String {
        let mut text = text.to_owned();
        let mut names: Vec<(&String, &String)> = self.stages.iter().collect();
        names.extend(self.name.iter().map(|name| (&self.database, name)));
        // Replace the longest names first, because one may be a prefix of another.
        names.sort_by_key(|(hidden, _)| std::cmp::Reverse(hidden.len()));
        for (hidden, name) in names {
            text = text
                .replace(&quote(hidden), &quote(name))
                .replace(hidden.as_str(), name);
        }
        text
    }

    /// Wraps `sql` so that the database temporarily has its final name, which some extensions,
    /// checks and functions read. The name is reverted in the same transaction, so no other session
    /// sees it. A database that already has the name is renamed for the duration. A restore test
    /// never touches such a database, and its statement then fails.
    pub(crate) fn under_final_name(&self, session: &Session, sql: &str) -> Option<String> {
        let name = self.name.as_ref().filter(|name| **name != self.database)?;
        if !session.info().superuser {
            return None;
        }
        let name = literal(name);
        let hidden = literal(&self.database);
        let aside = literal(&format!("{}_aside", self.database));
        let rename = |from: &str, to: &str| {
            format!("UPDATE pg_catalog.pg_database SET datname = {to} WHERE datname = {from};\n")
        };
        if self.test_mark.is_some() {
            let there = rename(&hidden, &name);
            let back = rename(&name, &hidden);
            return Some(format!("{there}{sql}\n{back}"));
        }
        Some(format!(
            "{}{}{sql}\n{}{}",
            rename(&name, &aside),
            rename(&hidden, &name),
            rename(&name, &hidden),
            rename(&aside, &name)
        ))
    }

    /// Tries to create an object in the way that it arose at the source. Returns `false` if there
    /// is no such way.
    async fn try_fallback(
        &self,
        session: &Session,
        step: &Step,
        fault: &Fault,
        progress: &dyn RestoreProgress,
    ) -> Result<bool, Fault> {
        let state = sql_state(fault).unwrap_or_default();
        if state == SqlState::UNIQUE_VIOLATION.code() {
            return match unique_index(&step.sql) {
                Some(index) => self.index_duplicates(session, step, &index, progress).await,
                None => Ok(false),
            };
        }
        let mut ways = Vec::new();
        // Among constraint violations, only a check can depend on the database's name.
        if !state.starts_with("23") || state == SqlState::CHECK_VIOLATION.code() {
            ways.extend(self.under_final_name(session, &step.sql));
        }
        if let Some(owned) = &step.ownership
            && session.info().superuser
        {
            ways.push(format!("{}\n{}", owned.make, owned.give));
        }
        for sql in ways {
            let way = Step {
                sql,
                ..step.clone()
            };
            match self.marks.run_once(session, &way).await {
                Ok(()) => return Ok(true),
                Err(fault) => {
                    let is_rejected = is_final(session, &fault).await;
                    if !is_rejected {
                        return Err(fault);
                    }
                }
            }
        }
        Ok(false)
    }

    /// Builds a unique index over rows with duplicate keys, as the source has it. If the role is
    /// not a superuser, the index is built without `UNIQUE`.
    async fn index_duplicates(
        &self,
        session: &Session,
        step: &Step,
        index: &UniqueIndex,
        progress: &dyn RestoreProgress,
    ) -> Result<bool, Fault> {
        if !self.marks.begin(session, &step.mark).await? {
            return Ok(true);
        }
        let context = format!("cannot restore {}", step.name);
        let is_unique = session.info().superuser;
        if let Err(fault) = build(session, &context, index, is_unique).await {
            run(session, &context, session.unit().rollback).await?;
            return if fault.is_retryable() {
                Err(fault)
            } else {
                Ok(false)
            };
        }
        let keys = count_shared_keys(session, &context, index).await?;
        let (what, remedy) = if progress.is_masked() {
            (
                format!("{}: {keys} keys are in more than one masked row", step.name),
                MASK_REMEDY.to_owned(),
            )
        } else if is_unique {
            (
                format!(
                    "{}: {keys} keys are in more than one row, as at the source; it is restored as it was, and refuses new duplicates only",
                    step.name
                ),
                format!(
                    "delete the surplus rows of {}, then REINDEX INDEX {}",
                    index.table, index.index
                ),
            )
        } else {
            (
                format!(
                    "{} is missing: {keys} keys are in more than one row, as at the source; an index without UNIQUE is in its place",
                    step.name
                ),
                format!(
                    "delete the surplus rows of {}, then DROP INDEX {}; {}",
                    index.table,
                    index.index,
                    step.manual_sql()
                ),
            )
        };
        let kind = if is_unique { AS_IT_WAS } else { BROKEN };
        let problem = self.problem(kind, &step.mark, &what, &remedy, progress)?;
        run(
            session,
            &context,
            &format!("{problem}\n{}", session.unit().commit),
        )
        .await?;
        Ok(true)
    }

    /// Runs a step's statements separately, in one transaction. A rejected statement is reported as
    /// a problem, and the others take effect.
    async fn run_singly(
        &self,
        session: &Session,
        step: &Step,
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        if !self.marks.begin(session, &step.mark).await? {
            return Ok(());
        }
        let context = format!("cannot restore {}", step.name);
        let mut problems = String::new();
        for (number, statement) in split_statements(&step.sql).into_iter().enumerate() {
            let statement = statement.trim();
            if statement.is_empty() {
                continue;
            }
            let Some(fault) = try_in_savepoint(session, &context, statement).await? else {
                continue;
            };
            let reason = reason(&context, &fault);
            if statement.starts_with("SET ROLE ") {
                let name = &step.name;
                progress.warning(&format!(
                    "privileges that another role granted in {name} are granted by the owner \
                     instead: {reason}"
                ));
                continue;
            }
            let what = format!("a part of {} is missing: {reason}", step.name);
            let mark = format!("{}/{number}", step.mark);
            problems += &self.problem(REPLACED, &mark, &what, statement, progress)?;
        }
        run(
            session,
            &context,
            &format!("{problems}\n{}", session.unit().commit),
        )
        .await
    }

    /// Creates each event trigger separately, inside the transaction that has dropped the marks.
    pub(super) async fn make_event_triggers(
        &self,
        session: &Session,
        steps: &[Step],
        progress: &dyn RestoreProgress,
    ) -> Result<(), Fault> {
        for step in steps {
            let context = format!("cannot restore {}", step.name);
            let Some(fault) = try_in_savepoint(session, &context, &step.sql).await? else {
                continue;
            };
            let reason = reason(&context, &fault);
            if let Some(owned) = &step.ownership {
                let exact = format!("{}\n{}", owned.make, owned.give);
                if session.info().superuser {
                    let rejection = try_in_savepoint(session, &context, &exact).await?;
                    if rejection.is_none() {
                        continue;
                    }
                }
                if try_in_savepoint(session, &context, &owned.make)
                    .await?
                    .is_none()
                {
                    let what = format!("{} belongs to the role that restores: {reason}", step.name);
                    progress.problem(&what, None)?;
                    continue;
                }
            }
            let what = format!("{} is missing: {reason}", step.name);
            progress.problem(&self.with_final_names(&what), Some(&step.manual_sql()))?;
        }
        Ok(())
    }
}

/// Describes all recorded rejections.
pub async fn list_problems(marks: &Marks, session: &Session) -> Result<Vec<String>, Fault> {
    let notes = marks.notes(session, REFUSED).await?;
    Ok(notes
        .iter()
        .filter_map(|(_, note)| note.split(SEPARATOR).next())
        .map(str::to_owned)
        .collect())
}

/// Returns the shortfall that a rejection is, if its mark's prefix indicates one.
fn find_shortfall(
    progress: &dyn RestoreProgress,
    mark: &str,
    what: &str,
    remedy: Option<&str>,
) -> Option<Shortfall> {
    if progress.is_masked() && (mark.starts_with(AS_IT_WAS) || mark.starts_with(LESS)) {
        return Some(ShortfallKind::Constraints.describe(what, Some(MASK_REMEDY)));
    }
    if mark.starts_with(BROKEN) || mark.starts_with(ORPHANS) {
        return Some(ShortfallKind::Constraints.describe(what, remedy));
    }
    let table = mark.strip_prefix(LOST_ROWS)?;
    Some(name_lost_rows(table)?.describe(what, remedy))
}

/// Reports a rejection with the severity that its mark's prefix indicates.
fn report(
    progress: &dyn RestoreProgress,
    mark: &str,
    what: &str,
    remedy: Option<&str>,
) -> Result<(), Fault> {
    if let Some(shortfall) = find_shortfall(progress, mark, what, remedy) {
        return progress.shortfall(shortfall);
    }
    if mark.starts_with(AS_IT_WAS) {
        progress.warning(&match remedy {
            Some(remedy) => format!("{what}; to fix it: {remedy}"),
            None => what.to_owned(),
        });
        return Ok(());
    }
    if mark.starts_with(UNTESTED) {
        progress.warning(what);
        return Ok(());
    }
    if mark.starts_with(LESS) {
        progress.difference(what, remedy)
    } else {
        progress.problem(what, remedy)
    }
}

/// Whether rows violate the constraint that a step adds.
fn is_violation(fault: &Fault) -> bool {
    sql_state(fault).is_some_and(|state| state.starts_with("23"))
}

fn is_forbidden(fault: &Fault) -> bool {
    sql_state(fault) == Some(SqlState::INSUFFICIENT_PRIVILEGE.code())
}

/// Whether a step creates an extension that needs a superuser, or comments on a missing one.
fn is_of_forbidden_extension(step: &Step, fault: &Fault) -> bool {
    let has_statement = |words| step.sql.lines().any(|line| line.starts_with(words));
    let has_state = |state: SqlState| sql_state(fault) == Some(state.code());
    has_statement("CREATE EXTENSION ") && has_state(SqlState::INSUFFICIENT_PRIVILEGE)
        || has_statement("COMMENT ON EXTENSION ") && has_state(SqlState::UNDEFINED_OBJECT)
}

/// Adapts a step for a role that is not a superuser. Another role's grants are then made through
/// membership in it.
fn as_member(session: &Session, step: &Step) -> Option<Step> {
    let words = "SET SESSION AUTHORIZATION";
    let is_needed = !session.info().superuser && step.sql.contains(words);
    is_needed.then(|| Step {
        sql: step.sql.replace(words, "SET ROLE"),
        ..step.clone()
    })
}

/// Builds a substitute for a restrictive policy that hides all rows. Without it, roles would see
/// rows that they must not.
fn closed_policy(sql: &str) -> Option<String> {
    if !sql.trim_start().starts_with("CREATE POLICY ") || !sql.contains(" AS RESTRICTIVE ") {
        return None;
    }
    let clauses = [" USING (", " WITH CHECK ("];
    let end = clauses.iter().filter_map(|clause| sql.find(clause)).min()?;
    let head = sql.get(..end)?;
    let clause = if head.contains(" FOR INSERT") {
        "WITH CHECK (false)"
    } else {
        "USING (false)"
    };
    Some(format!("{head} {clause};\n"))
}

/// Returns the view whose query this step sets. Until then the view is a placeholder with the right
/// columns and no rows, for the objects that needed it earlier.
fn replaced_view(sql: &str) -> Option<&str> {
    let (_, rest) = sql.split_once("CREATE OR REPLACE VIEW ")?;
    let is_first = sql.lines().find(|line| !line.starts_with("SET LOCAL "));
    is_first.filter(|line| line.starts_with("CREATE OR REPLACE VIEW "))?;
    // Options may appear between the name and the query.
    let end = rest
        .find(" WITH (")
        .into_iter()
        .chain(rest.find(" AS"))
        .min()?;
    rest.get(..end)
}

/// Builds the statement that drops a placeholder view and the views that read it, which would all
/// be empty.
async fn drop_with_readers(session: &Session, view: &str) -> Result<String, Fault> {
    let sql = format!(
        "WITH RECURSIVE reader(oid) AS (SELECT pg_catalog.to_regclass({})::pg_catalog.oid \
           UNION SELECT r.ev_class FROM reader JOIN pg_catalog.pg_depend AS d ON d.refobjid = reader.oid \
             AND d.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.classid = 'pg_catalog.pg_rewrite'::pg_catalog.regclass \
           JOIN pg_catalog.pg_rewrite AS r ON r.oid = d.objid) \
         SELECT pg_catalog.string_agg(reader.oid::pg_catalog.regclass::text, ', ') FROM reader WHERE oid IS NOT NULL",
        literal(view)
    );
    let rows = query_rows(session, "cannot list views", &sql).await?;
    let list = rows.first().map(|row| row.text(0)).unwrap_or_default();
    Ok(if list.is_empty() {
        String::new()
    } else {
        format!("DROP VIEW {list};\n")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_that_takes_rows_away_is_closed_in_its_absence() {
        let policy = "CREATE POLICY \"p\" ON \"s\".\"t\" AS RESTRICTIVE FOR SELECT TO \"a\" USING ((\"x\" = 1));";
        assert_eq!(
            closed_policy(policy).as_deref(),
            Some(
                "CREATE POLICY \"p\" ON \"s\".\"t\" AS RESTRICTIVE FOR SELECT TO \"a\" USING (false);\n"
            )
        );
        assert_eq!(closed_policy(&policy.replace(" AS RESTRICTIVE", "")), None);
        let insert =
            "CREATE POLICY \"p\" ON \"t\" AS RESTRICTIVE FOR INSERT WITH CHECK ((\"x\" = 1));";
        let closed = closed_policy(insert).unwrap_or_default();
        assert!(
            closed.ends_with(" FOR INSERT WITH CHECK (false);\n"),
            "{closed}"
        );
    }

    #[test]
    fn a_view_that_gets_its_query_later_is_found() {
        let of = |sql| replaced_view(sql);
        assert_eq!(
            of("SET LOCAL x = 1;\nCREATE OR REPLACE VIEW \"s\".\"v\" AS\n SELECT 1;"),
            Some("\"s\".\"v\"")
        );
        assert_eq!(
            of("CREATE OR REPLACE VIEW \"s\".\"v\" WITH (security_barrier='true') AS\n SELECT 1;"),
            Some("\"s\".\"v\"")
        );
        assert_eq!(of("CREATE VIEW \"s\".\"v\" AS\n SELECT 1;"), None);
    }
}
