//! Recognises a server that went back in time during a backup, after spans had read rows that it lacks now.
//!
//! The log cannot correct such rows. So a span leaves a **read mark** before each checkpoint: an empty work
//! file whose name says how far the server's WAL had come, and in which run.

use bytes::Bytes;
use holdfast_postgres_log::snapshot::log_end;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::session::Session;
use holdfast_source::LoggedBackup;
use holdfast_types::{ErrorCode, Fault, JobId, Timestamp};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

use super::server_run::{ServerRun, read_start_time};

const FOLDER: &str = "read-marks";

/// No server returns to a snapshot, and serves again, within this time.
const SHORTEST_ROLLBACK: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ReadMark {
    run: ServerRun,
    reached: WalPosition,
}

impl ReadMark {
    fn to_name(self) -> String {
        let started_at = self.run.started_at.as_micros();
        let recovery_end = self.run.recovery_end.unwrap_or(WalPosition::ZERO);
        format!("{started_at:x}-{:x}-{:x}", recovery_end.0, self.reached.0)
    }

    fn parse_name(name: &str) -> Option<Self> {
        let parse = |number| u64::from_str_radix(number, 16).ok();
        let numbers: Vec<u64> = name.split('-').map(parse).collect::<Option<_>>()?;
        let [started_at, recovery_end, reached] = numbers.try_into().ok()?;
        let run = ServerRun {
            started_at: Timestamp::from_micros(started_at),
            recovery_end: (recovery_end > 0).then_some(WalPosition(recovery_end)),
        };
        Some(Self {
            run,
            reached: WalPosition(reached),
        })
    }
}

/// Stores the read marks of one process. It remembers the last, so that an idle server costs no writes.
#[derive(Debug, Default)]
pub(crate) struct ReadMarker(Mutex<Option<(JobId, ReadMark)>>);

impl ReadMarker {
    /// Records that rows reflect the WAL up to `reached`, which is flushed. `primary` is outside a transaction.
    pub(crate) async fn mark(
        &self,
        backup: &LoggedBackup,
        primary: &Session,
        reached: WalPosition,
    ) -> Result<(), Fault> {
        let started_at = read_start_time(primary).await?;
        let last = *self.0.lock();
        let run = match last.filter(|(_, last)| last.run.started_at == started_at) {
            Some((job, last)) if job == backup.job && last.reached >= reached => return Ok(()),
            Some((_, last)) => last.run,
            None => ServerRun::read(primary).await?,
        };
        let mark = ReadMark { run, reached };
        let name = mark.to_name();
        backup.work_files.put(FOLDER, &name, Bytes::new()).await?;
        *self.0.lock() = Some((backup.job, mark));
        Ok(())
    }
}

/// Notices a server that resumes from a snapshot of its memory. That leaves no trace but too little WAL, and
/// only for a while. It also breaks every connection, so the first span after a break looks for it.
#[derive(Debug, Default)]
pub(crate) struct ContactWatch(Mutex<BTreeMap<JobId, Duration>>);

impl ContactWatch {
    /// Checks that the primary's WAL reaches each mark of its run, unless a span has just been in contact.
    ///
    /// # Errors
    /// `HistoryGone` if it does not, or an error of the server or the store.
    pub(crate) async fn check_after_break(
        &self,
        backup: &LoggedBackup,
        primary: &Session,
        now: Duration,
    ) -> Result<(), Fault> {
        if primary.info().in_recovery || self.is_in_contact(backup.job, now) {
            return Ok(());
        }
        let marks = list_marks(backup).await?;
        if marks.is_empty() {
            return Ok(());
        }
        let started_at = read_start_time(primary).await?;
        let end = log_end(primary).await?;
        let is_lost = |mark: &ReadMark| mark.run.started_at == started_at && mark.reached > end;
        if marks.iter().any(is_lost) {
            return Err(describe_rollback(end));
        }
        Ok(())
    }

    fn is_in_contact(&self, job: JobId, now: Duration) -> bool {
        let mut contacts = self.0.lock();
        contacts.retain(|_, last| now < *last + SHORTEST_ROLLBACK);
        contacts.contains_key(&job)
    }

    /// Records that a span has passed the check, and kept its connection until now.
    pub(crate) fn record_contact(&self, job: JobId, now: Duration) {
        self.0.lock().insert(job, now);
    }

    /// Records that a span has failed, perhaps with its connection.
    pub(crate) fn record_break(&self, job: JobId) {
        self.0.lock().remove(&job);
    }
}

async fn list_marks(backup: &LoggedBackup) -> Result<Vec<ReadMark>, Fault> {
    let names = backup.work_files.list(FOLDER).await?;
    let marks = names.iter().filter_map(|name| ReadMark::parse_name(name));
    Ok(marks.collect())
}

/// Checks that a primary still has all the WAL that the backup's page ranges reflect. `start` is the position
/// from which the backup reads the log.
///
/// # Errors
/// `HistoryGone` if it lacks some, or an error of the server or the store.
pub(crate) async fn check_read_marks(
    backup: &LoggedBackup,
    session: &Session,
    start: WalPosition,
) -> Result<(), Fault> {
    if session.info().in_recovery {
        return Ok(());
    }
    let marks = list_marks(backup).await?;
    if marks.is_empty() {
        return Ok(());
    }
    let now = ReadMark {
        run: ServerRun::read(session).await?,
        reached: log_end(session).await?,
    };
    find_fork(&marks, now, start).map_or(Ok(()), |fork| Err(describe_rollback(fork)))
}

fn describe_rollback(fork: WalPosition) -> Fault {
    let message = format!(
        "the server went back in time during this backup, as when its disk is restored from a snapshot: it lacks the WAL after {fork}, whose rows the backup has read"
    );
    Fault::new(ErrorCode::HistoryGone, message).hint("take a full backup: it starts a new chain")
}

/// Returns the position to which the server went back, if it did.
fn find_fork(marks: &[ReadMark], now: ReadMark, start: WalPosition) -> Option<WalPosition> {
    let mut runs: BTreeMap<ServerRun, WalPosition> = BTreeMap::new();
    for mark in marks.iter().chain([&now]) {
        let reached = runs.entry(mark.run).or_insert(mark.reached);
        *reached = mark.reached.max(*reached);
    }
    let mut furthest = WalPosition::ZERO;
    for (run, reached) in runs {
        // A run that began before the backup only seems to be later if the clock was wrong.
        let fork = run.find_fork_before(furthest).filter(|fork| *fork >= start);
        if fork.is_some() {
            return fork;
        }
        furthest = furthest.max(reached);
    }
    (now.reached < furthest).then_some(now.reached)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(started_at: u64, recovery_end: Option<u64>, reached: u64) -> ReadMark {
        let run = ServerRun {
            started_at: Timestamp::from_micros(started_at),
            recovery_end: recovery_end.map(WalPosition),
        };
        ReadMark {
            run,
            reached: WalPosition(reached),
        }
    }

    /// Judges a backup that began at position 1000, and whose first run had reached 2000.
    fn judge(later: &[ReadMark], now: ReadMark) -> Option<u64> {
        let marks = [&[mark(5, Some(100), 1500), mark(5, Some(100), 2000)], later].concat();
        find_fork(&marks, now, WalPosition(1000)).map(|fork| fork.0)
    }

    #[test]
    fn a_crash_a_restart_and_a_wrong_clock_are_no_rollback() {
        assert_eq!(judge(&[], mark(5, Some(100), 2000)), None);
        assert_eq!(judge(&[], mark(6, None, 3000)), None);
        assert_eq!(judge(&[], mark(6, Some(2000), 3000)), None);
        assert_eq!(judge(&[], mark(6, Some(1976), 3000)), None, "a page header");
        assert_eq!(judge(&[], mark(4, Some(2000), 3000)), None, "the clock");
    }

    #[test]
    fn a_run_that_began_behind_a_mark_is_a_rollback_even_after_another_restart() {
        let rolled_back = mark(6, Some(1600), 3000);
        assert_eq!(judge(&[], rolled_back), Some(1600));
        assert_eq!(judge(&[rolled_back], mark(7, None, 4000)), Some(1600));
        assert_eq!(judge(&[], mark(5, Some(100), 1700)), Some(1700));
    }

    #[test]
    fn a_mark_is_read_back_from_its_name() {
        for mark in [mark(5, None, 20), mark(u64::MAX, Some(7), 1 << 40)] {
            assert_eq!(ReadMark::parse_name(&mark.to_name()), Some(mark));
        }
    }
}
