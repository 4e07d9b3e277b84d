//! The state that a session keeps between statements.

use std::collections::BTreeMap;

use holdfast_client::Zone;
use holdfast_types::{Timestamp, parse_interval};

use crate::error::{SqlError, state};
use crate::query::EvalContext;
use crate::rows::Value;
use crate::syntax::words::{VARIABLES, nearest};

/// The server version reported to drivers. The protocol is that of PostgreSQL 16.
pub(crate) const SERVER_VERSION: &str = "16.0 (Holdfast)";

/// The variables whose changes are reported to the client.
const REPORTED: [&str; 9] = [
    "application_name",
    "client_encoding",
    "datestyle",
    "integer_datetimes",
    "intervalstyle",
    "is_superuser",
    "server_encoding",
    "standard_conforming_strings",
    "timezone",
];

/// The state of a transaction block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum TransactionBlock {
    /// No transaction is open.
    #[default]
    Idle,
    Open,
    /// A statement has failed, so the transaction can only be ended.
    Failed,
}

/// The user, variables and transaction state of a SQL session.
#[derive(Debug, Clone)]
pub(crate) struct SqlSession {
    pub(crate) user: String,
    /// The current database, which is the default for unqualified table names. It may also be a
    /// source's name.
    pub(crate) database: String,
    /// Every database that has been current, most recent first. The first one that is a source is
    /// the default source.
    databases: Vec<String>,
    pub(crate) transaction: TransactionBlock,
    variables: BTreeMap<String, String>,
    /// The zone named by the variable `timezone`.
    zone: Zone,
    /// The values at connection time, for RESET.
    initial: BTreeMap<String, String>,
    version: String,
}

impl SqlSession {
    pub(crate) fn new(user: &str, database: &str) -> Self {
        let variables: BTreeMap<String, String> = VARIABLES
            .iter()
            .map(|name| ((*name).to_owned(), default_value_of(name).to_owned()))
            .collect();
        let mut session = Self {
            user: user.to_owned(),
            database: database.to_owned(),
            databases: vec![database.to_owned()],
            transaction: TransactionBlock::Idle,
            initial: variables.clone(),
            variables,
            zone: Zone::utc(),
            version: format!("Holdfast {}", env!("CARGO_PKG_VERSION")),
        };
        session.start_with("database", database);
        session
    }

    /// Sets a variable from the client's startup parameters. Unknown variables are ignored, because
    /// drivers send arbitrary ones. If this machine does not know the time zone, the session stays
    /// in UTC and reports that.
    pub(crate) fn start_with(&mut self, name: &str, value: &str) {
        let name = name.to_ascii_lowercase();
        if name == "timezone" {
            match Zone::named(value) {
                Some(zone) => self.zone = zone,
                None => return,
            }
        }
        if self.variables.contains_key(&name) && !is_fixed(&name) {
            self.variables.insert(name.clone(), value.to_owned());
            self.initial.insert(name, value.to_owned());
        }
    }

    /// Returns the variables reported to the client at startup, under PostgreSQL's names.
    pub(crate) fn reported(&self) -> Vec<(&'static str, String)> {
        let mut reported = vec![("server_version", SERVER_VERSION.to_owned())];
        for name in REPORTED {
            reported.push((spelling(name), self.get(name).to_owned()));
        }
        reported
    }

    /// Returns a variable's value, or an empty string if it is unknown.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }

    /// Returns the zone for parsing times without an offset and for displaying all times.
    pub(crate) fn zone(&self) -> &Zone {
        &self.zone
    }

    /// Returns the index of the session's default source in `names`.
    pub(super) fn source_among<'a>(
        &self,
        names: impl Iterator<Item = &'a str> + Clone,
    ) -> Option<usize> {
        let mut databases = self.databases.iter();
        databases.find_map(|database| names.clone().position(|name| name == database))
    }

    /// Returns whether SHOW BACKUPS lists individual backups by id instead of chains by directory.
    pub(super) fn lists_ids(&self) -> bool {
        is_on(self.get("use_backups_with_ids"))
    }

    /// Sets a variable. Returns its name and value if the client must be notified.
    ///
    /// # Errors
    /// If the variable does not exist or the value is invalid.
    pub(crate) fn set(
        &mut self,
        name: &str,
        value: &str,
    ) -> Result<Option<(&'static str, String)>, SqlError> {
        let is_default = value.eq_ignore_ascii_case("default")
            || name == "timezone" && value.eq_ignore_ascii_case("local");
        let value = if is_default {
            default_value_of(name)
        } else {
            value
        };
        self.show(name)?;
        let refuse = |why: &str| {
            Err(SqlError::new(
                state::INVALID_PARAMETER_VALUE,
                format!("parameter \"{name}\" {why}"),
            ))
        };
        if is_fixed(name) && !value.eq_ignore_ascii_case(self.get(name)) {
            return refuse("cannot be changed");
        }
        let is_utf8 = ["utf8", "utf-8", "unicode"].contains(&value.to_ascii_lowercase().as_str());
        match name {
            "client_encoding" if !is_utf8 => return refuse("can only be UTF8"),
            "timezone" => match Zone::named(value) {
                Some(zone) => self.zone = zone,
                None => {
                    return refuse(
                        "must be a name such as 'Europe/Berlin', from this machine's tzdata package",
                    );
                }
            },
            "use_backups_with_ids" if !is_off(value) && !is_on(value) => {
                return refuse("must be on or off");
            }
            "database" => {
                value.clone_into(&mut self.database);
                self.databases.retain(|known| known != value);
                self.databases.insert(0, value.to_owned());
            }
            "statement_timeout" if is_no_timeout(value) => {
                return refuse("must be a number of milliseconds, or a duration such as '5min'");
            }
            _ => {}
        }
        let value = match name {
            "client_encoding" => "UTF8",
            "timezone" if self.zone == Zone::utc() => "UTC",
            _ => value,
        };
        self.variables.insert(name.to_owned(), value.to_owned());
        let is_reported = REPORTED.contains(&name);
        Ok(is_reported.then(|| (spelling(name), value.to_owned())))
    }

    /// Resets one variable, or all, to the session's initial value.
    ///
    /// # Errors
    /// If the variable does not exist.
    pub(crate) fn reset(&mut self, name: &str) -> Result<Vec<(&'static str, String)>, SqlError> {
        let names: Vec<String> = match name {
            "all" => VARIABLES.iter().map(ToString::to_string).collect(),
            name => vec![name.to_owned()],
        };
        let mut reported = Vec::new();
        for name in names {
            let value = self.initial.get(&name).cloned().unwrap_or_default();
            reported.extend(self.set(&name, &value)?);
        }
        Ok(reported)
    }

    /// Returns a variable's value.
    ///
    /// # Errors
    /// If the variable does not exist.
    pub(crate) fn show(&self, name: &str) -> Result<&str, SqlError> {
        if let Some(value) = self.variables.get(name) {
            return Ok(value);
        }
        let error = SqlError::new(
            state::UNDEFINED_OBJECT,
            format!("unrecognized configuration parameter \"{name}\""),
        );
        Err(match nearest(name, VARIABLES) {
            Some(meant) => error.hint(format!("did you mean {meant}?")),
            None => error.hint("SHOW CLUSTER SETTINGS lists the cluster's settings"),
        })
    }

    /// Returns the context for evaluating this session's expressions.
    pub(crate) fn eval_context<'a>(
        &'a self,
        now: Timestamp,
        parameters: &'a [Value],
    ) -> EvalContext<'a> {
        EvalContext {
            parameters,
            now,
            zone: &self.zone,
            user: &self.user,
            database: &self.database,
            version: &self.version,
        }
    }
}

fn is_off(value: &str) -> bool {
    ["off", "false", "f", "0", "no"].contains(&value.to_ascii_lowercase().as_str())
}

fn is_on(value: &str) -> bool {
    ["on", "true", "t", "1", "yes"].contains(&value.to_ascii_lowercase().as_str())
}

fn is_no_timeout(value: &str) -> bool {
    value.parse::<u64>().is_err() && parse_interval(value).is_none_or(|time| time < 0)
}

fn is_fixed(name: &str) -> bool {
    [
        "integer_datetimes",
        "is_superuser",
        "password_encryption",
        "server_encoding",
        "server_version",
        "standard_conforming_strings",
    ]
    .contains(&name)
}

/// Returns PostgreSQL's spelling of a variable name, which clients expect.
fn spelling(name: &str) -> &'static str {
    match name {
        "datestyle" => "DateStyle",
        "intervalstyle" => "IntervalStyle",
        "timezone" => "TimeZone",
        name => VARIABLES
            .into_iter()
            .find(|known| *known == name)
            .unwrap_or(""),
    }
}

fn default_value_of(name: &str) -> &'static str {
    match name {
        "bytea_output" => "hex",
        "client_encoding" | "server_encoding" => "UTF8",
        "client_min_messages" => "notice",
        "datestyle" => "ISO, MDY",
        "default_transaction_isolation" | "transaction_isolation" => "serializable",
        "default_transaction_read_only" | "use_backups_with_ids" => "off",
        "extra_float_digits" | "lock_timeout" | "statement_timeout" => "0",
        "integer_datetimes" | "is_superuser" | "standard_conforming_strings" => "on",
        "intervalstyle" => "postgres",
        "password_encryption" => "scram-sha-256",
        "search_path" => "public",
        "server_version" => SERVER_VERSION,
        "timezone" => "UTC",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_set_shown_and_reset() {
        let mut session = SqlSession::new("ann", "bank");
        session.start_with("application_name", "psql");
        session.start_with("unheard_of", "x");
        assert_eq!(session.show("application_name"), Ok("psql"));
        let told = session.set("application_name", "x").expect("known");
        assert_eq!(told, Some(("application_name", "x".to_owned())));
        session.reset("all").expect("all are known");
        assert_eq!(session.show("application_name"), Ok("psql"));
        assert_eq!(session.show("database"), Ok("bank"));
        let sources = || ["shop", "bank"].into_iter();
        session.set("database", "app").expect("a database");
        assert_eq!(session.source_among(sources()), Some(1), "as before");
        session.set("database", "shop").expect("a source");
        session.set("database", "app").expect("a database");
        assert_eq!(session.source_among(sources()), Some(0));
        assert_eq!(session.source_among(["other"].into_iter()), None);
        for (name, value, code) in [
            ("unheard_of", "x", "42704"),
            ("timezone", "Nowhere/Else", "22023"),
            ("client_encoding", "LATIN1", "22023"),
            ("server_version", "9", "22023"),
        ] {
            let error = session.set(name, value).expect_err(name);
            assert_eq!(error.state, code, "{name}");
        }
        let error = session.show("aplication_name").expect_err("a typing error");
        assert_eq!(
            error.hint.as_deref(),
            Some("did you mean application_name?")
        );
        assert!(session.reported().iter().all(|(name, _)| !name.is_empty()));
    }

    #[test]
    fn times_are_read_and_shown_in_the_time_zone_of_the_session() {
        let time = "2026-12-22T03:55:00Z".parse().expect("a time");
        let mut session = SqlSession::new("ann", "bank");
        session.start_with("TimeZone", "Europe/Berlin");
        assert_eq!(session.show("timezone"), Ok("Europe/Berlin"));
        assert_eq!(session.zone().show(time), "2026-12-22 04:55:00+01");
        session.set("timezone", "utc").expect("known");
        assert_eq!(session.show("timezone"), Ok("UTC"));
        assert_eq!(session.zone().show(time), "2026-12-22 03:55:00+00");
        session.reset("timezone").expect("known");
        assert_eq!(session.zone().show(time), "2026-12-22 04:55:00+01");
        session.set("timezone", "LOCAL").expect("known");
        assert_eq!(session.show("timezone"), Ok("UTC"));
        let mut elsewhere = SqlSession::new("ann", "bank");
        elsewhere.start_with("timezone", "Nowhere/Else");
        assert_eq!(elsewhere.show("timezone"), Ok("UTC"), "it says so");
    }
}
