//! The frame around every page.

use axum::response::Response;
use holdfast_types::{ErrorCode, Fault, Role};
use maud::{DOCTYPE, Html, html};

use crate::context::Context;
use crate::session::Cookie;
use crate::ui::{self, Tone};
use crate::{assets, reply};

/// An entry of the navigation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NavigationEntry {
    Overview,
    Restore,
    Standbys,
    Jobs,
    Schedules,
    Collections,
    Workers,
    Notifications,
    Users,
    Audit,
}

/// Each section with its title, its path, and the outline of its icon in a square of 16 units.
#[rustfmt::skip]
const SECTIONS: [(NavigationEntry, &str, &str, &str); 10] = [
    (NavigationEntry::Overview, "Overview", "/", "M8 1.8 13.2 3.6V8c0 3-2.2 5.2-5.2 6.2C5 13.2 2.8 11 2.8 8V3.6ZM5.8 8l1.6 1.6 2.9-3"),
    (NavigationEntry::Restore, "Restore", "/restore", "M2.5 8a5.5 5.5 0 1 0 1.7-4L2.5 5.6m0-3.1v3.1h3.1M8 5.2V8l2 1.3"),
    (NavigationEntry::Standbys, "Standbys", "/standbys", "M5.5 5.5h8v8h-8ZM10.5 5.5v-3h-8v8h3"),
    (NavigationEntry::Jobs, "Jobs", "/jobs", "M1.8 8h2.7l2-5 3 10 2-5h2.7"),
    (NavigationEntry::Schedules, "Schedules", "/schedules", "M2.5 3.5h11v10h-11ZM2.5 6.8h11M5.5 2v2.5m5-2.5v2.5"),
    (NavigationEntry::Collections, "Collections", "/collections", "M8 2 14 5 8 8 2 5ZM2 8l6 3 6-3M2 11l6 3 6-3"),
    (NavigationEntry::Workers, "Workers", "/workers", "M2.5 2.5h11V7h-11Zm0 6.5h11v4.5h-11ZM5 4.75h.1M5 11.25h.1"),
    (NavigationEntry::Notifications, "Notifications", "/notifications", "M4 6.5a4 4 0 0 1 8 0c0 3.5 1.5 5 1.5 5h-11S4 10 4 6.5ZM6.7 14h2.6"),
    (NavigationEntry::Users, "Users", "/users", "M8 2.3a2.7 2.7 0 1 0 0 5.4 2.7 2.7 0 0 0 0-5.4ZM2.8 13.7c.5-2.4 2.5-3.7 5.2-3.7s4.7 1.3 5.2 3.7"),
    (NavigationEntry::Audit, "Audit log", "/audit", "M3.5 2h9v12h-9ZM6 5.3h4M6 8h4m-4 2.7h2.2"),
];

impl NavigationEntry {
    fn is_offered(self, cx: &Context) -> bool {
        match self {
            Self::Restore => cx.may_somewhere(Role::Restorer),
            Self::Notifications | Self::Audit => cx.is_admin(),
            _ => true,
        }
    }
}

fn document(title: &str, body: &Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " · Holdfast" }
                link rel="icon" href=(assets::path("icon.svg"));
                link rel="stylesheet" href=(assets::path("console.css"));
                link rel="stylesheet" href=(assets::path("recovery.css"));
                script src=(assets::path("console.js")) {}
                script type="module" src=(assets::path("recovery.js")) {}
                script type="module" src=(assets::path("changes.js")) {}
            }
            body { (body) }
        }
    }
}

fn brand() -> Html {
    html! {
        a.brand href="/" {
            img src=(assets::path("icon.svg")) alt="" width="22" height="22"; "Holdfast"
        }
    }
}

/// A page for a visitor who has not been let in.
pub(crate) fn bare_page(title: &str, content: &Html) -> Html {
    let body = html! { main.bare.stack { (brand()) h1 { (title) } (content) } };
    document(title, &body)
}

impl Context {
    /// Puts the content of a page into the console's frame.
    pub(crate) fn page(&self, section: NavigationEntry, title: &str, content: Html) -> Response {
        reply::html(page(self, Some(section), title, &content))
    }
}

fn page(cx: &Context, section: Option<NavigationEntry>, title: &str, content: &Html) -> Html {
    let body = html! {
        a.skip href="#main" { "Skip to content" }
        header.sidebar {
            (brand())
            nav aria-label="Main" {
                @for (entry, label, path, icon) in SECTIONS {
                    @if entry.is_offered(cx) {
                        a href=(path) aria-current=[(section == Some(entry)).then_some("page")] {
                            svg viewBox="0 0 16 16" aria-hidden="true" { path d=(icon) {} }
                            (label)
                        }
                    }
                }
            }
        }
        main.stack id="main" tabindex="-1" data-zone=(cx.browser.cookie(Cookie::Zone))
            data-snapshot[!cx.browser.is_get] {
            div id="connection" role="alert" data-keep {}
            @let notice = cx.browser.cookie(Cookie::Notice);
            div id="notice" role="status" data-keep {
                @if !notice.is_empty() { (ui::callout(Tone::Busy, notice, html! {})) }
            }
            (content)
        }
        (footer(cx))
    };
    document(title, &body)
}

fn footer(cx: &Context) -> Html {
    let is_utc = !cx.browser.cookie(Cookie::Utc).is_empty();
    html! {
        footer.account id="account" {
            form method="post" action="/zone" {
                (cx.csrf())
                input type="hidden" name="next" value=(cx.browser.return_path());
                span { "Times in " (cx.zone_name) }
                @if is_utc { button.link { "Use my zone" } }
                @else if cx.zone_name != "UTC" { button.link name="utc" value="1" { "Use UTC" } }
            }
            form method="post" action="/logout" {
                (cx.csrf())
                @if cx.caller.name.is_empty() {
                    span { "Not logged in" } a href="/login" { "Log in" }
                } @else {
                    strong { (cx.caller.name) }
                    @if cx.browser.has_session() { button.link { "Log out" } }
                }
            }
        }
    }
}

/// The page that takes the place of one that failed.
pub(crate) fn error_page(cx: &Context, fault: &Fault) -> Html {
    let title = match fault.code {
        ErrorCode::NotFound => "Not found",
        ErrorCode::PermissionDenied => "Not allowed",
        ErrorCode::Unknown => "The outcome is unknown",
        _ if cx.browser.is_get => "This page is not available",
        _ => "The request failed",
    };
    let content = html! {
        (ui::heading(title, html! { "Error code " code { (fault.code.as_str()) } }, html! {}))
        (ui::fault(fault))
        div.actions {
            button.button.needs-script type="button" data-back { "Go back" }
            a.button href="/" { "Overview" }
        }
    };
    page(cx, None, title, &content)
}

/// Returns the entry of the navigation that all pages of a source belong to.
pub(crate) fn choose_section(cx: &Context) -> NavigationEntry {
    if cx.may_somewhere(Role::Restorer) {
        NavigationEntry::Restore
    } else {
        NavigationEntry::Overview
    }
}
