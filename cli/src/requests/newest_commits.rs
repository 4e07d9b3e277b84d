//! Lets `--as-of latest` include what was committed just before the command, such as a migration.

use holdfast_client::{ControlApi, v1};
use holdfast_types::AsOf;
use std::time::Duration;

use crate::args::{RestoreTime, StoreUris};
use crate::context::Context;

/// The longest wait. A restore in an emergency must not depend on the server.
const PATIENCE: Duration = Duration::from_secs(8);

/// Waits for the cluster's followers of a collection, if the time is `latest`.
pub(crate) async fn wait_for_newest_commits(
    context: &Context,
    time: Option<&RestoreTime>,
    (first, others): &StoreUris,
) {
    let is_latest = matches!(time, Some(RestoreTime::At(AsOf::Latest)));
    if !is_latest || !context.may_have_cluster().await {
        return;
    }
    let Ok(api) = context.client() else {
        return;
    };
    let request = v1::CreatePointRequest {
        collection: first.clone(),
        more_collections: others.clone(),
        unnamed: true,
        ..v1::CreatePointRequest::default()
    };
    // After a refusal, the command takes what is collected, and states that time as always.
    let waited = tokio::time::timeout(PATIENCE, api.create_point(request)).await;
    if waited.is_err() {
        context.output.note(format!(
            "the newest commits were not collected within {} s, so they may be missing",
            PATIENCE.as_secs()
        ));
    }
}
