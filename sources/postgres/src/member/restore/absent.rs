//! Handles the tables of an extension that the server lacks or refuses to create. Their rows are
//! skipped, and everything else is restored.

use holdfast_types::Fault;
use std::collections::BTreeSet;

use super::reporter::RestoreReporter;
use super::selection::{SelectedDatabase, SelectedRelation, broken};
use crate::identifier::qualified;
use crate::layout::{Handling, Oid, WholeReason};
use crate::restore::{DatabaseRestore, Marks, RestoreProgress, exists};
use crate::session::Session;
use crate::text_row::run;

/// The prefix of the marks for absent tables. The table's OID at the source follows it.
const ABSENT: &str = "absent/";

/// Whether an extension creates the table.
pub(super) fn is_of_extension(relation: &SelectedRelation) -> bool {
    relation.layout.handling == Handling::Whole(WholeReason::ExtensionConfiguration)
}

/// Finds the extension tables that were not created, reports each as a problem, and records it in
/// the marks.
pub(super) async fn look(
    new: &DatabaseRestore,
    database: &SelectedDatabase,
    reporter: &RestoreReporter,
) -> Result<BTreeSet<Oid>, Fault> {
    let made = database.relations.iter().filter(|it| is_of_extension(it));
    let made: Vec<&SelectedRelation> = made.collect();
    if made.is_empty() {
        return Ok(BTreeSet::new());
    }
    let session = new.session().await?;
    for relation in made {
        let layout = &relation.layout;
        let table = qualified(&layout.schema, &layout.name);
        if exists(&session, "to_regclass", &table).await? {
            continue;
        }
        let name = layout.display_name();
        let what = format!(
            "the rows of {} are missing, because its extension is missing",
            name.escape_debug()
        );
        let mend = "restore the database again once the extension can be created";
        reporter.problem(&what, Some(mend))?;
        let mark = new.marks().once(&format!("{ABSENT}{}", layout.oid));
        run(&session, "cannot mark a table as missing", &mark).await?;
    }
    absent(new.marks(), &session).await
}

/// Returns the tables that are marked as absent.
pub(super) async fn absent(marks: &Marks, session: &Session) -> Result<BTreeSet<Oid>, Fault> {
    let marks = marks.with_prefix(session, ABSENT).await?;
    let numbers = marks.iter().map(|mark| {
        let number = mark.strip_prefix(ABSENT).and_then(|it| it.parse().ok());
        number
            .map(Oid)
            .ok_or_else(|| broken("the restore's progress records are damaged"))
    });
    numbers.collect()
}
