//! The properties of a database, excluding its contents.

use super::result_settings::ResultSettings;
use crate::pg_dump::money;
use serde::{Deserialize, Serialize};

/// A configuration setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSetting {
    /// The parameter.
    pub name: String,
    /// The value as stored in the catalog. List elements are already quoted.
    pub value: String,
}

/// A granted privilege.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GrantedPrivilege {
    /// The grantee, or `None` for `PUBLIC`.
    pub grantee: Option<String>,
    /// The privilege, such as `CONNECT`.
    pub right: String,
    /// Whether the grantee has the grant option.
    pub grantable: bool,
}

/// Locale and encoding of a database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocaleFacts {
    /// The encoding's name.
    pub encoding: String,
    /// `LC_COLLATE`.
    pub collate: String,
    /// `LC_CTYPE`.
    pub ctype: String,
    /// The provider of the default collation: `c` for the C library, `i` for ICU, `b` for built-in.
    pub provider: char,
    /// The locale for the ICU or built-in provider.
    pub locale: Option<String>,
    /// Rules added to an ICU locale.
    pub icu_rules: Option<String>,
    /// The collation version with which the database's indexes were built.
    pub version: Option<String>,
}

/// An installed extension.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extension {
    /// The extension's name.
    pub name: String,
    /// The extension's version.
    pub version: String,
    /// The schema that contains the extension's objects.
    pub schema: String,
    /// Its owner, unless that is a superuser. `None` in layers from releases that did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

fn yes() -> bool {
    true
}

impl StoredSetting {
    /// Whether it is an application's or an extension's.
    pub(super) fn is_custom(&self) -> bool {
        self.name.contains('.')
    }
}

/// The properties of a database, excluding its contents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseFacts {
    /// The database's name.
    pub name: String,
    /// The database's owner.
    pub owner: String,
    /// Locale and encoding.
    pub locale: LocaleFacts,
    /// The database's default tablespace.
    pub tablespace: String,
    /// Whether the database accepts connections.
    pub allow_connections: bool,
    /// The maximum number of connections, or −1 for no limit.
    pub connection_limit: i32,
    /// Whether it is a template.
    pub is_template: bool,
    /// The database's comment.
    pub comment: Option<String>,
    /// The privileges, if they are not the default.
    pub grants: Option<Vec<GrantedPrivilege>>,
    /// The database's settings, for all roles (`None`) or for one role.
    pub settings: Vec<(Option<String>, StoredSetting)>,
    /// The settings that affect results. `None` in layers from releases that did not record them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result_settings: Option<ResultSettings>,
    /// A session's search path in the database. Functions in constraints may depend on it.
    pub search_path: String,
    /// Whether the database still has the default schema `public`.
    pub has_public: bool,
    /// Whether `public` has a comment. pg_dump does not record that the default comment was
    /// removed.
    #[serde(default = "yes")]
    pub has_public_comment: bool,
    /// The installed extensions.
    pub extensions: Vec<Extension>,
    /// The server's major version.
    pub server_major: u32,
}

impl DatabaseFacts {
    /// Removes the settings of applications and extensions, which may be secrets. Returns the names of the database's.
    pub fn remove_custom_settings(&mut self) -> Vec<String> {
        if let Some(results) = &mut self.result_settings {
            let of_owners = results.owners.iter_mut().map(|owner| &mut owner.settings);
            for settings in of_owners.chain([&mut results.common]) {
                settings.retain(|setting| !setting.is_custom());
            }
        }
        let removed = self
            .settings
            .extract_if(.., |(_, setting)| setting.is_custom());
        removed.map(|(_, setting)| setting.name).collect()
    }

    /// Returns the settings that affect results, as far as the backup has them.
    pub fn result_settings(&self) -> ResultSettings {
        self.result_settings.clone().unwrap_or_else(|| {
            let common = self.settings.iter().filter(|(role, _)| role.is_none());
            ResultSettings::of_database(common.map(|(_, setting)| setting))
        })
    }

    /// Returns the locale of the database's amounts, unless it writes them as the C locale does. The
    /// locale decides how many digits of a stored amount are decimals.
    pub fn money_locale(&self) -> Option<String> {
        let settings = self.result_settings();
        let mut for_tables = settings.for_tables().into_iter();
        let setting = for_tables.rfind(|setting| setting.name == "lc_monetary")?;
        Some(setting.value.clone()).filter(|locale| !money::is_like_c(locale))
    }
}
