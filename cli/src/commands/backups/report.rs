//! `holdfast backups report`.

use holdfast_client::{ControlApi, v1};
use holdfast_types::Fault;

use crate::args::{CollectionArg, ReportArgs};
use crate::context::Context;
use crate::exit::Exit;
use crate::keys;
use crate::requests::known_backups::find_named;
use crate::views::{ReportPeriod, TestReport};

/// Asks the cluster for the stores of the source that the command names. Returns `None` if the
/// command names no source.
pub(super) async fn find_stores(
    context: &Context,
    arguments: &ReportArgs,
) -> Result<Option<Vec<CollectionArg>>, Fault> {
    let name = arguments
        .collection
        .as_ref()
        .and_then(CollectionArg::as_name);
    let Some(name) = name.filter(|_| !arguments.local && !context.lacks_cluster()) else {
        return Ok(None);
    };
    let remedy = "name the collection: holdfast backups report /backups/shop";
    let found = find_named(context, &context.client()?, name, None).await;
    let (stores, _) = found.map_err(|fault| context.add_cluster_hint(fault, remedy))?;
    Ok(Some(stores.into_iter().map(CollectionArg::from).collect()))
}

pub(super) async fn run(
    context: &Context,
    api: &dyn ControlApi,
    collection: String,
    arguments: &ReportArgs,
) -> Result<Exit, Fault> {
    let period = ReportPeriod {
        since: arguments.since,
        until: arguments.until,
        now: context.env.clock.now(),
    };
    if period
        .since
        .is_some_and(|since| since >= period.until.unwrap_or(period.now))
    {
        return Err(Fault::invalid("the period ends before it starts")
            .hint("give --since a time before --until, and in the past"));
    }
    let weeks = period.extend_to_weeks();
    let request = v1::ListTestRecordsRequest {
        collection,
        encryption: keys::read_keys(context, &arguments.keys, None, false).await?,
        since: weeks.start.to_string(),
        until: period
            .until
            .map(|_| weeks.end.to_string())
            .unwrap_or_default(),
    };
    let report = TestReport::new(api.list_test_records(request).await?, period)?;
    context.output.result(&report, || report.text());
    Ok(if report.is_whole() {
        Exit::Ok
    } else {
        Exit::Corrupted
    })
}
