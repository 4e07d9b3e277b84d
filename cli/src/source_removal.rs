//! Removes a source with its schedules, jobs, holds and channels, for `unprotect` and `apply`.

mod last_commits;

use holdfast_client::standbys::{is_promotion, list_standbys};
use holdfast_client::{ControlApi, quote_text, v1};
use holdfast_types::{ErrorCode, Fault, JobKind, printable};
use std::collections::BTreeSet;
use std::time::Duration;

pub(crate) use self::last_commits::store_last_commits;
use crate::collection_uri::typed_collection;
use crate::context::Context;
use crate::keys::find_passphrase_file;
use crate::text_file::read_passphrase;
use crate::typed_line;

/// How long the jobs may take to end, and the server to drop its slots.
const TIMEOUT: Duration = Duration::from_secs(60);

/// How long to wait for the slots with `--server-is-lost`. The server may answer after all.
const TIMEOUT_IF_LOST: Duration = Duration::from_secs(5);

/// How long to wait for a store that is only asked for the sake of a message.
const STORE_TIMEOUT: Duration = Duration::from_secs(20);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A limit above the number of unfinished jobs that a cluster accepts, so that the list is
/// complete.
pub(crate) const MOST_JOBS: u32 = 10_000;

/// A source with all the objects of the cluster that belong to it.
pub(crate) struct Holdings {
    source: v1::Source,
    schedules: Vec<v1::Schedule>,
    /// Why the source must stay: a schedule of another source restores into it.
    refusal: Option<Fault>,
    jobs: Vec<v1::Job>,
    holds: Vec<v1::Hold>,
    channels: Vec<v1::NotificationChannel>,
    /// The replication slots of other clusters on the source's server. A lost cluster may have left
    /// them.
    foreign_slots: Vec<v1::ForeignSlot>,
    /// Whether the cluster has no other source.
    pub(crate) is_last: bool,
}

/// Removes all that the cluster has of a source. Returns whether its server has dropped the slots.
pub(crate) async fn remove_source(
    context: &Context,
    api: &dyn ControlApi,
    name: &str,
    is_lost: bool,
) -> Result<bool, Fault> {
    let clock = &context.env.clock;
    let deadline = clock.monotonic() + TIMEOUT;
    let lost_at = clock.monotonic() + TIMEOUT_IF_LOST;
    let (holdings, is_clean) = loop {
        // A job that ends in this moment may leave a hold, or start a follower.
        let holdings = Holdings::fetch(api, name).await?;
        holdings.stop(api).await?;
        // A server that the source has left is usually lost, so only the present server must answer.
        let is_clean = holdings.holds.iter().all(|hold| !hold.left_on.is_empty());
        let is_given_up = (is_lost || is_clean) && clock.monotonic() > lost_at;
        let are_slots_settled = holdings.holds.is_empty() || is_given_up;
        if holdings.schedules.is_empty() && holdings.jobs.is_empty() && are_slots_settled {
            match api.drop_source(name).await {
                // A worker has not let go of a cancelled job yet.
                Err(fault)
                    if fault.code == ErrorCode::FailedPrecondition
                        && clock.monotonic() < deadline => {}
                Err(fault) => return Err(fault),
                Ok(()) => break (holdings, is_clean),
            }
        } else if clock.monotonic() > deadline {
            return Err(holdings.explain_wait());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    // Drop the remaining holds by force, or the cluster would keep trying to reach the server.
    for hold in api.cluster_status().await?.holds {
        if hold.source == *name {
            let request = v1::DropHoldRequest {
                hold: hold.id,
                force: true,
            };
            ignore_race(api.drop_hold(request).await)?;
        }
    }
    for channel in &holdings.channels {
        api.drop_channel(&channel.name).await?;
    }
    Ok(is_clean)
}

/// Ignores the error for a job, schedule or hold that has ended or was removed in the meantime.
pub(crate) fn ignore_race<T>(result: Result<T, Fault>) -> Result<(), Fault> {
    match result {
        Err(fault)
            if !matches!(
                fault.code,
                ErrorCode::NotFound | ErrorCode::FailedPrecondition
            ) =>
        {
            Err(fault)
        }
        _ => Ok(()),
    }
}

impl Holdings {
    /// Like [`Self::read`], but it refuses a source that another source's schedule needs.
    pub(crate) async fn fetch(api: &dyn ControlApi, name: &str) -> Result<Self, Fault> {
        let holdings = Self::read(api, name).await?;
        holdings.refusal.clone().map_or(Ok(holdings), Err)
    }

    pub(crate) async fn read(api: &dyn ControlApi, name: &str) -> Result<Self, Fault> {
        let sources = api.list_sources().await?.sources;
        let Some(source) = sources.iter().find(|source| source.name == name).cloned() else {
            let names: Vec<_> = sources.iter().map(|source| source.name.as_str()).collect();
            let hint = match names.as_slice() {
                [] => "nothing is protected".to_owned(),
                names => format!("the sources are {}", names.join(", ")),
            };
            return Err(Fault::not_found(format!("there is no source {name}")).hint(hint));
        };
        let mut schedules = api.list_schedules().await?.schedules;
        let mut others = schedules.iter().filter(|schedule| schedule.source != name);
        let refusal = others.find_map(|other| explain_use(other, name));
        schedules.retain(|schedule| schedule.source == name);
        let request = v1::ListJobsRequest {
            limit: MOST_JOBS,
            ..v1::ListJobsRequest::default()
        };
        let mut jobs = api.list_jobs(request).await?.jobs;
        jobs.retain(|job| job.source == name && !job.has_ended());
        let status = api.cluster_status().await?;
        let mut foreign_slots = status.foreign_slots;
        foreign_slots.retain(|slot| slot.source == name);
        let mut holds = status.holds;
        holds.retain(|hold| hold.source == name);
        let mut channels = api.list_channels().await?.channels;
        channels.retain(|channel| channel.source == name);
        Ok(Self {
            source,
            schedules,
            refusal,
            jobs,
            holds,
            channels,
            foreign_slots,
            is_last: sources.len() == 1,
        })
    }

    /// Refuses to interrupt somebody's restore or undo.
    pub(crate) fn check_jobs(&self) -> Result<(), Fault> {
        match self.jobs.iter().find(|job| is_restore(job)) {
            None => Ok(()),
            Some(job) => Err(Fault::precondition(format!(
                "job {} writes to {}",
                job.id, self.source.name
            ))
            .hint(format!(
                "wait for it, or run `holdfast job cancel {}`",
                job.id
            ))),
        }
    }

    /// Drops the schedules, cancels the jobs, and then releases the holds.
    pub(crate) async fn stop(&self, api: &dyn ControlApi) -> Result<(), Fault> {
        for schedule in &self.schedules {
            let request = v1::ControlScheduleRequest {
                schedule: schedule.id,
                verb: "drop".to_owned(),
            };
            ignore_race(api.control_schedule(request).await)?;
        }
        for job in self.jobs.iter().filter(|job| !is_restore(job)) {
            let request = v1::ControlJobRequest {
                job: job.id,
                verb: "cancel".to_owned(),
                reason: "holdfast unprotect".to_owned(),
            };
            ignore_race(api.control_job(request).await)?;
        }
        if self.jobs.is_empty() {
            for hold in self.holds.iter().filter(|hold| !hold.is_releasing()) {
                let request = v1::DropHoldRequest {
                    hold: hold.id,
                    force: true,
                };
                ignore_race(api.drop_hold(request).await)?;
            }
        }
        Ok(())
    }

    fn explain_wait(&self) -> Fault {
        let name = &self.source.name;
        if let Some(job) = self.jobs.first() {
            return Fault::unavailable(format!(
                "the schedules of {name} are dropped, but job {} has not ended",
                job.id
            ))
            .hint(format!(
                "see `holdfast job show {}`, and run this command again",
                job.id
            ));
        }
        Fault::unavailable(format!("the schedules of {name} are dropped, but its server has not dropped the slots"))
            .hint("the cluster keeps trying: run this command again when the server answers, or add --server-is-lost")
    }

    pub(crate) fn describe_removed(&self) -> Vec<String> {
        let labels: BTreeSet<_> = self
            .schedules
            .iter()
            .map(|schedule| &schedule.label)
            .collect();
        let mut items = vec![format!(
            "the source {}, with the password of its server",
            self.source.name
        )];
        items.extend(
            labels
                .iter()
                .map(|label| format!("the schedule {label}, with the cluster's copy of its keys")),
        );
        items.extend(
            self.jobs
                .iter()
                .map(|job| format!("job {}: {}", job.id, job.description)),
        );
        if !self.holds.is_empty() {
            items.push(format!(
                "the replication slots and publications on the server of {}",
                self.source.name
            ));
        }
        items.extend(
            self.channels
                .iter()
                .map(|channel| format!("the channel {}", channel.name)),
        );
        items
    }

    /// Returns the file that `protect` has written, if it opens the newest backup. The keys may have been changed.
    async fn find_passphrase(&self, context: &Context, api: &dyn ControlApi) -> Option<String> {
        let file = find_passphrase_file(&self.source.name)?;
        let passphrase = read_passphrase(&context.env, &file, false).await.ok()?;
        let request = v1::ShowBackupRequest {
            collection: self.schedules.first()?.into.clone(),
            subdir: "LATEST".to_owned(),
            encryption: Some(v1::EncryptionKeys {
                passphrase,
                ..v1::EncryptionKeys::default()
            }),
            ..v1::ShowBackupRequest::default()
        };
        let showing = tokio::time::timeout(STORE_TIMEOUT, api.show_backup(request));
        showing.await.ok()?.ok().map(|_| file)
    }

    pub(crate) async fn describe_left(
        &self,
        context: &Context,
        api: &dyn ControlApi,
    ) -> Vec<String> {
        let mut stores: BTreeSet<_> = self
            .source
            .protection
            .iter()
            .map(|part| &part.collection)
            .collect();
        if stores.is_empty() {
            stores.extend(self.schedules.iter().map(|schedule| &schedule.into));
        }
        stores.extend(
            self.schedules
                .iter()
                .filter_map(|schedule| schedule.copy.as_ref()?.stores.first()),
        );
        let backups = |store: &String| {
            format!(
                "the backups in {}, which nothing removes from now on",
                typed_collection(store)
            )
        };
        let mut items: Vec<_> = stores.into_iter().map(backups).collect();
        let refreshes = self.schedules.iter().flat_map(|schedule| &schedule.refresh);
        items.extend(refreshes.map(|refresh| {
            format!(
                "the masked copy on the server of {}, which nothing refreshes from now on",
                refresh.into_source
            )
        }));
        if self
            .schedules
            .iter()
            .any(|schedule| schedule.keys.is_some())
        {
            items.push(match self.find_passphrase(context, api).await {
                Some(file) => {
                    format!("their passphrase: restore them with --passphrase-file {file}")
                }
                None => "your passphrase or key: nobody can restore them without it".to_owned(),
            });
        }
        if self
            .channels
            .iter()
            .any(|channel| channel.kind == "heartbeat")
        {
            items.push(
                "the check at the heartbeat's monitor, which will raise an alarm: pause it there"
                    .to_owned(),
            );
        }
        for slot in self
            .foreign_slots
            .iter()
            .filter_map(|foreign| foreign.slot.as_ref())
        {
            items.push(format!(
                "the slot {} of another cluster, which keeps WAL on the server: if that cluster is lost, run SELECT pg_drop_replication_slot({});",
                slot.name,
                quote_text(&slot.name),
            ));
        }
        let former_servers: BTreeSet<&str> = self
            .holds
            .iter()
            .filter_map(|hold| hold.left_on.split_once('='))
            .map(|(_, address)| address)
            .collect();
        for address in former_servers {
            items.push(format!(
                "the former server {address}: if it comes back, drop its replication slots that begin with holdfast_"
            ));
        }
        for (_, standby) in list_standbys(&self.jobs) {
            items.push(format!(
                "the standby {} on the server of {}, which is no longer kept current: promote or drop it",
                printable(&standby.database),
                self.source.name
            ));
        }
        for moved in &self.source.moved {
            items.push(format!(
                "the moved database {}, and any backups that you have set up there",
                moved.place
            ));
        }
        items.push(
            "any role or setting that you prepared on the server; Holdfast has created none"
                .to_owned(),
        );
        items
    }
}

/// Returns whether a job is a restore, an undo or a promotion that somebody waits for. The job that
/// keeps a standby is none: it never ends.
fn is_restore(job: &v1::Job) -> bool {
    let keeps_standby = job.standby.is_some() && !is_promotion(job);
    job.kind() == Some(JobKind::Restore) && job.restore_test_of == 0 && !keeps_standby
}

/// Says how a schedule uses another source, if it does.
fn explain_use(schedule: &v1::Schedule, source: &str) -> Option<Fault> {
    let is_here = |run: &v1::RestoreTest| run.into_source == source;
    let label = &schedule.label;
    if schedule.restore_test.as_ref().is_some_and(is_here) {
        let command = typed_line::command(["schedule", "update", label, "--prove-into"]);
        let message = format!("schedule {label} runs its restore tests on {source}");
        Some(
            Fault::precondition(message)
                .hint(format!("choose another source for them: {command} SOURCE")),
        )
    } else if schedule.refresh.as_ref().is_some_and(is_here) {
        let message = format!("schedule {label} refreshes a database on {source}");
        let hint = format!("end that first: holdfast refresh {} --remove", schedule.id);
        Some(Fault::precondition(message).hint(hint))
    } else {
        None
    }
}
