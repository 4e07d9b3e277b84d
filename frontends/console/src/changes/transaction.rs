//! Shows what one transaction has changed.

use holdfast_client::v1;
use maud::{Html, html};

use crate::ui::{self, Tone};

/// The tables that a line of the list names.
const MAX_TABLES: usize = 6;

/// Lists what a transaction has changed, the most first.
pub(super) fn render_changes(transaction: &v1::Transaction) -> Html {
    let mut tables: Vec<_> = transaction.tables.iter().collect();
    tables.sort_by_key(|table| {
        std::cmp::Reverse((
            table.truncated,
            table.inserted + table.updated + table.deleted,
        ))
    });
    let more = tables.len().saturating_sub(MAX_TABLES)
        + transaction.schema_changes.len().saturating_sub(MAX_TABLES);
    html! {
        ul.lines.changed {
            @for table in tables.into_iter().take(MAX_TABLES) {
                li {
                    span.mono { (table.table) }
                    @for (count, tone, word) in [(table.inserted, Tone::Ok, "inserted"), (table.updated, Tone::Busy, "updated"), (table.deleted, Tone::Bad, "deleted")] {
                        @if count > 0 { (ui::status(tone, &format!("{} {word}", ui::count(count)))) }
                    }
                    @if table.truncated { (ui::status(Tone::Warn, "truncated")) }
                    @if transaction.id.is_empty() { span.muted { "net change" } }
                }
            }
            @for object in transaction.schema_changes.iter().take(MAX_TABLES) {
                li {
                    span.mono { (object.object) } (ui::status(Tone::Warn, &object.change))
                    @if !object.alterations.is_empty() { span.wrap { (object.alterations.join("; ")) } }
                }
            }
            @if more > 0 { li.muted { "and " (more) " more" } }
        }
    }
}
