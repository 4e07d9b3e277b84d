//! The guard's checks and audit entries that follow an admitted call.

use futures::future::BoxFuture;
use holdfast_ledger::Principal;
use holdfast_proto::v1;
use holdfast_types::{ErrorCode, Fault, JobId, JobState};

use super::rights::{Rights, sees_job};
use super::rule::Rule;
use super::{Guard, audit};

impl Guard {
    pub(super) async fn submit(
        &self,
        rule: Rule,
        work: BoxFuture<'_, Result<v1::SubmitJobResponse, Fault>>,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        let (answer, rights) = self.run_for(rule, work).await?;
        self.check_repeated(&rights, answer.job, answer.existed)
            .await?;
        Ok(answer)
    }

    /// Refuses to answer a request key with somebody else's job. The caller would learn of that
    /// job, and believe that its own request had been carried out.
    pub(super) async fn check_repeated(
        &self,
        rights: &Rights,
        job: u64,
        existed: bool,
    ) -> Result<(), Fault> {
        if !existed || rights.by_default {
            return Ok(());
        }
        let replica = &self.core().replica;
        replica.linearizable().await?;
        let is_own = replica.read(|ledger| {
            ledger.job(JobId(job)).is_some_and(|job| match job.owner() {
                Principal::Anonymous => sees_job(rights, job),
                owner => rights.owns(owner),
            })
        });
        if is_own {
            return Ok(());
        }
        Err(Fault::new(
            ErrorCode::AlreadyExists,
            "another caller has used this request key",
        )
        .hint("choose another one"))
    }

    /// Runs a change that has no ledger command to carry its audit entry, and proposes the entry
    /// before answering.
    pub(super) async fn outside_ledger<T: Send>(
        &self,
        rule: Rule,
        work: BoxFuture<'_, Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let answer = self.run(rule, work).await?;
        audit::flush_now(self.inner.core()).await;
        Ok(answer)
    }

    /// The running and the paused jobs that the caller may see.
    pub(super) fn count_jobs(&self, rights: &Rights) -> (u64, u64) {
        self.core().replica.read(|ledger| {
            let jobs = ledger.open_jobs().filter(|job| sees_job(rights, job));
            jobs.fold((0, 0), |(running, paused), job| match job.state() {
                JobState::Paused => (running, paused + 1),
                state => (running + u64::from(!state.is_terminal()), paused),
            })
        })
    }
}
