//! Compares the settings with which each role's sessions begin on the two servers.
//!
//! A session takes each setting from the first of these that has it: the role in this database, the role, the
//! database, the server. Those of the database move with it, and so do those of a role that is created.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_restore::role_check::RoleForecast;
use holdfast_postgres_schema::globals::{Globals, StoredSetting};
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::{Fault, Shortfall};
use std::collections::{BTreeMap, BTreeSet};

use super::Findings;
use crate::promotion::late_definitions::stops_writes;

/// The settings whose value changes which data a statement reads or writes.
const VITAL: [&str; 13] = [
    "array_nulls",
    "bytea_output",
    "datestyle",
    "default_text_search_config",
    "default_transaction_isolation",
    "default_transaction_read_only",
    "intervalstyle",
    "role",
    "row_security",
    "search_path",
    "standard_conforming_strings",
    "timezone",
    "transform_null_equals",
];

/// The settings that only change formats, or end a statement that takes long.
const NOTABLE: [&str; 8] = [
    "extra_float_digits",
    "idle_in_transaction_session_timeout",
    "idle_session_timeout",
    "lc_monetary",
    "lc_numeric",
    "lc_time",
    "lock_timeout",
    "statement_timeout",
];

/// Values by the lower-case name of their setting.
type Values = BTreeMap<String, String>;

fn collect<'a>(settings: impl IntoIterator<Item = &'a StoredSetting>) -> Values {
    let pairs = settings
        .into_iter()
        .map(|setting| (setting.name.to_lowercase(), setting.value.clone()));
    pairs.collect()
}

fn find_role_values(globals: &Globals, name: &str) -> Option<Values> {
    let role = globals.roles.iter().find(|role| role.name == name)?;
    Some(collect(&role.settings))
}

/// Reads a server's own values, without those that a setting of the session's role or database hides.
async fn read_server_values(session: &Session) -> Result<Values, Fault> {
    let names: Vec<String> = VITAL
        .iter()
        .chain(&NOTABLE)
        .map(|name| literal(name))
        .collect();
    let sql = format!(
        "SELECT lower(name), reset_val FROM pg_catalog.pg_settings WHERE lower(name) IN ({}) AND lower(name) NOT IN ( \
           SELECT lower(split_part(setting, '=', 1)) FROM pg_catalog.pg_db_role_setting, unnest(setconfig) AS setting \
           WHERE setdatabase IN (0, (SELECT oid FROM pg_catalog.pg_database WHERE datname = current_database())) \
             AND setrole IN (0, (SELECT oid FROM pg_catalog.pg_roles WHERE rolname = session_user)))",
        names.join(", ")
    );
    let rows = query_rows(session, "cannot read the server's settings", &sql).await?;
    Ok(rows.iter().map(|row| (row.text(0), row.text(1))).collect())
}

/// Returns a form in which two spellings of one value are equal.
fn normalise(value: &str) -> String {
    let plain = value.to_lowercase().replace(['"', ' '], "");
    let plain = plain.strip_prefix("pg_catalog.").unwrap_or(&plain);
    match plain {
        "etc/utc" | "etc/gmt" | "gmt" | "uct" | "universal" | "zulu" | "utc0" => "utc",
        "c.utf-8" | "c.utf8" | "posix" => "c",
        "true" | "yes" => "on",
        "false" | "no" => "off",
        other => return other.replace("utf-8", "utf8"),
    }
    .to_owned()
}

/// All values that may apply to one role.
#[derive(Debug, Default)]
struct Layers {
    in_database: Values,
    old_role: Values,
    /// What the role will have on the new server.
    new_role: Values,
    database: Values,
    old_server: Values,
    new_server: Values,
}

/// A setting with which a role's sessions will begin differently. `None` is a value that is not set, or hidden.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Change {
    name: String,
    old: Option<String>,
    new: Option<String>,
    /// Whether a setting of the role is the cause, and not one of the server.
    is_of_role: bool,
}

fn find_changes(layers: &Layers) -> Vec<Change> {
    let all = [&layers.old_role, &layers.new_role, &layers.old_server];
    let names: BTreeSet<&String> = all.into_iter().flat_map(Values::keys).collect();
    let mut changes = Vec::new();
    for name in names {
        let find = |role: &Values, server: &Values| {
            let order = [&layers.in_database, role, &layers.database, server];
            order
                .into_iter()
                .find_map(|values| values.get(name).cloned())
        };
        let old = find(&layers.old_role, &layers.old_server);
        let new = find(&layers.new_role, &layers.new_server);
        let is_of_role = layers.old_role.contains_key(name) || layers.new_role.contains_key(name);
        let is_known = is_of_role || old.is_some() && new.is_some();
        if is_known && old.as_deref().map(normalise) != new.as_deref().map(normalise) {
            changes.push(Change {
                name: name.clone(),
                old,
                new,
                is_of_role,
            });
        }
    }
    changes
}

fn describe(change: &Change, roles: &[&String], database: &str) -> (String, String) {
    let show = |value: &Option<String>| value.as_deref().map_or("the default".to_owned(), literal);
    let what = format!(
        "{} will be {} instead of {} for these roles: {}",
        change.name.escape_debug(),
        show(&change.new),
        show(&change.old),
        list(roles)
    );
    let assignment = change.old.as_ref().map(|value| {
        let setting = StoredSetting {
            name: change.name.clone(),
            value: value.clone(),
        };
        format!("SET {}", setting.assignment())
    });
    let assignment = assignment.unwrap_or_else(|| format!("RESET {}", change.name));
    let remedy = match roles.first() {
        Some(role) if change.is_of_role => format!(
            "on the new server, ALTER ROLE {} {assignment};",
            quote(role)
        ),
        _ => format!(
            "set it in the new server's configuration, or on the old server, ALTER DATABASE {} {assignment};",
            quote(database)
        ),
    };
    (what, remedy)
}

/// Returns whether the old database was made read-only for the move.
pub(super) fn is_read_only(forecast: &RoleForecast) -> bool {
    forecast.settings.iter().any(|(role, setting)| {
        stops_writes(role.as_deref(), setting) && normalise(&setting.value) != "off"
    })
}

/// `old` is in the old database, and `new` in the standby. `mends_roles` says that the promotion gives a role the
/// settings that it lacks.
pub(super) async fn compare(
    old: &Session,
    new: &Session,
    forecast: &RoleForecast,
    mends_roles: bool,
) -> Result<Findings, Fault> {
    let mut findings = Findings::default();
    let of_database = |wanted: Option<&String>| {
        let settings = forecast
            .settings
            .iter()
            .filter(|(role, _)| role.as_ref() == wanted);
        collect(settings.map(|(_, setting)| setting))
    };
    let mut layers = Layers {
        database: of_database(None),
        old_server: read_server_values(old).await?,
        new_server: read_server_values(new).await?,
        ..Layers::default()
    };
    let mut changes: BTreeMap<Change, Vec<&String>> = BTreeMap::new();
    for role in &forecast.logins {
        layers.in_database = of_database(Some(role));
        layers.old_role = find_role_values(&forecast.old, role).unwrap_or_default();
        layers.new_role =
            find_role_values(&forecast.new, role).unwrap_or_else(|| layers.old_role.clone());
        let mut lacking = layers.old_role.clone();
        lacking.retain(|name, _| {
            !layers.new_role.contains_key(name) && !layers.in_database.contains_key(name)
        });
        if mends_roles && !lacking.is_empty() {
            findings.remarks.push(format!(
                "role {} lacks these settings on the new server, and the move will set them for this database: {}",
                role.escape_debug(),
                list(&lacking.keys().collect::<Vec<_>>())
            ));
            layers.new_role.extend(lacking);
        }
        for change in find_changes(&layers) {
            changes.entry(change).or_default().push(role);
        }
    }
    let database = &old.info().database;
    for (mut change, roles) in changes {
        let name = change.name.clone();
        // The settings of an application or an extension have a dot in their names, and may hold secrets.
        if name.contains('.') {
            change.old = change.old.map(|_| "…".to_owned());
            change.new = change.new.map(|_| "another value".to_owned());
        }
        let (what, remedy) = describe(&change, &roles, database);
        if VITAL.contains(&name.as_str()) || name.contains('.') && change.old.is_some() {
            findings
                .differences
                .push(Shortfall::new(format!("setting:{name}"), what, remedy));
        } else if NOTABLE.contains(&name.as_str()) {
            findings.remarks.push(what);
        }
    }
    if is_read_only(forecast) {
        findings.remarks.push(format!(
            "the setting default_transaction_read_only of database {} stays behind, so the new one takes writes",
            database.escape_debug()
        ));
    }
    Ok(findings)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn zone(value: &str) -> Values {
        let pair = (!value.is_empty()).then(|| ("timezone".to_owned(), value.to_owned()));
        pair.into_iter().collect()
    }

    #[test]
    fn the_most_specific_value_on_each_side_decides() {
        // The role in the database, the old role, the new role, the database, the old server, the new server.
        for (values, expected) in [
            (["", "", "", "", "Etc/UTC", "GMT"], None),
            (
                ["", "", "", "", "Asia/Tokyo", "UTC"],
                Some(("Asia/Tokyo", "UTC", false)),
            ),
            (["", "", "", "CET", "Asia/Tokyo", "UTC"], None),
            (["", "", "", "", "Asia/Tokyo", ""], None),
            (["", "CET", "CET", "", "Asia/Tokyo", "UTC"], None),
            (
                ["", "CET", "", "", "UTC", "UTC"],
                Some(("CET", "UTC", true)),
            ),
            (
                ["", "", "CET", "EET", "UTC", "UTC"],
                Some(("EET", "CET", true)),
            ),
            (["EET", "CET", "WET", "", "Asia/Tokyo", "UTC"], None),
        ] {
            let [
                in_database,
                old_role,
                new_role,
                database,
                old_server,
                new_server,
            ] = values.map(zone);
            let layers = Layers {
                in_database,
                old_role,
                new_role,
                database,
                old_server,
                new_server,
            };
            let expected = expected.map(|(old, new, is_of_role): (&str, &str, bool)| Change {
                name: "timezone".to_owned(),
                old: Some(old.to_owned()),
                new: Some(new.to_owned()),
                is_of_role,
            });
            assert_eq!(find_changes(&layers).pop(), expected, "{values:?}");
        }
    }
}
