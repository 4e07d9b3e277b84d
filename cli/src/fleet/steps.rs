//! The steps that make a cluster match a fleet file.

use holdfast_client::{ControlApi, v1};
use holdfast_proto::wire_to_fault;
use holdfast_types::{ErrorCode, Fault, FaultKind, ScheduledLayer, Shortfall};
use serde::Serialize;
use std::time::Duration;

use super::declaration::DeclaredStandby;
use crate::context::Context;
use crate::requests::schedule_update::update_schedule;
use crate::source_removal::{remove_source, store_last_commits};
use crate::views::describe_difference;

/// The interval at which a new standby looks for its first backup.
const BACKUP_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the job of a new standby is looked at, before it is left to itself.
const START_POLLS: u32 = 60;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Change {
    Add,
    Update,
    Remove,
}

/// One difference between the file and the cluster.
#[derive(Serialize)]
pub(crate) struct Step {
    pub(crate) change: Change,
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    pub(crate) details: Vec<String>,
    #[serde(skip)]
    pub(super) call: Call,
}

/// What a step asks of the cluster.
#[derive(Clone)]
pub(super) enum Call {
    PutStore(v1::PutConnectionRequest),
    AddServer(v1::RegisterSourceRequest),
    UpdateServer(v1::RegisterSourceRequest),
    AddSchedule {
        request: Box<v1::CreateScheduleRequest>,
        /// The pair that has the label so far.
        replaced: Vec<u64>,
    },
    UpdateSchedule(Box<v1::AlterScheduleRequest>),
    AddStandby(Box<DeclaredStandby>),
    PutAlarm(v1::PutChannelRequest),
    PutUser(v1::PutUserRequest),
    Grant(v1::RoleRequest),
    Revoke(v1::RoleRequest),
    RemoveUser,
    RemoveAlarm,
    RemoveStandby(u64),
    RemoveSchedule(Vec<u64>),
    RemoveServer,
    RemoveStore,
}

impl Step {
    pub(super) fn new(change: Change, name: &str, call: Call) -> Self {
        let kind = match call {
            Call::PutStore(_) | Call::RemoveStore => "store",
            Call::AddServer(_) | Call::UpdateServer(_) | Call::RemoveServer => "server",
            Call::AddSchedule { .. } | Call::UpdateSchedule(_) | Call::RemoveSchedule(_) => {
                "schedule"
            }
            Call::AddStandby(_) | Call::RemoveStandby(_) => "standby",
            Call::PutAlarm(_) | Call::RemoveAlarm => "alarm",
            Call::PutUser(_) | Call::RemoveUser => "user",
            Call::Grant(_) | Call::Revoke(_) => "role",
        };
        let mut details = Vec::new();
        if matches!(call, Call::RemoveServer) {
            details.push(
                "its protection ends at once; to rename a server, first apply without --prune"
                    .to_owned(),
            );
        }
        Self {
            change,
            kind,
            name: name.to_owned(),
            details,
            call,
        }
    }

    /// Returns `None` if the cluster has the thing as it is declared.
    pub(super) fn of_comparison(
        name: &str,
        comparison: &v1::Comparison,
        call: Call,
    ) -> Option<Self> {
        let change = match (comparison.exists, comparison.differences.as_slice()) {
            (false, _) => Change::Add,
            (true, []) => return None,
            (true, _) => Change::Update,
        };
        Some(Self {
            details: comparison
                .differences
                .iter()
                .map(describe_difference)
                .collect(),
            ..Self::new(change, name, call)
        })
    }

    /// Lets a shorter retention remove backups, for a user who wants no questions.
    pub(crate) fn accept_removals(&mut self) {
        if let Call::UpdateSchedule(update) = &mut self.call {
            update.accept.push(Shortfall::REMOVED_BACKUPS.to_owned());
        }
    }

    /// Returns the step that undoes this step. Only an addition that starts no work can be undone.
    pub(crate) fn reverse(&self) -> Option<Self> {
        let call = match &self.call {
            Call::PutStore(store) if !store.alter => Call::RemoveStore,
            Call::AddServer(_) => Call::RemoveServer,
            _ => return None,
        };
        Some(Self::new(Change::Remove, &self.name, call))
    }

    /// Lets the cluster check a new schedule, once it has the server and the store.
    pub(crate) async fn rehearse(&self, api: &dyn ControlApi) -> Result<(), Fault> {
        let Call::AddSchedule { request, .. } = &self.call else {
            return Ok(());
        };
        let rehearsal = v1::CreateScheduleRequest {
            dry_run: true,
            if_not_exists: false,
            ..*request.clone()
        };
        api.create_schedule(rehearsal)
            .await
            .map(drop)
            .map_err(|fault| self.blame(fault))
    }

    pub(crate) async fn take(&self, context: &Context, api: &dyn ControlApi) -> Result<(), Fault> {
        let name = &self.name;
        let outcome = match self.call.clone() {
            Call::PutStore(store) => api.put_connection(store).await.map(drop),
            Call::AddServer(server) => api.register_source(server).await.map(drop),
            Call::UpdateServer(server) => api.update_source(server).await.map(drop),
            Call::AddSchedule { request, replaced } => add_schedule(api, *request, &replaced).await,
            Call::UpdateSchedule(update) if update.into.is_some() => {
                move_schedule(api, *update).await
            }
            Call::UpdateSchedule(update) => update_schedule(context, api, *update).await.map(drop),
            Call::AddStandby(standby) => add_standby(context, api, *standby).await,
            Call::PutAlarm(alarm) => api.put_channel(alarm).await.map(drop),
            Call::PutUser(user) => api.put_user(user).await.map(drop),
            Call::Grant(role) => api.grant_role(role).await.map(drop),
            Call::Revoke(role) => api.revoke_role(role).await.map(drop),
            Call::RemoveUser => api.drop_user(name).await,
            Call::RemoveAlarm => api.drop_channel(name).await,
            Call::RemoveStandby(job) => remove_standby(api, job).await,
            Call::RemoveSchedule(pair) => remove_schedules(context, api, &pair).await,
            Call::RemoveServer => Box::pin(remove_server(context, api, name)).await,
            Call::RemoveStore => api.drop_connection(name).await,
        };
        outcome.map_err(|fault| self.blame(fault))
    }

    fn blame(&self, fault: Fault) -> Fault {
        fault.context(format_args!("{} {}", self.kind, self.name))
    }
}

/// Lets the operators and restorers of a source use its collection.
async fn allow_collection(api: &dyn ControlApi, pair: &[v1::Schedule]) -> Result<(), Fault> {
    let Some(schedule) = pair.first() else {
        return Ok(());
    };
    for store in schedule.locality_stores.values().chain([&schedule.into]) {
        let allowed = v1::AllowedStore {
            prefix: store.clone(),
            source: schedule.source.clone(),
        };
        api.allow_store(allowed).await?;
    }
    Ok(())
}

async fn add_schedule(
    api: &dyn ControlApi,
    request: v1::CreateScheduleRequest,
    replaced: &[u64],
) -> Result<(), Fault> {
    drop_schedules(api, replaced).await?;
    allow_collection(api, &api.create_schedule(request).await?.schedules).await
}

/// Gives a schedule another collection, and starts a full there.
async fn move_schedule(
    api: &dyn ControlApi,
    update: v1::AlterScheduleRequest,
) -> Result<(), Fault> {
    let full = update.schedule;
    let pair = api.alter_schedule(update).await?.schedules;
    allow_collection(api, &pair).await?;
    control_schedule(api, full, "run").await
}

async fn control_schedule(api: &dyn ControlApi, schedule: u64, verb: &str) -> Result<(), Fault> {
    let verb = verb.to_owned();
    api.control_schedule(v1::ControlScheduleRequest { schedule, verb })
        .await
        .map(drop)
}

async fn remove_server(context: &Context, api: &dyn ControlApi, name: &str) -> Result<(), Fault> {
    store_before_pruning(context, api, name, "").await?;
    remove_source(context, api, name, false).await.map(drop)
}

async fn remove_schedules(
    context: &Context,
    api: &dyn ControlApi,
    pair: &[u64],
) -> Result<(), Fault> {
    let schedules = api.list_schedules().await?.schedules;
    if let Some(own) = schedules
        .iter()
        .find(|schedule| pair.contains(&schedule.id))
    {
        store_before_pruning(context, api, &own.source, &own.into).await?;
    }
    drop_schedules(api, pair).await
}

/// A file accepts no shortfall, so the hint names the command that does.
async fn store_before_pruning(
    context: &Context,
    api: &dyn ControlApi,
    source: &str,
    collection: &str,
) -> Result<(), Fault> {
    let removal = v1::SourceRemoval {
        source: source.to_owned(),
        collection: collection.to_owned(),
        accept: Vec::new(),
    };
    let stored = Box::pin(store_last_commits(context, api, removal)).await;
    stored.map_err(|fault| match fault.find_kind() {
        Some(FaultKind::Shortfalls { .. }) => fault.hint(format!(
            "mend that, and apply again; or lose those commits with `holdfast unprotect {source} --accept {}`, or with --server-is-lost there",
            Shortfall::LAST_COMMITS
        )),
        _ => fault,
    })
}

async fn drop_schedules(api: &dyn ControlApi, pair: &[u64]) -> Result<(), Fault> {
    for schedule in pair {
        match control_schedule(api, *schedule, "drop").await {
            // Dropping the other schedule of the pair has already removed this schedule.
            Err(fault) if fault.code == ErrorCode::NotFound => {}
            other => other?,
        }
    }
    Ok(())
}

async fn add_standby(
    context: &Context,
    api: &dyn ControlApi,
    standby: DeclaredStandby,
) -> Result<(), Fault> {
    let label = &standby.schedule;
    let mut has_waited = false;
    let schedule = loop {
        let mut schedules = api.list_schedules().await?.schedules.into_iter();
        let full = schedules.find(|own| own.label == *label && own.layer() == ScheduledLayer::Full);
        let full = full.ok_or_else(|| Fault::not_found(format!("there is no schedule {label}")))?;
        if !full.newest_backup.is_empty() {
            break full;
        }
        if full.is_paused() || full.state_kind == "failed" {
            return Err(Fault::precondition(format!(
                "{label} has no backup: {}",
                full.state
            )));
        }
        if !has_waited {
            has_waited = true;
            context.output.note(format!("a standby waits for the first backup of {label}; after Ctrl-C, the next run adds the standby"));
        }
        tokio::time::sleep(BACKUP_POLL_INTERVAL).await;
    };
    let keys = schedule.keys.map(|_| v1::EncryptionKeys {
        schedule: schedule.id,
        ..v1::EncryptionKeys::default()
    });
    let request = v1::CreateStandbyRequest {
        restore: Some(v1::SubmitRestoreRequest {
            encryption: keys,
            ..standby.restore
        }),
        delay: standby.delay,
        reader: standby.reader,
        ..v1::CreateStandbyRequest::default()
    };
    wait_for_start(api, api.create_standby(request).await?.job).await
}

/// Waits until the server has accepted a new standby. Does not wait for the rows, which may take
/// hours to load.
async fn wait_for_start(api: &dyn ControlApi, job: u64) -> Result<(), Fault> {
    for _ in 0..START_POLLS {
        let job = api.get_job(job).await?;
        if let Some(error) = job.error {
            return Err(wire_to_fault(error));
        }
        let is_built = job
            .standby
            .as_ref()
            .is_some_and(|standby| standby.status.is_some());
        if is_built || job.rows > 0 || job.has_ended() {
            break;
        }
        tokio::time::sleep(BACKUP_POLL_INTERVAL).await;
    }
    Ok(())
}

async fn remove_standby(api: &dyn ControlApi, job: u64) -> Result<(), Fault> {
    let request = v1::ControlJobRequest {
        job,
        verb: "cancel".to_owned(),
        reason: "holdfast apply --prune".to_owned(),
    };
    api.control_job(request).await.map(drop)
}
