//! Expiry of chains: conflicts between jobs, and the progress on each chain.

use std::collections::BTreeSet;

use holdfast_types::{ExpireSpec, Fault, JobId, JobKind, JobSpec, JobState};

use super::Apply;
use crate::job_body::ExpiredChain;
use crate::outcome::Outcome;

impl Apply<'_> {
    /// Accepts an expiry only if none of its chains is in use. After that, nothing can start to use
    /// them.
    pub(super) fn check_expiry(&self, spec: &ExpireSpec) -> Result<(), Fault> {
        let invalid = |what: String| Err(Fault::invalid(what));
        if spec.chains.is_empty() {
            return invalid("the expiry names no chain".to_owned());
        }
        if spec.chains.len() > ExpireSpec::MOST_CHAINS {
            return invalid(format!(
                "the expiry names {} chains, and one job removes at most {}",
                spec.chains.len(),
                ExpireSpec::MOST_CHAINS
            ));
        }
        let mut seen = BTreeSet::new();
        let used = self.ledger.chains_in_use(&spec.collection);
        for chain in &spec.chains {
            if !seen.insert(chain) {
                return invalid(format!("the expiry names chain '{chain}' twice"));
            }
            if let Some(what) = used.get(chain.as_str()) {
                return Err(Fault::precondition(format!(
                    "the chain '{chain}' in '{}' cannot expire: {what}",
                    spec.collection
                ))
                .hint("wait until the chain is no longer needed, then run the expiry again"));
            }
        }
        Ok(())
    }

    /// Refuses a job that would read or write a chain that is being removed.
    pub(super) fn check_not_expiring(&self, spec: &JobSpec) -> Result<(), Fault> {
        if spec.kind() == JobKind::Expire {
            return Ok(());
        }
        let collection = spec.collection();
        for chain in spec.chains() {
            let mut jobs = self.ledger.open_jobs();
            if let Some(job) = jobs.find(|job| job.is_to_expire(collection, chain)) {
                return Err(Fault::precondition(format!(
                        "the chain '{chain}' in '{collection}' is being removed by job {}: it has expired",
                        job.id
                    ),
                )
                .hint("use a newer chain; list them with `holdfast backups list`"));
            }
        }
        Ok(())
    }

    pub(super) fn begin_expiry(&mut self, id: JobId, chain: &str) -> Result<Outcome, Fault> {
        let job = self.job_mut(id)?;
        if job.expiring() == Some(chain) {
            return Ok(Outcome::NoOp);
        }
        let state = job.state;
        let is_next = job.expiring().is_none() && job.next_to_expire() == Some(chain);
        let Some(expiry) = (job.expiry_mut()).filter(|_| state == JobState::Running && is_next)
        else {
            return Err(Fault::precondition(format!(
                "job {id} ({state}): chain '{chain}' is not to be removed now"
            )));
        };
        expiry.expiring = Some(chain.to_owned());
        self.moved.insert(id);
        Ok(Outcome::Done)
    }

    pub(super) fn chain_expired(
        &mut self,
        id: JobId,
        chain: &str,
        removed: ExpiredChain,
        note: Option<&str>,
    ) -> Result<Outcome, Fault> {
        let job = self.job_mut(id)?;
        if job.expired().contains_key(chain) {
            return Ok(Outcome::NoOp);
        }
        let expiry = job.expiry_mut();
        let Some(expiry) = expiry.filter(|expiry| expiry.expiring.as_deref() == Some(chain)) else {
            return Err(Fault::precondition(format!(
                "job {id}: chain '{chain}' is not being removed"
            )));
        };
        expiry.expiring = None;
        expiry.expired.insert(chain.to_owned(), removed);
        job.goes_on(None);
        if let Some(note) = note {
            job.note(None, note);
        }
        let collection = job.spec.collection().to_owned();
        let is_shed = matches!(job.spec.as_ref(), JobSpec::Expire(spec) if spec.shed.iter().any(|shed| shed == chain));
        for writer in self
            .ledger
            .catalogue
            .remove_chain(&collection, chain, is_shed)
        {
            if let Some(backup) = self.existing_job(writer).and_then(|job| job.backup_mut()) {
                backup.layer_expired = true;
            }
        }
        self.moved.insert(id);
        self.advance_job(id);
        Ok(Outcome::Done)
    }
}
