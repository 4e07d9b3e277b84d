//! Handles the tables that the server refuses to create, or whose extension it lacks. Their rows
//! are skipped, and everything else is restored.

use holdfast_postgres_server::identifier::{literal, qualified};
use holdfast_postgres_server::layout::{Handling, Layout, Oid, WholeReason};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::Fault;
use std::collections::BTreeSet;

use crate::reporter::RestoreReporter;
use crate::select::skipped_objects::name_lost_rows;
use crate::select::{SelectedDatabase, SelectedRelation, broken};
use crate::{DatabaseRestore, Marks, RestoreProgress, exists};

/// The prefix of the marks for absent tables. The table's OID at the source follows it.
pub const ABSENT: &str = "absent/";

/// Whether an extension creates the table.
pub(crate) fn is_of_extension(relation: &SelectedRelation) -> bool {
    relation.layout.handling == Handling::Whole(WholeReason::ExtensionConfiguration)
}

/// Whether a table exists under its own name.
pub async fn is_present(session: &Session, layout: &Layout) -> Result<bool, Fault> {
    exists(
        session,
        "to_regclass",
        &qualified(&layout.schema, &layout.name),
    )
    .await
}

/// Finds the tables that were not created, reports their rows as missing, and records them in the marks.
pub async fn find_absent(
    new: &DatabaseRestore,
    database: &SelectedDatabase,
    reporter: &RestoreReporter,
) -> Result<BTreeSet<Oid>, Fault> {
    let session = new.session().await?;
    for (layout, fault) in new.create_stand_ins(database).await? {
        let name = layout.display_name();
        let what = format!(
            "the rows of the provider's table {} are missing: {}",
            name.escape_debug(),
            fault.message
        );
        report_lost_rows(&name, &what, None, reporter)?;
        mark_absent(new, &session, layout).await?;
    }
    let has_left_out = new.has_left_out(&session).await?;
    for relation in &database.state.relations {
        let layout = &relation.layout;
        let may_be_absent = has_left_out || is_of_extension(relation);
        if !may_be_absent || new.name_stand_in(layout).is_some() {
            continue;
        }
        if !is_present(&session, layout).await? {
            report_absent(database, relation, reporter)?;
        } else if is_of_extension(relation) && is_closed(&session, layout).await? {
            let remedy = "add them as the extension's owner; `holdfast query` shows them";
            report_missing_rows(
                database,
                relation,
                "the role may not insert them",
                remedy,
                reporter,
            )?;
        } else {
            continue;
        }
        mark_absent(new, &session, layout).await?;
    }
    absent(new.marks(), &session).await
}

/// Reports that the rows of an absent table are missing, unless it is an extension's and has none.
pub fn report_absent(
    database: &SelectedDatabase,
    relation: &SelectedRelation,
    reporter: &RestoreReporter,
) -> Result<(), Fault> {
    let cause = if is_of_extension(relation) {
        "extension"
    } else {
        "table"
    };
    let remedy = format!("restore the database again once the {cause} can be created");
    report_missing_rows(
        database,
        relation,
        &format!("the {cause} is missing"),
        &remedy,
        reporter,
    )
}

/// Whether the role cannot copy rows into an existing table, as with the jobs of pg_cron.
async fn is_closed(session: &Session, layout: &Layout) -> Result<bool, Fault> {
    let sql = format!(
        "SELECT FROM pg_catalog.to_regclass({}) AS t
         WHERE NOT pg_catalog.has_table_privilege(t, 'INSERT') OR pg_catalog.row_security_active(t)",
        literal(&qualified(&layout.schema, &layout.name))
    );
    Ok(
        !query_rows(session, "cannot check the rights on a table", &sql)
            .await?
            .is_empty(),
    )
}

fn report_missing_rows(
    database: &SelectedDatabase,
    relation: &SelectedRelation,
    cause: &str,
    remedy: &str,
    reporter: &RestoreReporter,
) -> Result<(), Fault> {
    let layout = &relation.layout;
    let entry = database.newest()?.relation(layout.oid);
    let is_empty =
        entry.is_some_and(|entry| entry.rows == Some(0)) && !database.state.has_changes(relation);
    if is_of_extension(relation) && is_empty {
        return Ok(());
    }
    let name = layout.display_name();
    let what = format!(
        "the rows of {} are missing, because {cause}",
        name.escape_debug()
    );
    report_lost_rows(&name, &what, Some(remedy), reporter)
}

fn report_lost_rows(
    table: &str,
    what: &str,
    remedy: Option<&str>,
    reporter: &RestoreReporter,
) -> Result<(), Fault> {
    match name_lost_rows(table) {
        Some(kind) => reporter.shortfall(kind.describe(what, remedy)),
        None => reporter.problem(what, remedy),
    }
}

async fn mark_absent(
    new: &DatabaseRestore,
    session: &Session,
    layout: &Layout,
) -> Result<(), Fault> {
    let mark = new.marks().once(&format!("{ABSENT}{}", layout.oid));
    run(session, "cannot mark a table as missing", &mark).await
}

/// Returns the tables that are marked as absent.
pub async fn absent(marks: &Marks, session: &Session) -> Result<BTreeSet<Oid>, Fault> {
    marked_tables(marks, session, ABSENT).await
}

/// Returns the tables whose OID follows `prefix` in a mark.
pub(super) async fn marked_tables(
    marks: &Marks,
    session: &Session,
    prefix: &str,
) -> Result<BTreeSet<Oid>, Fault> {
    let marks = marks.with_prefix(session, prefix).await?;
    let numbers = marks.iter().map(|mark| {
        let number = mark
            .strip_prefix(prefix)
            .and_then(|digits| digits.parse().ok());
        number
            .map(Oid)
            .ok_or_else(|| broken("the restore's progress records are damaged"))
    });
    numbers.collect()
}
