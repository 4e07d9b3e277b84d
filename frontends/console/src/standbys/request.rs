//! The restore that an addition or a promotion of a standby asks for, and the fields that both forms have.

use holdfast_client::v1;
use holdfast_types::{Fault, Role};
use maud::{Markup, html};

use crate::context::Context;
use crate::restore::{first_and_others, keys};
use crate::ui;

/// The checkboxes, each with the name of its flag.
const SWITCHES: [(&str, &str); 3] = [
    ("no-owner", "Leave all objects to the standby's role"),
    ("no-grants", "Leave out all privileges"),
    (
        "skip-missing-roles",
        "Leave the objects of missing roles to the standby's role",
    ),
];

/// Returns which checkboxes the form has sent.
pub(super) fn read_switches(cx: &Context) -> [bool; 3] {
    SWITCHES.map(|(name, _)| cx.flag(name))
}

/// Shows the fields that are rarely needed. `switches` are in the order of [`SWITCHES`].
pub(super) fn render_options(switches: [bool; 3]) -> Markup {
    let key_help = "Only if the backups are encrypted, and you are no admin of their source.";
    html! {
        div.fields {
            (ui::field("Passphrase", key_help, ui::secret("passphrase", "")))
            (ui::field("Or the URI of a KMS key", "", ui::secret("kms", "")))
        }
        (ui::field("Collection", "Only if the cluster does not know it, or its credentials.", ui::secret("store", "")))
        div {
            @for ((name, label), is_set) in SWITCHES.into_iter().zip(switches) {
                div { (ui::checkbox(name, label, is_set)) }
            }
        }
    }
}

/// Builds the restore of a database from these stores, unless the form names another. The caller adds the
/// destination.
pub(super) async fn build(
    cx: &Context,
    stores: &[String],
    database: &str,
    new_name: &str,
) -> Result<v1::SubmitRestoreRequest, Fault> {
    let (from, more_from) = match cx.param("store") {
        "" => first_and_others(stores),
        typed => (typed.to_owned(), Vec::new()),
    };
    let schedules = cx.api.list_schedules().await?.schedules;
    let lender = schedules.iter().find(|schedule| {
        let copy = schedule.copy.as_ref().and_then(|copy| copy.stores.first());
        schedule.keys.is_some()
            && (schedule.into == from || copy == Some(&from))
            && cx.may(Role::Admin, &schedule.source)
    });
    let mut encryption = keys(cx, lender.map_or(0, |schedule| schedule.id));
    if let Some(keys) = &mut encryption {
        keys.if_needed = keys.schedule != 0;
    }
    let [no_owner, no_grants, skip_missing_roles] = read_switches(cx);
    Ok(v1::SubmitRestoreRequest {
        from,
        more_from,
        target: Some(v1::Target {
            databases: vec![database.to_owned()],
            tables: Vec::new(),
        }),
        new_db_name: if new_name == database { "" } else { new_name }.to_owned(),
        encryption,
        owners: Some(!no_owner),
        grants: Some(!no_grants),
        skip_missing_roles,
        ..v1::SubmitRestoreRequest::default()
    })
}
