//! Routes requests that concern only a collection: to a cluster, or to this process, which needs
//! only the collection.

use holdfast_client::{ControlApi, GrpcClient, v1};
use holdfast_types::Fault;

use crate::args::CollectionArg;
use crate::context::{AccessMode, Context};
use crate::exit::Exit;
use crate::follow::{WaitCondition, detached, follow, report};
use crate::local_cluster::LocalCluster;

/// The cluster, or this process.
#[derive(Debug)]
pub(crate) enum CollectionApi {
    Cluster(GrpcClient),
    Here(Box<LocalCluster>),
}

impl CollectionApi {
    /// Uses the cluster if there is one, because it knows the connections, holds and schedules.
    /// `local` forces the use of this process.
    pub(crate) async fn choose(
        context: &Context,
        collection: &[CollectionArg],
        local: bool,
        access: AccessMode,
    ) -> Result<Self, Fault> {
        let access = if collection.iter().any(CollectionArg::is_external) {
            AccessMode::OfCluster
        } else {
            access
        };
        if !local && !context.is_without_cluster(access).await {
            return context.client().map(Self::Cluster);
        }
        let cluster = Box::pin(LocalCluster::start(&context.env)).await?;
        Ok(Self::Here(Box::new(cluster)))
    }

    /// Returns the control API.
    pub(crate) fn api(&self) -> &dyn ControlApi {
        match self {
            Self::Cluster(client) => client,
            Self::Here(cluster) => cluster.api(),
        }
    }

    /// Adds a hint to the error of a change that explains how to make the change without a cluster.
    pub(crate) fn add_cluster_hint(&self, context: &Context, fault: Fault) -> Fault {
        match self {
            Self::Cluster(_) => context.add_cluster_hint(
                fault,
                "if no cluster uses the collection, change it from this process with --local",
            ),
            Self::Here(_) => fault,
        }
    }

    /// Returns the collection's URIs in the form that the cluster or this process needs.
    pub(crate) fn uris(
        &self,
        context: &Context,
        collection: &[CollectionArg],
    ) -> Result<Vec<String>, Fault> {
        match self {
            Self::Cluster(_) => context.cluster_uris(collection),
            Self::Here(_) => collection.iter().map(CollectionArg::uri).collect(),
        }
    }

    /// Follows a job to its end, and reports it.
    pub(crate) async fn follow(&mut self, context: &Context, job: u64) -> Result<Exit, Fault> {
        let ended = self.wait_for(context, job).await?;
        Ok(ended.map_or(Exit::Interrupted, |job| report(context, job)))
    }

    /// Follows a job to its end. Returns `None` after Ctrl-C, which only a cluster's job outlives.
    pub(crate) async fn wait_for(
        &mut self,
        context: &Context,
        job: u64,
    ) -> Result<Option<v1::Job>, Fault> {
        match self {
            Self::Cluster(client) => {
                let ended = follow(context, client, job, WaitCondition::Ended).await?;
                if ended.is_none() {
                    detached(context, job);
                }
                Ok(ended)
            }
            Self::Here(cluster) => cluster.follow_to_end(context, job).await,
        }
    }

    /// Stops and removes the local cluster, if one was started.
    pub(crate) async fn end(self, context: &Context) {
        if let Self::Here(cluster) = self {
            cluster.stop().await.remove(&context.env).await;
        }
    }
}
