//! Makes a cluster of new coordinators, so that one command brings a fleet up or back.

use holdfast_client::{ControlApi, v1};
use holdfast_types::{Fault, Locality};
use std::time::Duration;

use super::declaration::Declaration;
use crate::context::Context;

/// How long the workers get to find the leader.
const WORKER_DEADLINE: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Initialises the coordinators unless one of them has a cluster, and waits for a worker near each server.
pub(crate) async fn form_cluster(
    context: &Context,
    api: &dyn ControlApi,
    fleet: &Declaration,
) -> Result<(), Fault> {
    if let Some(request) = plan_cluster(context).await? {
        let cluster = api.init_cluster(request).await?.cluster_id;
        context
            .output
            .note(format!("the coordinators are now the cluster {cluster}"));
    }
    let members = fleet
        .servers
        .iter()
        .flat_map(|server| &server.value.members);
    let places: Vec<Locality> = members.flat_map(|member| member.locality.parse()).collect();
    let deadline = context.env.clock.monotonic() + WORKER_DEADLINE;
    // After the deadline, the checks name each server that has no worker.
    while context.env.clock.monotonic() < deadline {
        let workers = api.cluster_status().await?.workers;
        let connected = workers.iter().filter(|worker| worker.connected);
        let reached: Vec<Locality> = connected
            .flat_map(|worker| worker.locality.parse())
            .collect();
        if places
            .iter()
            .all(|place| reached.iter().any(|worker| worker.contains(place)))
        {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns `None` if there is a cluster. Fails if a coordinator is silent, because that one may have a cluster.
async fn plan_cluster(context: &Context) -> Result<Option<v1::InitClusterRequest>, Fault> {
    let mut request = v1::InitClusterRequest::default();
    let mut silence = None;
    for address in &context.coordinators {
        let mut only = context.clone();
        only.coordinators = vec![address.clone()];
        match only.client()?.cluster_status().await {
            Ok(status) if !status.cluster_id.is_empty() || status.starting => return Ok(None),
            Ok(status) => {
                request.members.push(v1::MemberAddress {
                    node: status.node,
                    address: address.clone(),
                });
            }
            Err(fault) => silence = Some(fault),
        }
    }
    silence.map_or(Ok(Some(request)), Err)
}
