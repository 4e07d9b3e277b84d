//! The operators, which submit, pause, resume and cancel jobs while faults occur, and record the
//! responses.

use holdfast_client::{ControlApi, GrpcClient, v1};
use holdfast_types::{Fault, Millis};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::time::Duration;

use crate::bank::DATABASE;
use crate::config::Config;
use crate::oracle::{Oracle, STAYS, chain_of, is_terminal, judge};
use crate::outcome::Failure;
use crate::places::{COLLECTION, COPIES, LOG_COLLECTION, LOG_SOURCE, LOG_SPARE, SOURCE, SPARE};
use crate::scenario::{LONE_PAUSE, Scenario};
use crate::stage::{RunProgress, Stage};
use crate::trace;

/// The table that some fulls exclude. No source has it, but retention cannot know that.
pub(crate) const EXCLUDED_TABLE: &str = "scratch_rows";
/// The number of unfinished jobs at which operators stop submitting.
const MAX_UNFINISHED_JOBS: usize = 5;
/// The interval between two polls of the job list.
const LOOK_INTERVAL: Duration = Duration::from_millis(700);
/// The recovery point of the backups that start a follower.
pub(crate) const RECOVERY_POINT: Millis = Millis(3_000);

/// Returns the option that asks for [`RECOVERY_POINT`].
pub(crate) fn describe_recovery_point() -> v1::JobOption {
    v1::JobOption {
        name: "recovery_point".to_owned(),
        values: vec![format!("{}s", RECOVERY_POINT.0 / 1_000)],
    }
}

/// An operator and its client.
#[derive(Debug, Clone)]
pub(crate) struct Operator {
    pub(crate) client: GrpcClient,
    pub(crate) config: Config,
    pub(crate) oracle: Oracle,
    pub(crate) progress: RunProgress,
    /// The name that distinguishes this operator's requests.
    pub(crate) name: &'static str,
}

impl Operator {
    /// Submits and controls jobs until the faults end.
    pub(crate) async fn work(&self, seed: u64) -> Result<(), Failure> {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut number = 0;
        let began = tokio::time::Instant::now();
        while self.progress.stage() == Stage::Chaos {
            number += 1;
            let pause = self.config.operator_pause.as_millis() as u64;
            tokio::time::sleep(Duration::from_millis(rng.random_range(50..=pause))).await;
            let unfinished = self
                .oracle
                .jobs()
                .iter()
                .filter(|job| !is_terminal(job) && job.kind != "FOLLOW")
                .count();
            let script = self.config.scenario;
            let merges = script == Some(Scenario::Compaction);
            let dice = if self.config.pauses_only && unfinished > 0 {
                99
            } else {
                rng.random_range(0..100)
            };
            if merges && unfinished > 0 && dice < 90 {
                // A chain cannot be compacted while a job writes to it.
                continue;
            }
            let isolates = script == Some(Scenario::LoneFollowers);
            let result = match dice {
                _ if isolates && began.elapsed() > LONE_PAUSE => self.pause_followers().await,
                // The followers must run undisturbed until then.
                _ if isolates && (unfinished > 0 || self.has_follower()) => continue,
                _ if isolates => self.backup(&mut rng, number).await,
                0..40 if unfinished < MAX_UNFINISHED_JOBS => self.backup(&mut rng, number).await,
                // These scripts need a compaction or an expiry.
                40..90 if merges => self.compact(number).await,
                40..62 if script == Some(Scenario::Expiry) && unfinished < MAX_UNFINISHED_JOBS => {
                    self.expire(&mut rng, number).await
                }
                40..72 if script == Some(Scenario::Copies) && unfinished < MAX_UNFINISHED_JOBS => {
                    self.copy(&mut rng, number).await
                }
                40..52 if unfinished < MAX_UNFINISHED_JOBS => self.restore(&mut rng, number).await,
                52..58 if unfinished < MAX_UNFINISHED_JOBS => self.verify(number).await,
                58..62 if unfinished < MAX_UNFINISHED_JOBS => self.expire(&mut rng, number).await,
                62..72 if self.config.compactions && unfinished < MAX_UNFINISHED_JOBS => {
                    self.compact(number).await
                }
                _ => self.control(&mut rng).await,
            };
            if let Err(fault) = result {
                judge(&fault)?;
                self.progress.mark("requests failed");
                trace::event("user", format_args!("{}: {fault}", self.name));
            }
        }
        Ok(())
    }

    /// Polls all jobs until the audit begins.
    pub(crate) async fn watch(&self) -> Result<(), Failure> {
        while self.progress.stage() < Stage::Audit {
            if let Err(fault) = self.poll_jobs().await? {
                trace::event("user", format_args!("{}: {fault}", self.name));
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
        Ok(())
    }

    /// Polls all jobs once.
    pub(crate) async fn poll_jobs(&self) -> Result<Result<(), Fault>, Failure> {
        let request = v1::ListJobsRequest {
            all: true,
            limit: 1_000,
            ..v1::ListJobsRequest::default()
        };
        match self.client.list_jobs(request).await {
            Ok(list) => {
                for job in list.jobs {
                    self.oracle.note(job)?;
                }
                Ok(Ok(()))
            }
            Err(fault) => {
                judge(&fault)?;
                Ok(Err(fault))
            }
        }
    }

    fn key(&self, number: u64) -> String {
        format!("{}-{number}", self.name)
    }

    async fn backup(&self, rng: &mut StdRng, number: u64) -> Result<(), Fault> {
        use v1::submit_backup_request::Layer;
        // These scripts need layers to compact or chains to remove.
        let fulls = match self.config.scenario {
            Some(Scenario::Compaction) if self.oracle.backups().is_empty() => 10,
            Some(Scenario::Compaction) => 1,
            Some(Scenario::Expiry) => 8,
            Some(scenario) if scenario.has_followers() => 2,
            _ => 4,
        };
        let (layer, history) = match rng.random_range(0..10) {
            dice if dice < fulls => (Layer::Full(true), rng.random_bool(0.3)),
            ..7 => (Layer::AppendToLatest(true), false),
            _ => (Layer::AppendToLatest(true), true),
        };
        let merges = self.config.scenario == Some(Scenario::Compaction);
        let only_log = self.config.scenario.is_some_and(Scenario::has_followers);
        let is_log = only_log || (self.config.log_source && !merges && rng.random_bool(0.5));
        let follows = self.config.scenario == Some(Scenario::LoneFollowers)
            || self.config.follows && rng.random_bool(if is_log { 0.7 } else { 0.3 });
        let mut given = Vec::new();
        if follows {
            given.push(describe_recovery_point());
        }
        if is_log && layer == Layer::Full(true) && number.is_multiple_of(3) {
            given.push(v1::JobOption {
                name: "exclude_tables".to_owned(),
                values: vec![EXCLUDED_TABLE.to_owned()],
            });
        }
        let (source, into) = if is_log {
            (LOG_SOURCE, LOG_COLLECTION)
        } else {
            (SOURCE, COLLECTION)
        };
        let (into, more_into) = self.config.stores_to_write(into);
        let request = v1::SubmitBackupRequest {
            request_key: self.key(number),
            source: source.to_owned(),
            into,
            more_into,
            revision_history: history,
            start_chain: (is_log && layer == Layer::Full(true)).then_some(true),
            layer: Some(layer),
            options: (!given.is_empty()).then_some(v1::JobOptions { given }),
            ..v1::SubmitBackupRequest::default()
        };
        let asked = trace::now();
        let first = self.client.submit_backup(request.clone()).await?;
        self.submitted("backup", &first, asked);
        if rng.random_bool(0.1) {
            let second = self.client.submit_backup(request).await?;
            self.same(&first, &second);
        }
        Ok(())
    }

    async fn restore(&self, rng: &mut StdRng, number: u64) -> Result<(), Fault> {
        let backups = self.oracle.backups();
        if backups.is_empty() {
            return Ok(());
        }
        let backup = &backups[rng.random_range(0..backups.len())];
        let request = v1::SubmitRestoreRequest {
            request_key: self.key(number),
            from: backup.collection.clone(),
            more_from: self.config.further_stores(&backup.collection),
            subdir: chain_of(&backup.path),
            as_of: backup.as_of.clone(),
            into_source: match backup.source.as_str() {
                LOG_SOURCE => LOG_SPARE.to_owned(),
                _ => SPARE.to_owned(),
            },
            target: Some(v1::Target {
                databases: vec![DATABASE.to_owned()],
                tables: Vec::new(),
            }),
            new_db_name: format!("{}_{number}", self.name),
            ..v1::SubmitRestoreRequest::default()
        };
        let asked = trace::now();
        let answer = self.client.submit_restore(request).await?;
        self.submitted("restore", &answer, asked);
        Ok(())
    }

    async fn verify(&self, number: u64) -> Result<(), Fault> {
        if self.oracle.backups().is_empty() {
            return Ok(());
        }
        let request = v1::SubmitVerifyRequest {
            request_key: self.key(number),
            from: COLLECTION.to_owned(),
            more_from: self.config.further_stores(COLLECTION),
            subdir: "LATEST".to_owned(),
            ..v1::SubmitVerifyRequest::default()
        };
        let asked = trace::now();
        let answer = self.client.submit_verify(request).await?;
        self.submitted("verify", &answer, asked);
        Ok(())
    }

    async fn copy(&self, rng: &mut StdRng, number: u64) -> Result<(), Fault> {
        let (from, to) = COPIES[rng.random_range(0..COPIES.len())];
        let request = v1::SubmitCopyRequest {
            request_key: self.key(number),
            from: from.to_owned(),
            to: to.to_owned(),
            ..v1::SubmitCopyRequest::default()
        };
        let asked = trace::now();
        let answer = self.client.submit_copy(request).await?;
        self.submitted("copy", &answer, asked);
        Ok(())
    }

    /// Requests a compaction of the newest chain's incrementals, if there are several.
    async fn compact(&self, number: u64) -> Result<(), Fault> {
        let (into, more_into) = self.config.stores_to_write(COLLECTION);
        let request = v1::SubmitBackupRequest {
            request_key: self.key(number),
            into,
            more_into,
            layer: Some(v1::submit_backup_request::Layer::Compact(
                "LATEST".to_owned(),
            )),
            ..v1::SubmitBackupRequest::default()
        };
        let asked = trace::now();
        let answer = self.client.submit_backup(request).await?;
        self.submitted("compaction", &answer, asked);
        Ok(())
    }

    /// Requests the expiry of a collection's old chains, and checks that at least one chain
    /// remains.
    async fn expire(&self, rng: &mut StdRng, number: u64) -> Result<(), Fault> {
        let collections = self.config.collections();
        let collection = collections[rng.random_range(0..collections.len())];
        let request = v1::ExpireBackupsRequest {
            request_key: self.key(number),
            collection: collection.to_owned(),
            more_collections: self.config.further_stores(collection),
            keep_fulls: rng.random_range(1..=2),
            ..v1::ExpireBackupsRequest::default()
        };
        let answer = self.client.expire_backups(request).await?;
        if !answer.chains.is_empty() && answer.chains.iter().all(|chain| chain.expires) {
            let seen = format!("job {} removes every chain of {collection}", answer.job);
            self.progress.fail(Failure::safety("D2", STAYS, seen));
        }
        if answer.job != 0 {
            self.progress.mark("expiries");
            trace::event(
                "user",
                format_args!("{} expiry is job {}", self.name, answer.job),
            );
        }
        Ok(())
    }

    fn has_follower(&self) -> bool {
        self.oracle.jobs().iter().any(|job| job.kind == "FOLLOW")
    }

    async fn pause_followers(&self) -> Result<(), Fault> {
        for job in self.oracle.jobs() {
            if job.kind == "FOLLOW" && job.state == "running" {
                let request = v1::ControlJobRequest {
                    job: job.id,
                    verb: "pause".to_owned(),
                    ..v1::ControlJobRequest::default()
                };
                self.client.control_job(request).await?;
                self.progress.mark("pauses");
            }
        }
        Ok(())
    }

    async fn control(&self, rng: &mut StdRng) -> Result<(), Fault> {
        let jobs: Vec<_> = self
            .oracle
            .jobs()
            .into_iter()
            .filter(|job| !is_terminal(job))
            .collect();
        if jobs.is_empty() {
            return Ok(());
        }
        let job = &jobs[rng.random_range(0..jobs.len())];
        let verb = match (job.state.as_str(), rng.random_range(0..20)) {
            (_, 0) if !self.config.pauses_only => "cancel",
            ("paused" | "pause-requested", _) => "resume",
            (_, ..8) => "pause",
            _ => return Ok(()),
        };
        let request = v1::ControlJobRequest {
            job: job.id,
            verb: verb.to_owned(),
            reason: "requested by the simulator".to_owned(),
        };
        let asked = trace::now();
        self.client.control_job(request).await?;
        self.progress
            .took("control", trace::now().saturating_sub(asked));
        self.progress.mark(match verb {
            "cancel" => "cancels",
            "resume" => "resumes",
            _ => "pauses",
        });
        trace::event("user", format_args!("{} {verb} job {}", self.name, job.id));
        Ok(())
    }

    fn submitted(&self, what: &'static str, answer: &v1::SubmitJobResponse, asked: Duration) {
        self.progress.mark("submitted");
        self.progress
            .took("submission", trace::now().saturating_sub(asked));
        trace::event(
            "user",
            format_args!(
                "{} {what} is job {} at {}",
                self.name, answer.job, answer.path
            ),
        );
    }

    fn same(&self, first: &v1::SubmitJobResponse, second: &v1::SubmitJobResponse) {
        if first.job != second.job {
            self.progress.fail(Failure::safety(
                "J8",
                "the same request key never makes two jobs",
                format!("one key created jobs {} and {}", first.job, second.job),
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layer_belongs_to_the_chain_of_its_full() {
        let full = "2026/01/01-000102.03";
        assert_eq!(chain_of(full), full);
        let incremental = format!("incrementals/{full}/20260101/000103.00-20260101-000102.03");
        assert_eq!(chain_of(&incremental), full);
    }
}
