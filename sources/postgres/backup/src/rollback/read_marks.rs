//! Recognises a server that went back in time during a backup, after the backup had read commits that it lacks now.
//!
//! The log cannot correct such rows, and the server may keep no trace of its return. So before a backup relies
//! on what it has read, it leaves a **read mark**: it commits or aborts a few empty transactions at random, and
//! stores their outcomes as the name of an empty work file. A server that has lost an earlier commit has lost
//! these too. It gives their ids to other transactions, which do not end in the same pattern.

use bytes::Bytes;
use holdfast_postgres_log::changes::wait_until_flushed;
use holdfast_postgres_log::snapshot::log_end;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::session::{STATEMENT_DEADLINE, Session, sql_state};
use holdfast_source::LoggedBackup;
use holdfast_types::{ErrorCode, Fault, JobId};
use parking_lot::Mutex;
use tokio_postgres::SimpleQueryMessage;
use tokio_postgres::error::SqlState;

use crate::PostgresMember;

const FOLDER: &str = "read-marks";

/// Another history repeats the outcomes of a mark once in 65,536 times.
const TRANSACTIONS_PER_MARK: u32 = 16;

/// Whether one of the transactions `$1` has not ended as `$2` says. The server forgets the outcomes of very
/// old ones.
const HAS_OTHER_OUTCOME: &str = "
SELECT EXISTS (
    SELECT FROM ROWS FROM (pg_catalog.unnest($1::pg_catalog.int8[]), pg_catalog.unnest($2::pg_catalog.bool[]))
            AS mark (number, is_committed),
        CAST(number::pg_catalog.text AS pg_catalog.xid8) AS id
    WHERE CASE WHEN id >= pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot()) THEN true
        WHEN is_committed THEN pg_catalog.pg_xact_status(id) <> 'committed'
        ELSE pg_catalog.pg_xact_status(id) <> 'aborted' END)";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Outcome {
    transaction: u64,
    is_committed: bool,
}

/// The outcomes of some transactions, in the order of their ids.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ReadMark(Vec<Outcome>);

impl ReadMark {
    /// Runs the transactions. The bits of `pattern` say which ones commit.
    async fn write(primary: &Session, pattern: u64) -> Result<Self, Fault> {
        let endings = (0..TRANSACTIONS_PER_MARK).map(|place| pattern >> place & 1 == 1);
        let statements = endings.clone().map(|is_committed| {
            let ending = if is_committed { "COMMIT" } else { "ROLLBACK" };
            format!("BEGIN; SELECT pg_catalog.pg_current_xact_id(); {ending}")
        });
        let sql = statements.collect::<Vec<_>>().join("; ");
        let running = primary.client().simple_query(&sql);
        let answers = primary.within(STATEMENT_DEADLINE, running).await?;
        let ids = answers.iter().filter_map(|answer| match answer {
            SimpleQueryMessage::Row(row) => row.get(0)?.parse().ok(),
            _ => None,
        });
        let outcomes = ids.zip(endings).map(|(transaction, is_committed)| Outcome {
            transaction,
            is_committed,
        });
        Ok(Self(outcomes.collect()))
    }

    /// Spells each id as its distance from the one before, and then `y` for a commit or `n` for an abort.
    fn to_name(&self) -> String {
        let mut previous = 0;
        let parts = self.0.iter().map(|outcome| {
            let distance = outcome.transaction - previous;
            previous = outcome.transaction;
            let letter = if outcome.is_committed { 'y' } else { 'n' };
            format!("{distance}{letter}")
        });
        parts.collect::<Vec<_>>().concat()
    }

    fn parse_name(name: &str) -> Option<Self> {
        let mut transaction: u64 = 0;
        let mut outcomes = Vec::new();
        for part in name.split_inclusive(['y', 'n']) {
            let distance = part.strip_suffix(['y', 'n'])?.parse().ok()?;
            transaction = transaction.checked_add(distance)?;
            outcomes.push(Outcome {
                transaction,
                is_committed: part.ends_with('y'),
            });
        }
        Some(Self(outcomes))
    }
}

/// Where the WAL ended after this process's last mark, so that an idle server costs no further ones.
#[derive(Debug, Default)]
pub(crate) struct LastMark(Mutex<Option<(JobId, WalPosition)>>);

/// Records that the backup relies on the commits before `reached`. `primary` is outside a transaction.
pub(crate) async fn leave_read_mark(
    member: &PostgresMember,
    backup: &LoggedBackup,
    primary: &Session,
    reached: WalPosition,
) -> Result<(), Fault> {
    let last = *member.last_mark.0.lock();
    let is_marked = last.is_some_and(|(job, end)| job == backup.job && end >= reached);
    if is_marked || primary.info().in_recovery {
        return Ok(());
    }
    let mark = match ReadMark::write(primary, member.env.entropy.next_u64()).await {
        Ok(mark) => mark,
        // A server that is out of transaction ids commits nothing, and needs its backup all the more.
        Err(fault) if sql_state(&fault) == Some(SqlState::PROGRAM_LIMIT_EXCEEDED.code()) => {
            return primary.execute("ROLLBACK").await;
        }
        Err(fault) => return Err(fault),
    };
    // A crash must not lose the transactions of a stored mark.
    let end = log_end(primary).await?;
    wait_until_flushed(primary, end).await?;
    let name = mark.to_name();
    backup.work_files.put(FOLDER, &name, Bytes::new()).await?;
    *member.last_mark.0.lock() = Some((backup.job, end));
    Ok(())
}

/// Checks that a primary still has all the commits that the backup has read. `session` is outside a transaction.
///
/// # Errors
/// `HistoryGone` if it lacks some, or an error of the server or the store.
pub(crate) async fn check_read_marks(
    backup: &LoggedBackup,
    session: &Session,
) -> Result<(), Fault> {
    if session.info().in_recovery {
        return Ok(());
    }
    let names = backup.work_files.list(FOLDER).await?;
    let marks = names.iter().filter_map(|name| ReadMark::parse_name(name));
    let (ids, endings): (Vec<i64>, Vec<bool>) = marks
        .flat_map(|mark| mark.0)
        .map(|outcome| (outcome.transaction.cast_signed(), outcome.is_committed))
        .unzip();
    if ids.is_empty() {
        return Ok(());
    }
    let answer = session
        .query_one(HAS_OTHER_OUTCOME, &[&ids, &endings])
        .await?;
    if !answer.get::<_, bool>(0) {
        return Ok(());
    }
    let message = "the server went back in time during this backup, as when its disk is restored from a snapshot: it lacks commits that the backup has read";
    Err(Fault::new(ErrorCode::HistoryGone, message)
        .hint("take a full backup: it starts a new chain"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_read_back_from_its_name() {
        let outcomes = [
            (5_000_000_000, true),
            (5_000_000_001, false),
            (5_000_000_040, true),
        ];
        let outcomes = outcomes.map(|(transaction, is_committed)| Outcome {
            transaction,
            is_committed,
        });
        let mark = ReadMark(outcomes.into());
        assert_eq!(mark.to_name(), "5000000000y1n39y");
        assert_eq!(ReadMark::parse_name(&mark.to_name()), Some(mark));
        assert_eq!(ReadMark::parse_name("7y8"), None);
    }
}
