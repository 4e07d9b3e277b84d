//! Asks about the changes in a collection, for as long as the answer takes.

use holdfast_proto::{v1, wire_to_fault};
use holdfast_types::{Fault, JobPurpose, UndoExtent, count_of};

use crate::ControlApi;

fn must_repeat(scope: &mut Option<v1::ChangeScope>, continuation: &str) -> bool {
    continuation.clone_into(&mut scope.get_or_insert_default().continuation);
    !continuation.is_empty()
}

/// Refuses the answer of a cluster that has ignored the request's customer.
fn check_customer(customer: Option<&v1::Customer>, is_known: bool) -> Result<(), Fault> {
    if customer.is_none() || is_known {
        return Ok(());
    }
    let message =
        "the cluster's release cannot tell one customer from the others; nothing was changed";
    Err(Fault::unsupported(message).hint("upgrade it, or work without it by --local or --to"))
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
            check_customer(request.customer.as_ref(), answer.of_customer)?;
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

/// Compares an undo with the live rows. With `conflicts_after`, it joins all pages of conflicts.
///
/// # Errors
/// Those of the call.
pub async fn plan_undo(
    api: &dyn ControlApi,
    mut request: v1::UndoRequest,
) -> Result<v1::UndoPlan, Fault> {
    let mut plan = plan_page(api, request.clone()).await?;
    request.script = false;
    while plan.next_conflicts > 0 {
        request.conflicts_after = Some(plan.next_conflicts);
        let page = plan_page(api, request.clone()).await?;
        plan.conflicts.extend(page.conflicts);
        plan.next_conflicts = page.next_conflicts;
    }
    Ok(plan)
}

async fn plan_page(
    api: &dyn ControlApi,
    mut request: v1::UndoRequest,
) -> Result<v1::UndoPlan, Fault> {
    loop {
        let answer = api.plan_undo(request.clone()).await?;
        if !must_repeat(&mut request.scope, &answer.continuation) {
            check_customer(request.customer.as_ref(), !answer.paths.is_empty())?;
            return Ok(answer);
        }
    }
}

/// Narrows an undo to the very transaction or period that its plan has shown.
pub fn pin_to_plan(request: &mut v1::UndoRequest, plan: &v1::UndoPlan) {
    let scope = request.scope.get_or_insert_default();
    if let Some(transaction) = &plan.transaction {
        scope.transaction.clone_from(&transaction.commit);
        scope.member.clone_from(&transaction.member);
        scope.database.clone_from(&transaction.database);
    } else if !plan.until.is_empty() {
        scope.until.clone_from(&plan.until);
    }
}

/// Fails if the cluster has said that the undo would write nothing.
///
/// # Errors
/// The plan's refusal.
pub fn check_refusal(plan: &v1::UndoPlan) -> Result<(), Fault> {
    let refusal = plan.refusal.clone();
    refusal.map_or(Ok(()), |refusal| Err(wire_to_fault(refusal)))
}

/// Returns the cause of a shortfall, followed by its remedy.
#[must_use]
pub fn describe_shortfall(shortfall: &v1::Shortfall) -> String {
    match shortfall.remedy.as_str() {
        "" => shortfall.what.clone(),
        remedy => format!("{}: {remedy}", shortfall.what),
    }
}

/// Returns the number of a plan's conflicts, of which it may list only the first.
#[must_use]
pub fn count_conflicts(plan: &v1::UndoPlan) -> u64 {
    plan.tables.iter().map(|table| table.conflicts).sum()
}

/// Returns the number of conflicts that a plan neither lists, nor counts with their cause.
#[must_use]
pub fn count_unlisted_conflicts(plan: &v1::UndoPlan) -> u64 {
    let listed = plan
        .conflicts
        .iter()
        .map(|conflict| 1 + conflict.dependents);
    count_conflicts(plan).saturating_sub(listed.sum())
}

/// Says what is in a row's way, and how many rows cannot come back without it.
#[must_use]
pub fn describe_conflict(conflict: &v1::UndoConflict) -> String {
    match conflict.dependents {
        0 => conflict.reason.clone(),
        rows => format!(
            "{}; it holds back {}",
            conflict.reason,
            count_of(rows, "other row")
        ),
    }
}

/// Names the top row of a deletion: `Website (id=7)`, or `Website (id=7) and 4 more`.
#[must_use]
pub fn describe_deleted_row(deletion: &v1::Deletion) -> String {
    let row = match (deletion.name.as_str(), deletion.key.as_str()) {
        ("", "") => "a row".to_owned(),
        (only, "") | ("", only) => only.to_owned(),
        (name, key) => format!("{name} ({key})"),
    };
    match deletion.top_rows {
        ..=1 => row,
        rows => format!("{row} and {} more", rows - 1),
    }
}

/// Returns the number of rows that a plan writes.
#[must_use]
pub fn count_rows(plan: &v1::UndoPlan) -> u64 {
    plan.tables
        .iter()
        .map(|table| table.put_back + table.set_back + table.removed)
        .sum()
}

/// Whether a plan has neither rows, conflicts nor statements.
#[must_use]
pub fn is_empty_plan(plan: &v1::UndoPlan) -> bool {
    plan.tables.is_empty() && plan.statements.is_empty()
}

/// Says what a plan does, as an order: `Write 5 rows to the live database`.
#[must_use]
pub fn describe_writes(plan: &v1::UndoPlan, show_count: fn(u64) -> String) -> String {
    let statements = count_of(plan.statements.len(), "statement");
    let rows = show_count(count_rows(plan));
    match (plan.statements.len(), count_rows(plan)) {
        (0, _) => format!("Write {rows} rows to the live database"),
        (_, 0) => format!("Run {statements} in the live database"),
        _ => format!("Run {statements} and write {rows} rows in the live database"),
    }
}

/// Says what happened to an object: `dropped column note; added column memo`, or only `altered`.
#[must_use]
pub fn describe_object_change(change: &v1::ObjectChange) -> String {
    if change.alterations.is_empty() {
        change.change.clone()
    } else {
        change.alterations.join("; ")
    }
}

/// Says what an undo does with a row that has a conflict.
#[must_use]
pub fn describe_outcome(conflict: &v1::UndoConflict) -> &'static str {
    if conflict.merged {
        "that value stays"
    } else if conflict.overwritten {
        "overwritten"
    } else {
        "left as it is"
    }
}

/// Counts the transactions that a plan has chosen, and says which of them it lists.
#[must_use]
pub fn describe_chosen(plan: &v1::UndoPlan) -> String {
    match (plan.chosen_count, plan.chosen.len() as u64) {
        (1, _) => "1 transaction".to_owned(),
        (count, listed) if count == listed => format!("{count} transactions"),
        (count, listed) => format!(
            "{count} transactions (the first and last {} are listed)",
            listed / 2
        ),
    }
}

/// Whether a plan brings back the values of dropped columns.
#[must_use]
pub fn is_of_columns(plan: &v1::UndoPlan) -> bool {
    plan.extent() == UndoExtent::DroppedColumns
}

/// Says how long the application waits for an undo, if that writes anything.
#[must_use]
pub fn describe_lock_time(plan: &v1::UndoPlan) -> Option<String> {
    let time = match plan.lock_millis {
        0 => return None,
        1..1000 => "less than a second".to_owned(),
        millis => format!("about {} s", millis.div_ceil(1000)),
    };
    (count_rows(plan) > 0).then(|| format!("writes to these rows wait for the undo, for {time}"))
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

/// Returns whether a job is an undo. In the protocol, an undo has the kind of a restore.
#[must_use]
pub fn is_undo(job: &v1::Job) -> bool {
    job.purpose() == JobPurpose::Undo
}
