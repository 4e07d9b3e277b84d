//! The daily figures of sources, and acknowledged warnings.

use holdfast_client::protected_until;
use holdfast_ledger::{Action, Ledger, TrendDay};
use holdfast_node::ClusterKey;
use holdfast_proto::v1;
use holdfast_types::{ByteCount, Fault, JobSpec, JobState, Millis, SourceName, Timestamp};
use std::collections::BTreeMap;

use super::{ViewContext, protection};
use crate::core::Core;
use crate::submit::catch_up;

const DAY: Millis = Millis(24 * 3600 * 1000);
/// A job that ended this shortly before midnight may have been missed, and counts for the next day too.
const OVERLAP: Millis = Millis(120_000);
/// The longest acknowledgement.
const MAX_ACKNOWLEDGED: Millis = Millis(366 * DAY.0);

fn find_day(time: Timestamp) -> Timestamp {
    Timestamp::from_millis(time.as_millis() / DAY.0 * DAY.0)
}

/// Returns today's figures of each source that has a backup, as far as the ledger shows them now.
pub(crate) fn sample_trends(
    ledger: &Ledger,
    key: &ClusterKey,
    now: Timestamp,
) -> BTreeMap<SourceName, TrendDay> {
    let day = find_day(now);
    let begin = |source: v1::Source| {
        let (name, none): (SourceName, _) = (source.name.parse().ok()?, Millis(0));
        let lag = now.since(protected_until(&source)?);
        Some((
            name.clone(),
            TrendDay {
                source: name,
                day,
                stored: ByteCount(source.stored_bytes),
                full: none,
                incremental: none,
                lag,
                restore_test: none,
            },
        ))
    };
    let mut days: BTreeMap<_, _> = protection::sources(ledger, key, ViewContext::at(now))
        .sources
        .into_iter()
        .filter_map(begin)
        .collect();
    for job in ledger
        .jobs()
        .filter(|job| job.state() == JobState::Succeeded)
    {
        let Some((started, finished)) = job
            .started_at()
            .zip(job.finished_at())
            .filter(|(_, end)| *end >= day.minus(OVERLAP))
        else {
            continue;
        };
        let tested = job.restore_test_of().and_then(|id| ledger.schedule(id));
        let longest = match (job.spec().as_ref(), tested) {
            (_, Some(schedule)) => days
                .get_mut(&schedule.template.source)
                .map(|day| &mut day.restore_test),
            (JobSpec::Backup(spec), _) => days.get_mut(&spec.source).map(|day| {
                if spec.path.incremental.is_some() {
                    &mut day.incremental
                } else {
                    &mut day.full
                }
            }),
            _ => None,
        };
        if let Some(longest) = longest {
            *longest = finished.since(started).max(*longest);
        }
    }
    days
}

pub(super) async fn list(
    core: &Core,
    request: v1::ListTrendsRequest,
) -> Result<v1::ListTrendsResponse, Fault> {
    let source: SourceName = request.source.parse()?;
    catch_up(core).await?;
    let (mut days, today) = core.replica.read(|ledger| {
        let today =
            sample_trends(ledger, &core.config.cluster_key, core.env.clock.now()).remove(&source);
        (
            ledger
                .trend(&source)
                .map(|trend| (trend.day, trend.clone()))
                .collect::<BTreeMap<_, _>>(),
            today,
        )
    });
    if let Some(today) = today {
        days.insert(
            today.day,
            days.get(&today.day).unwrap_or(&today).merged(&today),
        );
    }
    // The minutes have more samples than the days, and a day's figure must not be below theirs.
    let minutes = core.lags.list(&source);
    for minute in &minutes {
        let start = minute.minute.parse().map(find_day);
        if let Some(day) = start.ok().and_then(|start| days.get_mut(&start)) {
            day.lag = day.lag.max(Millis(minute.lag_ms));
        }
    }
    let view = |day: TrendDay| v1::TrendDay {
        day: day.day.to_string(),
        stored_bytes: day.stored.0,
        full_ms: day.full.0,
        incremental_ms: day.incremental.0,
        lag_ms: day.lag.0,
        restore_test_ms: day.restore_test.0,
    };
    Ok(v1::ListTrendsResponse {
        days: days.into_values().map(view).collect(),
        minutes,
    })
}

pub(super) async fn acknowledge(
    core: &Core,
    request: v1::Acknowledgement,
) -> Result<v1::Acknowledgement, Fault> {
    let warning = request.warning.clone();
    let now = core.env.clock.now();
    if warning.len() != 12 || !warning.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(Fault::invalid("this is not the id of a warning")
            .hint("`holdfast health --ids` shows them"));
    }
    let until = match request.until.as_str() {
        "" => Timestamp::default(),
        text => text
            .parse()
            .ok()
            .filter(|until| (now..now.plus(MAX_ACKNOWLEDGED)).contains(until))
            .ok_or_else(|| {
                Fault::invalid(
                    "a warning can be acknowledged only until a time within the next year",
                )
            })?,
    };
    core.replica
        .make(Action::Acknowledge { warning, until })
        .await?;
    Ok(request)
}
