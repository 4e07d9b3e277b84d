//! The bytes that a source's backups and its collected log take.
//!
//! The cluster reports the size of the layers with the source. The size of a chain's log is the
//! output of its follow jobs, so it is known for as long as the cluster remembers those.

use holdfast_client::v1;
use holdfast_types::{Fault, JobKind, Timestamp};

use crate::chart::Period;
use crate::context::Context;

/// The most jobs that one list can have.
const MAX_JOBS: u32 = 1000;

/// Lists the jobs that the cluster remembers, also those that ended long ago.
pub(crate) async fn list_remembered_jobs(cx: &Context) -> Result<Vec<v1::Job>, Fault> {
    let request = v1::ListJobsRequest {
        all: true,
        limit: MAX_JOBS,
        ..v1::ListJobsRequest::default()
    };
    Ok(cx.api.list_jobs(request).await?.jobs)
}

/// The stored bytes of a source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoredSize {
    pub(crate) backups: u64,
    pub(crate) log: u64,
}

impl StoredSize {
    pub(crate) fn total(self) -> u64 {
        self.backups.saturating_add(self.log)
    }
}

/// The log that one follow job has stored.
struct FollowedLog {
    collection: String,
    /// The directory of its chain.
    chain: String,
    /// The time in which the job ran.
    period: Period,
    bytes: u64,
    /// When an expiry removed the chain.
    removed: Option<Timestamp>,
}

/// The logs of a source's follow jobs.
pub(crate) struct CollectedLogs(Vec<FollowedLog>);

impl CollectedLogs {
    pub(crate) fn of(source: &str, jobs: &[v1::Job], now: Timestamp) -> Self {
        let is_own = |job: &&v1::Job| job.source == source && job.kind() == Some(JobKind::Follow);
        let logs = jobs.iter().filter(is_own).map(|job| {
            let expiry = jobs.iter().find(|other| {
                let mut chains = other.expired.iter();
                chains.any(|chain| chain.subdir == job.path) && other.collection == job.collection
            });
            FollowedLog {
                collection: job.collection.clone(),
                chain: job.path.clone(),
                period: Period {
                    from: job.created.parse().unwrap_or(now),
                    to: job.finished.parse().unwrap_or(now),
                },
                bytes: job.bytes_written,
                removed: expiry.map(|expiry| expiry.finished.parse().unwrap_or(now)),
            }
        });
        Self(logs.collect())
    }

    fn kept(&self) -> impl Iterator<Item = &FollowedLog> {
        self.0.iter().filter(|log| log.removed.is_none())
    }

    /// Returns the present size of a source's layers and of these logs.
    pub(crate) fn add_to(&self, source: &v1::Source) -> StoredSize {
        StoredSize {
            backups: source.stored_bytes,
            log: self.kept().map(|log| log.bytes).sum(),
        }
    }

    /// Returns the bytes of one chain's log. `collection` is an address, as in a job.
    pub(crate) fn count_chain(&self, collection: &str, chain: &str) -> u64 {
        let is_own = |log: &&FollowedLog| log.collection == collection && log.chain == chain;
        self.kept().filter(is_own).map(|log| log.bytes).sum()
    }

    /// Returns when the oldest log that counts began.
    pub(crate) fn start(&self) -> Option<Timestamp> {
        self.kept().map(|log| log.period.from).min()
    }

    /// Returns the bytes at a time, as if each job had written at a constant rate.
    pub(crate) fn estimate_at(&self, time: Timestamp) -> u64 {
        let logs = self.0.iter();
        let stored = logs.filter(|log| log.removed.is_none_or(|removed| time < removed));
        let written = stored.map(|log| {
            if time >= log.period.to {
                log.bytes
            } else {
                (log.bytes as f64 * log.period.percent(time) / 100.0) as u64
            }
        });
        written.sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Timestamp {
        Timestamp::from_millis(second * 1000)
    }

    fn follower(chain: &str, created: u64, finished: Option<u64>) -> v1::Job {
        v1::Job {
            kind: JobKind::Follow.to_string(),
            source: "shop".to_owned(),
            collection: "vault".to_owned(),
            path: chain.to_owned(),
            created: at(created).to_string(),
            finished: finished
                .map(|time| at(time).to_string())
                .unwrap_or_default(),
            bytes_written: 1000,
            ..v1::Job::default()
        }
    }

    #[test]
    fn the_log_of_a_chain_counts_until_the_chain_expires() {
        let expiry = v1::Job {
            kind: JobKind::Expire.to_string(),
            collection: "vault".to_owned(),
            finished: at(25).to_string(),
            expired: vec![v1::ExpiredChain {
                subdir: "first".to_owned(),
                ..v1::ExpiredChain::default()
            }],
            ..v1::Job::default()
        };
        let of_bank = v1::Job {
            source: "bank".to_owned(),
            ..follower("other", 0, None)
        };
        let jobs = [
            follower("first", 0, Some(10)),
            follower("second", 10, Some(20)),
            follower("third", 20, None),
            expiry,
            of_bank,
        ];
        let logs = CollectedLogs::of("shop", &jobs, at(30));
        let source = v1::Source {
            stored_bytes: 66,
            ..v1::Source::default()
        };
        assert_eq!(logs.add_to(&source).total(), 2066);
        assert_eq!(logs.start(), Some(at(10)));
        assert_eq!(logs.count_chain("vault", "second"), 1000);
        assert_eq!(logs.count_chain("elsewhere", "second"), 0);
        let past = [5, 20, 25, 30].map(|second| logs.estimate_at(at(second)));
        assert_eq!(past, [500, 2000, 1500, 2000]);
    }
}
