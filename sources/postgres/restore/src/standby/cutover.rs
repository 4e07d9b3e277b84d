//! Prepares the promotion of a standby whose source is live, so that no commit is lost.
//!
//! 1. A [`fence`] makes the application's writes wait.
//! 2. The standby's job brings it past that moment, and a [`comparison`] confirms that.
//! 3. The [`old_database`] is closed, and its sessions end.
//!
//! # Crash consistency
//! The fence is a transaction, so it ends with the process. Closing does not, so the standby first gets a
//! [`record`], from which the next attempt goes on or goes back. The two databases are never both open.

mod comparison;
mod fence;
mod old_database;
pub(super) mod record;
pub(super) mod signal;

use holdfast_env::Env;
use holdfast_postgres_schema::sequences;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_types::{ByteCount, Fault, JobId, Timestamp};
use std::time::Duration;

use self::comparison::Comparison;
use self::fence::Fence;
use self::old_database::OldDatabase;
use self::record::CutoverRecord;
use self::signal::Signal;
use super::change;
use super::position::StandbyPosition;
use super::readers::check_unlocked;
use crate::destination::fallbacks::list_problems;
use crate::{Marks, RestoreServer, TableReads};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy)]
pub struct CutoverLimits {
    /// How long writes may wait before the cutover gives up.
    pub pause: Duration,
    /// The size of the tables that are compared meanwhile.
    pub compared: ByteCount,
}

/// What the checks have found.
#[derive(Debug)]
pub struct CutoverPlan {
    /// The job that keeps the standby.
    pub job: JobId,
    /// The standby's time.
    pub time: Timestamp,
    /// How long a commit has taken to reach the standby.
    pub lag: Duration,
    pub sessions: usize,
    pub tables: usize,
    pub compared_tables: usize,
    /// The objects that the standby's server rejects, and the columns that it computes again.
    pub problems: Vec<String>,
}

/// An old database whose writes wait, and whose standby has all its commits. Dropping it lets them go on.
#[derive(Debug)]
pub struct FencedDatabase {
    fence: Fence,
    /// The standby's time.
    time: Timestamp,
}

#[derive(Debug)]
pub struct Cutover {
    old: OldDatabase,
    server: RestoreServer,
    name: String,
    /// It is in the standby, and has the signals.
    session: Session,
    limits: CutoverLimits,
}

fn require(position: Option<StandbyPosition>, name: &str) -> Result<StandbyPosition, Fault> {
    let message = || format!("database {} is not a standby", name.escape_debug());
    position.ok_or_else(|| Fault::precondition(message()).hint("it may be promoted already"))
}

impl Cutover {
    /// Finds a standby and its source. The addresses name other databases on their servers.
    ///
    /// # Errors
    /// One of them is missing, or another cutover is running.
    pub async fn open(
        env: &Env,
        [old, new]: [Dsn; 2],
        name: &str,
        limits: CutoverLimits,
    ) -> Result<Self, Fault> {
        let server = RestoreServer::new(env.clone(), new).keeping_role();
        let session = server.hidden_session(name, None).await?;
        let position = require(StandbyPosition::read(&session).await?, name)?;
        Signal::Hurry.raise(&session).await?;
        Ok(Self {
            old: OldDatabase::find(
                RestoreServer::new(env.clone(), old).keeping_role(),
                &position,
            )
            .await?,
            server,
            name: name.to_owned(),
            session,
            limits,
        })
    }

    /// Returns the statement that opens the old database again.
    pub fn write_reopening(&self) -> String {
        self.old.write_access(true)
    }

    /// Returns the time to promote, if an earlier attempt has left nothing else to do. Otherwise it undoes that,
    /// except in a dry run.
    ///
    /// # Errors
    /// Somebody else has closed the old database, or promoted the standby.
    pub async fn resume(&self, is_dry: bool) -> Result<Option<Timestamp>, Fault> {
        let record = CutoverRecord::read(&self.session).await?;
        let closing = self.old.read_closing().await?;
        match (record, closing) {
            (Some(CutoverRecord::Closed { time, version, .. }), Some(now)) if version == now => {
                Ok(Some(time))
            }
            (_, None) if is_dry => Ok(None),
            (Some(CutoverRecord::Closing), _) | (_, None) if !is_dry && self.give_up().await? => {
                Ok(None)
            }
            (_, None) => Err(Fault::precondition(
                "the standby's promotion has begun, and the old database is open",
            )
            .hint("it may lack later commits; `standby promote` completes it")),
            (_, Some(_)) => Err(
                Fault::precondition("the old database accepts no connections")
                    .hint(self.write_reopening()),
            ),
        }
    }

    /// Checks all that can be checked while the application runs.
    ///
    /// # Errors
    /// What would make the cutover fail.
    pub async fn check(&self) -> Result<CutoverPlan, Fault> {
        if self.read_position().await?.is_delayed {
            return Err(Fault::precondition("the standby is delayed")
                .hint("run `standby add` again, without its delay"));
        }
        let sessions = self.old.check().await?;
        let inside = self.old.enter(Purpose::Data).await?;
        Fence::check(&self.old, self.limits.pause).await?;
        let clock = &self.server.env().clock;
        let began = clock.monotonic();
        let position = self.within_pause(self.wait_for_present()).await?;
        let lag = clock.monotonic() - began;
        self.check_ready(&position).await?;
        let comparison = Comparison::plan(&inside, self.limits.compared).await?;
        comparison.check_tables(&self.session).await?;
        let mut problems = list_problems(&Marks::of_standby(), &self.session).await?;
        problems.extend(TableReads::find(&self.session).await?.list_notes());
        Ok(CutoverPlan {
            job: position.job,
            time: position.time,
            lag,
            sessions,
            tables: comparison.count_all(),
            compared_tables: comparison.count_compared(),
            problems,
        })
    }

    /// Makes writes wait, until the standby has the last commit and is compared. It may be cancelled.
    ///
    /// # Errors
    /// After any error, the writes go on.
    pub async fn fence(&self) -> Result<FencedDatabase, Fault> {
        let old = self.old.enter(Purpose::Data).await?;
        let new = self.server.connect(&self.name, Purpose::Data).await?;
        let fencing = async {
            let fence = Fence::raise(&self.old, self.limits.pause).await?;
            let comparison = Comparison::plan(&old, self.limits.compared).await?;
            let (_, expected) = tokio::try_join!(self.wait_for_present(), comparison.sum(&old))?;
            // A later state may be that of a closed database.
            Signal::Stay.raise(&self.session).await?;
            let position = StandbyPosition::lock(&self.session).await?;
            change(&self.session, "COMMIT").await?;
            fence.check_quickly().await?;
            comparison.check_tables(&self.session).await?;
            comparison.check_rows(&expected, &new).await?;
            let position = require(position.filter(|it| !it.is_promoted), &self.name)?;
            self.check_ready(&position).await?;
            Ok(FencedDatabase {
                fence,
                time: position.time,
            })
        };
        self.within_pause(Box::pin(fencing)).await
    }

    /// Closes the old database, and returns the time to promote.
    ///
    /// # Errors
    /// After any error, the caller must [reopen](Self::reopen) it.
    pub async fn close(
        &self,
        FencedDatabase { fence, time }: FencedDatabase,
    ) -> Result<Timestamp, Fault> {
        CutoverRecord::Closing.store(&self.session).await?;
        let version = self.old.close(fence.pid).await?;
        self.within_pause(fence.check_held()).await?;
        let sequences = sequences::capture(&fence.session, &|_| true).await?;
        CutoverRecord::Closed {
            time,
            version,
            sequences,
        }
        .store(&self.session)
        .await?;
        Ok(time)
    }

    /// Opens the old database again, unless the standby is promoted. Returns whether it is open. No promotion may be
    /// running.
    ///
    /// # Errors
    /// A server does not answer.
    pub async fn give_up(&self) -> Result<bool, Fault> {
        let session = self.server.hidden_session(&self.name, None).await?;
        if StandbyPosition::read(&session)
            .await?
            .is_none_or(|it| it.is_promoted)
        {
            return Ok(false);
        }
        self.reopen().await?;
        CutoverRecord::remove(&session).await.map(|()| true)
    }

    /// Opens the old database again. No promotion may have begun.
    ///
    /// # Errors
    /// Its server does not answer.
    pub async fn reopen(&self) -> Result<(), Fault> {
        self.old.reopen().await
    }

    async fn check_ready(&self, position: &StandbyPosition) -> Result<(), Fault> {
        match position.describe(false).blocker {
            Some(blocker) => Err(Fault::precondition(format!(
                "the standby is not ready for a promotion: {blocker}"
            ))),
            None => check_unlocked(&self.session).await,
        }
    }

    async fn read_position(&self) -> Result<StandbyPosition, Fault> {
        require(StandbyPosition::read(&self.session).await?, &self.name)
    }

    async fn wait_for_present(&self) -> Result<StandbyPosition, Fault> {
        let present = self.old.mark_present().await?;
        loop {
            let position = self.read_position().await?;
            if position.time >= present {
                return Ok(position);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn within_pause<T>(
        &self,
        work: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        tokio::time::timeout(self.limits.pause, work).await.unwrap_or_else(|_| {
            let message = format!("the standby was not shown to have the last commit within {} s", self.limits.pause.as_secs());
            Err(Fault::precondition(message).hint("check that the source's follower and the standby's job run, or raise --max-pause"))
        })
    }
}
