//! Shows what a server's check has found missing, with the statements that supply it.

use holdfast_types::check::{Lack, Need};
use maud::{Html, html};

use crate::ui::{self, Tone};

fn render_remedy(lack: &Lack) -> Html {
    html! { @if let Some(remedy) = &lack.remedy { (ui::copyable(&[("Fix", remedy)])) } }
}

fn describe(lack: &Lack) -> String {
    lack.database
        .as_ref()
        .map_or(lack.what.clone(), |database| {
            format!("in database {database}, {}", lack.what)
        })
}

/// Shows each missing right or setting, with the statement that supplies it.
pub(crate) fn render_missing(missing: &[Lack]) -> Html {
    html! {
        @for lack in missing {
            @let (tone, title) = match lack.need {
                Need::Backup | Need::CronJobs => (Tone::Bad, "A backup would be incomplete"),
                Need::Log | Need::FollowedTable => (Tone::Warn, "Changes cannot be followed"),
                Need::RestoreTest => (Tone::Warn, "Restores cannot be tested here"),
                Need::Restore => (Tone::Warn, "This role cannot restore everything"),
                Need::SlotLimit | Need::Safety => (Tone::Warn, "The server's disk is at risk"),
            };
            (ui::callout(tone, title, html! { p { (describe(lack)) } (render_remedy(lack)) }))
        }
    }
}

/// Shows the tables that weaken a server's protection.
pub(crate) fn render_weak_tables(tables: &[Lack]) -> Html {
    html! {
        @if !tables.is_empty() {
            div {
                h3 { "Tables that weaken the protection" }
                p.muted { "The log cannot follow them, so they are scanned. Large ones put more than seconds at risk." }
            }
            @for table in tables { div { p.wrap { (describe(table)) } (render_remedy(table)) } }
        }
    }
}
