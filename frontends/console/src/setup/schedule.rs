//! The fourth step: the schedule, with what it costs, and a passphrase that the reader must save.

use axum::extract::Path;
use holdfast_client::setup::{Protection, make_passphrase};
use holdfast_client::v1;
use holdfast_types::Fault;
use holdfast_types::check::Need;
use maud::html;

use super::{path, render_step};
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
    let mut protection = Protection::of(source);
    let missing = protection.review(cx.api.as_ref()).await?.missing;
    protection
        .recovery_point
        .take_if(|_| missing.iter().any(|it| it.need == Need::Log));
    protection
        .restore_test
        .take_if(|_| missing.iter().any(|it| it.need == Need::RestoreTest));
    Ok(protection)
}

/// Each showing has a new passphrase, so that none is ever shown again.
async fn render(cx: &Context, source: &str, error: Option<&Fault>) -> Reply {
    let protection = propose(cx, source).await?;
    let costs = protection.review(cx.api.as_ref()).await?.costs;
    let passphrase = make_passphrase(cx.env.entropy.as_ref());
    let [(_, backups), (_, at_risk), _, (_, test)] = protection.describe();
    let (into, sentence) = (
        cx.param("into"),
        |text: &str| html! { (ui::sentence(text)) },
    );
    let content = html! {
        form.stack id="schedule" method="post" action=(ui::href(&path(source, "schedule"), &[("into", into)])) data-keep {
            (cx.csrf())
            input type="hidden" name="recovery_point" value=[&protection.recovery_point];
            input type="hidden" name="test" value=[&protection.restore_test];
            input type="hidden" name="passphrase" value=(passphrase);
            (ui::card("The plan", ui::facts([
                ("Collection", html! { (ui::collection_name(into)) }),
                ("Backups", sentence(&backups)),
                ("At risk", sentence(&at_risk)),
                ("Restore test", sentence(&test)),
                ("Cost for the server", html! { @for cost in &costs { p { (sentence(cost)) "." } } }),
            ])))
            div.card.pad.stack {
                (ui::field("Keep everything restorable for", "Monthly fulls stay for half a year. You can change all this later.", ui::select("keep", &protection.keep, AGES)))
                div {
                    h3 { "Save this passphrase now" }
                    p.muted { "It encrypts the backups, and is never shown again. If this cluster is lost, nobody can restore without it." }
                }
                (ui::copyable(&[("Key", &passphrase)]))
                label.check { input type="checkbox" name="saved" value="1" required; "I have saved it somewhere else" }
                div.actions {
                    button.button.primary { "Start the first backup" }
                    a.button href=(ui::href("/schedules/new", &[("source", source), ("into", into)])) { "Choose everything myself" }
                }
            }
        }
    };
    render_step(cx, "Schedule", error, content)
}

pub(super) async fn create(cx: Context, Path(name): Path<String>) -> Reply {
    let creating = async {
        if !cx.flag("saved") || !cx.flag("passphrase") {
            return Err(Fault::invalid("the passphrase is not saved yet"));
        }
        let given = |name| cx.flag(name).then(|| cx.param(name).to_owned());
        let protection = Protection {
            recovery_point: given("recovery_point"),
            restore_test: given("test"),
            keep: cx.param("keep").to_owned(),
            ..Protection::of(&name)
        };
        let encryption = Some(v1::EncryptionKeys {
            passphrase: cx.param("passphrase").to_owned(),
            ..v1::EncryptionKeys::default()
        });
        let made = cx
            .api
            .create_schedule(v1::CreateScheduleRequest {
                encryption,
                ..protection.request(cx.param("into"))
            })
            .await?;
        if made.existed {
            let message = format!(
                "schedule {name} exists already, and keeps the passphrase that it was created with"
            );
            return Err(Fault::precondition(message).hint("see it under Schedules"));
        }
        Ok(())
    };
    match creating.await {
        Ok(()) => Ok(reply::see_other(&path(&name, "first"))),
        Err(fault) => {
            render(
                &cx,
                &name,
                Some(
                    &fault.clone().hint(
                        fault.hint.unwrap_or_default() + " (the passphrase below is a new one)",
                    ),
                ),
            )
            .await
        }
    }
}
