//! The settings that affect query results, such as the time zone. A restore computes generated
//! columns, indexes, checks and materialised views under them.

use super::database::StoredSetting;
use holdfast_postgres_server::backslashes::STANDARD_STRINGS;
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The built-in settings that affect results, but not how a backup's text is parsed.
const OF_OUTPUT: [&str; 10] = [
    "bytea_output",
    "datestyle",
    "default_text_search_config",
    "extra_float_digits",
    "lc_numeric",
    "lc_time",
    // This setting does not affect parsing, because our statements are escaped to work with either
    // value.
    STANDARD_STRINGS,
    "timezone",
    "timezone_abbreviations",
    "xmlbinary",
];

/// The built-in settings that affect both.
const OF_INPUT: [&str; 5] = [
    "array_nulls",
    "intervalstyle",
    "lc_monetary",
    "transform_null_equals",
    "xmloption",
];

const CONTEXT: &str = "cannot read the database's settings";

/// Selects the settings of roles and of the database, from the least to the most specific.
const STORED: &str = include_str!("result_settings/stored_settings.sql");

/// Selects the owners of relations, as [`ResultSettings::owners`] describes them. Version 14 records
/// a generated column's function for the column, and later ones for its expression.
const OWNERS: &str = include_str!("result_settings/owners.sql");

/// The settings with which sessions started in a database. Names are in lower case. In a list, a
/// later setting overrides an earlier one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ResultSettings {
    /// The settings of the server and the database.
    pub common: Vec<StoredSetting>,
    /// The owners of tables and materialised views. Empty if none has its own settings. The first
    /// is the main owner: it has the most relations that call functions, or else the most tables.
    pub owners: Vec<OwnerSettings>,
}

/// A role that owns tables or materialised views.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerSettings {
    /// The role's name.
    pub role: String,
    /// The role's own settings, which override the common ones.
    pub settings: Vec<StoredSetting>,
    /// Whether any of its indexes or generated columns calls a user's function. Only those can
    /// depend on a setting.
    pub calls_functions: bool,
    /// The schema and name of each of its materialised views.
    pub views: Vec<(String, String)>,
}

impl ResultSettings {
    /// Returns the names of the built-in settings that affect results.
    pub fn built_in() -> impl Iterator<Item = &'static str> {
        OF_OUTPUT.into_iter().chain(OF_INPUT)
    }

    /// Returns whether a setting also affects how a backup's text is parsed.
    pub fn affects_input(name: &str) -> bool {
        OF_INPUT.contains(&name)
    }

    /// Reads the settings of the session's database.
    pub(super) async fn capture(session: &Session) -> Result<Self, Fault> {
        let names: Vec<String> = Self::built_in().map(literal).collect();
        let sql = format!(
            "SELECT lower(name), reset_val FROM pg_catalog.pg_settings WHERE lower(name) IN ({}) ORDER BY 1",
            names.join(", ")
        );
        let defaults = query_rows(session, CONTEXT, &sql).await?;
        let mut common: Vec<StoredSetting> = defaults
            .iter()
            .filter_map(|row| relevant(&row.text(0), row.text(1)))
            .collect();
        let mut stored: BTreeMap<Option<String>, Vec<StoredSetting>> = BTreeMap::new();
        for row in query_rows(session, CONTEXT, STORED).await? {
            let Some(setting) = relevant(&row.text("name"), row.text("value")) else {
                continue;
            };
            // A setting of the backup's own role hides the server's.
            if row.flag("is_of_session_role") {
                common.retain(|inherited| inherited.name != setting.name);
            }
            let role = row.maybe("role").map(str::to_owned);
            stored.entry(role).or_default().push(setting);
        }
        common.extend(stored.remove(&None).unwrap_or_default());
        let mut owners = Vec::new();
        if !stored.is_empty() {
            for row in query_rows(session, CONTEXT, OWNERS).await? {
                owners.push(OwnerSettings {
                    role: row.text("role"),
                    settings: stored.remove(&Some(row.text("role"))).unwrap_or_default(),
                    calls_functions: row.flag("calls_functions"),
                    views: row
                        .list("view_schemas")?
                        .into_iter()
                        .zip(row.list("view_names")?)
                        .collect(),
                });
            }
        }
        if owners.iter().all(|owner| owner.settings.is_empty()) {
            owners.clear();
        }
        Ok(Self { common, owners })
    }

    /// Builds the settings of an older backup, which has only those of the database.
    pub(super) fn of_database<'a>(settings: impl Iterator<Item = &'a StoredSetting>) -> Self {
        let common = settings.filter_map(|setting| relevant(&setting.name, setting.value.clone()));
        Self {
            common: common.collect(),
            owners: Vec::new(),
        }
    }

    /// Returns the settings for tables, which are those of the main owner.
    pub fn for_tables(&self) -> Vec<&StoredSetting> {
        self.of_owner(self.owners.first())
    }

    /// Returns the settings of a materialised view's owner, who refreshes it.
    pub fn for_view(&self, view: &(String, String)) -> Vec<&StoredSetting> {
        self.of_owner(self.owners.iter().find(|owner| owner.views.contains(view)))
    }

    fn of_owner<'a>(&'a self, owner: Option<&'a OwnerSettings>) -> Vec<&'a StoredSetting> {
        let own = owner.into_iter().flat_map(|owner| &owner.settings);
        self.common.iter().chain(own).collect()
    }

    /// Returns the values that apply to an owner, by name.
    pub fn values<'a>(
        &'a self,
        owner: Option<&'a OwnerSettings>,
    ) -> BTreeMap<&'a String, &'a String> {
        let settings = self.of_owner(owner).into_iter();
        settings
            .map(|setting| (&setting.name, &setting.value))
            .collect()
    }
}

/// Returns the setting if it can affect results. Settings of applications and extensions have a dot
/// in their names.
fn relevant(name: &str, value: String) -> Option<StoredSetting> {
    let name = name.to_lowercase();
    let is_relevant =
        name.contains('.') || ResultSettings::built_in().any(|built_in| built_in == name);
    is_relevant.then_some(StoredSetting { name, value })
}
