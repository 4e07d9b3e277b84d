//! The plan of an undo as a readable difference, and the form that applies it.

use axum::extract::Path;
use holdfast_client::changes::{
    count_conflicts, count_rows, count_unlisted_conflicts, describe_action, describe_chosen,
    describe_conflict, describe_lock_time, describe_outcome, describe_shortfall, describe_writes,
    is_empty_plan, is_of_columns,
};
use holdfast_client::v1;
use holdfast_types::undo::OnConflict;
use holdfast_types::{Digest, Fault, Role};
use maud::{Html, html};

use super::notices::{render_notes, render_waiting};
use super::scope::SourceChanges;
use super::transaction::render_changes;
use crate::components::change_links::path_of;
use crate::components::customer_fields::{read_customer, render_links_field};
use crate::components::shortfalls::{read_accepted, render_required_boxes};
use crate::context::Context;
use crate::reply::{self, Reply};
use crate::ui::{self, Tone};

/// The fields that name the changes.
const SCOPE: [&str; 12] = [
    "from",
    "member",
    "database",
    "transaction",
    "since",
    "until",
    "table",
    "kind",
    "column",
    "where",
    "dropped_column",
    "for",
];

/// The fields that say how they are undone.
const CHOICES: [&str; 5] = [
    "links",
    "on_conflict",
    "fire_triggers",
    "into_source",
    "other_database",
];

const ON_CONFLICT: [(&str, &str); 4] = [
    (
        "merge",
        "Set back only values that nobody has written since",
    ),
    ("stop", "Change nothing"),
    ("skip", "Leave those rows as they are"),
    ("overwrite", "Overwrite those rows"),
];

fn fields<'a>(cx: &'a Context, names: &'a [&'a str]) -> impl Iterator<Item = (&'a str, &'a str)> {
    names
        .iter()
        .flat_map(|name| cx.params(name).into_iter().map(|value| (*name, value)))
}

fn read_request(cx: &Context, source: &str, changes: &SourceChanges) -> v1::UndoRequest {
    let text = |name| cx.raw_param(name).to_owned();
    let texts = |name| {
        let given = cx
            .params(name)
            .into_iter()
            .filter(|value| !value.is_empty());
        given.map(str::to_owned).collect::<Vec<_>>()
    };
    v1::UndoRequest {
        kinds: texts("kind"),
        columns: texts("column"),
        condition: text("where"),
        dropped_columns: texts("dropped_column"),
        customer: read_customer(cx),
        request_key: text("request_key"),
        scope: Some(v1::ChangeScope {
            member: text("member"),
            database: text("database"),
            tables: texts("table"),
            since: text("since"),
            until: text("until"),
            transaction: text("transaction"),
            ..changes.scope.clone()
        }),
        on_conflict: if cx.flag("on_conflict") {
            text("on_conflict")
        } else {
            OnConflict::default().as_str().to_owned()
        },
        accept: read_accepted(cx),
        fire_triggers: cx.flag("fire_triggers"),
        other_database: Some(cx.flag("other_database")),
        into_source: if cx.flag("into_source") {
            text("into_source")
        } else {
            source.to_owned()
        },
        conflicts_after: cx.param("conflicts_after").parse().ok(),
        ..v1::UndoRequest::default()
    }
}

fn read_since(cx: &Context) -> Result<String, Fault> {
    if !cx.flag("back_to") {
        return Ok(cx.param("since").to_owned());
    }
    let typed = cx.zone.as_of(cx.param("back_to"), cx.now)?;
    Ok(typed.instant(cx.now)?.wall.to_string())
}

/// Returns a digest of the [`CHOICES`].
fn describe_choices(request: &v1::UndoRequest) -> String {
    let links = request.customer.as_ref().map(|customer| &customer.links);
    let flags = (request.fire_triggers, request.other_database);
    let choices = format!(
        "{:?}",
        (&request.on_conflict, &request.into_source, flags, links)
    );
    Digest::of(choices.as_bytes()).to_string()
}

/// Starts the undo that the page has shown. If a choice was changed since, it shows the new plan instead.
pub(super) async fn apply(cx: Context, Path(name): Path<String>) -> Reply {
    let changes = SourceChanges::find(&cx, &name).await?;
    let request = read_request(&cx, &name, &changes);
    if cx.flag("plan") || cx.raw_param("planned") != describe_choices(&request) {
        let own: Vec<_> = fields(&cx, &SCOPE).chain(fields(&cx, &CHOICES)).collect();
        let address = ui::href(&path_of(&name, "undo"), &own);
        return Ok(if cx.flag("plan") {
            reply::see_other(&address)
        } else {
            cx.redirect(
                &address,
                "Nothing was written, because you changed an option. This is the new plan",
            )
        });
    }
    let submitted = cx.api.submit_undo(request).await?;
    Ok(cx.redirect(&format!("/jobs/{}", submitted.job), "The undo has started"))
}

pub(super) async fn render(cx: &Context, source: &str) -> Result<Html, Fault> {
    let changes = SourceChanges::find(cx, source).await?;
    let mut request = read_request(cx, source, &changes);
    let mut scope: Vec<_> = fields(cx, &SCOPE).collect();
    // A typed time may be relative, and the undo must have the period of its plan.
    let since = read_since(cx)?;
    if cx.flag("back_to") {
        scope.push(("since", &since));
        since.clone_into(&mut request.scope.get_or_insert_default().since);
    }
    let plan = cx.api.plan_undo(request.clone()).await?;
    let own: Vec<_> = scope.iter().copied().chain(fields(cx, &CHOICES)).collect();
    if !plan.continuation.is_empty() {
        return Ok(render_waiting(&ui::href(
            &path_of(source, "undo"),
            &[
                &own[..],
                &[
                    ("continuation", &plan.continuation),
                    ("conflicts_after", cx.param("conflicts_after")),
                ],
            ]
            .concat(),
        )));
    }
    // A customer's period ends when its plan is made.
    if !cx.flag("until") && !plan.until.is_empty() {
        scope.push(("until", &plan.until));
    }
    let is_idle = count_rows(&plan) == 0 && plan.statements.is_empty();
    let conflicts = count_conflicts(&plan);
    let has_more_conflicts = plan.next_conflicts > 0
        || request.conflicts_after.is_none() && count_unlisted_conflicts(&plan) > 0;
    let next_page = plan.next_conflicts.to_string();
    let more_conflicts = ui::href(
        &path_of(source, "undo"),
        &[&own[..], &[("conflicts_after", &next_page)]].concat(),
    );
    let is_stopped = conflicts > 0 && request.on_conflict == OnConflict::Stop.as_str();
    let title = match &plan.transaction {
        Some(transaction) if cx.flag("for") => format!(
            "Undo transaction {} for {} in database {}",
            transaction.id,
            cx.param("for"),
            plan.database
        ),
        Some(transaction) => format!(
            "Undo transaction {} in database {}",
            transaction.id, plan.database
        ),
        None if plan.chosen_count > 0 => format!(
            "Undo {}{} in database {}",
            describe_chosen(&plan),
            if cx.flag("for") {
                format!(" for {}", cx.param("for"))
            } else {
                String::new()
            },
            plan.database
        ),
        None if is_of_columns(&plan) => {
            format!("Bring back a dropped column in database {}", plan.database)
        }
        None if cx.flag("for") => format!(
            "Undo a period for {} in database {}",
            cx.param("for"),
            plan.database
        ),
        None => format!("Undo a period in database {}", plan.database),
    };
    let notes: Vec<_> = plan
        .notes
        .iter()
        .cloned()
        .chain(describe_lock_time(&plan))
        .collect();
    let targets = changes
        .targets
        .iter()
        .map(|target| (target.as_str(), target.as_str()));
    let choices = html! {
        div.stack.pad {
            div.fields {
                (ui::field("If rows were changed again since", "", ui::select("on_conflict", &request.on_conflict, ON_CONFLICT)))
                (ui::field("Write with the credentials of source", "", ui::select("into_source", &request.into_source, targets)))
            }
            @if request.customer.is_some() { (render_links_field(cx)) }
            (ui::checkbox("fire_triggers", "Let triggers and rules fire", request.fire_triggers))
            (ui::checkbox("other_database", "The target may be another database, such as a restored copy", cx.flag("other_database")))
            div { button.button name="plan" value="1" formnovalidate { "Plan again" } }
        }
    };
    Ok(html! {
        // A copied link must mean the same period in every time zone, and tomorrow.
        @if cx.flag("back_to") { div hidden data-address=(ui::href(&path_of(source, "undo"), &own)) {} }
        (ui::card(&title, html! {
            @if let Some(transaction) = &plan.transaction { (ui::facts([("Committed", cx.time(&transaction.time)), ("It changed", render_changes(transaction))])) }
            @else if plan.chosen_count > 0 { (render_chosen(cx, &plan.chosen)) }
            @else if is_of_columns(&plan) { (ui::facts([("Table", ui::text(cx.param("table"))), ("Column", ui::text(cx.param("dropped_column")))])) }
            @else { (ui::facts([("Since", cx.time(&since)), ("Until", cx.time(&plan.until))])) }
        }))
        @for blocker in &plan.blockers { (ui::callout(Tone::Bad, "The undo would fail", ui::hint(blocker))) }
        @for shortfall in &plan.shortfalls { (ui::callout(Tone::Warn, "This stops the undo, unless you accept it below", html! { span.mono { (shortfall.names.join(", ")) } " " (ui::hint(&describe_shortfall(shortfall))) })) }
        @if is_empty_plan(&plan) && plan.shortfalls.is_empty() && plan.blockers.is_empty() { (ui::callout(Tone::Ok, "Nothing is left to undo", html! { "Every row is as it was before." })) }
        @if is_stopped { (ui::callout(Tone::Warn, "Conflicts stop the undo", html! { "Choose below whether to merge, leave or overwrite those rows." })) }
        @if !plan.statements.is_empty() { (ui::card("The undo runs these statements", html! { ul.lines { @for statement in &plan.statements { li.wrap.mono { (statement) } } } })) }
        @if conflicts > 0 { (render_conflicts(&plan, conflicts)) }
        @if has_more_conflicts { div.actions { a.button href=(more_conflicts) data-step { "List more conflicts" } } }
        @for table in &plan.tables { (render_table(table)) }
        (render_notes(&notes))
        @if !plan.paths.is_empty() { (render_paths(&plan.paths)) }
        form.stack method="post" action=(path_of(source, "undo/apply")) data-step {
            (cx.csrf())
            input type="hidden" name="request_key" value=(cx.request_key());
            input type="hidden" name="planned" value=(describe_choices(&request));
            @for (name, value) in &scope { input type="hidden" name=(name) value=(value); }
            div.card { details.more open[conflicts > 0 || !plan.blockers.is_empty() || request.customer.is_some() && !plan.shortfalls.is_empty()] { summary { "Options" } (choices) } }
            @if !is_idle { (render_required_boxes(&plan.shortfalls)) }
            div.actions {
                @if cx.may(Role::Undoer, &plan.source) {
                    button.button.primary.danger disabled[is_idle || is_stopped || !plan.blockers.is_empty()] { (describe_writes(&plan, ui::count)) }
                } @else {
                    span.muted { "Only the role undoer on " (plan.source) " may apply this." }
                }
                a.button href=(ui::href(&path_of(source, "changes"), &["from", "for"].map(|name| (name, cx.param(name))))) data-step { "Back to the changes" }
            }
        }
    })
}

fn render_chosen(cx: &Context, chosen: &[v1::Transaction]) -> Html {
    let rows = html! {
        @for transaction in chosen { tr { td { (cx.time(&transaction.time)) } td { (transaction.id) } td { (render_changes(transaction)) } } }
    };
    ui::table(
        "Chosen transactions",
        &["Time", "Transaction", "Changes"],
        rows,
    )
}

fn render_paths(paths: &[v1::TablePath]) -> Html {
    let rows = html! {
        @for table in paths {
            tr { td.wrap { (table.table) } td.wrap.grow { @if table.path.is_empty() { span.muted { "No path" } } @else { (table.path) } } }
        }
    };
    html! {
        div.card { details.more {
            summary { "How the tables belong to the customer" }
            (ui::table("Paths", &["Table", "Path"], rows))
        } }
    }
}

fn render_value(value: Option<&String>) -> Html {
    html! { @if let Some(text) = value { (text) } @else { em { "null" } } }
}

fn render_table(table: &v1::TableUndo) -> Html {
    let counts = [
        (table.put_back, Tone::Ok, "to put back"),
        (table.set_back, Tone::Busy, "to set back"),
        (table.removed, Tone::Bad, "to remove"),
        (table.conflicts, Tone::Warn, "in conflict"),
    ];
    let samples = html! {
        @for sample in &table.samples {
            tr {
                td.nowrap { (ui::sentence(describe_action(&sample.kind))) }
                td.wrap.mono { (sample.key) }
                td.grow { ul.lines.difference { @for column in &sample.columns { li {
                    span.muted { (column.name) }
                    @if sample.kind != "insert" { del { (render_value(column.before.as_ref())) } }
                    @if sample.kind != "delete" { ins { (render_value(column.after.as_ref())) } }
                } } } }
            }
        }
    };
    html! {
        section.card {
            div.step-title {
                h2.wrap { (table.table) }
                div.actions { @for (count, tone, words) in counts { @if count > 0 { (ui::status(tone, &format!("{} {words}", ui::count(count)))) } } }
            }
            @if !table.samples.is_empty() { (ui::table(&format!("Samples of {}", table.table), &["Sample", "Row", "Difference"], samples)) }
        }
    }
}

fn render_conflicts(plan: &v1::UndoPlan, total: u64) -> Html {
    let rows = html! {
        @for conflict in &plan.conflicts {
            tr {
                td.wrap { (conflict.table) }
                td.wrap.mono { (conflict.key) }
                td.wrap { (ui::sentence(&describe_conflict(conflict))) }
                td.nowrap { (ui::sentence(describe_outcome(conflict))) }
            }
        }
    };
    let title = if count_unlisted_conflicts(plan) > 0 {
        format!(
            "{} of {} conflicts",
            ui::count(plan.conflicts.len() as u64),
            ui::count(total)
        )
    } else {
        "Conflicts".to_owned()
    };
    ui::card(
        &title,
        ui::table("Conflicts", &["Table", "Row", "Reason", "Then"], rows),
    )
}
