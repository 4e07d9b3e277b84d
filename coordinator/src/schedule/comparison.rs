//! Compares the request for a schedule with the pair of schedules that the cluster has.

use holdfast_client::Cron;
use holdfast_proto::v1;
use holdfast_types::{
    Age, Fault, Locality, Millis, OnFailure, OnPrevious, ScheduleId, ScheduledLayer,
};
use std::collections::{BTreeMap, BTreeSet};

use super::create::{read_keep, word};
use super::keys::open_keys;
use super::pace::{FullsOption, Pace, read_zone};
use super::view::views_of;
use crate::comparison::Settings;
use crate::core::Core;
use crate::location::{Collection, show_stores};

pub(crate) async fn compare(
    core: &Core,
    request: v1::CreateScheduleRequest,
) -> Result<v1::Comparison, Fault> {
    let ids: Vec<ScheduleId> = core.replica.read(|ledger| {
        let of_source = ledger
            .schedules()
            .filter(|record| record.template.source.as_str() == request.source);
        let labelled =
            of_source.filter(|record| request.label.is_empty() || record.label == request.label);
        labelled.map(|record| record.id).collect()
    });
    let wanted = list_wanted_settings(core, request)?;
    let views = views_of(core, &ids).await;
    let mut comparisons = Vec::new();
    for full in views
        .iter()
        .filter(|view| view.layer() == ScheduledLayer::Full)
    {
        let incremental = views.iter().find(|view| view.id == full.partner);
        let sealed = core
            .replica
            .read(|ledger| ledger.schedule(ScheduleId(full.id))?.template.keys.clone());
        let keys = open_keys(core, sealed.as_ref())?;
        let present = list_settings(full, incremental.map(|view| view.recurrence.as_str()), keys)?;
        comparisons.push(v1::Comparison {
            schedule: full.id,
            ..wanted.compare_with(Some(&present))
        });
    }
    let nearest = comparisons
        .into_iter()
        .min_by_key(|comparison| comparison.differences.len());
    Ok(nearest.unwrap_or_default())
}

/// Lists the settings of the schedules that a request would create.
fn list_wanted_settings(
    core: &Core,
    request: v1::CreateScheduleRequest,
) -> Result<Settings, Fault> {
    let show = |first: &str, more: &[String]| {
        let key = &core.config.cluster_key;
        let collection = Collection::to_write(core, first, more)?;
        let access = collection.access(key);
        let (first, others) = show_stores(key, &collection.to_string(), &access);
        let tiers = access.localities.iter().map(|store| store.tier.to_string());
        Ok::<_, Fault>((first, tiers.zip(others).collect::<BTreeMap<_, _>>()))
    };
    let cadences = [
        &request.recurring,
        &request.full_backup,
        &request.restore_test,
    ]
    .map(|text| Some(text.as_str()));
    let zone = read_zone(
        Some(request.time_zone.as_str()).filter(|zone| !zone.is_empty()),
        cadences,
    )?;
    let fulls = FullsOption::read(&request.full_backup)?;
    let pace = Pace::of(Cron::read(&request.recurring)?, fulls, core.env.clock.now())?;
    let (into, locality_stores) = show(&request.into, &request.more_into)?;
    let mut full = v1::Schedule {
        recurrence: pace.full.to_string(),
        time_zone: zone.unwrap_or_default(),
        target: request.target,
        into,
        locality_stores: locality_stores.into_iter().collect(),
        revision_history: request.revision_history,
        execution_locality: request.execution_locality,
        on_execution_failure: request.on_execution_failure,
        on_previous_running: request.on_previous_running,
        keep: request.keep,
        keep_fulls: request.keep_fulls,
        keep_calendar: request.keep_calendar,
        options: request.options,
        ..v1::Schedule::default()
    };
    if !matches!(request.restore_test.as_str(), "" | "never") {
        full.restore_test = Some(v1::RestoreTest {
            recurrence: request.restore_test,
            into_source: request.restore_test_into,
            ..v1::RestoreTest::default()
        });
    }
    if let Some(copy) = request.copy.filter(|copy| !copy.to().is_empty()) {
        let (first, others) = show(copy.to(), &copy.more_to)?;
        full.copy = Some(v1::ScheduleCopy {
            stores: [first].into_iter().chain(others.into_values()).collect(),
            keep: copy.keep().to_owned(),
            keep_fulls: copy.keep_fulls(),
            keep_calendar: copy.keep_calendar,
            merge_localities: copy.merge_localities(),
            tested: copy.tested(),
            ..v1::ScheduleCopy::default()
        });
    }
    let incremental = pace.incremental.map(|cron| cron.to_string());
    list_settings(&full, incremental.as_deref(), request.encryption)
}

fn list_settings(
    full: &v1::Schedule,
    incremental: Option<&str>,
    keys: Option<v1::EncryptionKeys>,
) -> Result<Settings, Fault> {
    let mut settings = Settings::default();
    let target = full.target.clone().unwrap_or_default();
    settings.add("databases", join_sorted(&target.databases));
    settings.add("tables", join_sorted(&target.tables));
    settings.add("into", &full.into);
    for (tier, store) in &full.locality_stores {
        settings.add(format!("into.{tier}"), store);
    }
    settings.add(
        "recurring",
        spell_cadence(incremental.unwrap_or(&full.recurrence))?,
    );
    match incremental {
        Some(_) => settings.add("full_backup", spell_cadence(&full.recurrence)?),
        None => settings.add("full_backup", "ALWAYS"),
    }
    let place: Locality = full
        .execution_locality
        .parse()
        .map_err(|error| Fault::invalid(format!("execution locality: {error}")))?;
    settings.add("time_zone", &full.time_zone);
    settings.add("revision_history", full.revision_history);
    settings.add("execution_locality", place);
    settings.add(
        "on_execution_failure",
        word::<OnFailure>(&full.on_execution_failure)?,
    );
    settings.add(
        "on_previous_running",
        word::<OnPrevious>(&full.on_previous_running)?,
    );
    add_retention(
        &mut settings,
        "",
        &full.keep,
        full.keep_fulls,
        full.keep_calendar,
    )?;
    for (option, values) in full.options.clone().unwrap_or_default().read()?.values() {
        settings.add(format!("options.{}", option.name), values.join(", "));
    }
    if let Some(test) = &full.restore_test {
        settings.add("prove", spell_cadence(&test.recurrence)?);
        settings.add("prove_into", &test.into_source);
    }
    if let Some(copy) = &full.copy {
        settings.add("copy.to", join_sorted(&copy.stores));
        settings.add("copy.merge_localities", show_switch(copy.merge_localities));
        settings.add("copy.tested", show_switch(copy.tested));
        add_retention(
            &mut settings,
            "copy.",
            &copy.keep,
            copy.keep_fulls,
            copy.keep_calendar,
        )?;
    }
    settings.add("encrypted", keys.is_some());
    if let Some(keys) = keys {
        settings.add_secret("passphrase", &keys.passphrase);
        settings.add_secret("kms", &join_sorted(&keys.kms));
    }
    Ok(settings)
}

fn add_retention(
    settings: &mut Settings,
    prefix: &str,
    age: &str,
    fulls: u32,
    calendar: Option<v1::Calendar>,
) -> Result<(), Fault> {
    let age = read_keep(Some(age), Some(fulls), calendar)?.age;
    if let Some(age) = age.filter(|age| *age > Millis(0)) {
        settings.add(format!("{prefix}keep"), Age(age));
    }
    let calendar = calendar.unwrap_or_default();
    let counts = [
        ("keep_fulls", fulls),
        ("keep_daily", calendar.daily()),
        ("keep_weekly", calendar.weekly()),
        ("keep_monthly", calendar.monthly()),
        ("keep_yearly", calendar.yearly()),
    ];
    for (name, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
        settings.add(format!("{prefix}{name}"), count);
    }
    settings.add(format!("{prefix}shed"), show_switch(calendar.shed()));
    Ok(())
}

fn show_switch(is_on: bool) -> &'static str {
    if is_on { "true" } else { "" }
}

/// Returns a cadence without its time zone, which is a setting of its own.
fn spell_cadence(text: &str) -> Result<String, Fault> {
    let fields: Vec<&str> = text
        .split_whitespace()
        .filter(|field| !field.contains("TZ="))
        .collect();
    let bare = match fields.as_slice() {
        [word] => format!("@{}", word.trim_start_matches('@')),
        _ => fields.join(" "),
    };
    Ok(Cron::read(&bare)?.to_string())
}

fn join_sorted(names: &[String]) -> String {
    let names: BTreeSet<&str> = names.iter().map(String::as_str).collect();
    names.into_iter().collect::<Vec<_>>().join(", ")
}
