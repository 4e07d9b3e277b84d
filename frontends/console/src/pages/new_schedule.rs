//! The form for a new schedule, with a preview of its runs, its storage and its SQL.

mod storage_estimate;

use holdfast_client::{Cron, quote_name, quote_text, v1};
use holdfast_types::{BackupOptions, ErrorCode, Fault, Options, Role};
use maud::{Html, html};

use crate::backup_access::without_secrets;
use crate::components::option_fields::{list_offered, read_filled, render_field};
use crate::components::{restore_tests, shortfalls};
use crate::context::Context;
use crate::layout::NavigationEntry;
use crate::reply::{self, Reply};
use crate::ui;

/// The number of upcoming runs in the preview.
const PREVIEWED_RUNS: usize = 5;
/// The cadence of fulls if there are no incrementals.
const ALWAYS: &str = "ALWAYS";
/// The values that the form starts with.
const DEFAULTS: [(&str, &str); 3] = [
    ("recurring", "@hourly"),
    ("full", "@daily"),
    ("first_now", "1"),
];
/// The suggestions for a cadence.
const CADENCES: [&str; 6] = [
    "*/15 * * * *",
    "@hourly",
    "0 */6 * * *",
    "@daily",
    "@weekly",
    "@monthly",
];

/// Shows the form. A `POST` shows it again with a preview of its values, and changes nothing.
pub(super) async fn show_form(cx: Context) -> Reply {
    render(&cx, None).await
}

pub(super) async fn create(cx: Context) -> Reply {
    let creating = async {
        let request = v1::CreateScheduleRequest {
            encryption: keys(&cx)?,
            ..request(&cx, cx.param("source"))
        };
        cx.api.create_schedule(request).await
    };
    match creating.await {
        Ok(created) => {
            let first = created.schedules.first();
            let path = first.map_or("/schedules".to_owned(), |schedule| {
                format!("/schedules/{}", schedule.id)
            });
            Ok(cx.redirect(&path, "The schedule is created."))
        }
        Err(fault) => Ok(reply::refused(render(&cx, Some(&fault)).await?, &fault)),
    }
}

fn value<'a>(cx: &'a Context, name: &str) -> &'a str {
    let default = DEFAULTS
        .iter()
        .find(|(key, _)| *key == name && cx.browser.is_get);
    default.map_or(cx.param(name), |(_, value)| value)
}

/// Builds the request from the form, without its keys.
fn request(cx: &Context, source: &str) -> v1::CreateScheduleRequest {
    let text = |name| value(cx, name).to_owned();
    let databases = cx.param("databases").split(',').map(str::trim);
    let databases = databases.filter(|name| !name.is_empty()).map(str::to_owned);
    let (restore_test, restore_test_into) = restore_tests::chosen(cx);
    v1::CreateScheduleRequest {
        label: text("label"),
        source: source.to_owned(),
        target: Some(v1::Target {
            databases: databases.collect(),
            tables: Vec::new(),
        }),
        into: text("into"),
        revision_history: cx.flag("history"),
        recurring: text("recurring"),
        full_backup: match value(cx, "full") {
            full if full.is_empty() || full.eq_ignore_ascii_case(ALWAYS) => ALWAYS.to_owned(),
            full => full.to_owned(),
        },
        first_run: if value(cx, "first_now").is_empty() {
            ""
        } else {
            "now"
        }
        .to_owned(),
        ignore_existing_backups: cx.flag("existing"),
        keep: text("keep"),
        accept: shortfalls::read_accepted(cx),
        restore_test,
        restore_test_into,
        options: v1::JobOptions::of_texts(read_filled(cx, list_offered::<BackupOptions>())),
        ..v1::CreateScheduleRequest::default()
    }
}

/// Reads the keys. No page repeats them, so a form that is sent again may have lost them. That must
/// not lead to backups without encryption.
fn keys(cx: &Context) -> Result<Option<v1::EncryptionKeys>, Fault> {
    let refuse = |message, hint| Err(Fault::invalid(message).hint(hint));
    let mut keys = v1::EncryptionKeys::default();
    match (cx.param("encryption"), cx.raw_param("key")) {
        ("", _) => return Ok(None),
        (_, "") => {
            return refuse(
                "encryption needs a key",
                "enter the passphrase or the KMS URI",
            );
        }
        (_, key) if key != cx.raw_param("key_again") => {
            return refuse("the two entries of the key differ", "enter the key again");
        }
        ("kms", uri) => keys.kms = vec![uri.trim().to_owned()],
        (_, passphrase) => passphrase.clone_into(&mut keys.passphrase),
    }
    Ok(Some(keys))
}

fn statement(request: &v1::CreateScheduleRequest, encryption: &str) -> String {
    let clause = |keyword: &str, parts: Vec<String>| {
        if parts.is_empty() {
            String::new()
        } else {
            format!("{keyword} {}", parts.join(", "))
        }
    };
    let flag = |is_set: bool, text: &str| is_set.then(|| text.to_owned());
    let setting =
        |name, text: &str| flag(!text.is_empty(), &format!("{name} = {}", quote_text(text)));
    let databases = request.target.iter().flat_map(|target| &target.databases);
    let accepted: Vec<String> = request.accept.iter().map(|name| quote_text(name)).collect();
    let backup_options = [
        flag(request.revision_history, "revision_history"),
        flag(
            encryption == "passphrase",
            "encryption_passphrase = :'passphrase'",
        ),
        flag(encryption == "kms", "kms = :'kms'"),
        flag(
            !accepted.is_empty(),
            &format!("accept = ({})", accepted.join(", ")),
        ),
    ];
    let given = request.options.iter().flat_map(|options| &options.given);
    let given = given.map(|own| Some(BackupOptions::find(&own.name)?.write_sql(&own.values)));
    let schedule_options = [
        setting("first_run", &request.first_run),
        setting("keep", &request.keep),
        setting("restore_test", &request.restore_test),
        setting("restore_test_into", &request.restore_test_into),
        flag(request.ignore_existing_backups, "ignore_existing_backups"),
    ];
    format!(
        "CREATE SCHEDULE{} FOR BACKUP{} OF SOURCE {}\n  INTO {}{}\n  \
         RECURRING {} FULL BACKUP {}{};",
        flag(
            !request.label.is_empty(),
            &format!(" {}", quote_text(&request.label))
        )
        .unwrap_or_default(),
        clause(
            " DATABASE",
            databases.map(|name| quote_name(name)).collect()
        ),
        quote_name(&request.source),
        if without_secrets(&request.into) == request.into {
            quote_text(&request.into)
        } else {
            ":'collection'".to_owned()
        },
        clause(
            "\n  WITH",
            backup_options.into_iter().chain(given).flatten().collect()
        ),
        quote_text(&request.recurring),
        match request.full_backup.as_str() {
            ALWAYS => ALWAYS.to_owned(),
            cadence => quote_text(cadence),
        },
        clause(
            "\n  WITH SCHEDULE OPTIONS",
            schedule_options.into_iter().flatten().collect()
        ),
    )
}

async fn render(cx: &Context, error: Option<&Fault>) -> Reply {
    if !cx.may_somewhere(Role::Operator) {
        let fault = Fault::new(
            ErrorCode::PermissionDenied,
            "a new schedule needs the role operator",
        );
        return Err(fault.hint("ask an admin for it").into());
    }
    let sources = cx.api.list_sources().await?.sources;
    let mut offered: Vec<&v1::Source> = sources.iter().collect();
    offered.retain(|source| cx.may(Role::Operator, &source.name));
    let chosen = offered
        .iter()
        .find(|source| source.name == cx.param("source"));
    let body = match chosen.or(offered.first()) {
        None => html! {
            div.card {
                (ui::empty(
                    "No sources",
                    html! { a href="/setup" { "Protect a server" } },
                ))
            }
        },
        Some(source) => {
            let preview = preview(cx, source).await;
            let stores = stores(cx).await?;
            html! {
                form.columns method="post" action="/schedules/new"
                    data-preview="/schedules/preview" {
                    div.card.pad.stack { (cx.csrf()) (controls(cx, &sources, source, &stores, error)) }
                    div.stack id="preview" data-previewed { (preview) }
                }
            }
        }
    };
    let subtitle =
        html! { "The cluster checks the source and the store before it creates the schedule." };
    let content = html! {
        (ui::heading("New schedule", subtitle, html! {}))
        @if let Some(error) = error { (ui::fault(error)) }
        (body)
    };
    Ok(cx.page(NavigationEntry::Schedules, "New schedule", content))
}

/// Returns the stores to suggest.
async fn stores(cx: &Context) -> Result<Vec<String>, Fault> {
    let allowed = cx.api.list_allowed_stores().await?.stores;
    let mut stores: Vec<String> = allowed.into_iter().map(|store| store.prefix).collect();
    if cx.is_admin() {
        let connections = cx.api.list_connections("").await?.connections;
        stores.extend(
            connections
                .iter()
                .map(|connection| format!("external://{}", connection.name)),
        );
    }
    Ok(stores)
}

fn controls(
    cx: &Context,
    sources: &[v1::Source],
    source: &v1::Source,
    stores: &[String],
    error: Option<&Fault>,
) -> Html {
    let names = sources.iter().map(|source| source.name.as_str());
    let names = names
        .filter(|name| cx.may(Role::Operator, name))
        .map(|name| (name, name));
    let input = |name: &str, placeholder: &str, list: Option<&str>| {
        html! {
            input name=(name) value=(value(cx, name)) placeholder=(placeholder) list=[list]
                required[matches!(name, "into" | "recurring")]
                autocomplete="off" spellcheck="false";
        }
    };
    let kinds = [
        ("", "None"),
        ("passphrase", "Passphrase"),
        ("kms", "KMS key"),
    ];
    html! {
        div.fields {
            (ui::field("Source", "", ui::select("source", &source.name, names)))
            (ui::field("Label", "", input("label", "nightly", None)))
        }
        (ui::field(
            "Databases",
            "Separate names with commas.",
            input("databases", "All databases", None),
        ))
        (ui::field("Collection", "A connection, or the URI of a bucket or directory.",
            input("into", "external://vault/shop", Some("stores"))))
        datalist id="stores" { @for store in stores { option value=(store) {} } }
        div.fields {
            (ui::field(
                "Back up",
                "Cron in UTC, or @daily.",
                input("recurring", "", Some("cadences")),
            ))
            (ui::field(
                "Take a full",
                "The other runs are incremental.",
                input("full", "Every time", Some("cadences")),
            ))
        }
        datalist id="cadences" { @for cadence in CADENCES { option value=(cadence) {} } }
        @for option in list_offered::<BackupOptions>() { (render_field(&option, cx.param(&option.flag()))) }
        @if cx.may_somewhere(Role::Admin) {
            (ui::field(
                "Keep backups for",
                "An age such as 30d. Older chains are removed.",
                input("keep", "For ever", None),
            ))
        }
        @if cx.may_somewhere(Role::Restorer) {
            (restore_tests::controls(cx, sources, cx.param("test"), cx.param("scratch")))
        }
        (ui::field("Encryption", "", ui::select("encryption", cx.param("encryption"), kinds)))
        div.fields.keys {
            (ui::field("Passphrase or KMS URI", "Without it, nobody can restore.", ui::secret("key", "")))
            (ui::field("The same again", "", ui::secret("key_again", "")))
        }
        div {
            (ui::checkbox(
                "history",
                "Keep revision history, to restore any instant",
                cx.flag("history"),
            ))
            (ui::checkbox(
                "first_now",
                "Take the first full now",
                !value(cx, "first_now").is_empty(),
            ))
            (ui::checkbox("existing", "Accept a collection that has backups", cx.flag("existing")))
            (shortfalls::render_boxes(cx, error))
        }
        div.actions {
            button.button.primary { "Create schedule" }
            button.button.no-script formaction="/schedules/preview" formnovalidate { "Preview" }
        }
    }
}

/// Parses the cadence of fulls, and that of incrementals if there are any.
fn cadences(request: &v1::CreateScheduleRequest) -> Result<(Cron, Option<Cron>), Fault> {
    let recurring = Cron::read(&request.recurring)?;
    Ok(match request.full_backup.as_str() {
        ALWAYS => (recurring, None),
        full => (Cron::read(full)?, Some(recurring)),
    })
}

async fn preview(cx: &Context, source: &v1::Source) -> Html {
    let request = request(cx, &source.name);
    let plan = match cadences(&request) {
        Ok((full, incremental)) => {
            let has_incrementals = incremental.is_some();
            let estimate =
                storage_estimate::describe(cx, source, &request, &full, has_incrementals);
            let estimate = estimate.await;
            html! {
                (ui::card("Runs", runs(cx, &request, &full, incremental.as_ref())))
                (ui::card("Storage", estimate))
            }
        }
        Err(fault) => ui::fault(&fault),
    };
    html! { (plan) (ui::equivalent(&statement(&request, cx.param("encryption")), "")) }
}

fn runs(
    cx: &Context,
    request: &v1::CreateScheduleRequest,
    full: &Cron,
    incremental: Option<&Cron>,
) -> Html {
    let first = (!request.first_run.is_empty()).then_some(cx.now);
    let fulls = first.into_iter().chain(full.occurrences(cx.now));
    let mut runs: Vec<_> = fulls
        .take(PREVIEWED_RUNS)
        .map(|time| (time, "Full"))
        .collect();
    // Incrementals wait for the first full.
    if let Some(cron) = incremental
        && let Some((first, _)) = runs.first().copied()
    {
        let times = cron.occurrences(first).take(PREVIEWED_RUNS);
        runs.extend(times.map(|time| (time, "Incremental")));
    }
    runs.sort_unstable();
    let rows = html! {
        @for (time, kind) in runs.into_iter().take(PREVIEWED_RUNS) {
            tr { td { (cx.time(time)) } td { (kind) } td.num.muted { (cx.relative(time)) } }
        }
    };
    html! {
        (ui::facts([
            ("Full", html! { (full.in_words()) }),
            ("Incremental", html! { @if let Some(cron) = incremental { (cron.in_words()) } }),
        ]))
        (ui::table("Next runs", &["Next runs", "Kind", "From now|num"], rows))
    }
}
