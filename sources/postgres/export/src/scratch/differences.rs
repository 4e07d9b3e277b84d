//! Tells the user why an answer of a scratch database may not be the source's.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_restore::{RestoreProgress, try_in_savepoint};
use holdfast_postgres_schema::expressions::join_paths;
use holdfast_postgres_schema::{Kind, MaterializedView, application_path};
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::text_row::run;
use holdfast_source::ShortfallKind;
use holdfast_types::{Fault, printable};
use std::collections::BTreeMap;

use super::{CONTEXT, ScratchDatabase};

/// The settings whose values not every server has.
const NOT_PORTABLE: [&str; 5] = [
    "lc_monetary",
    "lc_numeric",
    "lc_time",
    "timezone",
    "timezone_abbreviations",
];

/// The item of a search path that stands for the schema with the name of the role.
const OWN_SCHEMA: &str = "\"$user\"";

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
        let texts: Vec<_> = code.map(|entry| entry.definition.to_lowercase()).collect();
        let is_used =
            |word| statement.contains(word) || texts.iter().any(|text| text.contains(word));
        if is_used("current_database") || is_used("current_catalog") {
            self.reporter
                .warning("current_database() gives the name of the scratch database");
        }
        if is_used("current_setting") || self.contents.has_extension("pg_trgm") {
            self.reporter.warning(
                "a backup lacks the settings of applications and extensions in postgresql.conf, so results that depend on them may differ",
            );
        }
        if let Some((owner, path)) = self.find_owner_path() {
            self.reporter.warning(&format!(
                "names are looked up as role {} does, with the search path {}",
                owner.escape_debug(),
                printable(&path)
            ));
        }
        let has_money = statement.contains("money")
            || entries().any(|entry| entry.definition.contains("\"money\""));
        self.note_missing_settings(has_money).await
    }

    /// Returns the search path for the user's statements.
    pub(super) fn query_path(&self) -> String {
        let own = self.find_owner_path().map(|(_, path)| path);
        let common = application_path(&self.contents.facts);
        join_paths(own.into_iter().chain([common]), [])
    }

    /// Returns the role that owns the most tables and its search path, if it has its own path or schema.
    fn find_owner_path(&self) -> Option<(&str, String)> {
        let entries = &self.contents.archive.entries;
        let mut counts = BTreeMap::<&str, usize>::new();
        for table in entries.iter().filter(|entry| entry.kind() == Kind::Table) {
            *counts.entry(table.owner.as_deref()?).or_default() += 1;
        }
        let (owner, _) = counts.into_iter().max_by_key(|(_, count)| *count)?;
        let facts = &self.contents.facts;
        let own = facts.settings.iter().find(|(role, setting)| {
            role.as_deref() == Some(owner) && setting.name == "search_path"
        });
        let path = own.map_or(&facts.search_path, |(_, setting)| &setting.value);
        let has_schema = path.contains(OWN_SCHEMA)
            && entries
                .iter()
                .any(|entry| entry.schema.as_deref() == Some(owner));
        (own.is_some() || has_schema).then(|| (owner, path.replace(OWN_SCHEMA, &quote(owner))))
    }

    async fn note_missing_settings(&self, has_money: bool) -> Result<(), Fault> {
        let facts = &self.contents.facts;
        let session = &self.maintenance;
        let settings = facts.result_settings();
        let mut missing = Vec::new();
        run(session, CONTEXT, "BEGIN").await?;
        for (name, value) in settings.values(settings.owners.first()) {
            if !NOT_PORTABLE.contains(&name.as_str()) {
                continue;
            }
            let set = format!("SET LOCAL {name} = {}", literal(value));
            let rejection = try_in_savepoint(session, CONTEXT, &set).await?;
            if rejection.is_some() {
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
                self.reporter
                    .report_wrong_rows(&ShortfallKind::Settings, what)?;
            } else {
                self.reporter.warning(&what);
            }
        }
        Ok(())
    }

    /// Notes that a backup has no rows of materialised views.
    pub(super) fn note_refreshed(&self, views: &[MaterializedView]) {
        let filled = views.iter().filter(|view| view.is_filled);
        let names: Vec<_> = filled
            .map(|view| format!("{}.{}", view.schema, view.name))
            .collect();
        if !names.is_empty() {
            self.reporter.warning(&format!(
                "these materialized views are refreshed from the backup's tables, and may have been older at the source: {}",
                list(&names)
            ));
        }
    }
}
