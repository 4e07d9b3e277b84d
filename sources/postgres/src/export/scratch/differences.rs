//! Tells the user why an answer of a scratch database may not be the source's.

use holdfast_types::Fault;

use super::{CONTEXT, ScratchDatabase};
use crate::layer::name_list::list;
use crate::restore::{RestoreProgress, try_in_savepoint};
use crate::schema::{Kind, MaterializedView};
use crate::server::identifier::literal;
use crate::server::text_row::run;

/// The settings whose values not every server has.
const NOT_PORTABLE: [&str; 5] = [
    "lc_monetary",
    "lc_numeric",
    "lc_time",
    "timezone",
    "timezone_abbreviations",
];

impl ScratchDatabase<'_> {
    /// Reports what the scratch database cannot have of the source. `statement` is the user's SQL,
    /// as far as it is known.
    pub(super) async fn note_differences(&self, statement: &str) -> Result<(), Fault> {
        let statement = statement.to_lowercase();
        let entries = || self.contents.archive.entries.iter();
        if entries().any(|entry| entry.label == "ROW SECURITY") {
            self.reporter.warning(
                "the scratch database has no row security, so tables, views and functions show every row",
            );
        }
        let code = entries().filter(|entry| {
            matches!(
                entry.kind(),
                Kind::View | Kind::MaterializedView | Kind::Function
            )
        });
        let mut texts = code.map(|entry| entry.definition.to_lowercase());
        let names_database =
            |text: &str| text.contains("current_database") || text.contains("current_catalog");
        if names_database(&statement) || texts.any(|text| names_database(&text)) {
            self.reporter
                .warning("current_database() gives the name of the scratch database");
        }
        let has_money = statement.contains("money")
            || entries().any(|entry| entry.definition.contains("\"money\""));
        self.note_missing_settings(has_money).await
    }

    async fn note_missing_settings(&self, has_money: bool) -> Result<(), Fault> {
        let (facts, session) = (&self.contents.facts, &self.maintenance);
        let (settings, mut missing) = (facts.result_settings(), Vec::new());
        run(session, CONTEXT, "BEGIN").await?;
        for (name, value) in settings.values(settings.owners.first()) {
            let set = format!("SET LOCAL {name} = {}", literal(value));
            if NOT_PORTABLE.contains(&name.as_str())
                && try_in_savepoint(session, CONTEXT, &set).await?.is_some()
            {
                missing.push((name.as_str(), value.escape_debug().to_string()));
            }
        }
        run(session, CONTEXT, "ROLLBACK").await?;
        for (name, value) in missing {
            let is_wrong = match name {
                "lc_monetary" if !has_money => continue,
                "lc_monetary" => facts.money_locale().is_some(),
                _ => name == "timezone",
            };
            let what = format!(
                "the server lacks the source's {name} {value}, so results that depend on it differ; install it, or choose another --server"
            );
            if is_wrong {
                self.reporter.problem(&what, None)?;
            } else {
                self.reporter.warning(&what);
            }
        }
        Ok(())
    }

    /// Notes that a backup has no rows of materialised views.
    pub(super) fn note_refreshed(&self, views: &[MaterializedView]) {
        let filled = views.iter().filter(|view| view.is_filled);
        let names = Vec::from_iter(filled.map(|view| format!("{}.{}", view.schema, view.name)));
        if !names.is_empty() {
            self.reporter.warning(&format!(
                "these materialized views are refreshed from the backup's tables, and may have been older at the source: {}",
                list(&names)
            ));
        }
    }
}
