//! The fourth step: the schedule, with what it costs, and a passphrase that the reader must save.

use axum::extract::Path;
use holdfast_client::setup::{Alarms, ExistingBackups, KEEP, Protection, make_passphrase};
use holdfast_client::v1;
use holdfast_types::Fault;
use holdfast_types::check::Need;
use maud::{Html, html};

use crate::components::setup_steps::{link, path, read_protection, render_step};
use crate::context::Context;
use crate::reply::{self, Reply};
use crate::ui;

const AGES: [(&str, &str); 4] = [
    ("7d", "7 days"),
    ("14d", "14 days"),
    ("30d", "30 days"),
    ("90d", "90 days"),
];

pub(super) async fn show_form(cx: Context, Path(name): Path<String>) -> Reply {
    render(&cx, &name, None).await
}

/// Returns the default protection, without what the server cannot do.
async fn propose(cx: &Context, source: &str) -> Result<Protection, Fault> {
    let mut protection = read_protection(cx, source);
    let missing = protection.review(cx.api.as_ref()).await?.missing;
    let lacks = |need| missing.iter().any(|lack| lack.need == need);
    if lacks(Need::Log) || lacks(Need::SlotLimit) {
        protection.recovery_point = None;
    }
    Ok(protection)
}

async fn render(cx: &Context, source: &str, error: Option<&Fault>) -> Reply {
    let protection = propose(cx, source).await?;
    let review = protection.review(cx.api.as_ref()).await?;
    let into = cx.param("into");
    let no_keys = v1::EncryptionKeys::default();
    let existing = protection
        .find_existing(cx.api.as_ref(), into, Some(&no_keys))
        .await?;
    let [(_, backups), (_, at_risk), _, (_, test)] = protection.describe();
    let sentence = |text: &str| html! { (ui::sentence(text)) };
    let databases = match protection.databases.as_slice() {
        [] => "All".to_owned(),
        names => names.join(", "),
    };
    let content = html! {
        form.stack id="schedule" method="post" action=(link(cx, source, "schedule", &[("into", into)])) data-keep {
            (cx.csrf())
            input type="hidden" name="recovery_point" value=[&protection.recovery_point];
            input type="hidden" name="test" value=[&protection.restore_test];
            (ui::card("The plan", ui::facts([
                ("Databases", html! { (databases) }),
                ("Collection", html! { (ui::collection_name(into)) }),
                ("Backups", sentence(&backups)),
                ("At risk", sentence(&at_risk)),
                ("Restore test", sentence(&test)),
                ("First full", sentence(&review.estimate_full(0).to_string())),
                ("A restore", sentence(&review.describe_restore())),
                ("Rights", sentence(review.describe_rights())),
                ("Cost for the server and the store", html! { @for cost in &review.costs { p { (sentence(cost)) "." } } }),
            ])))
            div.card.pad.stack {
                h3 { "Who is told" }
                (ui::field("Heartbeat", "It is called while everything is protected. A monitor such as Healthchecks raises the alarm when it stops.", ui::secret("heartbeat", "https://hc-ping.com/…")))
                (ui::field("Chat or webhook", "It hears of each problem.", ui::secret("notify", "https://hooks.slack.com/…")))
            }
            div.card.pad.stack {
                @match existing {
                    ExistingBackups::None => (render_new_passphrase(cx, &protection)),
                    ExistingBackups::OtherKeys => (render_old_passphrase(cx)),
                    _ => (ui::fault(&refuse_existing(&existing))),
                }
                div.actions {
                    button.button.primary { "Start the first backup" }
                    a.button href=(ui::href("/schedules/new", &[("source", source), ("into", into)])) { "Choose everything myself" }
                }
            }
        }
    };
    render_step(cx, "Schedule", error, content)
}

/// Renders the form with a new passphrase each time, so that no passphrase is shown twice.
fn render_new_passphrase(cx: &Context, protection: &Protection) -> Html {
    let passphrase = make_passphrase(cx.env.entropy.as_ref());
    let keep = if cx.flag("keep") {
        cx.param("keep")
    } else {
        &protection.retention.keep
    };
    html! {
        input type="hidden" name="passphrase" value=(passphrase);
        (ui::field("Keep everything restorable for", "Monthly fulls stay for half a year. You can change all this later.", ui::select("keep", keep, AGES)))
        div {
            h3 { "Save this passphrase now" }
            p.muted { "It encrypts the backups, and is never shown again. If this cluster is lost, nobody can restore without it." }
        }
        (ui::copyable(&[("Key", &passphrase)]))
        label.check { input type="checkbox" name="saved" value="1" required; "I have saved it somewhere else" }
    }
}

fn render_old_passphrase(cx: &Context) -> Html {
    let ages = [("", "As the collection says")].into_iter().chain(AGES);
    html! {
        div {
            h3 { "The collection already has backups" }
            p.muted { "With their passphrase, this schedule takes them up: it restores them, and removes them when they are old." }
        }
        input type="hidden" name="saved" value="1";
        (ui::field("Their passphrase", "It also encrypts the new backups.", ui::secret("passphrase", "")))
        (ui::field("Keep everything restorable for", "", ui::select("keep", cx.param("keep"), ages)))
    }
}

fn refuse_existing(existing: &ExistingBackups) -> Fault {
    let reason = match existing {
        ExistingBackups::None | ExistingBackups::Same { .. } => {
            return Fault::invalid(
                "the collection does not say how long its backups are to be kept",
            )
            .hint("choose an age");
        }
        ExistingBackups::OtherKeys => "the passphrase does not open them".to_owned(),
        ExistingBackups::Unencrypted => "they are not encrypted".to_owned(),
        ExistingBackups::OtherContent { source, target } if target.databases.is_empty() => {
            format!("they are of source {source}, with all databases")
        }
        ExistingBackups::OtherContent { source, target } => {
            format!(
                "they are of source {source}, with {}",
                target.databases.join(", ")
            )
        }
    };
    Fault::precondition(format!("the collection already has backups, and {reason}"))
        .hint("choose an empty place, or choose everything yourself")
}

pub(super) async fn create(cx: Context, Path(name): Path<String>) -> Reply {
    match Box::pin(create_schedule(&cx, &name)).await {
        Ok(None) => Ok(reply::see_other(&path(&name, "first"))),
        Ok(Some(warning)) => Ok(cx.redirect(&path(&name, "first"), &ui::sentence(&warning))),
        Err(fault) => {
            let hint = fault.hint.clone().unwrap_or_default();
            let fault = fault.hint(hint + " (a passphrase that is shown below is a new one)");
            render(&cx, &name, Some(&fault)).await
        }
    }
}

/// Creates the schedule and its channels. Returns a warning about a channel.
async fn create_schedule(cx: &Context, name: &str) -> Result<Option<String>, Fault> {
    if !cx.flag("saved") || !cx.flag("passphrase") {
        return Err(Fault::invalid(
            "the passphrase is missing, or not saved yet",
        ));
    }
    let api = cx.api.as_ref();
    let given = |name| cx.flag(name).then(|| cx.param(name).to_owned());
    let alarms = Alarms {
        heartbeat: given("heartbeat"),
        notification: given("notify"),
    };
    alarms.check()?;
    if api
        .list_schedules()
        .await?
        .schedules
        .iter()
        .any(|schedule| schedule.label == name)
    {
        let message = format!(
            "schedule {name} exists already, and keeps the passphrase that it was created with"
        );
        return Err(Fault::precondition(message).hint("see it under Schedules"));
    }
    let mut protection = Protection {
        recovery_point: given("recovery_point"),
        restore_test: given("test"),
        ..read_protection(cx, name)
    };
    let keys = v1::EncryptionKeys {
        passphrase: cx.raw_param("passphrase").to_owned(),
        ..v1::EncryptionKeys::default()
    };
    let keep = given("keep");
    match protection
        .find_existing(api, cx.param("into"), Some(&keys))
        .await?
    {
        ExistingBackups::None => protection.set_keep(keep.as_deref().unwrap_or(KEEP)),
        ExistingBackups::Same { retention, .. } if retention.is_some() || keep.is_some() => {
            protection.take_up(retention, keep.as_deref());
        }
        other => return Err(refuse_existing(&other)),
    }
    let request = v1::CreateScheduleRequest {
        encryption: Some(keys),
        ..protection.request(cx.param("into"))
    };
    if api.create_schedule(request).await?.existed {
        let message =
            format!("schedule {name} was created in this moment, with another passphrase");
        return Err(Fault::precondition(message).hint("see it under Schedules"));
    }
    alarms.put(api, name, cx.env.entropy.as_ref()).await
}
