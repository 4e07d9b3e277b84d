//! Writes the fleet file of a running cluster. The cluster gives no secret away, so the file names a file for each.

use holdfast_client::setup::Protection;
use holdfast_client::{ControlApi, v1};
use holdfast_types::{Fault, OnFailure, OnPrevious};
use serde::Serialize;
use toml::{Table, Value};

use super::declared_schedule::list_default_databases;
use super::entries::{
    AlarmEntry, CopyEntry, List, ScheduleEntry, ServerEntry, StandbyEntry, StoreEntry, UserEntry,
};
use super::file::{NAME, SERVER_SETTINGS};
use super::secrets::{SecretReference, TextOrSecret};
use super::state::{FleetState, SchedulePair, spell_role};

const HEAD: &str = "# Put each secret into the file that is named for it, and check with `holdfast apply FILE --check`.\n";

struct WrittenEntry {
    section: &'static str,
    name: String,
    settings: Table,
}

fn to_table(entry: impl Serialize) -> Result<Table, Fault> {
    Table::try_from(entry)
        .map_err(|error| Fault::internal(format!("cannot write an entry: {error}")))
}

pub(crate) async fn write_fleet_file(api: &dyn ControlApi) -> Result<String, Fault> {
    let state = FleetState::fetch(api).await?;
    let mut entries = Vec::new();
    let mut add = |section, name: &str, settings| {
        let name = name.to_owned();
        entries.push(WrittenEntry {
            section,
            name,
            settings,
        });
    };
    for store in &state.stores {
        let uri = Some(refer_if_redacted(&store.uri, "store"));
        add("stores", &store.name, to_table(StoreEntry { uri })?);
    }
    for source in &state.servers {
        let pairs = state
            .schedules
            .iter()
            .filter(|pair| pair.full.source == source.name);
        let own = pairs.clone().find(|pair| pair.full.label == source.name);
        let mut settings = to_table(describe_server(source, own.is_some()))?;
        if let Some(pair) = own {
            settings.extend(to_table(describe_schedule(source, pair))?);
        }
        add("servers", &source.name, settings);
        for pair in pairs.filter(|pair| pair.full.label != source.name) {
            add(
                "schedules",
                &pair.full.label,
                to_table(describe_schedule(source, pair))?,
            );
        }
    }
    for (job, standby) in &state.standbys {
        let name = format!("{}_on_{}", standby.database, job.source);
        add(
            "standbys",
            &name,
            to_table(describe_standby(&state, job, standby))?,
        );
    }
    for alarm in &state.alarms {
        add("alarms", &alarm.name, to_table(describe_alarm(alarm))?);
    }
    for user in &state.users {
        let roles = state.roles.iter().filter(|role| role.user == user.name);
        let entry = UserEntry {
            password: (!user.changed.is_empty()).then(|| refer("user-password")),
            roles: Some(List::Many(roles.map(spell_role).collect())),
        };
        add("users", &user.name, to_table(entry)?);
    }
    check_labels(&state)?;

    let mut text = HEAD.to_owned();
    let defaults = take_defaults(&mut entries);
    if !defaults.is_empty() {
        text += &write_table("defaults", &defaults);
    }
    for entry in entries {
        text += &write_table(
            &format!("{}.{}", entry.section, quote_key(&entry.name)),
            &entry.settings,
        );
    }
    Ok(text)
}

fn check_labels(state: &FleetState) -> Result<(), Fault> {
    let mut labels = std::collections::BTreeSet::new();
    for SchedulePair { full, .. } in &state.schedules {
        if !labels.insert(&full.label) {
            return Err(Fault::precondition(format!(
                "two schedules have the label {}, and a file knows a schedule by its label",
                full.label
            ))
            .hint(format!(
                "run `holdfast schedule update {} --label NEW_LABEL`",
                full.id
            )));
        }
    }
    Ok(())
}

fn quote_key(key: &str) -> String {
    let is_bare = key
        .chars()
        .all(|letter| letter.is_ascii_alphanumeric() || "_-".contains(letter));
    // A quoted JSON string is also a valid TOML key.
    if is_bare {
        key.to_owned()
    } else {
        serde_json::Value::from(key).to_string()
    }
}

fn write_table(header: &str, settings: &Table) -> String {
    let lines: Vec<String> = settings
        .iter()
        .map(|(key, value)| format!("{key} = {value}\n"))
        .collect();
    format!("\n[{header}]\n{}", lines.concat())
}

/// Takes the settings that all schedules share out of their entries.
fn take_defaults(entries: &mut [WrittenEntry]) -> Table {
    let mut servers = entries.iter().filter(|entry| entry.section == "servers");
    let all_have_passwords = servers.all(|entry| entry.settings.contains_key("password"));
    let schedules = entries
        .iter()
        .filter(|entry| entry.settings.contains_key("into"));
    let schedules: Vec<&Table> = schedules.map(|entry| &entry.settings).collect();
    let [first, _, ..] = schedules.as_slice() else {
        return Table::new();
    };
    let mut defaults = (*first).clone();
    defaults.retain(|key, value| {
        // A server without a schedule would get the other settings of servers too.
        let may_be_default = match key {
            "password" => all_have_passwords,
            _ => key != "server" && !SERVER_SETTINGS.contains(&key),
        };
        may_be_default && schedules.iter().all(|other| other.get(key) == Some(value))
    });
    for entry in entries
        .iter_mut()
        .filter(|entry| matches!(entry.section, "servers" | "schedules"))
    {
        entry.settings.retain(|key, _| !defaults.contains_key(key));
    }
    defaults
}

fn refer(ending: &str) -> SecretReference {
    SecretReference::File(format!("secrets/{NAME}.{ending}"))
}

fn refer_if_redacted(uri: &str, ending: &str) -> TextOrSecret {
    if uri.contains("=redacted") {
        TextOrSecret::Secret(refer(ending))
    } else {
        TextOrSecret::Text(uri.to_owned())
    }
}

/// Returns a setting, unless the file would give it that value anyway.
fn unless<T: PartialEq + ToOwned + ?Sized>(value: &T, default: &T) -> Option<T::Owned> {
    (value != default).then(|| value.to_owned())
}

fn describe_server(source: &v1::Source, is_protected: bool) -> ServerEntry {
    let mut entry = ServerEntry::default();
    if let [only] = source.members.as_slice() {
        entry = describe_member(only, "password");
    } else {
        let describe = |member: &v1::Member| {
            (
                member.name.clone(),
                describe_member(member, &format!("{}.password", member.name)),
            )
        };
        entry.members = Some(source.members.iter().map(describe).collect());
    }
    entry.kind = unless(source.kind.as_str(), "postgres");
    entry.protect = unless(&is_protected, &true);
    entry
}

fn describe_member(member: &v1::Member, password_ending: &str) -> ServerEntry {
    let count_units =
        |bytes: u64, unit: u64| unless(&u32::try_from(bytes.div_ceil(unit)).ok()?, &0);
    ServerEntry {
        address: Some(member.address.clone()),
        password: member.has_password.then(|| refer(password_ending)),
        locality: unless(member.locality.as_str(), ""),
        replica: unless(member.replica(), ""),
        streams: unless(&member.streams(), &0),
        max_rate_mib: count_units(member.bytes_per_second(), 1 << 20),
        wal_budget_gib: count_units(member.wal_budget(), 1 << 30),
        ..ServerEntry::default()
    }
}

/// Writes the entry's name at the end of a path as [`NAME`], so that all entries can share the path.
fn generalize_path(store: &str, name: &str) -> String {
    match store.strip_suffix(&format!("/{name}")) {
        Some(parent) => format!("{parent}/{NAME}"),
        None => store.to_owned(),
    }
}

fn list_stores(full: &v1::Schedule) -> Vec<String> {
    let first = generalize_path(&full.into, &full.label);
    if full.locality_stores.is_empty() {
        return vec![first];
    }
    let others = full
        .locality_stores
        .iter()
        .map(|(tier, store)| (tier.as_str(), store));
    let all = [("default", &first)].into_iter().chain(others);
    all.map(|(tier, store)| format!("{store}?HOLDFAST_LOCALITY={}", tier.replace('=', "%3D")))
        .collect()
}

/// Returns the options in which a schedule differs from the one of `protect`.
fn describe_options(present: &[v1::JobOption], usual: &[v1::JobOption]) -> Table {
    let mut options = Table::new();
    for option in present.iter().filter(|option| !usual.contains(option)) {
        let value = match option.values.as_slice() {
            [only] => only
                .parse()
                .map_or_else(|_| only.as_str().into(), Value::Boolean),
            several => several.to_vec().into(),
        };
        options.insert(option.name.clone(), value);
    }
    for switch in usual
        .iter()
        .filter(|switch| present.iter().all(|option| option.name != switch.name))
    {
        options.insert(switch.name.clone(), false.into());
    }
    options
}

fn describe_schedule(
    source: &v1::Source,
    SchedulePair { full, incremental }: &SchedulePair,
) -> ScheduleEntry {
    let options = full.options.clone().unwrap_or_default().given;
    let recovery_point = options
        .iter()
        .find(|option| option.name == "recovery_point");
    let keep = if full.keep.is_empty() {
        "forever"
    } else {
        &full.keep
    };
    let mut protection = Protection::of(&source.name);
    protection.recovery_point = recovery_point.and_then(|option| option.values.first().cloned());
    protection.set_keep(keep);
    let usual = protection.request("");
    let usual_calendar = protection.retention.keep_calendar.unwrap_or_default();

    let target = full.target.clone().unwrap_or_default();
    let calendar = full.keep_calendar.unwrap_or_default();
    let keys = full.keys.clone().unwrap_or_default();
    let kms = keys
        .kms
        .iter()
        .zip(1..)
        .map(|(uri, number)| refer_if_redacted(uri, &format!("kms{number}")));
    let test = full.restore_test.as_ref();
    let full_backup = if incremental.is_some() {
        &full.recurrence
    } else {
        "ALWAYS"
    };
    ScheduleEntry {
        server: unless(&source.name, &full.label),
        databases: unless(&target.databases, &list_default_databases(&source.members))
            .map(List::Many),
        tables: List::of(target.tables),
        into: List::of(list_stores(full)),
        passphrase: keys.passphrase.then(|| refer("passphrase")),
        kms: List::of(kms.collect()),
        encrypted: unless(&full.keys.is_some(), &true),
        recovery_point: Some(
            protection
                .recovery_point
                .unwrap_or_else(|| "none".to_owned()),
        ),
        recurring: unless(
            drop_zone(&incremental.as_ref().unwrap_or(full).recurrence),
            &usual.recurring,
        ),
        full_backup: unless(drop_zone(full_backup), &usual.full_backup),
        time_zone: unless(full.time_zone.as_str(), ""),
        keep: Some(keep.to_owned()),
        keep_fulls: unless(&full.keep_fulls, &0),
        keep_daily: unless(&calendar.daily(), &0),
        keep_weekly: unless(&calendar.weekly(), &0),
        keep_monthly: unless(&calendar.monthly(), &usual_calendar.monthly()),
        keep_yearly: unless(&calendar.yearly(), &0),
        shed: unless(&calendar.shed(), &usual_calendar.shed()),
        prove: Some(
            test.map_or("never", |test| drop_zone(&test.recurrence))
                .to_owned(),
        ),
        prove_into: test.and_then(|test| unless(test.into_source.as_str(), "")),
        revision_history: unless(&full.revision_history, &false),
        execution_locality: unless(full.execution_locality.as_str(), ""),
        on_execution_failure: unless(
            &full.on_execution_failure,
            &OnFailure::default().to_string(),
        ),
        on_previous_running: unless(
            &full.on_previous_running,
            &OnPrevious::default().to_string(),
        ),
        ignore_existing_backups: None,
        accept: None,
        // The cluster knows the files only by their contents, which are among the options.
        refresh: None,
        copy: full
            .copy
            .as_ref()
            .map(|copy| describe_copy(copy, &full.label)),
        options: unless(
            &describe_options(&options, &usual.options.unwrap_or_default().given),
            &Table::new(),
        ),
    }
}

fn drop_zone(cadence: &str) -> &str {
    match cadence.split_once(' ') {
        Some((zone, rest)) if zone.contains("TZ=") => rest,
        _ => cadence,
    }
}

fn describe_copy(copy: &v1::ScheduleCopy, name: &str) -> CopyEntry {
    let calendar = copy.keep_calendar.unwrap_or_default();
    CopyEntry {
        to: List::of(
            copy.stores
                .iter()
                .map(|store| generalize_path(store, name))
                .collect(),
        ),
        keep: unless(copy.keep.as_str(), ""),
        keep_fulls: unless(&copy.keep_fulls, &0),
        keep_daily: unless(&calendar.daily(), &0),
        keep_weekly: unless(&calendar.weekly(), &0),
        keep_monthly: unless(&calendar.monthly(), &0),
        keep_yearly: unless(&calendar.yearly(), &0),
        shed: unless(&calendar.shed(), &false),
        merge_localities: unless(&copy.merge_localities, &false),
        tested: unless(&copy.tested, &false),
    }
}

fn describe_standby(state: &FleetState, job: &v1::Job, standby: &v1::Standby) -> StandbyEntry {
    let origin = state
        .schedules
        .iter()
        .find(|pair| state.locate(&pair.full.into) == job.collection);
    StandbyEntry {
        of: origin.map(|pair| pair.full.label.clone()),
        on: Some(job.source.clone()),
        database: Some(standby.origin.clone()),
        new_db_name: unless(&standby.database, &standby.origin),
        delay: unless(format!("{}s", standby.delay_seconds).as_str(), "0s"),
        reader: unless(standby.reader.as_str(), ""),
        no_owner: unless(&standby.no_owner, &false),
        no_grants: unless(&standby.no_grants, &false),
        skip_missing_roles: unless(&standby.skip_missing_roles, &false),
    }
}

fn describe_alarm(alarm: &v1::NotificationChannel) -> AlarmEntry {
    let mut entry = AlarmEntry {
        kind: Some(alarm.kind.clone()),
        url: Some(refer("url")),
        server: unless(alarm.source.as_str(), ""),
        ..AlarmEntry::default()
    };
    if matches!(alarm.kind.as_str(), "webhook" | "mail") {
        entry.secret = Some(refer("secret"));
    }
    if alarm.kind == "mail" {
        entry.mail_from = Some(TextOrSecret::Secret(refer("from")));
        entry.mail_to = Some(List::One(TextOrSecret::Secret(refer("to"))));
    }
    entry
}
