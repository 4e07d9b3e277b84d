//! Moves live databases to their standbys, so that no commit is lost and the application only waits.
//!
//! The command has a [`Cutover`], and a job has an [`OrderedPromotion`] for each database. They talk through
//! [`orders`].
//!
//! 1. The [`plan`] compares both servers.
//! 2. Each promotion is [`prepared`]: it does its slow work in a transaction that stays open.
//! 3. The [`pause`] begins. A [`fence`] makes the writes wait, each promotion takes the last commits, and a
//!    [`comparison`] confirms that.
//! 4. Each [`old_database`] is closed, and its sessions end.
//! 5. The promotions commit. The application still waits, while its way to the new databases is tried once more.
//!
//! # Crash consistency
//! The fences and the prepared promotions are transactions, so they end with their processes. Closing does not, so
//! each standby first gets a [`record`], from which the next attempt's [`recovery`] goes on or goes back. No promotion
//! commits before all old databases are closed, and no old database is opened again after a promotion commits. The one
//! exception is a failed last trial, because the attempt that has held the traffic knows that nobody has used the new
//! databases.

mod borrowed_rights;
mod comparison;
mod database_move;
mod dependents;
mod fence;
mod findings;
mod logins;
mod numbers;
mod old_database;
mod ordered_promotion;
mod orders;
mod pairing;
mod pause;
mod plan;
mod prepared;
pub(crate) mod record;
mod recovery;
mod replacement;
mod settings;
pub(crate) mod signal;
mod trial_rights;

use futures::FutureExt;
use futures::future::{BoxFuture, LocalBoxFuture, try_join_all};
use holdfast_env::Env;
use holdfast_postgres_restore::RestoreServer;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::text_row::run;
use holdfast_types::{ByteCount, Fault, JobId, Shortfall, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::database_move::{DatabaseMove, refuse_non_standby};
use self::orders::Task;
use self::pairing::ServerPair;
use self::pause::{ArmedDatabase, check_estimate};
use self::record::CutoverRecord;
use self::recovery::{Course, Obstacle, choose_recovery};

pub use self::findings::Findings;
pub use self::logins::LoginFacts;
pub(crate) use self::ordered_promotion::OrderedPromotion;
pub use self::plan::DatabasePlan;
pub use self::recovery::Recovery;
pub use self::replacement::find_old_database;
pub use self::trial_rights::PoolUsers;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The interval between two looks while the promotions prepare, which may take hours.
const IDLE_INTERVAL: Duration = Duration::from_millis(200);

/// What the user has chosen.
#[derive(Debug, Clone)]
pub struct CutoverOptions {
    /// How long writes may wait before the cutover gives up.
    pub pause: Duration,
    /// The size of the tables that are compared meanwhile.
    pub compared: ByteCount,
    /// Whether objects get their owners.
    pub owners: bool,
    /// Whether objects get their privileges.
    pub grants: bool,
    /// Whether the roles that the new server lacks are created.
    pub creates_roles: bool,
    /// Logins of the application that work on the old server.
    pub logins: Vec<Dsn>,
    /// Whether the application's processes go on running through the move.
    pub keeps_clients: bool,
    /// The names of the [shortfalls](Shortfall) that stop nothing.
    pub accepted: Vec<String>,
}

/// The two names of a database that moves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovedNames {
    pub old: String,
    pub new: String,
}

/// A cutover whose promotions are prepared and have caught up. The follower hurries while it exists.
#[derive(Debug)]
pub struct ArmedCutover {
    databases: Vec<ArmedDatabase>,
    /// How long the pause will take.
    pub estimate: Duration,
    /// What the promotions have found.
    pub findings: Findings,
}

/// The command's side of a cutover. Its methods are in the order of their use. Each list has the order of
/// [`Self::list_names`].
#[derive(Debug)]
pub struct Cutover {
    moves: Vec<DatabaseMove>,
    /// The databases of the old server that have no standby, if all are to move.
    pub left_behind: Vec<Shortfall>,
    pub options: CutoverOptions,
}

impl Cutover {
    /// Finds one standby and its source, or all standbys of the old server. The addresses name other databases on
    /// their servers.
    ///
    /// # Errors
    /// One of them is missing, or another cutover is running.
    pub fn open<'a>(
        env: &'a Env,
        [old, new]: [Dsn; 2],
        one: Option<&'a MovedNames>,
        options: CutoverOptions,
    ) -> BoxFuture<'a, Result<Self, Fault>> {
        let servers = ServerPair {
            old: RestoreServer::new(env.clone(), old).keeping_role(),
            new: RestoreServer::new(env.clone(), new).keeping_role(),
        };
        let opening = async move {
            let (moves, left_behind) = match one {
                Some(names) => (vec![servers.find_one(names).await?], Vec::new()),
                None => servers.find_all().await?,
            };
            Ok(Self {
                moves,
                left_behind,
                options,
            })
        };
        opening.boxed()
    }

    pub fn list_names(&self) -> Vec<MovedNames> {
        let names = self.moves.iter().map(|database| MovedNames {
            old: database.old.name.clone(),
            new: database.name.clone(),
        });
        names.collect()
    }

    /// Returns the statements that open the old databases again.
    pub fn write_reopening(&self) -> String {
        let statements: Vec<String> = self
            .moves
            .iter()
            .map(|database| database.old.write_access(true))
            .collect();
        statements.join(" ")
    }

    /// Finds what is left to do for each database, because an earlier attempt may have stopped halfway.
    async fn find_courses(&self) -> Result<Vec<Course>, Fault> {
        try_join_all(self.moves.iter().map(DatabaseMove::find_course)).await
    }

    /// Finds out what an earlier cutover has left. Unless that must be completed, the databases that have moved
    /// already are no part of this one.
    ///
    /// # Errors
    /// Somebody else has closed an old database, or promoted a standby.
    pub async fn find_recovery(&mut self) -> Result<Recovery, Fault> {
        let courses = self.find_courses().await?;
        let recovery = choose_recovery(&courses).map_err(|obstacle| {
            let mut pairs = self.moves.iter().zip(&courses);
            let culprit = pairs.find(|(_, course)| **course == Course::Refuse(obstacle));
            explain_obstacle(
                obstacle,
                culprit.map_or(&self.moves[0], |(database, _)| database),
            )
        })?;
        if recovery != Recovery::Complete {
            let pairs = std::mem::take(&mut self.moves).into_iter().zip(courses);
            let unmoved = pairs.filter(|(_, course)| *course != Course::Moved);
            self.moves = unmoved.map(|(database, _)| database).collect();
        }
        Ok(recovery)
    }

    /// Checks all that can be checked while the application runs. `announce` gets a line before each slow part.
    ///
    /// # Errors
    /// What would make the cutover fail.
    pub fn make_plans<'a>(
        &'a self,
        announce: &'a dyn Fn(&str),
    ) -> LocalBoxFuture<'a, Result<Vec<DatabasePlan>, Fault>> {
        let plans = self
            .moves
            .iter()
            .map(move |database| database.make_plan(&self.options, announce));
        try_join_all(plans).boxed_local()
    }

    /// Returns the users that the new server does not have.
    ///
    /// # Errors
    /// The new server does not answer.
    pub async fn list_missing_roles(&self, users: &PoolUsers) -> Result<BTreeSet<String>, Fault> {
        let mut missing = users.roles.clone();
        if let Some(database) = self.moves.first() {
            let present = holdfast_postgres_restore::plan::roles(&database.session).await?;
            missing.retain(|role| !present.contains(role));
        }
        Ok(missing)
    }

    /// Runs a trial while the users may log in to the standbys.
    ///
    /// # Errors
    /// The trial fails, or a server does not answer.
    pub async fn admit_during<T>(
        &self,
        users: &PoolUsers,
        trial: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let mut loans: Vec<Vec<_>> = self.moves.iter().map(|_| Vec::new()).collect();
        let trying = async {
            for (database, lent) in self.moves.iter().zip(&mut loans) {
                database.lend_rights(users, lent).boxed_local().await?;
            }
            trial.await
        };
        let tried = trying.await;
        for (database, lent) in self.moves.iter().zip(&loans) {
            database.take_rights_back(lent).await?;
        }
        tried
    }

    /// Checks that the application's roles can log in on the new server.
    ///
    /// # Errors
    /// A server does not answer.
    pub async fn check_logins(&self, facts: &LoginFacts) -> Result<Findings, Fault> {
        let mut findings = Findings::default();
        for database in &self.moves {
            findings.merge(
                database
                    .check_logins(&self.options, facts)
                    .boxed_local()
                    .await?,
            );
        }
        Ok(findings)
    }

    /// Tells the promotions' jobs to prepare.
    ///
    /// # Errors
    /// The new server does not answer.
    pub async fn order_preparation(&mut self, jobs: &[JobId]) -> Result<(), Fault> {
        for (database, job) in self.moves.iter_mut().zip(jobs) {
            // The time is only a lower bound, so zero lets the job prepare with whichever state is the newest.
            let time = Timestamp::default();
            database
                .give_order(Some(*job), Task::Reach { time })
                .await?;
        }
        Ok(())
    }

    /// Waits until all promotions are prepared, however long that takes. The missing roles exist from then on.
    ///
    /// # Errors
    /// The new server does not answer.
    pub async fn wait_until_prepared(&self) -> Result<(), Fault> {
        for database in &self.moves {
            database.wait_for_answer(IDLE_INTERVAL).await?;
        }
        Ok(())
    }

    /// Times a commit's way to each prepared promotion.
    ///
    /// # Errors
    /// The pause would be too long, or a server does not answer.
    pub fn arm(&mut self) -> LocalBoxFuture<'_, Result<ArmedCutover, Fault>> {
        let arming = async move {
            let options = &self.options;
            let mut findings = Findings::default();
            for database in &self.moves {
                findings
                    .differences
                    .extend(database.compare_transactions().await?);
            }
            let databases =
                try_join_all(self.moves.iter_mut().map(|database| database.arm(options))).await?;
            for database in &databases {
                findings.merge(database.findings.clone());
            }
            let estimate = databases
                .iter()
                .map(|database| database.estimate)
                .max()
                .unwrap_or_default();
            check_estimate(estimate, options.pause)?;
            Ok(ArmedCutover {
                databases,
                estimate,
                findings,
            })
        };
        arming.boxed_local()
    }

    /// Records that the traffic may be paused from now on, so that a later attempt resumes the traffic.
    ///
    /// # Errors
    /// The new server does not answer.
    pub async fn announce_pause(&self) -> Result<(), Fault> {
        for database in &self.moves {
            CutoverRecord::Closing.store(&database.session).await?;
        }
        Ok(())
    }

    /// Makes the writes wait, gives the promotions the last commits, and closes the old databases. It may be
    /// cancelled.
    ///
    /// # Errors
    /// After any error, the caller must [reopen](Self::reopen) the old databases.
    pub fn close(
        &mut self,
        armed: ArmedCutover,
    ) -> LocalBoxFuture<'_, Result<ClosedDatabases, Fault>> {
        let closing = async move {
            let pairs = self.moves.iter_mut().zip(armed.databases);
            let fenced = try_join_all(pairs.map(|(database, armed)| database.fence(armed))).await?;
            let mut records = Vec::new();
            for (database, fenced) in self.moves.iter().zip(&fenced) {
                records.push(database.close(fenced, &self.options).await?);
            }
            Ok(ClosedDatabases(records))
        };
        closing.boxed_local()
    }

    /// Records the closing, so that a later attempt can go on from it.
    ///
    /// # Errors
    /// After any error, the caller must [reopen](Self::reopen) the old databases.
    pub async fn record(&self, closed: ClosedDatabases) -> Result<(), Fault> {
        for (database, record) in self.moves.iter().zip(closed.0) {
            record.store(&database.session).await?;
        }
        Ok(())
    }

    /// Orders the promotions to commit. There is no way back from here.
    ///
    /// # Errors
    /// The new server does not answer. A later attempt goes on.
    pub async fn commit(&mut self) -> Result<(), Fault> {
        for database in &mut self.moves {
            database.give_order(None, Task::Open).await?;
        }
        Ok(())
    }

    /// Lists the standbys that must still be promoted after [`Recovery::Complete`], each with its time.
    ///
    /// # Errors
    /// A server does not answer.
    pub async fn list_unfinished(&self) -> Result<BTreeMap<String, Timestamp>, Fault> {
        let mut times = BTreeMap::new();
        for (database, course) in self.moves.iter().zip(self.find_courses().await?) {
            if let Course::Promote { time, .. } = course {
                times.insert(database.name.clone(), time);
            }
        }
        Ok(times)
    }

    /// Waits until the prepared promotions have committed.
    ///
    /// # Errors
    /// One of them was lost, or the new server does not answer.
    pub async fn wait_for_commits(&self) -> Result<(), Fault> {
        for database in &self.moves {
            database.wait_for_commit().await?;
        }
        Ok(())
    }

    /// Returns whether the application can use all new databases.
    ///
    /// # Errors
    /// The new server does not answer.
    pub async fn is_open(&self) -> Result<bool, Fault> {
        for database in &self.moves {
            if !database.is_open().await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Waits until the application can use all new databases.
    ///
    /// # Errors
    /// The new server does not answer.
    pub async fn wait_until_open(&self) -> Result<(), Fault> {
        while !self.is_open().await? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Marks the old databases as moved, once the traffic is carried over.
    ///
    /// # Errors
    /// The old server does not answer.
    pub async fn mark_moved(&self) -> Result<(), Fault> {
        for database in &self.moves {
            database.old.mark_moved(&database.new_place()).await?;
        }
        Ok(())
    }

    /// Returns whether all old databases have that mark.
    ///
    /// # Errors
    /// The old server does not answer.
    pub async fn has_ended(&self) -> Result<bool, Fault> {
        for database in &self.moves {
            if !database
                .old
                .read_closing()
                .await?
                .is_some_and(|closing| closing.has_moved)
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Closes the new databases after their last trial has failed, so that nobody writes to both.
    ///
    /// # Errors
    /// The new server refuses, or does not answer.
    pub async fn close_new(&self) -> Result<(), Fault> {
        for database in &self.moves {
            let sql = format!(
                "ALTER DATABASE {} ALLOW_CONNECTIONS false",
                quote(&database.name)
            );
            let session = database.server.maintenance().await?;
            run(&session, "cannot close the new database", &sql).await?;
        }
        Ok(())
    }

    /// Opens the old databases again. The application must not have used the new ones.
    ///
    /// # Errors
    /// The old server does not answer.
    pub async fn reopen(&self) -> Result<(), Fault> {
        for database in &self.moves {
            database.old.reopen().await?;
        }
        Ok(())
    }

    /// Removes the records of an attempt that has gone back, once the traffic flows again.
    ///
    /// # Errors
    /// The new server does not answer.
    pub async fn forget_attempt(&self) -> Result<(), Fault> {
        for database in &self.moves {
            database.forget_attempt().await?;
        }
        Ok(())
    }
}

/// The old databases of a cutover, closed with their last commits.
#[derive(Debug)]
pub struct ClosedDatabases(Vec<CutoverRecord>);

fn explain_obstacle(obstacle: Obstacle, database: &DatabaseMove) -> Fault {
    let name = database.old.name.escape_debug();
    match obstacle {
        Obstacle::NoStandby => refuse_non_standby(&database.name),
        Obstacle::BothOpen => Fault::precondition(format!(
            "the standby's promotion has begun, and the old database {name} is open"
        ))
        .hint("the standby may lack later commits; `standby promote` completes it"),
        Obstacle::ClosedByOthers => Fault::precondition(format!(
            "the old database {name} accepts no connections"
        ))
        .hint(format!(
            "if it has not moved elsewhere: {}",
            database.old.write_access(true)
        )),
    }
}
