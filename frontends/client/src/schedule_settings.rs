//! The table of a schedule's settings: how each is read and changed, and when a change takes effect.
//!
//! Comparisons, `apply`, a repeated `protect` and the notes of an update all derive from it.

use holdfast_proto::v1::delayed_change::Event::{self, Backup, Expiry, FullBackup, RestoreTest};
use holdfast_proto::v1::{self, AlterScheduleRequest, CreateScheduleRequest};
use holdfast_types::{BackupOptions, Fault, Options as _, ValueKind};
use std::collections::BTreeSet;

use self::Reader::{Cadence, Options, Plain, Secret, Stores};
use self::Timing::{AtOnce, Follower, Next};
use self::Update::{Field, Keys, NewSchedule, OneOption, With};
use crate::cron::Cron;

/// A setting's name, its reader, its update and its timing. A name that ends in a dot or `_` stands for
/// all names that begin with it. The first row that fits a name counts.
struct Setting(&'static str, Reader, Update, Timing);

#[rustfmt::skip]
const SETTINGS: &[Setting] = &[
    Setting("databases", Plain(|full| join(&target(full).databases)), NewSchedule, Next(FullBackup)),
    Setting("tables", Plain(|full| join(&target(full).tables)), NewSchedule, Next(FullBackup)),
    Setting("into", Plain(|full| full.into.clone()), With(set_stores), Next(FullBackup)),
    Setting("into.", Stores, With(set_stores), Next(FullBackup)),
    Setting("recurring", Cadence(read_recurring), With(set_cadences), AtOnce),
    Setting("full_backup", Cadence(read_full_backup), With(set_cadences), AtOnce),
    Setting("time_zone", Plain(|full| full.time_zone.clone()), Field(|update| &mut update.time_zone), AtOnce),
    Setting("revision_history", Plain(|full| full.revision_history.to_string()), With(set_history), Next(Backup)),
    Setting("execution_locality", Plain(|full| full.execution_locality.clone()), Field(|update| &mut update.execution_locality), Follower),
    Setting("on_execution_failure", Plain(|full| full.on_execution_failure.clone()), Field(|update| &mut update.on_execution_failure), AtOnce),
    Setting("on_previous_running", Plain(|full| full.on_previous_running.clone()), Field(|update| &mut update.on_previous_running), AtOnce),
    Setting("keep", Plain(|full| full.keep.clone()), Field(|update| &mut update.keep), Next(Expiry)),
    Setting("keep_fulls", Plain(|full| count(full.keep_fulls)), With(set_rules), Next(Expiry)),
    Setting("keep_daily", Plain(|full| count(calendar(full).daily())), With(set_rules), Next(Expiry)),
    Setting("keep_weekly", Plain(|full| count(calendar(full).weekly())), With(set_rules), Next(Expiry)),
    Setting("keep_monthly", Plain(|full| count(calendar(full).monthly())), With(set_rules), Next(Expiry)),
    Setting("keep_yearly", Plain(|full| count(calendar(full).yearly())), With(set_rules), Next(Expiry)),
    Setting("shed", Plain(|full| switch(calendar(full).shed())), With(set_rules), Next(Expiry)),
    Setting("prove", Cadence(|pair| Some(test(pair.full).recurrence)), With(set_test), AtOnce),
    Setting("prove_into", Plain(|full| test(full).into_source), Field(|update| &mut update.restore_test_into), Next(RestoreTest)),
    Setting("copy.to", Plain(|full| join(&copy(full).stores)), With(set_copy), AtOnce),
    Setting("copy.merge_localities", Plain(|full| switch(copy(full).merge_localities)), With(set_copy), AtOnce),
    Setting("copy.tested", Plain(|full| switch(copy(full).tested)), With(set_copy), Next(RestoreTest)),
    Setting("copy.keep", Plain(|full| copy(full).keep), With(set_copy), Next(Expiry)),
    Setting("copy.keep_fulls", Plain(|full| count(copy(full).keep_fulls)), With(set_copy), Next(Expiry)),
    Setting("copy.keep_daily", Plain(|full| count(copy_calendar(full).daily())), With(set_copy), Next(Expiry)),
    Setting("copy.keep_weekly", Plain(|full| count(copy_calendar(full).weekly())), With(set_copy), Next(Expiry)),
    Setting("copy.keep_monthly", Plain(|full| count(copy_calendar(full).monthly())), With(set_copy), Next(Expiry)),
    Setting("copy.keep_yearly", Plain(|full| count(copy_calendar(full).yearly())), With(set_copy), Next(Expiry)),
    Setting("copy.shed", Plain(|full| switch(copy_calendar(full).shed())), With(set_copy), Next(Expiry)),
    Setting("encrypted", Plain(|full| full.keys.is_some().to_string()), Keys, Next(FullBackup)),
    Setting("passphrase", Secret(|keys| keys.passphrase.clone()), Keys, Next(FullBackup)),
    Setting("kms", Secret(|keys| join(&keys.kms)), Keys, Next(FullBackup)),
    Setting("options.recovery_point", Options, OneOption, Follower),
    Setting("options.point_budget", Options, OneOption, Follower),
    Setting("options.alert_rows", Options, OneOption, Follower),
    Setting("options.compact", Options, OneOption, AtOnce),
    Setting("options.link_file", Options, OneOption, AtOnce),
    Setting("options.prove_limit_mib", Options, OneOption, Next(RestoreTest)),
    Setting("options.refresh", Options, OneOption, AtOnce),
    Setting("options.refresh_", Options, OneOption, AtOnce),
    Setting("options.exclude_databases", Options, OneOption, Next(FullBackup)),
    Setting("options.exclude_schemas", Options, OneOption, Next(FullBackup)),
    Setting("options.exclude_tables", Options, OneOption, Next(FullBackup)),
    Setting("options.exclude_table_data", Options, OneOption, Next(FullBackup)),
    Setting("options.publication", Options, OneOption, Next(FullBackup)),
    Setting("options.no_chain", Options, NewSchedule, Next(FullBackup)),
    Setting("options.", Options, OneOption, Next(Backup)),
];

/// The value of `full_backup` in a schedule without incrementals.
const ALWAYS: &str = "ALWAYS";

/// Where a setting's value comes from.
enum Reader {
    Plain(fn(&v1::Schedule) -> String),
    /// `None` stands for [`ALWAYS`].
    Cadence(fn(&ScheduleSettings<'_>) -> Option<String>),
    Secret(fn(&v1::EncryptionKeys) -> String),
    /// The store of each locality.
    Stores,
    /// The fields of [`BackupOptions`].
    Options,
}

/// How an update gets a setting's wanted value.
enum Update {
    /// This field takes the value as the comparison spells it.
    Field(fn(&mut AlterScheduleRequest) -> &mut Option<String>),
    With(fn(&CreateScheduleRequest, &mut AlterScheduleRequest)),
    OneOption,
    /// Keys can be replaced, but not removed.
    Keys,
    NewSchedule,
}

/// When a changed setting takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Timing {
    /// With the change.
    AtOnce,
    /// Within seconds if the schedule's chain is followed, and otherwise with its next backup.
    Follower,
    /// With the next event of this kind.
    Next(Event),
}

/// The value of a setting, spelt so that equal values are equal texts. Empty if it is not set.
#[derive(Debug)]
pub enum SettingValue {
    /// A value that may be shown.
    Plain(String),
    /// A value that may only be compared.
    Secret(holdfast_types::Secret),
}

/// All that holds the settings of a schedule.
#[derive(Debug)]
pub struct ScheduleSettings<'a> {
    /// The full schedule, as a coordinator spells it.
    pub full: &'a v1::Schedule,
    /// The cadence of the incrementals, if there are any.
    pub incremental: Option<&'a str>,
    /// The keys for new chains.
    pub keys: Option<&'a v1::EncryptionKeys>,
}

impl ScheduleSettings<'_> {
    /// Lists the names and values.
    ///
    /// # Errors
    /// A cadence or an option is invalid.
    pub fn list(&self) -> Result<Vec<(String, SettingValue)>, Fault> {
        let mut values = Vec::new();
        for Setting(name, reader, ..) in SETTINGS {
            let value = match reader {
                Plain(read) => SettingValue::Plain(read(self.full)),
                Cadence(read) => SettingValue::Plain(spell_cadence(read(self))?),
                Secret(read) => {
                    let text = self.keys.map(read).unwrap_or_default();
                    SettingValue::Secret(holdfast_types::Secret::new(text))
                }
                Stores | Options => continue,
            };
            values.push(((*name).to_owned(), value));
        }
        for (tier, store) in &self.full.locality_stores {
            values.push((format!("into.{tier}"), SettingValue::Plain(store.clone())));
        }
        let options: BackupOptions = v1::JobOptions::read(self.full.options.as_ref())?;
        for (option, given) in options.values() {
            let name = format!("options.{}", option.name);
            values.push((
                name,
                SettingValue::Plain(option.show_value(&given.join(", "))),
            ));
        }
        Ok(values)
    }
}

fn find_setting(name: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|Setting(own, ..)| {
        *own == name || (own.ends_with(['.', '_']) && name.starts_with(own))
    })
}

/// Returns when a change of the named setting takes effect.
#[must_use]
pub fn find_timing(name: &str) -> Option<Timing> {
    find_setting(name).map(|Setting(.., timing)| *timing)
}

/// Returns the update that removes the differences.
///
/// # Errors
/// The name of the first setting that only a new schedule can have.
pub fn plan_update(
    wanted: &CreateScheduleRequest,
    comparison: &v1::Comparison,
) -> Result<AlterScheduleRequest, String> {
    let wanted = &complete_retention(wanted, comparison);
    let mut update = AlterScheduleRequest {
        schedule: comparison.schedule,
        accept: wanted.accept.clone(),
        ..AlterScheduleRequest::default()
    };
    for difference in &comparison.differences {
        let name = difference.setting.as_str();
        match find_setting(name).map(|Setting(_, _, update, _)| update) {
            Some(Field(field)) => *field(&mut update) = Some(difference.wanted.clone()),
            Some(With(set)) => set(wanted, &mut update),
            Some(OneOption) => {
                let option = find_option(wanted, name.trim_start_matches("options."));
                update.options.get_or_insert_default().given.push(option);
            }
            Some(Keys) if wanted.encryption.is_some() => {
                update.encryption.clone_from(&wanted.encryption);
            }
            // A file gets this option from `recovery_point = "none"`.
            _ if name == "options.no_chain" => return Err("recovery_point".to_owned()),
            _ => return Err(name.to_owned()),
        }
    }
    Ok(update)
}

/// Returns a request that names every rule of the retention, as its comparison has found them.
#[must_use]
pub fn complete_retention(
    request: &CreateScheduleRequest,
    comparison: &v1::Comparison,
) -> CreateScheduleRequest {
    let mut request = request.clone();
    if let Some(retention) = &comparison.retention {
        request.keep = name_age(retention);
        request.keep_fulls = Some(retention.keep_fulls);
        request.keep_calendar = Some(name_calendar(retention));
    }
    if let (Some(copy), Some(retention)) = (&mut request.copy, &comparison.copy_retention) {
        copy.keep = Some(name_age(retention));
        copy.keep_fulls = Some(retention.keep_fulls);
        copy.keep_calendar = Some(name_calendar(retention));
    }
    request
}

fn name_age(retention: &v1::Retention) -> String {
    match retention.keep.as_str() {
        "" => "forever".to_owned(),
        age => age.to_owned(),
    }
}

fn name_calendar(retention: &v1::Retention) -> v1::Calendar {
    let calendar = retention.keep_calendar.unwrap_or_default();
    v1::Calendar {
        daily: Some(calendar.daily()),
        weekly: Some(calendar.weekly()),
        monthly: Some(calendar.monthly()),
        yearly: Some(calendar.yearly()),
        shed: Some(calendar.shed()),
    }
}

fn set_stores(wanted: &CreateScheduleRequest, update: &mut AlterScheduleRequest) {
    update.into = Some(wanted.into.clone());
    update.more_into.clone_from(&wanted.more_into);
}

fn set_cadences(wanted: &CreateScheduleRequest, update: &mut AlterScheduleRequest) {
    update.recurring = Some(wanted.recurring.clone());
    update.full_backup = Some(wanted.full_backup.clone());
}

fn set_history(wanted: &CreateScheduleRequest, update: &mut AlterScheduleRequest) {
    update.revision_history = Some(wanted.revision_history);
}

fn set_rules(wanted: &CreateScheduleRequest, update: &mut AlterScheduleRequest) {
    update.keep_fulls = wanted.keep_fulls;
    update.keep_calendar = wanted.keep_calendar;
}

fn set_test(wanted: &CreateScheduleRequest, update: &mut AlterScheduleRequest) {
    update.restore_test = Some(wanted.restore_test.clone());
}

fn set_copy(wanted: &CreateScheduleRequest, update: &mut AlterScheduleRequest) {
    let none = v1::CopyOptions {
        to: Some(String::new()),
        ..v1::CopyOptions::default()
    };
    update.copy = Some(wanted.copy.clone().unwrap_or(none));
}

/// Returns an option as a request has it, or else with the values that restore its default.
fn find_option(request: &CreateScheduleRequest, name: &str) -> v1::JobOption {
    let mut given = request.options.iter().flat_map(|options| &options.given);
    if let Some(option) = given.rfind(|option| option.name == name) {
        return option.clone();
    }
    let values = match BackupOptions::find(name).map(|option| option.kind) {
        Some(ValueKind::Bool { default }) => vec![default.to_string()],
        Some(ValueKind::Texts) => Vec::new(),
        _ => vec![String::new()],
    };
    v1::JobOption {
        name: name.to_owned(),
        values,
    }
}

fn read_recurring(pair: &ScheduleSettings<'_>) -> Option<String> {
    Some(pair.incremental.unwrap_or(&pair.full.recurrence).to_owned())
}

fn read_full_backup(pair: &ScheduleSettings<'_>) -> Option<String> {
    pair.incremental.map(|_| pair.full.recurrence.clone())
}

fn target(full: &v1::Schedule) -> v1::Target {
    full.target.clone().unwrap_or_default()
}

fn test(full: &v1::Schedule) -> v1::RestoreTest {
    full.restore_test.clone().unwrap_or_default()
}

fn calendar(full: &v1::Schedule) -> v1::Calendar {
    full.keep_calendar.unwrap_or_default()
}

fn copy(full: &v1::Schedule) -> v1::ScheduleCopy {
    full.copy.clone().unwrap_or_default()
}

fn copy_calendar(full: &v1::Schedule) -> v1::Calendar {
    copy(full).keep_calendar.unwrap_or_default()
}

fn count(number: u32) -> String {
    if number > 0 {
        number.to_string()
    } else {
        String::new()
    }
}

fn switch(is_on: bool) -> String {
    if is_on { "true" } else { "" }.to_owned()
}

fn join(names: &[String]) -> String {
    let names: BTreeSet<&str> = names.iter().map(String::as_str).collect();
    names.into_iter().collect::<Vec<_>>().join(", ")
}

/// Returns a cadence without its time zone, which is a setting of its own.
fn spell_cadence(text: Option<String>) -> Result<String, Fault> {
    let Some(text) = text else {
        return Ok(ALWAYS.to_owned());
    };
    let fields: Vec<&str> = text
        .split_whitespace()
        .filter(|field| !field.contains("TZ="))
        .collect();
    let bare = match fields.as_slice() {
        [] => return Ok(String::new()),
        [word] => format!("@{}", word.trim_start_matches('@').to_ascii_lowercase()),
        _ => fields.join(" "),
    };
    Ok(Cron::read(&bare)?.to_string())
}
