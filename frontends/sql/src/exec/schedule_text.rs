//! Prints a schedule as SQL: the statement that it runs, and the statement that would create it.

use holdfast_client::v1;
use holdfast_types::Options as _;
use holdfast_types::{BackupOptions, ScheduledLayer, ValueKind};

use super::retention_options::RetentionOptions;
use crate::syntax::ast::{
    Backup, CreateSchedule, FullCadence, IntoClause, Statement, TablePattern, Targets,
};
use crate::syntax::expression::Str;
use crate::syntax::options::{self, OptionValue, Options, Truth};
use crate::syntax::{Secrets, StatementDisplay};

/// Returns the statement that a schedule runs. The collection's address in it contains no secrets.
pub(super) fn backup_of(schedule: &v1::Schedule) -> String {
    let statement = Statement::Backup(Backup {
        targets: targets_of(schedule),
        source: Some(schedule.source.clone()),
        into: match schedule.layer() {
            ScheduledLayer::Incremental => IntoClause::Latest,
            ScheduledLayer::Full => IntoClause::Full,
        },
        collection: vec![Str::Literal(schedule.into.clone())],
        as_of: None,
        options: options_of(schedule, true),
    });
    StatementDisplay(&statement, Secrets::Shown).to_string()
}

/// Returns the statement that would create a schedule and its partner.
pub(super) fn created(schedule: &v1::Schedule, partner: Option<&v1::Schedule>) -> Statement {
    let cron = |text: &str| Str::Literal(text.to_owned());
    let is_full = schedule.layer() == ScheduledLayer::Full;
    let (recurring, full, fulls) = match (is_full, partner) {
        (true, Some(partner)) => (
            &partner.recurrence,
            FullCadence::Cron(cron(&schedule.recurrence)),
            schedule,
        ),
        (false, Some(partner)) => (
            &schedule.recurrence,
            FullCadence::Cron(cron(&partner.recurrence)),
            partner,
        ),
        (_, None) => (&schedule.recurrence, FullCadence::Always, schedule),
    };
    let option = |name: &str, value: &str| (name.to_owned(), Some(cron(value)));
    let mut schedule_options = vec![
        option("on_execution_failure", &fulls.on_execution_failure),
        option("on_previous_running", &fulls.on_previous_running),
    ];
    if !schedule.keep.is_empty() {
        schedule_options.push(option("keep", &schedule.keep));
    }
    if schedule.keep_fulls > 0 {
        schedule_options.push(option("keep_fulls", &schedule.keep_fulls.to_string()));
    }
    schedule_options.extend(
        RetentionOptions::of(fulls)
            .0
            .iter()
            .map(|(name, value)| option(name, value)),
    );
    if let Some(test) = &fulls.restore_test {
        schedule_options.push(option("restore_test", &test.recurrence));
        if !test.into_source.is_empty() {
            schedule_options.push(option("restore_test_into", &test.into_source));
        }
    }
    Statement::CreateSchedule(CreateSchedule {
        if_not_exists: false,
        label: Some(cron(&schedule.label)),
        targets: targets_of(schedule),
        source: Some(schedule.source.clone()),
        collection: vec![cron(&schedule.into)],
        options: options_of(schedule, false),
        recurring: cron(recurring),
        full: Some(full),
        schedule_options,
    })
}

fn targets_of(schedule: &v1::Schedule) -> Targets {
    let target = schedule.target.clone().unwrap_or_default();
    if !target.databases.is_empty() {
        return Targets::Databases(target.databases);
    }
    let pattern = |name: &String| {
        let mut parts: Vec<String> = name.split('.').map(str::to_owned).collect();
        let is_all = parts.last().is_some_and(|last| last == "*");
        if is_all {
            parts.pop();
        }
        TablePattern {
            parts,
            is_all,
            rename: None,
        }
    };
    match target.tables.as_slice() {
        [] => Targets::All,
        tables => Targets::Tables(tables.iter().map(pattern).collect()),
    }
}

fn options_of(schedule: &v1::Schedule, is_detached: bool) -> Options {
    let mut options = Options::none(&options::BACKUP);
    if schedule.revision_history {
        options.set("revision_history", OptionValue::Bool(Truth::Value(true)));
    }
    if is_detached {
        options.set("detached", OptionValue::On);
    }
    if !schedule.execution_locality.is_empty() {
        let locality = Str::Literal(schedule.execution_locality.clone());
        options.set("execution locality", OptionValue::Text(locality));
    }
    let own = v1::JobOptions::read::<BackupOptions>(schedule.options.as_ref());
    for (option, values) in own.unwrap_or_default().values() {
        let value = match option.kind {
            ValueKind::Bool { default } => OptionValue::Bool(Truth::Value(!default)),
            ValueKind::Texts => OptionValue::Texts(values.into_iter().map(Str::Literal).collect()),
            ValueKind::Duration | ValueKind::Text | ValueKind::Document => {
                OptionValue::Text(Str::Literal(values.concat()))
            }
        };
        options.set(option.name, value);
    }
    // The cluster has already removed the secrets from both.
    if let Some(keys) = &schedule.keys {
        if keys.passphrase {
            let hidden = Str::Literal("*****".to_owned());
            options.set("encryption_passphrase", OptionValue::Text(hidden));
        }
        if !keys.kms.is_empty() {
            let uris = keys.kms.iter().cloned().map(Str::Literal);
            options.set("kms", OptionValue::Uris(uris.collect()));
        }
    }
    options
}
