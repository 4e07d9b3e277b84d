//! Changes the set of coordinators.

use holdfast_proto::v1;
use holdfast_types::{Fault, NodeId};

use super::cluster;
use crate::core::Core;

pub(super) async fn init(
    core: &Core,
    request: v1::InitClusterRequest,
) -> Result<v1::InitClusterResponse, Fault> {
    if request.secure && !core.config.secure {
        return Err(Fault::precondition("this coordinator requires no login")
            .hint("restart it without --secure=false"));
    }
    let members: Vec<(NodeId, String)> = request
        .members
        .into_iter()
        .map(|member| (NodeId(member.node), member.address))
        .collect();
    let cluster = cluster::init_cluster(core, &members).await?;
    Ok(v1::InitClusterResponse {
        cluster_id: cluster.to_string(),
    })
}

pub(super) async fn add(core: &Core, request: v1::AddMemberRequest) -> Result<(), Fault> {
    let node = core.replica.node();
    let new = NodeId(request.node);
    match request.replace {
        0 => node.add_node(new, &request.address).await?,
        old => {
            node.replace_node(NodeId(old), new, &request.address)
                .await?;
            tracing::info!("coordinator {old} removed");
        }
    }
    tracing::info!(address = request.address, "coordinator {new} added");
    // The answer lists this node's members, and a follower may not have the change yet. The change
    // stands even if it cannot catch up.
    if request.replace != node.id().0 {
        let _ = node.linearizable(|_| ()).await;
    }
    Ok(())
}

pub(super) async fn remove(core: &Core, request: v1::RemoveMemberRequest) -> Result<(), Fault> {
    let node = core.replica.node();
    let gone = NodeId(request.node);
    if request.force {
        node.force_remove_node(gone).await?
    } else {
        node.remove_node(gone).await?
    }
    tracing::info!("coordinator {gone} removed");
    Ok(())
}
