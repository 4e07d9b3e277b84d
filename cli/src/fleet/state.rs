//! What a cluster has of the things that a fleet file can declare.

use holdfast_client::standbys::list_standbys;
use holdfast_client::{ControlApi, v1};
use holdfast_types::{Fault, ScheduledLayer};

use crate::collection_uri::place_of;

/// Room in a list for the jobs that start after they were counted.
const SPARE_JOBS: u64 = 100;

pub(super) struct FleetState {
    pub(super) stores: Vec<v1::Connection>,
    pub(super) servers: Vec<v1::Source>,
    pub(super) schedules: Vec<SchedulePair>,
    pub(super) standbys: Vec<(v1::Job, v1::Standby)>,
    pub(super) alarms: Vec<v1::NotificationChannel>,
    pub(super) users: Vec<v1::User>,
    pub(super) roles: Vec<v1::RoleRequest>,
}

pub(super) struct SchedulePair {
    pub(super) full: v1::Schedule,
    pub(super) incremental: Option<v1::Schedule>,
}

impl SchedulePair {
    pub(super) fn list_ids(&self) -> Vec<u64> {
        self.incremental
            .iter()
            .chain([&self.full])
            .map(|schedule| schedule.id)
            .collect()
    }
}

impl FleetState {
    /// Returns a schedule's collection as jobs and holds name it, without `external://`.
    pub(super) fn locate(&self, collection: &str) -> String {
        let resolved = self.stores.iter().find_map(|store| {
            let path = collection.strip_prefix(&format!("external://{}", store.name))?;
            (path.is_empty() || path.starts_with('/')).then(|| place_of(&store.uri) + path)
        });
        place_of(resolved.as_deref().unwrap_or(collection))
    }

    pub(super) async fn fetch(api: &dyn ControlApi) -> Result<Self, Fault> {
        let schedules = api.list_schedules().await?.schedules;
        let fulls = schedules
            .iter()
            .filter(|schedule| schedule.layer() == ScheduledLayer::Full);
        let pairs = fulls.map(|full| SchedulePair {
            full: full.clone(),
            incremental: schedules
                .iter()
                .find(|other| other.id == full.partner)
                .cloned(),
        });
        let status = api.cluster_status().await?;
        let unfinished = v1::ListJobsRequest {
            limit: u32::try_from(status.jobs_running + status.jobs_paused + SPARE_JOBS)
                .unwrap_or(u32::MAX),
            ..v1::ListJobsRequest::default()
        };
        let jobs = api.list_jobs(unfinished).await?.jobs;
        let standbys = list_standbys(&jobs).into_iter();
        let grants = api
            .list_grants(v1::ListGrantsRequest::default())
            .await?
            .grants;
        let roles = grants.into_iter().map(|grant| v1::RoleRequest {
            user: grant.user,
            role: grant.role,
            source: grant.source,
        });
        Ok(Self {
            stores: api.list_connections("").await?.connections,
            servers: api.list_sources().await?.sources,
            schedules: pairs.collect(),
            standbys: standbys
                .map(|(job, standby)| (job.clone(), standby.clone()))
                .collect(),
            alarms: api.list_channels().await?.channels,
            users: api.list_users().await?.users,
            roles: roles.collect(),
        })
    }
}

/// Writes a role as a fleet file has it.
pub(super) fn spell_role(role: &v1::RoleRequest) -> String {
    match role.source.as_str() {
        "" => role.role.clone(),
        server => format!("{} on {server}", role.role),
    }
}
