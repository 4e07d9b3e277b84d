//! A record of the responses that the user received: jobs and acknowledged backups. The oracle
//! makes no claims about anything else.

use holdfast_client::v1;
use holdfast_types::{ErrorCode, Fault, JobState};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use crate::outcome::Failure;
use crate::trace;

/// The last observed state of a job.
#[derive(Debug, Clone)]
pub(crate) struct JobObservation {
    /// The latest response about the job.
    pub(crate) job: v1::Job,
    /// When the job was first observed.
    first: Duration,
    /// When the job was first observed in a terminal state.
    ended: Option<Duration>,
    /// Whether the job was observed running after a pause.
    resumed: bool,
}

/// The responses that the user received. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Oracle(Rc<RefCell<BTreeMap<u64, JobObservation>>>);

/// The text of invariant D2.
pub(crate) const STAYS: &str =
    "a backup reported to a client as successful stays restorable until its chain expires";
const NEVER_BACK: &str = "a client never sees a job's state or progress go backwards";

/// Parses a job's state.
pub(crate) fn state(job: &v1::Job) -> Option<JobState> {
    JobState::ALL
        .into_iter()
        .find(|state| state.as_str() == job.state)
}

/// Returns a collection's URI without the query string.
fn place(collection: &str) -> &str {
    collection.split('?').next().unwrap_or_default()
}

/// Whether the job is in a terminal state.
pub(crate) fn is_terminal(job: &v1::Job) -> bool {
    state(job).is_some_and(JobState::is_terminal)
}

/// Fails the run on an internal or corruption error. Nothing in the simulation damages data, so
/// either one is a bug.
pub(crate) fn judge(fault: &Fault) -> Result<(), Failure> {
    match fault.code {
        ErrorCode::Internal => Err(Failure::Crash(format!("a defect was reported: {fault}"))),
        ErrorCode::Unauthenticated | ErrorCode::PermissionDenied => Err(Failure::Crash(format!(
            "an authorised caller was refused: {fault}"
        ))),
        ErrorCode::Corrupted => Err(Failure::safety(
            "C1",
            "every object in a live manifest exists, with the recorded length and digest",
            fault.to_string(),
        )),
        _ => Ok(()),
    }
}

impl Oracle {
    /// Records a response about a job.
    pub(crate) fn note(&self, job: v1::Job) -> Result<(), Failure> {
        if let Some(wire) = &job.error {
            judge(&holdfast_proto::wire_to_fault(wire.clone()))?;
        }
        if job.state == "revert-failed" {
            let error = job.error.as_ref().map(|fault| fault.message.clone());
            return Err(Failure::Crash(format!(
                "job {} could not be undone: {error:?}",
                job.id
            )));
        }
        let mut jobs = self.0.borrow_mut();
        if let Some(before) = jobs.get(&job.id).map(|seen| &seen.job) {
            if job.applied_index < before.applied_index {
                // A stale response from another node, as its applied index shows.
                return Ok(());
            }
            let back = job.fraction_completed + 1e-9 < before.fraction_completed;
            let revived = is_terminal(before) && job.state != before.state;
            if revived || (back && !is_terminal(&job) && state(&job) != Some(JobState::Reverting)) {
                let seen = format!(
                    "job {} went from {} {} to {} {}",
                    job.id,
                    before.state,
                    before.fraction_completed,
                    job.state,
                    job.fraction_completed
                );
                return Err(Failure::safety("A1", NEVER_BACK, seen));
            }
        }
        let changed = jobs.get(&job.id).is_none_or(|seen| {
            seen.job.state != job.state || seen.job.running_status != job.running_status
        });
        if changed {
            trace::event(
                "user",
                format_args!(
                    "job {} {} {} {:.3} {}",
                    job.id, job.kind, job.state, job.fraction_completed, job.running_status
                ),
            );
        }
        let now = trace::now();
        let before = jobs.get(&job.id);
        let seen = JobObservation {
            first: before.map_or(now, |seen| seen.first),
            ended: before
                .and_then(|seen| seen.ended)
                .or(is_terminal(&job).then_some(now)),
            resumed: before.is_some_and(|seen| {
                seen.resumed || (seen.job.state == "paused" && job.state == "running")
            }),
            job,
        };
        jobs.insert(seen.job.id, seen);
        Ok(())
    }

    /// Returns the job's duration as the user observed it, if the job has ended.
    pub(crate) fn took(&self, job: u64) -> Option<Duration> {
        let jobs = self.0.borrow();
        let seen = jobs.get(&job)?;
        Some(seen.ended?.saturating_sub(seen.first))
    }

    /// Whether the job was observed running after a pause.
    pub(crate) fn was_resumed(&self, job: u64) -> bool {
        self.0.borrow().get(&job).is_some_and(|seen| seen.resumed)
    }

    /// Returns every observed job, oldest first.
    pub(crate) fn jobs(&self) -> Vec<v1::Job> {
        self.0
            .borrow()
            .values()
            .map(|seen| seen.job.clone())
            .collect()
    }

    /// Returns the acknowledged backups that have not expired.
    pub(crate) fn backups(&self) -> Vec<v1::Job> {
        let expired = self.expired();
        let stays = |job: &v1::Job| {
            let chain = (place(&job.collection).to_owned(), chain_of(&job.path));
            job.kind == "BACKUP" && job.state == "succeeded" && !expired.contains(&chain)
        };
        self.jobs().into_iter().filter(stays).collect()
    }

    /// Returns the removed chains, each with its collection's URI.
    pub(crate) fn expired(&self) -> BTreeSet<(String, String)> {
        let jobs = self.jobs();
        let chains = jobs.iter().flat_map(|job| {
            let place = place(&job.collection);
            let chains = job.expired.iter();
            chains.map(move |chain| (place.to_owned(), chain.subdir.clone()))
        });
        chains.collect()
    }

    /// Describes the unfinished jobs in one line.
    pub(crate) fn unfinished(&self) -> String {
        let lines: Vec<_> = self
            .jobs()
            .iter()
            .filter(|job| !is_terminal(job))
            .map(|job| {
                format!(
                    "{} {} {} {:.2} {} {} {:?}",
                    job.id,
                    job.kind,
                    job.state,
                    job.fraction_completed,
                    job.running_status,
                    job.waiting.join(","),
                    job.execution_errors.last()
                )
            })
            .collect();
        lines.join("; ")
    }
}

/// Returns the subdirectory of the chain that contains the layer at `path`.
pub(crate) fn chain_of(path: &str) -> String {
    match path.strip_prefix("incrementals/") {
        // `incrementals/YYYY/MM/DD-HHMMSS.ss/…`
        Some(rest) => rest.splitn(4, '/').take(3).collect::<Vec<_>>().join("/"),
        None => path.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(state: &str, fraction: f64, index: u64) -> v1::Job {
        v1::Job {
            id: 1,
            kind: "BACKUP".to_owned(),
            state: state.to_owned(),
            fraction_completed: fraction,
            applied_index: index,
            ..v1::Job::default()
        }
    }

    #[test]
    fn going_back_is_found_and_an_older_answer_is_not_going_back() {
        let oracle = Oracle::default();
        assert!(oracle.note(job("running", 0.5, 10)).is_ok());
        assert!(oracle.note(job("running", 0.1, 5)).is_ok());
        assert!(oracle.note(job("running", 0.4, 11)).is_err());
        assert!(oracle.note(job("succeeded", 1.0, 12)).is_ok());
        assert!(oracle.note(job("running", 1.0, 13)).is_err());
        assert_eq!(oracle.backups().len(), 1);
        assert!(oracle.unfinished().is_empty());
    }

    #[test]
    fn what_has_expired_is_no_backup_any_more() {
        let oracle = Oracle::default();
        let full = "2026/01/01-000102.03";
        let backup = |id, path: &str, collection: &str| v1::Job {
            id,
            path: path.to_owned(),
            collection: collection.to_owned(),
            ..job("succeeded", 1.0, 10)
        };
        let layer = format!("incrementals/{full}/20260101/000103.00-20260101-000102.03");
        let chain = [
            backup(1, full, "memory://vault"),
            backup(2, &layer, "memory://vault"),
            backup(3, full, "memory://archive"),
        ];
        for job in chain {
            oracle.note(job).expect("fine");
        }
        let expiry = v1::Job {
            kind: "EXPIRE".to_owned(),
            expired: vec![v1::ExpiredChain {
                subdir: full.to_owned(),
                ..v1::ExpiredChain::default()
            }],
            ..backup(4, full, "memory://vault")
        };
        oracle.note(expiry).expect("fine");
        let left: Vec<u64> = oracle.backups().iter().map(|job| job.id).collect();
        assert_eq!(left, [3]);
    }
}
