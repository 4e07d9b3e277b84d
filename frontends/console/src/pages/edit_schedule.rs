//! The form that changes a schedule. It sends the fields that the reader has changed, in one request,
//! so that all of them apply or none.

use axum::extract::Path;
use holdfast_client::{describe_delay, v1};
use holdfast_types::{BackupOptions, ErrorCode, Fault};
use maud::{Html, html};
use std::collections::BTreeMap;

use crate::components::option_fields::{list_offered, read_field, render_field, write_field};
use crate::components::schedules::{AFTER_FAILURE, may_change, without_zone};
use crate::components::shortfalls;
use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::lookup::{fetch_pair, parse_id};
use crate::reply::{self, Reply};
use crate::ui;

/// The value of each field.
type Values = BTreeMap<String, String>;

fn read_values(pair: &[v1::Schedule], full: &v1::Schedule) -> Values {
    let calendar = full.keep_calendar.unwrap_or_default();
    let count = |count: Option<u32>| {
        count
            .filter(|count| *count > 0)
            .map(|count| count.to_string())
            .unwrap_or_default()
    };
    let flag = |is_set: bool| if is_set { "1" } else { "" }.to_owned();
    let options: BackupOptions = v1::JobOptions::read(full.options.as_ref()).unwrap_or_default();
    let of_options = list_offered::<BackupOptions>()
        .map(|option| (option.flag(), write_field(&option, &options)));
    let own = [
        ("label", full.label.clone()),
        (
            "recurring",
            without_zone(&pair.first().unwrap_or(full).recurrence),
        ),
        (
            "full",
            if full.partner == 0 {
                String::new()
            } else {
                without_zone(&full.recurrence)
            },
        ),
        ("zone", full.time_zone.clone()),
        ("history", flag(full.revision_history)),
        ("on_failure", full.on_execution_failure.clone()),
        ("keep", full.keep.clone()),
        ("fulls", count(Some(full.keep_fulls))),
        ("daily", count(calendar.daily)),
        ("weekly", count(calendar.weekly)),
        ("monthly", count(calendar.monthly)),
        ("yearly", count(calendar.yearly)),
        ("shed", flag(calendar.shed == Some(true))),
    ];
    own.into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .chain(of_options)
        .collect()
}

pub(super) async fn show_form(cx: Context, Path(id): Path<String>) -> Reply {
    render(&cx, &id, None).await
}

pub(super) async fn save(cx: Context, Path(id): Path<String>) -> Reply {
    let schedule = parse_id("schedule", &id)?;
    match async { cx.api.alter_schedule(read_request(&cx, schedule)?).await }.await {
        Ok(changed) => {
            let full = changed.schedules.last().map_or(schedule, |full| full.id);
            let mut notice = "The schedule is changed.".to_owned();
            for change in &changed.delayed {
                notice.push_str(&format!(" Note: {}.", describe_delay(change)));
            }
            Ok(cx.redirect(&format!("/schedules/{full}"), &notice))
        }
        Err(fault) => Ok(reply::refused(
            render(&cx, &id, Some(&fault)).await?,
            &fault,
        )),
    }
}

fn read_request(cx: &Context, schedule: u64) -> Result<v1::AlterScheduleRequest, Fault> {
    let changed = |name: &str| {
        (cx.param(name) != cx.param(&format!("was_{name}"))).then(|| cx.param(name).to_owned())
    };
    let count = |name: &str| {
        let number = changed(name).map(|text| if text.is_empty() { Ok(0) } else { text.parse() });
        number
            .transpose()
            .map_err(|_| Fault::invalid(format!("\"{}\" is not a whole number", cx.param(name))))
    };
    let flag = |name: &str| changed(name).map(|text| !text.is_empty());
    let calendar = v1::Calendar {
        daily: count("daily")?,
        weekly: count("weekly")?,
        monthly: count("monthly")?,
        yearly: count("yearly")?,
        shed: flag("shed"),
    };
    let options =
        list_offered::<BackupOptions>().filter(|option| changed(&option.flag()).is_some());
    let copy_to = if cx.flag("stop_copy") {
        Some(String::new())
    } else {
        changed("copy_to")
    };
    Ok(v1::AlterScheduleRequest {
        schedule,
        label: changed("label"),
        recurring: changed("recurring"),
        full_backup: changed("full").map(|cadence| {
            if cadence.is_empty() {
                "ALWAYS".to_owned()
            } else {
                cadence
            }
        }),
        time_zone: changed("zone"),
        into: changed("into"),
        revision_history: flag("history"),
        on_execution_failure: changed("on_failure"),
        options: v1::JobOptions::of_texts(options.map(|option| read_field(cx, &option))),
        keep: changed("keep"),
        accept: shortfalls::read_accepted(cx),
        keep_fulls: count("fulls")?,
        keep_calendar: calendar.given(),
        copy: copy_to.map(|to| v1::CopyOptions {
            to: Some(to),
            ..v1::CopyOptions::default()
        }),
        ..v1::AlterScheduleRequest::default()
    })
}

async fn render(cx: &Context, id: &str, error: Option<&Fault>) -> Reply {
    let (pair, full) = fetch_pair(cx, id).await?;
    if !may_change(cx, &full) {
        let fault = Fault::new(
            ErrorCode::PermissionDenied,
            "only its owner or an admin can change a schedule",
        );
        return Err(fault.into());
    }
    let mut was = read_values(&pair, &full);
    let mut typed = Values::new();
    for (name, value) in &mut was {
        typed.insert(
            name.clone(),
            if error.is_some() {
                cx.param(name).to_owned()
            } else {
                value.clone()
            },
        );
        if error.is_some() {
            cx.param(&format!("was_{name}")).clone_into(value);
        }
    }
    let title = format!("Edit {}", full.label);
    let content = html! {
        (ui::heading(&title, html! { "All changes apply together, or none does." }, html! {}))
        @if let Some(error) = error { (ui::fault(error)) }
        form.stack.form method="post" action={ "/schedules/" (full.id) "/edit" } {
            (cx.csrf())
            @for (name, value) in &was { input type="hidden" name={ "was_" (name) } value=(value); }
            (controls(&typed, &full))
            (shortfalls::render_boxes(cx, error))
            div.actions {
                button.button.primary { "Save" }
                a.button href={ "/schedules/" (full.id) } { "Cancel" }
            }
        }
    };
    Ok(cx.page(NavigationEntry::Schedules, &title, content))
}

fn controls(values: &Values, full: &v1::Schedule) -> Html {
    let value = |name: &str| values.get(name).map_or("", String::as_str);
    let field = |label: &str, help: &str, name: &str, placeholder: &str| {
        ui::field(label, help, ui::input(name, value(name), placeholder))
    };
    let copy = full.copy.as_ref().and_then(|copy| copy.stores.first());
    html! {
        (ui::card("Runs", html! {
            div.pad.stack {
                div.fields { (field("Label", "", "label", "")) (field("Time zone", "", "zone", "UTC")) }
                div.fields {
                    (field("Back up", "Cron, or @daily.", "recurring", ""))
                    (field("Take a full", "The other runs are incremental.", "full", "Every time"))
                }
                div.fields {
                    @for option in list_offered::<BackupOptions>() { (render_field(&option, value(&option.flag()))) }
                    (ui::field("After a failure", "", ui::select("on_failure", value("on_failure"), AFTER_FAILURE)))
                }
                (ui::checkbox("history", "Keep revision history", !value("history").is_empty()))
            }
        }))
        (ui::card("Retention", html! {
            div.pad.stack {
                div.fields {
                    (field("Keep everything for", "An age such as 30d.", "keep", "No rule"))
                    (field("Keep the last fulls", "Without any rule, everything stays.", "fulls", "No rule"))
                }
                div.fields.short {
                    (field("Daily", "", "daily", "0")) (field("Weekly", "", "weekly", "0"))
                    (field("Monthly", "", "monthly", "0")) (field("Yearly", "", "yearly", "0"))
                }
                (ui::checkbox("shed", "Of a chain that only these four keep, keep only the full", !value("shed").is_empty()))
            }
        }))
        (ui::card("Stores", html! {
            div.pad.stack {
                (field("Move to another collection", "Empty keeps the present one. Its backups stay where they are.", "into", &ui::collection_name(&full.into)))
                (field("Keep a second copy in", "", "copy_to", &copy.map_or("None".to_owned(), |store| ui::collection_name(store))))
                @if copy.is_some() { (ui::checkbox("stop_copy", "Stop copying", false)) }
            }
        }))
    }
}
