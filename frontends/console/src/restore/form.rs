//! The controls of the restore form. The script fills the regions between them.

use holdfast_client::v1;
use holdfast_types::{RestoreOptions, Role, SourceKind};
use maud::{Html, html};

use super::contents::LAST_BACKUP;
use super::timeline::RANGES;
use crate::components::change_links;
use crate::components::customer_fields::{render_links_field, render_row_field};
use crate::components::option_fields::{list_offered, render_field};
use crate::context::Context;
use crate::ui::{self, hidden};

/// The instants that take one click.
const QUICK_TIMES: [&str; 3] = ["1 minute ago", "10 minutes ago", "1 hour ago"];

/// Returns whether a source has schemas, definitions and dry runs, as PostgreSQL does.
pub(super) fn has_definitions(source: &v1::Source) -> bool {
    let kind = source.kind.parse::<SourceKind>();
    kind.is_ok_and(|kind| kind.descriptor().has_definitions)
}

/// The form that restores `source`. `sources` are all that the caller sees. `activity` is the region
/// for its changes, or empty.
pub(crate) fn render_form(
    cx: &Context,
    source: &v1::Source,
    sources: &[v1::Source],
    activity: &Html,
) -> Html {
    let name = source.name.as_str();
    if !cx.may(Role::Restorer, name) && !cx.may(Role::Operator, name) {
        let advice = html! { "Ask an admin for the role restorer or operator on " (name) "." };
        return ui::card(
            "Timeline",
            ui::empty("Your role cannot look into backups", advice),
        );
    }
    // A link may name a collection that the cluster does not know for this source.
    let from = cx.param("from");
    let is_known = source
        .collections
        .iter()
        .any(|collection| collection.stores.iter().any(|store| store == from));
    let stores = if is_known { "" } else { from };
    html! {
        div.no-script {
            (ui::card("Timeline", ui::empty("Restoring in the console needs JavaScript", html! {
                "Without it, use " code { "holdfast restore" } " or SQL."
            })))
        }
        form.stack.needs-script id="restore" method="post" autocomplete="off"
            action={ "/sources/" (ui::segment(name)) } data-keep {
            (cx.csrf())
            (when(cx, source, stores, activity))
            div.restore-steps id="steps" {
                (what(cx, source))
                (how(cx, source, sources))
            }
        }
    }
}

fn when(cx: &Context, source: &v1::Source, stores: &str, activity: &Html) -> Html {
    let has_log = source.protection.iter().any(|part| part.log.is_some());
    html! {
        section.card {
            div.step-title {
                h2 { span.step aria-hidden="true" { "1" } "Choose a time" }
                @if !ui::is_empty(activity) { (change_links::render_link(&source.name)) }
                div.segments role="radiogroup" aria-label="Period shown" {
                    @for (value, label, _) in RANGES {
                        label {
                            input type="radio" name="range" value=(value)
                                checked[value == cx.param("range")];
                            (label)
                        }
                    }
                }
            }
            (activity)
            div id="timeline" { p.pad.muted { "Reading the backups…" } }
            div.times id="times" {
                input type="text" id="time" spellcheck="false" placeholder="14:30, or 5 minutes ago"
                    aria-label="Time to restore";
                button.button type="button" data-at="" { "Latest state" }
                @if has_log { button.button type="button" data-at=(LAST_BACKUP) { "End of the last backup" } }
                @for time in QUICK_TIMES { button.button type="button" data-at=(time) { (time) } }
            }
            div role="status" {
                div id="instant" {
                    @for name in ["at", "track", "from", "subdir"] { (hidden(name, cx.param(name))) }
                }
                div id="backup" {}
                div id="failure" {}
            }
            div id="chains" {}
            (access(stores))
        }
    }
}

/// The fields for secrets that the cluster does not have, or does not lend to the caller.
fn access(stores: &str) -> Html {
    let uris = "Only if the cluster does not know the collection or its credentials. One store on \
                each line, the default store first.";
    html! {
        details.more id="access" open[!stores.is_empty()] {
            summary { "Keys and other collections" }
            div.stack.pad {
                div.fields {
                    (ui::field("Passphrase", "", html! {
                        input type="password" name="passphrase" autocomplete="off";
                    }))
                    (ui::field("Or the URI of a KMS key", "", html! {
                        input type="password" name="kms" autocomplete="off";
                    }))
                }
                (ui::field("Collection", uris, html! {
                    textarea name="stores" rows="2" spellcheck="false" { (stores) }
                }))
                div { button.button type="button" data-reload { "Read the backups" } }
            }
        }
    }
}

fn what(cx: &Context, source: &v1::Source) -> Html {
    let members = source
        .members
        .iter()
        .map(|member| (member.name.as_str(), member.name.as_str()));
    html! {
        section.card {
            div.step-title { h2 { span.step aria-hidden="true" { "2" } "Choose what to bring back" } }
            div.filters.finder {
                input type="search" name="q" placeholder="Find a table or database"
                    aria-label="Find a table or database" aria-keyshortcuts="/";
                @if source.members.len() > 1 {
                    label {
                        span.visually-hidden { "Server" }
                        (ui::select("member", cx.param("member"), [("", "All servers")].into_iter().chain(members)))
                    }
                }
            }
            div id="objects" { @for name in ["object", "older"] { (hidden(name, cx.raw_param(name))) } }
        }
    }
}

fn how(cx: &Context, source: &v1::Source, sources: &[v1::Source]) -> Html {
    let fits =
        |target: &&v1::Source| target.kind == source.kind && cx.may(Role::Restorer, &target.name);
    let others = sources
        .iter()
        .filter(|other| other.name != source.name)
        .filter(fits);
    let targets = std::iter::once(source).chain(others);
    let targets = targets.map(|target| (target.name.as_str(), target.name.as_str()));
    let is_rich = has_definitions(source);
    let own = ["into_source", "into_db", "for", "links"].map(str::to_owned);
    let offered = list_offered::<RestoreOptions>().map(|option| option.flag());
    let has_options = offered.chain(own).any(|name| cx.flag(&name));
    html! {
        section.card id="how" {
            div.step-title { h2 { span.step aria-hidden="true" { "3" } "Check and restore" } }
            div.pad.naming hidden data-for=(if is_rich { "table database" } else { "database" }) {
                (ui::field("Restore under the name", "", html! {
                    input type="text" name="new_name" value=(cx.param("new_name")) spellcheck="false";
                }))
            }
            div id="plan" {}
            details.more hidden open[has_options] data-for="table database source" {
                summary { "More options" }
                div.stack.pad {
                    div.fields {
                        (ui::field("Into the source", "", ui::select("into_source", cx.param("into_source"), targets)))
                        div hidden data-for="table" {
                            (ui::field("Into the database", "", html! {
                                input type="text" name="into_db" value=(cx.param("into_db")) placeholder="Its own" spellcheck="false";
                            }))
                        }
                    }
                    (ui::field("Accept a shortfall", "Its name, if a job has failed for one that no dry run shows.", html! {
                        input type="text" name="accept" spellcheck="false";
                    }))
                    @if is_rich {
                        div.stack hidden data-for="database" {
                            (render_row_field(cx, false))
                            (render_links_field(cx))
                        }
                        div {
                            @for option in list_offered::<RestoreOptions>() {
                                @let scope = if option.needs_tables { "table" } else { "table database source" };
                                div data-for=(scope) { (render_field(&option, cx.param(&option.flag()))) }
                            }
                        }
                    }
                }
            }
            template id="no-plan" {
                div id="plan" {
                    (ui::empty("Nothing is chosen yet", html! {
                        "Choose a table or database to see what a restore would do. "
                        "A restore never changes existing data."
                    }))
                }
            }
        }
    }
}
