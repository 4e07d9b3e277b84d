//! Writes the commands that protect a moved database as its old one was protected.

use holdfast_proto::v1;
use holdfast_types::{BackupOptions, MovedDatabase, Options, ScheduledLayer, ValueKind};

use super::Health;
use crate::setup::Protection;

const DEFAULT_PORT: &str = ":5432";

/// The length to which a database's name is cut in the name of a source.
const MAX_NAME: usize = 24;

/// The database and the server to which a cutover has moved a database.
#[derive(Debug, Clone, Copy)]
pub(super) struct NewPlace<'a> {
    pub(super) database: &'a str,
    /// `host:port`.
    server: &'a str,
}

impl<'a> NewPlace<'a> {
    pub(super) fn read(moved: &'a v1::MovedDatabase) -> Self {
        let parts = MovedDatabase::read_place(&moved.place);
        let (database, server) = parts.unwrap_or((&moved.database, "HOST"));
        Self { database, server }
    }

    /// Returns the member of a source that is this server.
    pub(super) fn find_member(self, source: &v1::Source) -> Option<&v1::Member> {
        let is_same = |server: &str| {
            server.trim_end_matches(DEFAULT_PORT) == self.server.trim_end_matches(DEFAULT_PORT)
        };
        let mut members = source.members.iter();
        members.find(|member| split_address(&member.address).1.split(',').any(is_same))
    }
}

/// Returns whether two addresses of PostgreSQL name the same host and port.
pub(super) fn is_same_server(one: &str, other: &str) -> bool {
    let read = |address| split_address(address).1.trim_end_matches(DEFAULT_PORT);
    one.contains("://") && !read(one).is_empty() && read(one) == read(other)
}

/// Returns the role, the servers and the parameters of a member's address.
fn split_address(address: &str) -> (&str, &str, Option<&str>) {
    let (address, parameters) = match address.split_once('?') {
        Some((address, parameters)) => (address, Some(parameters)),
        None => (address, None),
    };
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let login = rest.split('/').next().unwrap_or_default();
    let (role, servers) = login.rsplit_once('@').unwrap_or(("ROLE", login));
    (role, servers, parameters)
}

/// Writes the new database's address. A registered source of that server has a login that works there.
fn write_address(health: &Health, old: &v1::Source, place: NewPlace<'_>) -> String {
    let known = health
        .sources
        .iter()
        .find_map(|source| place.find_member(source));
    let (role, _, parameters) = match known {
        Some(member) => split_address(&member.address),
        None => {
            let address = old.members.first().map_or("", |member| &member.address);
            (split_address(address).0, "", None)
        }
    };
    let escape = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' | b'-' | b'.' => {
            char::from(byte).to_string()
        }
        _ => format!("%{byte:02X}"),
    };
    let database: String = place.database.bytes().map(escape).collect();
    let parameters = parameters
        .map(|text| format!("?{text}"))
        .unwrap_or_default();
    format!("postgres://{role}@{}/{database}{parameters}", place.server)
}

/// Returns a name that no source or schedule has.
fn choose_name(health: &Health, database: &str) -> String {
    let letters = database
        .chars()
        .skip_while(|letter| !letter.is_ascii_alphabetic());
    let letters = letters.take(MAX_NAME).map(|letter| match letter {
        'a'..='z' | 'A'..='Z' | '0'..='9' => letter.to_ascii_lowercase(),
        _ => '_',
    });
    let mut base: String = letters.collect();
    if base.is_empty() {
        base.push_str("main");
    }
    let is_taken = |name: &String| {
        health.sources.iter().any(|source| source.name == *name)
            || health
                .schedules
                .iter()
                .any(|schedule| schedule.label == *name)
    };
    let mut name = base.clone();
    let mut number = 1;
    while is_taken(&name) {
        number += 1;
        name = format!("{base}_{number}");
    }
    name
}

/// Names a collection beside another. Gives a placeholder if there is no such place, or it needs credentials.
fn choose_collection(old: &str, name: &str) -> String {
    let old = old.trim_end_matches('/');
    let has_path = old
        .split_once("://")
        .is_some_and(|(_, rest)| rest.contains('/'));
    if has_path && !old.contains('?') {
        format!("{old}-{name}")
    } else {
        "NEW_COLLECTION".to_owned()
    }
}

fn list_options(schedule: &v1::Schedule) -> &[v1::JobOption] {
    schedule
        .options
        .as_ref()
        .map_or(&[], |options| &options.given)
}

/// The words of a command after `holdfast`.
struct Words(Vec<String>);

impl Words {
    fn of(words: &[&str]) -> Self {
        Self(words.iter().map(ToString::to_string).collect())
    }

    fn add(&mut self, flag: &str, value: impl ToString) {
        self.0.extend([format!("--{flag}"), value.to_string()]);
    }

    /// Adds an option whose value is not the one that it would have anyway.
    fn change<T: PartialEq + ToString>(&mut self, flag: &str, value: T, default: T) {
        if value != default {
            self.add(flag, value);
        }
    }

    fn write(&self) -> String {
        // This fails only on a zero byte, which no name or setting contains.
        let line = shlex::try_join(self.0.iter().map(String::as_str)).unwrap_or_default();
        format!("`holdfast {line}`")
    }
}

/// Adds the settings that `protect` has options for. Returns the protection that it then sets up.
fn add_protection(words: &mut Words, full: &v1::Schedule, name: &str) -> Protection {
    let mut protection = Protection::of(name);
    let mut options = list_options(full).iter();
    let recovery_point = options.find(|option| option.name == "recovery_point");
    protection.recovery_point = recovery_point.and_then(|option| option.values.first().cloned());
    words.add("name", name);
    words.add(
        "recovery-point",
        protection.recovery_point.as_deref().unwrap_or("none"),
    );
    let keep = if full.keep.is_empty() {
        "forever"
    } else {
        &full.keep
    };
    protection.set_keep(keep);
    words.add("keep", keep);
    match &full.restore_test {
        Some(test) => {
            words.add("prove", &test.recurrence);
            words.change("prove-into", test.into_source.as_str(), "");
        }
        None => words.add("prove", "never"),
    }
    // Without a key, `protect` makes a passphrase.
    match &full.keys {
        Some(keys) => {
            for uri in &keys.kms {
                words.add("kms", uri);
            }
        }
        None => words.0.push("--no-encryption".to_owned()),
    }
    protection
}

/// Adds the settings in which a pair of schedules differs from that of `protect`.
fn add_differences(
    words: &mut Words,
    (full, incremental): (&v1::Schedule, Option<&v1::Schedule>),
    made: &v1::CreateScheduleRequest,
) {
    let recurring = incremental.unwrap_or(full).recurrence.as_str();
    words.change("recurring", recurring, &made.recurring);
    let full_backup = if incremental.is_some() {
        &full.recurrence
    } else {
        "ALWAYS"
    };
    words.change("full-backup", full_backup, &made.full_backup);
    words.change("time-zone", full.time_zone.as_str(), "");
    words.change("revision-history", full.revision_history, false);
    let retention = made.default_retention.clone().unwrap_or_default();
    words.change("keep-fulls", full.keep_fulls, retention.keep_fulls);
    let old = full.keep_calendar.unwrap_or_default();
    let new = retention.keep_calendar.unwrap_or_default();
    words.change("keep-daily", old.daily(), new.daily());
    words.change("keep-weekly", old.weekly(), new.weekly());
    words.change("keep-monthly", old.monthly(), new.monthly());
    words.change("keep-yearly", old.yearly(), new.yearly());
    if old.shed() != new.shed() {
        words.0.push(format!("--shed={}", old.shed()));
    }
    let given = made
        .options
        .as_ref()
        .map_or(&[][..], |options| &options.given);
    let has = |options: &[v1::JobOption], name| options.iter().any(|option| option.name == name);
    for known in BackupOptions::list() {
        let old = list_options(full)
            .iter()
            .find(|option| option.name == known.name);
        match (old, has(given, known.name)) {
            // `protect` only sets the recovery point, and switches.
            (Some(_), true) | (None, false) => {}
            (None, true) => words.add(&known.flag(), false),
            (Some(_), false) if known.kind == ValueKind::Document => {
                words.add(&known.flag(), known.value_name)
            }
            (Some(option), false) if option.values.is_empty() => words.add(&known.flag(), true),
            (Some(option), false) => {
                for value in &option.values {
                    words.add(&known.flag(), value);
                }
            }
        }
    }
    if let Some(store) = full.copy.as_ref().and_then(|copy| copy.stores.first()) {
        words.add("copy-to", choose_collection(store, &made.label));
    }
    if let Some(copy) = &full.copy {
        words.change("copy-keep", copy.keep.as_str(), "");
        words.change("copy-keep-fulls", copy.keep_fulls, 0);
        let calendar = copy.keep_calendar.unwrap_or_default();
        words.change("copy-keep-daily", calendar.daily(), 0);
        words.change("copy-keep-weekly", calendar.weekly(), 0);
        words.change("copy-keep-monthly", calendar.monthly(), 0);
        words.change("copy-keep-yearly", calendar.yearly(), 0);
    }
}

/// Writes `holdfast protect` for the new place, and `holdfast schedule update` for the settings that the first
/// has no options for. `schedules` have backed up the old database.
pub(super) fn write_commands(
    health: &Health,
    old: &v1::Source,
    place: NewPlace<'_>,
    schedules: &[&v1::Schedule],
) -> String {
    let mut fulls = schedules
        .iter()
        .filter(|schedule| schedule.layer() == ScheduledLayer::Full);
    let Some(full) = fulls.next().or(schedules.first()) else {
        return "`holdfast protect`".to_owned();
    };
    let incremental = schedules
        .iter()
        .find(|schedule| schedule.id == full.partner);
    let name = choose_name(health, place.database);
    let address = write_address(health, old, place);
    let collection = choose_collection(&full.into, &name);
    let mut protect = Words::of(&["protect", &address, "INTO", &collection]);
    let made = add_protection(&mut protect, full, &name).request(&collection);
    let beginning = ["schedule", "update", &name];
    let mut update = Words::of(&beginning);
    add_differences(&mut update, (full, incremental.copied()), &made);
    if update.0.len() == beginning.len() {
        protect.write()
    } else {
        format!("{} and {}", protect.write(), update.write())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::healthy;
    use super::*;

    /// Returns the commands for the schedules of a default `protect`, after a change of the full one.
    fn write(place: &str, change: fn(&mut v1::Schedule)) -> String {
        let made = Protection::of("bank").request("file:///b/bank");
        let retention = made.default_retention.expect("a retention");
        let mut full = v1::Schedule {
            id: 1,
            partner: 2,
            backup_type: "FULL".to_owned(),
            recurrence: made.full_backup,
            into: made.into,
            keep: retention.keep,
            keep_calendar: retention.keep_calendar,
            options: made.options,
            keys: Some(v1::ScheduleKeys::default()),
            ..v1::Schedule::default()
        };
        change(&mut full);
        let incremental = v1::Schedule {
            id: 2,
            backup_type: "INCREMENTAL".to_owned(),
            recurrence: made.recurring,
            ..v1::Schedule::default()
        };
        let mut health = healthy();
        health.sources[0].members[0].address =
            "postgres://backup@db1/bank?sslmode=require".to_owned();
        let moved = v1::MovedDatabase {
            place: place.to_owned(),
            ..v1::MovedDatabase::default()
        };
        let place = NewPlace::read(&moved);
        write_commands(&health, &health.sources[0], place, &[&incremental, &full])
    }

    #[test]
    fn the_commands_repeat_the_old_settings() {
        const SHOP: &str = "shop on db2:5432";
        assert_eq!(
            write(SHOP, |_| {}),
            "`holdfast protect postgres://backup@db2:5432/shop INTO file:///b/bank-shop --name shop \
             --recovery-point 10s --keep 14d --prove never`"
        );
        type Change = fn(&mut v1::Schedule);
        let cases: [(&str, Change, &str); 9] = [
            ("bank on db2:5432", |_| {}, "--name bank_2"),
            ("$(a b) on db2:1", |_| {}, "db2:1/%24%28a%20b%29"),
            ("a on $(b)", |_| {}, "'postgres://backup@$(b)/a'"),
            ("a on db1:5432", |_| {}, "/a?sslmode=require"),
            (SHOP, |full| full.keys = None, "--no-encryption`"),
            (
                SHOP,
                |full| full.into = "external://bank".to_owned(),
                "INTO NEW_COLLECTION",
            ),
            (
                SHOP,
                |full| full.recurrence = "0 3 * * *".to_owned(),
                "update shop --full-backup '0 3 * * *'`",
            ),
            (SHOP, |full| full.keep_calendar = None, "--keep-monthly 0"),
            (
                SHOP,
                |full| {
                    full.options
                        .get_or_insert_default()
                        .given
                        .push(v1::JobOption {
                            name: "alert_rows".to_owned(),
                            values: vec!["10000".to_owned()],
                        });
                },
                "update shop --alert-rows 10000`",
            ),
        ];
        for (place, change, expected) in cases {
            let written = write(place, change);
            assert!(written.contains(expected), "{written}");
        }
    }
}
