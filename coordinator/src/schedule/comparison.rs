//! Compares the request for a schedule with the pair of schedules that the cluster has.

use holdfast_client::Cron;
use holdfast_client::schedule_settings::{ScheduleSettings, SettingValue};
use holdfast_proto::v1;
use holdfast_types::{Fault, Keep, Locality, OnFailure, OnPrevious, ScheduleId, ScheduledLayer};
use std::collections::BTreeMap;

use super::create::word;
use super::keys::{inherit_keys, open_keys};
use super::pace::{FullsOption, Pace, read_zone};
use super::retention::{RetentionRequest, read_retention};
use super::view::views_of;
use crate::comparison::Settings;
use crate::core::Core;
use crate::location::{Collection, show_stores};

pub(crate) async fn compare(
    core: &Core,
    mut request: v1::CreateScheduleRequest,
) -> Result<v1::Comparison, Fault> {
    inherit_keys(core, &mut request)?;
    let ids: Vec<ScheduleId> = core.replica.read(|ledger| {
        let of_source = ledger
            .schedules()
            .filter(|record| record.template.source.as_str() == request.source);
        let labelled =
            of_source.filter(|record| request.label.is_empty() || record.label == request.label);
        labelled.map(|record| record.id).collect()
    });
    let retention = RetentionRequest::read(&request)?;
    let copy_retention = RetentionRequest::read_copy(&request.copy.clone().unwrap_or_default())?;
    let mut wanted = WantedSchedule::read(core, request)?;
    let views = views_of(core, &ids).await;
    let mut comparisons = Vec::new();
    for full in views
        .iter()
        .filter(|view| view.layer() == ScheduledLayer::Full)
    {
        let present = list_present_settings(core, full, &views)?;
        let before = read_retention(&v1::Retention {
            keep: full.keep.clone(),
            keep_fulls: full.keep_fulls,
            keep_calendar: full.keep_calendar,
        })?;
        let kept = v1::Retention::of(retention.apply_to(Some(before)));
        let copy_before = wanted.read_copy_retention(full)?;
        let copy_kept = v1::Retention::of(copy_retention.apply_to(copy_before));
        wanted.set_retention(&kept, &copy_kept);
        comparisons.push(v1::Comparison {
            schedule: full.id,
            retention: Some(kept),
            copy_retention: Some(copy_kept),
            ..wanted.list_settings()?.compare_with(Some(&present))
        });
    }
    let nearest = comparisons
        .into_iter()
        .min_by_key(|comparison| comparison.differences.len());
    Ok(nearest.unwrap_or_default())
}

/// The schedules that a request would create.
struct WantedSchedule {
    full: v1::Schedule,
    /// The cadence of incrementals.
    incremental: Option<String>,
    keys: Option<v1::EncryptionKeys>,
}

impl WantedSchedule {
    /// Reads all but the retention, which depends on the schedule that is compared.
    fn read(core: &Core, request: v1::CreateScheduleRequest) -> Result<Self, Fault> {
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
        let locality: Locality = request
            .execution_locality
            .parse()
            .map_err(|error| Fault::invalid(format!("execution locality: {error}")))?;
        let mut full = v1::Schedule {
            recurrence: pace.full.to_string(),
            time_zone: zone.unwrap_or_default(),
            target: request.target,
            into,
            locality_stores: locality_stores.into_iter().collect(),
            revision_history: request.revision_history,
            execution_locality: locality.to_string(),
            on_execution_failure: word::<OnFailure>(&request.on_execution_failure)?.to_string(),
            on_previous_running: word::<OnPrevious>(&request.on_previous_running)?.to_string(),
            keys: request
                .encryption
                .as_ref()
                .map(|_| v1::ScheduleKeys::default()),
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
                merge_localities: copy.merge_localities(),
                tested: copy.tested(),
                ..v1::ScheduleCopy::default()
            });
        }
        Ok(Self {
            full,
            incremental: pace.incremental.map(|cron| cron.to_string()),
            keys: request.encryption,
        })
    }

    /// Returns the retention of a schedule's copy, if the wanted copy is the same collection.
    fn read_copy_retention(&self, present: &v1::Schedule) -> Result<Option<Keep>, Fault> {
        let (Some(wanted), Some(copy)) = (&self.full.copy, &present.copy) else {
            return Ok(None);
        };
        let keep = read_retention(&v1::Retention {
            keep: copy.keep.clone(),
            keep_fulls: copy.keep_fulls,
            keep_calendar: copy.keep_calendar,
        })?;
        Ok((wanted.stores.first() == copy.stores.first()).then_some(keep))
    }

    fn set_retention(&mut self, own: &v1::Retention, of_copy: &v1::Retention) {
        self.full.keep.clone_from(&own.keep);
        self.full.keep_fulls = own.keep_fulls;
        self.full.keep_calendar = own.keep_calendar;
        if let Some(copy) = &mut self.full.copy {
            copy.keep.clone_from(&of_copy.keep);
            copy.keep_fulls = of_copy.keep_fulls;
            copy.keep_calendar = of_copy.keep_calendar;
        }
    }

    fn list_settings(&self) -> Result<Settings, Fault> {
        list_settings(&ScheduleSettings {
            full: &self.full,
            incremental: self.incremental.as_deref(),
            keys: self.keys.as_ref(),
        })
    }
}

/// Lists the settings of a full schedule, and of its partner among the views.
pub(super) fn list_present_settings(
    core: &Core,
    full: &v1::Schedule,
    views: &[v1::Schedule],
) -> Result<Settings, Fault> {
    let incremental = views.iter().find(|view| view.id == full.partner);
    let sealed = core
        .replica
        .read(|ledger| ledger.schedule(ScheduleId(full.id))?.template.keys.clone());
    list_settings(&ScheduleSettings {
        full,
        incremental: incremental.map(|view| view.recurrence.as_str()),
        keys: open_keys(core, sealed.as_ref())?.as_ref(),
    })
}

fn list_settings(schedule: &ScheduleSettings<'_>) -> Result<Settings, Fault> {
    let mut settings = Settings::default();
    for (name, value) in schedule.list()? {
        match value {
            SettingValue::Plain(text) => settings.add(name, text),
            SettingValue::Secret(secret) => settings.add_secret(name, secret.expose()),
        }
    }
    Ok(settings)
}
