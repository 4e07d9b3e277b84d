//! Audits the commits that followers reported as durable.

use holdfast_client::ControlApi;
use holdfast_types::{ErrorCode, Fault, Hlc, Timestamp};
use std::time::Duration;

use super::Audit;
use crate::oracle::is_terminal;
use crate::outcome::Failure;
use crate::places::{COLLECTION, LOG_COLLECTION};
use crate::script::surely;

const REPORTED: &str =
    "a commit that a follower reported as durable stays restorable until its chain expires";

const HEALED: &str = "a followed chain replaces one that has lost a segment";

/// The maximum number of followed chains to restore from each collection.
const MAX_FOLLOWED_CHAINS: usize = 3;

impl Audit<'_> {
    /// Restores and compares the latest time that the followers of each chain reported.
    pub(super) async fn restore_reported(&mut self) -> Result<(), Failure> {
        for collection in [COLLECTION, LOG_COLLECTION] {
            let chains = self.list_followed_chains(collection);
            for (full, until) in chains.iter().rev().take(MAX_FOLLOWED_CHAINS) {
                if let Err(fault) = self.restore_until((collection, full), *until).await? {
                    let seen = format!("{full} in {collection} as of {until}: {fault}");
                    return Err(Failure::safety("D5", REPORTED, seen));
                }
                self.script.progress.mark("reported commits restored");
            }
        }
        Ok(())
    }

    /// Restores and compares the successor of each damaged chain.
    pub(super) async fn restore_replacements(&mut self) -> Result<(), Failure> {
        for (damaged, bucket) in self.script.sim_store.damaged_chains() {
            let collection = format!("memory://{bucket}");
            let mut intact = self.list_followed_chains(&collection).into_iter();
            let restored = match intact.rfind(|(full, _)| *full > damaged) {
                Some((full, until)) => {
                    self.restore_log_at((&collection, &full), Hlc::at(until))
                        .await?
                }
                None => Err(Fault::not_found("none follows it")),
            };
            if let Err(fault) = restored {
                let seen = format!("{damaged} in {collection}: {fault}");
                return Err(Failure::safety("D13", HEALED, seen));
            }
            self.script.progress.mark("damaged chains replaced");
        }
        Ok(())
    }

    /// Returns a collection's followed chains that are neither expired nor damaged, each with the latest time that
    /// all its members reported.
    pub(super) fn list_followed_chains(&self, collection: &str) -> Vec<(String, Timestamp)> {
        let expired = self.script.oracle.expired();
        let mut chains = self.script.steps.promises(|all| all.restorable(collection));
        chains.retain(|(full, _)| !expired.contains(&(collection.to_owned(), full.clone())));
        let damaged = self.script.sim_store.damaged_chains();
        chains.retain(|(full, _)| !damaged.contains_key(full));
        chains
    }

    /// Restores and compares a time. The inner error means that the log does not reach it.
    pub(super) async fn restore_until(
        &mut self,
        chain: (&str, &str),
        until: Timestamp,
    ) -> Result<Result<(), Fault>, Failure> {
        let at = Hlc::at(until);
        if chain.0.starts_with(LOG_COLLECTION) {
            return self.restore_log_at(chain, at).await;
        }
        let request = self.restore_request(chain, at);
        let submitting = surely(|| async {
            match self.script.client.submit_restore(request.clone()).await {
                Err(fault) if fault.code == ErrorCode::NotCovered => Ok(Err(fault)),
                answer => answer.map(Ok),
            }
        });
        let job = match submitting.await? {
            Ok(answer) => answer.job,
            Err(fault) => return Ok(Err(fault)),
        };
        if self.is_refused_by_name(job).await? {
            self.script.progress.mark("instants refused by name")
        } else {
            self.compare(job, &request, at).await?
        }
        Ok(Ok(()))
    }

    /// Waits for a restore. Returns whether it was refused for a new or dropped table.
    async fn is_refused_by_name(&self, job: u64) -> Result<bool, Failure> {
        loop {
            let seen = surely(|| self.script.client.get_job(job)).await?;
            if is_terminal(&seen) {
                let error = seen.error.map(holdfast_proto::wire_to_fault);
                return Ok(error.is_some_and(|fault| fault.code == ErrorCode::NotCovered));
            }
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    }
}
