//! Asks about the changes in a collection, for as long as the answer takes.

use holdfast_proto::v1;
use holdfast_types::Fault;

use crate::ControlApi;

fn must_repeat(scope: &mut Option<v1::ChangeScope>, continuation: &str) -> bool {
    continuation.clone_into(&mut scope.get_or_insert_default().continuation);
    !continuation.is_empty()
}

/// Lists transactions.
///
/// # Errors
/// Those of the call.
pub async fn list_changes(
    api: &dyn ControlApi,
    mut request: v1::ListChangesRequest,
) -> Result<v1::ListChangesResponse, Fault> {
    loop {
        let answer = api.list_changes(request.clone()).await?;
        if !must_repeat(&mut request.scope, &answer.continuation) {
            return Ok(answer);
        }
    }
}

/// Returns the versions of one row.
///
/// # Errors
/// Those of the call.
pub async fn show_row(
    api: &dyn ControlApi,
    mut request: v1::ShowRowRequest,
) -> Result<v1::ShowRowResponse, Fault> {
    loop {
        let answer = api.show_row(request.clone()).await?;
        if !must_repeat(&mut request.scope, &answer.continuation) {
            return Ok(answer);
        }
    }
}

/// Compares an undo with the live rows.
///
/// # Errors
/// Those of the call.
pub async fn plan_undo(
    api: &dyn ControlApi,
    mut request: v1::UndoRequest,
) -> Result<v1::UndoPlan, Fault> {
    loop {
        let answer = api.plan_undo(request.clone()).await?;
        if !must_repeat(&mut request.scope, &answer.continuation) {
            return Ok(answer);
        }
    }
}

/// Narrows an undo to the very transaction that its plan has shown.
pub fn pin_to_plan(request: &mut v1::UndoRequest, plan: &v1::UndoPlan) {
    if let Some((scope, transaction)) = request.scope.as_mut().zip(plan.transaction.as_ref()) {
        scope.transaction.clone_from(&transaction.commit);
        scope.member.clone_from(&transaction.member);
        scope.database.clone_from(&transaction.database);
    }
}

/// Returns the number of a plan's conflicts, of which it may list only the first.
#[must_use]
pub fn count_conflicts(plan: &v1::UndoPlan) -> u64 {
    plan.tables.iter().map(|table| table.conflicts).sum()
}

/// Returns the number of rows that a plan writes.
#[must_use]
pub fn count_rows(plan: &v1::UndoPlan) -> u64 {
    plan.tables
        .iter()
        .map(|table| table.put_back + table.set_back + table.removed)
        .sum()
}

/// Returns the word for what an undo does to a row, by the kind of its change.
#[must_use]
pub fn describe_action(kind: &str) -> &'static str {
    match kind {
        "insert" => "put back",
        "update" => "set back",
        _ => "remove",
    }
}

/// Describes a column of a row's change: `total: 5 → 7`. Text that could be taken for null is quoted.
#[must_use]
pub fn describe_column(kind: &str, column: &v1::ColumnChange) -> String {
    let show = |value: &Option<String>| match value.as_deref() {
        None => "NULL".to_owned(),
        Some(text @ ("" | "NULL")) => format!("'{text}'"),
        Some(text) => text.to_owned(),
    };
    match kind {
        "insert" => format!("{}: {}", column.name, show(&column.after)),
        "update" => format!(
            "{}: {} → {}",
            column.name,
            show(&column.before),
            show(&column.after)
        ),
        _ => format!("{}: {}", column.name, show(&column.before)),
    }
}

/// Whether a job is an undo. Those have the kind of a restore.
#[must_use]
pub fn is_undo(job: &v1::Job) -> bool {
    job.description.starts_with("UNDO ")
}
