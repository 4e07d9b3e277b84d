//! The part of a cutover in which the application's writes wait, and the trial that precedes it.

use holdfast_postgres_schema::sequences;
use holdfast_postgres_server::hurry::ask_to_hurry;
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_types::{Fault, Timestamp};
use std::collections::BTreeSet;
use std::time::Duration;

use super::comparison::Comparison;
use super::database_move::DatabaseMove;
use super::dependents::name_sessions;
use super::fence::{Fence, FencePosts};
use super::old_database::OldDatabase;
use super::orders::{OrderReply, Task};
use super::record::CutoverRecord;
use super::{CutoverOptions, Findings, POLL_INTERVAL};

/// The least time that a cutover waits for a commit to reach the standby, while the application does not wait.
const MIN_PATIENCE: Duration = Duration::from_secs(30);

/// How many commits are timed at most, while the standby is still catching up.
const MAX_TRIALS: usize = 5;

pub(super) fn find_patience(pause: Duration) -> Duration {
    pause.max(MIN_PATIENCE)
}

pub(super) fn explain_silence(waited: Duration) -> Fault {
    let message = format!(
        "a commit has not reached the standby within {} s",
        waited.as_secs()
    );
    Fault::precondition(message)
        .hint("check that the source's follower and the standby's job run, or raise --max-pause")
}

/// Refuses a pause that would probably be given up. The real one may take a quarter longer than its trial.
pub(super) fn check_estimate(estimate: Duration, limit: Duration) -> Result<(), Fault> {
    if estimate + estimate / 4 <= limit {
        return Ok(());
    }
    let message = format!(
        "the pause would take about {:.1} s, and may not exceed {} s; the writes were not stopped",
        estimate.as_secs_f64(),
        limit.as_secs()
    );
    Err(Fault::precondition(message)
        .hint("raise --max-pause, lower --compare-mib, or choose a quieter time"))
}

/// All that one database's pause needs, opened and measured beforehand.
#[derive(Debug)]
pub(super) struct ArmedDatabase {
    posts: FencePosts,
    /// A session in the old database, which keeps the follower hurrying.
    clock: Session,
    /// A data session in the old database.
    reader: Session,
    comparison: Comparison,
    pub(super) estimate: Duration,
    pub(super) findings: Findings,
}

/// An old database whose writes wait, and whose promotion has all its commits. Dropping it lets the writes go on.
#[derive(Debug)]
pub(super) struct FencedDatabase {
    fence: Fence,
    /// The standby's time.
    time: Timestamp,
}

impl DatabaseMove {
    pub(super) async fn wait_for_answer(&self, interval: Duration) -> Result<OrderReply, Fault> {
        loop {
            match self.read_answer().await? {
                Some(answer) => return Ok(answer),
                None => tokio::time::sleep(interval).await,
            }
        }
    }

    /// Lets the prepared promotion catch up, and estimates the pause from the last commit that it has timed.
    pub(super) async fn arm(&mut self, options: &CutoverOptions) -> Result<ArmedDatabase, Fault> {
        let env = self.server.env().clone();
        let posts = FencePosts::open(&self.old, options.pause).await?;
        let reader = self.old.enter(Purpose::Data).await?;
        let comparison = Comparison::plan(&reader, &self.old, options.compared).await?;
        let began = env.clock.monotonic();
        comparison.sum(&reader).await?;
        let summing = env.clock.monotonic().saturating_sub(began);

        let clock = self.old.enter(Purpose::Control).await?;
        ask_to_hurry(&clock).await?;
        let (mut answer, mut lag) = self.time_commit(&clock, options).await?;
        for _ in 1..MAX_TRIALS {
            let earlier = lag;
            (answer, lag) = self.time_commit(&clock, options).await?;
            if lag > earlier / 2 {
                break;
            }
        }
        Ok(ArmedDatabase {
            estimate: lag + summing + posts.cost + Duration::from(answer.finishing),
            findings: answer.findings,
            posts,
            clock,
            reader,
            comparison,
        })
    }

    async fn time_commit(
        &mut self,
        inside: &Session,
        options: &CutoverOptions,
    ) -> Result<(OrderReply, Duration), Fault> {
        let env = self.server.env().clone();
        let began = env.clock.monotonic();
        let time = OldDatabase::mark_present(inside).await?;
        self.give_order(None, Task::Reach { time }).await?;
        let patience = find_patience(options.pause);
        let answered = tokio::time::timeout(patience, self.wait_for_answer(POLL_INTERVAL)).await;
        let answer = answered.map_err(|_| explain_silence(patience))??;
        Ok((answer, env.clock.monotonic().saturating_sub(began)))
    }

    /// Makes the writes wait, until the promotion has the last commit and the compared tables are equal.
    pub(super) async fn fence(&mut self, armed: ArmedDatabase) -> Result<FencedDatabase, Fault> {
        let fence = armed.posts.raise(&self.old).await?;
        let time = OldDatabase::mark_present(&armed.clock).await?;
        let compared = armed.comparison.compared.clone();
        self.give_order(None, Task::Finish { time, compared })
            .await?;
        let (answer, expected) =
            tokio::join!(self.expect_answer(), armed.comparison.sum(&armed.reader));
        // A change of a definition also ends the promotion, and this error names the cause.
        fence.check_quickly().await?;
        let answer = answer?;
        armed.comparison.check_rows(&expected?, &answer.sums)?;
        let mut differences = answer.findings.differences.iter();
        if let Some(new) =
            differences.find(|difference| !armed.findings.differences.contains(difference))
        {
            return Err(Fault::precondition(format!(
                "the last step has failed in a part: {}",
                new.what
            )));
        }
        Ok(FencedDatabase {
            fence,
            time: answer.time,
        })
    }

    /// Closes the old database, and returns the record from which any later attempt can go on.
    pub(super) async fn close(
        &self,
        fenced: &FencedDatabase,
        options: &CutoverOptions,
    ) -> Result<CutoverRecord, Fault> {
        let FencedDatabase { fence, time } = fenced;
        let prefix = name_sessions("");
        let spared = options
            .accepted
            .iter()
            .filter_map(|name| name.strip_prefix(&prefix));
        let spared: BTreeSet<String> = spared.map(str::to_owned).collect();
        let version = self
            .old
            .close(&self.new_place(), fence.session.info().pid, &spared)
            .await?;
        fence.check_held().await?;
        Ok(CutoverRecord::Closed {
            time: *time,
            version,
            sequences: sequences::capture(&fence.session, &|_| true).await?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_begins_only_with_room_to_spare() {
        for (estimate, limit, may_begin) in [
            (1, 60, true),
            (48, 60, true),
            (54, 60, false),
            (2, 2, false),
        ] {
            let checked = check_estimate(Duration::from_secs(estimate), Duration::from_secs(limit));
            assert_eq!(checked.is_ok(), may_begin, "{estimate} of {limit}");
        }
    }
}
