//! Waits until the cluster has collected what was committed just before a command, such as a migration.

use holdfast_client::{ControlApi, v1};
use holdfast_types::AsOf;
use std::time::Duration;

use crate::args::{RestoreTime, StoreUris};
use crate::context::Context;

/// The longest wait. A restore in an emergency must not depend on the server.
const PATIENCE: Duration = Duration::from_secs(20);

/// Waits for the followers of a collection, if the time is `latest`.
pub(crate) async fn collect_for_latest(
    context: &Context,
    time: Option<&RestoreTime>,
    stores: &StoreUris,
) {
    if matches!(time, Some(RestoreTime::At(AsOf::Latest))) {
        collect_into(context, stores).await;
    }
}

/// Waits for the followers of a collection, if the period has no end. An accident may be only
/// seconds old. Returns whether a cluster was asked.
pub(crate) async fn collect_for_period(context: &Context, scope: &v1::ChangeScope) -> bool {
    let stores = (scope.collection.clone(), scope.more_collections.clone());
    scope.until.is_empty() && collect_into(context, &stores).await
}

/// Waits for the followers of a collection. Returns whether there was a cluster to ask.
async fn collect_into(context: &Context, (first, others): &StoreUris) -> bool {
    if !context.may_have_cluster().await {
        return false;
    }
    let Ok(api) = context.client() else {
        return false;
    };
    let request = v1::CreatePointRequest {
        collection: first.clone(),
        more_collections: others.clone(),
        ..v1::CreatePointRequest::default()
    };
    collect_commits(context, &api, request).await;
    true
}

/// Waits for the followers of a source.
pub(crate) async fn collect_from(context: &Context, api: &dyn ControlApi, source: &str) {
    let request = v1::CreatePointRequest {
        source: source.to_owned(),
        ..v1::CreatePointRequest::default()
    };
    collect_commits(context, api, request).await;
}

async fn collect_commits(context: &Context, api: &dyn ControlApi, request: v1::CreatePointRequest) {
    let collecting = api.create_point(v1::CreatePointRequest {
        unnamed: true,
        ..request
    });
    let causes = match tokio::time::timeout(PATIENCE, collecting).await {
        // An older cluster refuses, and so does one that does not know the collection or the caller.
        Ok(answer) => answer.unwrap_or_default().problems,
        Err(_) => vec![format!(
            "they did not arrive within {} s",
            PATIENCE.as_secs()
        )],
    };
    for cause in causes {
        let warning = format!("warning: the newest commits may be missing: {cause}");
        context.output.warning(&warning);
    }
}
