//! The first two steps: a server's address, and its check.

use axum::extract::Path;
use holdfast_client::setup::{Protection, UNLIMITED_WAL};
use holdfast_client::v1;
use holdfast_types::check::{DatabaseSize, Need};
use holdfast_types::{ByteCount, Fault};
use maud::{Html, html};

use crate::components::check_findings::{render_missing, render_weak_tables};
use crate::components::setup_steps::{ACCEPT, DATABASE, link, path, read_protection, render_step};
use crate::context::Context;
use crate::reply::{self, Reply};
use crate::ui::{self, Tone};

const TLS_MODES: [(&str, &str); 3] = [
    ("prefer", "If the server offers it"),
    ("require", "Required"),
    ("verify-full", "Required, with a trusted certificate"),
];

pub(super) async fn show_form(cx: Context) -> Reply {
    render(&cx, None)
}

fn render(cx: &Context, error: Option<&Fault>) -> Reply {
    let field = |label, help, name, placeholder| {
        ui::field(label, help, ui::input(name, cx.param(name), placeholder))
    };
    let content = html! {
        form.card.pad.stack method="post" action="/setup" {
            (cx.csrf())
            (field("Name", "Lists and commands show it.", "name", "shop"))
            div.fields { (field("Host", "As the workers reach it.", "host", "db1.example")) (field("Port", "", "port", "5432")) }
            div.fields {
                (field("Role", "The next step says which rights it lacks.", "role", "postgres"))
                (ui::field("Password", "It is stored encrypted, and never shown again.", ui::secret("password", "")))
            }
            (ui::field("TLS", "", ui::select("tls", cx.param("tls"), TLS_MODES)))
            div.actions { button.button.primary { "Check the server" } }
        }
    };
    render_step(cx, "Server", error, content)
}

fn read_member(cx: &Context) -> Result<v1::Member, Fault> {
    let or = |name, default| {
        Some(cx.param(name))
            .filter(|value| !value.is_empty())
            .unwrap_or(default)
    };
    let host = cx.param("host");
    if host.is_empty()
        || !host
            .chars()
            .all(|character| character.is_alphanumeric() || ".-_:".contains(character))
    {
        return Err(Fault::invalid(format!(
            "the host \"{host}\" is not a name or an IP address"
        ))
        .hint("write only the host, such as db1.example"));
    }
    let port = or("port", "5432");
    let port: u16 = port
        .parse()
        .map_err(|_| Fault::invalid(format!("the port \"{port}\" is not a number up to 65535")))?;
    let host = if host.contains(':') {
        format!("[{host}]")
    } else {
        host.to_owned()
    };
    let tls = match or("tls", "prefer") {
        "verify-full" => "verify-full&sslrootcert=system".to_owned(),
        mode => ui::segment(mode),
    };
    Ok(v1::Member {
        name: "main".to_owned(),
        address: format!(
            "postgres://{}@{host}:{port}/postgres?sslmode={tls}",
            ui::segment(or("role", "postgres"))
        ),
        password: cx.raw_param("password").to_owned(),
        ..v1::Member::default()
    })
}

/// Registers the server. One that cannot be reached is dropped again, so that the form can be corrected.
pub(super) async fn add(cx: Context) -> Reply {
    let name = cx.param("name");
    let adding = async {
        let members = vec![read_member(&cx)?];
        if cx
            .api
            .list_sources()
            .await?
            .sources
            .iter()
            .any(|source| source.name == name)
        {
            return Err(
                Fault::precondition(format!("there already is a source \"{name}\""))
                    .hint("choose another name"),
            );
        }
        cx.api
            .register_source(v1::RegisterSourceRequest {
                name: name.to_owned(),
                kind: "postgres".to_owned(),
                members,
            })
            .await?;
        let reviewed = Protection::of(name).review(cx.api.as_ref()).await;
        if reviewed.is_err() {
            cx.api.drop_source(name).await?;
        }
        reviewed
    };
    match adding.await {
        Ok(_) => Ok(reply::see_other(&path(name, "check"))),
        Err(fault) => render(&cx, Some(&fault)),
    }
}

pub(super) async fn check(cx: Context, Path(name): Path<String>) -> Reply {
    let protection = read_protection(&cx, &name);
    let unnarrowed = Protection {
        databases: Vec::new(),
        ..protection.clone()
    };
    let whole = unnarrowed.review(cx.api.as_ref()).await?;
    let review = if protection.databases.is_empty() {
        whole.clone()
    } else {
        protection.review(cx.api.as_ref()).await?
    };
    let lacks = |need| review.missing.iter().any(|lack| lack.need == need);
    let content = html! {
        (render_databases(&name, &whole.databases, &protection.databases))
        div.card.pad.stack {
            p {
                @if review.missing.is_empty() { (ui::status(Tone::Ok, "Nothing is missing")) " · " }
                span.muted { (review.servers.join("; ")) }
            }
            (render_missing(&review.missing))
            (render_missing(&review.advice))
            (render_weak_tables(&review.weak_tables))
            div.actions {
                @if review.missing.is_empty() {
                    a.button.primary href=(link(&cx, &name, "store", &[])) { "Choose a store" }
                } @else {
                    a.button.primary href=(link(&cx, &name, "check", &[])) { "Check again" }
                    @if !lacks(Need::Backup) { a.button href=(link(&cx, &name, "store", &[])) { "Go on without these" } }
                    @if lacks(Need::SlotLimit) { a.button href=(link(&cx, &name, "check", &[(ACCEPT, UNLIMITED_WAL)])) { "Accept unlimited WAL" } }
                }
            }
        }
    };
    render_step(&cx, "Check", None, content)
}

/// Offers to protect only some of the databases.
fn render_databases(source: &str, all: &[DatabaseSize], chosen: &[String]) -> Html {
    html! {
        details.card.pad open[!chosen.is_empty()] {
            summary {
                @if chosen.is_empty() { "All databases are protected, also future ones. Choose some instead" }
                @else { "Only " (chosen.join(", ")) }
            }
            form.stack method="get" action=(path(source, "check")) {
                @for size in all {
                    label.check {
                        input type="checkbox" name=(DATABASE) value=(size.database) checked[chosen.contains(&size.database)];
                        (size.database) span.muted { " " (ByteCount(size.bytes)) }
                    }
                }
                div.actions { button.button { "Check these" } }
            }
        }
    }
}
