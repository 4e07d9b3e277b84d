//! Reads a fleet file into entries that have their defaults. Each error names its line.

use holdfast_types::Fault;
use serde::de::DeserializeOwned;
use std::fmt;
use toml::de::DeTable;
use toml::{Table, Value};

use super::entries::{AlarmEntry, ScheduleEntry, ServerEntry, StandbyEntry, StoreEntry, UserEntry};

const DEFAULTS: &str = "defaults";
const SECTIONS: [&str; 7] = [
    DEFAULTS,
    "stores",
    "servers",
    "schedules",
    "standbys",
    "alarms",
    "users",
];

/// The settings of [`ServerEntry`]. All other settings of a server are those of its schedule.
pub(super) const SERVER_SETTINGS: [&str; 11] = [
    "address",
    "password",
    "locality",
    "replica",
    "replica_password",
    "streams",
    "max_rate_mib",
    "wal_budget_gib",
    "kind",
    "protect",
    "members",
];

/// The tables in which an entry overrides single settings of the defaults, and not the whole.
const MERGED_TABLES: [&str; 2] = ["options", "copy"];

/// In every text, this stands for the name of the entry.
pub(super) const NAME: &str = "{name}";

/// Where something stands in the file.
#[derive(Debug, Clone)]
pub(crate) struct EntryLine {
    file: String,
    line: usize,
    keys: String,
}

impl fmt::Display for EntryLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.keys)
    }
}

/// An entry, or what has been made of it.
#[derive(Clone)]
pub(super) struct Named<T> {
    pub(super) name: String,
    pub(super) place: EntryLine,
    pub(super) value: T,
}

#[derive(Default)]
pub(super) struct FleetFile {
    pub(super) stores: Vec<Named<StoreEntry>>,
    pub(super) servers: Vec<Named<ServerEntry>>,
    /// The schedules that server entries declare come first.
    pub(super) schedules: Vec<Named<ScheduleEntry>>,
    pub(super) standbys: Vec<Named<StandbyEntry>>,
    pub(super) alarms: Vec<Named<AlarmEntry>>,
    pub(super) users: Vec<Named<UserEntry>>,
}

impl FleetFile {
    /// Returns all errors, so that one run shows them.
    pub(super) fn parse(file: &str, text: &str) -> Result<Self, Vec<Fault>> {
        let line_starts: Vec<usize> = text.match_indices('\n').map(|(at, _)| at + 1).collect();
        // The error's own text would quote the line, which may have a secret.
        let describe = |error: toml::de::Error| {
            let line = find_line(&line_starts, error.span().map_or(0, |span| span.start));
            vec![Fault::invalid(format!(
                "{file}:{line}: {}",
                error.message()
            ))]
        };
        let mut reader = EntryReader {
            file,
            spans: DeTable::parse(text).map_err(describe)?.into_inner(),
            document: text.parse().map_err(describe)?,
            line_starts: &line_starts,
            faults: Vec::new(),
        };
        let fleet = reader.read_all();
        if reader.faults.is_empty() {
            Ok(fleet)
        } else {
            Err(reader.faults)
        }
    }
}

fn find_line(line_starts: &[usize], offset: usize) -> usize {
    line_starts.partition_point(|start| *start <= offset) + 1
}

struct EntryReader<'a> {
    file: &'a str,
    document: Table,
    spans: DeTable<'a>,
    line_starts: &'a [usize],
    faults: Vec<Fault>,
}

impl EntryReader<'_> {
    fn read_all(&mut self) -> FleetFile {
        let sections: Vec<String> = self.document.keys().cloned().collect();
        for section in sections
            .iter()
            .filter(|section| !SECTIONS.contains(&section.as_str()))
        {
            self.refuse(
                &[section],
                &format!("this is none of the sections {}", SECTIONS.join(", ")),
            );
        }
        let (mut server_defaults, mut schedule_defaults) =
            split_server(self.take_section(DEFAULTS));
        self.remove_wrong::<ServerEntry>(&[DEFAULTS], &mut server_defaults);
        self.remove_wrong::<ScheduleEntry>(&[DEFAULTS], &mut schedule_defaults);

        let none = Table::new();
        let mut fleet = FleetFile {
            stores: self.read_section("stores", &none),
            standbys: self.read_section("standbys", &none),
            alarms: self.read_section("alarms", &none),
            users: self.read_section("users", &none),
            ..FleetFile::default()
        };
        for (name, settings) in self.take_entries("servers") {
            let (server, mut schedule) = split_server(settings);
            schedule.insert("server".to_owned(), name.clone().into());
            let server: Named<ServerEntry> =
                self.read_entry("servers", &name, server, &server_defaults);
            let schedule = self.read_entry("servers", &name, schedule, &schedule_defaults);
            if server.value.protect != Some(false) {
                fleet.schedules.push(schedule);
            }
            fleet.servers.push(server);
        }
        fleet
            .schedules
            .extend(self.read_section("schedules", &schedule_defaults));
        fleet
    }

    fn take_section(&mut self, section: &str) -> Table {
        match self.document.remove(section) {
            None => Table::new(),
            Some(Value::Table(table)) => table,
            Some(_) => {
                self.refuse(
                    &[section],
                    "write this section in single brackets, as in [servers.shop]",
                );
                Table::new()
            }
        }
    }

    fn take_entries(&mut self, section: &str) -> Vec<(String, Table)> {
        let mut entries = Vec::new();
        for (name, value) in self.take_section(section) {
            match value {
                Value::Table(settings) => entries.push((name, settings)),
                _ => self.refuse(
                    &[section, &name],
                    &format!("an entry needs a name: write [{section}.NAME] above its settings"),
                ),
            }
        }
        entries
    }

    fn read_section<T: DeserializeOwned + Default>(
        &mut self,
        section: &str,
        defaults: &Table,
    ) -> Vec<Named<T>> {
        let entries = self.take_entries(section).into_iter();
        entries
            .map(|(name, settings)| self.read_entry(section, &name, settings, defaults))
            .collect()
    }

    fn read_entry<T: DeserializeOwned + Default>(
        &mut self,
        section: &str,
        name: &str,
        mut own: Table,
        defaults: &Table,
    ) -> Named<T> {
        let keys = [section, name];
        let mut merged = defaults.clone();
        // TOML has no null, so `false` takes a default away.
        for (key, default) in defaults {
            let is_switch = default.is_bool();
            if !is_switch && own.get(key) == Some(&Value::Boolean(false)) {
                own.remove(key);
                merged.remove(key);
            }
        }
        self.remove_wrong::<T>(&keys, &mut own);
        for (key, value) in own {
            match (merged.get_mut(&key), value) {
                (Some(Value::Table(default)), Value::Table(own))
                    if MERGED_TABLES.contains(&key.as_str()) =>
                {
                    default.extend(own)
                }
                (_, value) => {
                    merged.insert(key, value);
                }
            }
        }
        let mut merged = Value::Table(merged);
        insert_name(&mut merged, name);
        let value = merged.try_into().unwrap_or_else(|error: toml::de::Error| {
            self.refuse(&keys, error.message());
            T::default()
        });
        Named {
            name: name.to_owned(),
            place: self.locate(&keys),
            value,
        }
    }

    /// Reports each setting that `T` does not take, and leaves it out.
    fn remove_wrong<T: DeserializeOwned>(&mut self, keys: &[&str], settings: &mut Table) {
        for (key, value) in std::mem::take(settings) {
            match check_setting::<T>(&key, &value) {
                Ok(()) => {
                    settings.insert(key, value);
                }
                // A server that needs no password may say so, even without a default to take away.
                Err(_) if key == "password" && value == Value::Boolean(false) => {}
                Err(error) => {
                    let mut message = error.message().replace("unknown field", "unknown setting");
                    if matches!(keys, [DEFAULTS] | ["servers", _]) && message.ends_with("`options`")
                    {
                        message += &format!(", `{}`", SERVER_SETTINGS.join("`, `"));
                    }
                    self.refuse(&[keys, &[&key]].concat(), &message);
                }
            }
        }
    }

    fn locate(&self, keys: &[&str]) -> EntryLine {
        let mut offset = 0;
        let mut table = Some(&self.spans);
        for key in keys {
            if let Some((found, value)) = table.and_then(|table| table.get_key_value(*key)) {
                offset = found.span().start;
                table = value.get_ref().as_table();
            }
        }
        EntryLine {
            file: self.file.to_owned(),
            line: find_line(self.line_starts, offset),
            keys: keys.join("."),
        }
    }

    fn refuse(&mut self, keys: &[&str], message: &str) {
        self.faults
            .push(Fault::invalid(message).context(self.locate(keys)));
    }
}

fn split_server(settings: Table) -> (Table, Table) {
    settings
        .into_iter()
        .partition(|(key, _)| SERVER_SETTINGS.contains(&key.as_str()))
}

fn check_setting<T: DeserializeOwned>(key: &str, value: &Value) -> Result<(), toml::de::Error> {
    let mut alone = Table::new();
    alone.insert(key.to_owned(), value.clone());
    alone.try_into::<T>().map(drop)
}

fn insert_name(value: &mut Value, name: &str) {
    match value {
        Value::String(text) => *text = text.replace(NAME, name),
        Value::Array(items) => {
            for element in items {
                insert_name(element, name);
            }
        }
        Value::Table(table) => {
            for (_, setting) in table.iter_mut() {
                insert_name(setting, name);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::entries::List;

    #[test]
    fn an_entry_fills_in_overrides_and_removes_defaults() {
        let text = r#"
            [defaults]
            into = "/backups/{name}"
            password = { env = "PASSWORD" }
            options = { compact = false, point_budget = 5 }
            [servers.shop]
            password = false
            options.point_budget = 9
            [servers.spare]
            protect = false
        "#;
        let mut fleet = FleetFile::parse("f", text).expect("a fleet");
        let passwords = fleet
            .servers
            .iter()
            .map(|server| server.value.password.is_some());
        assert_eq!(passwords.collect::<Vec<_>>(), [false, true]);
        assert_eq!(fleet.schedules.len(), 1);
        let shop = fleet.schedules.remove(0).value;
        assert_eq!(List::into_items(shop.into), ["/backups/shop"]);
        assert_eq!(
            shop.options,
            "compact = false\npoint_budget = 9".parse().ok()
        );
    }

    #[test]
    fn an_error_has_its_line_once_and_never_a_secret() {
        let cases = [
            (
                "[defaults]\nkep = '3d'\n[servers.a]\n[servers.b]",
                "f:2: defaults.kep: unknown setting",
            ),
            (
                "[servers.a]\r\n\r\npassword = 'hunter2'",
                "f:3: servers.a.password: a secret is never",
            ),
            ("[servers.a]\npassword = hunter2", "f:2: "),
            ("[servers.a]\n[servers.a]", "f:2: duplicate key"),
            (
                "\n[[servers]]",
                "f:2: servers: write this section in single brackets",
            ),
            ("[server.a]", "f:1: server: this is none of the sections"),
            (
                "[users]\nroles = []",
                "f:2: users.roles: an entry needs a name",
            ),
        ];
        for (text, start) in cases {
            let faults = FleetFile::parse("f", text).err().expect(text);
            assert_eq!(faults.len(), 1, "{faults:?}");
            let message = &faults[0].message;
            assert!(
                message.starts_with(start) && !message.contains("hunter2"),
                "{message}"
            );
        }
    }
}
