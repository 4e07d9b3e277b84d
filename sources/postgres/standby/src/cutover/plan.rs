//! Checks all that can be checked while the application runs. It changes nothing.

use holdfast_postgres_restore::destination::fallbacks::list_problems;
use holdfast_postgres_restore::role_check::{RoleForecast, RoleTransfer};
use holdfast_postgres_restore::{Marks, TableReads};
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::hurry::ask_to_hurry;
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_types::{Fault, JobId, Shortfall, Timestamp};
use std::collections::BTreeSet;
use std::time::Duration;

use super::comparison::Comparison;
use super::database_move::DatabaseMove;
use super::fence::FencePosts;
use super::findings::describe_role_problem;
use super::logins::LoginFacts;
use super::old_database::OldDatabase;
use super::pause::{check_estimate, explain_silence, find_patience};
use super::{CutoverOptions, Findings, POLL_INTERVAL, dependents, logins, numbers, settings};
use crate::position::StandbyPosition;
use crate::readers::check_unlocked;

/// What the checks have found of one database.
#[derive(Debug)]
pub struct DatabasePlan {
    /// The job that keeps the standby.
    pub job: JobId,
    /// The standby's time.
    pub time: Timestamp,
    /// How long a commit has taken to reach the standby.
    pub lag: Duration,
    pub sessions: usize,
    pub tables: usize,
    pub compared_tables: usize,
    /// Whether the old database has `default_transaction_read_only`, which the new one does not get.
    pub is_read_only: bool,
    pub findings: Findings,
}

fn describe_transfer(options: &CutoverOptions) -> RoleTransfer {
    RoleTransfer {
        owners: options.owners,
        grants: options.grants,
        creates_roles: options.creates_roles,
    }
}

impl DatabaseMove {
    pub(super) async fn make_plan(
        &self,
        options: &CutoverOptions,
        announce: &dyn Fn(&str),
    ) -> Result<DatabasePlan, Fault> {
        let name = self.old.name.escape_debug();
        if self.read_position().await?.is_delayed {
            return Err(
                Fault::precondition(format!("the standby of {name} is delayed"))
                    .hint("run `standby add` again, without its delay"),
            );
        }
        announce(&format!("checking database {name} on the old server"));
        self.old.check_followed().await?;
        self.old.check_owner().await?;
        let posts = FencePosts::open(&self.old, options.pause).await?;
        let inside = self.old.enter(Purpose::Data).await?;
        let comparison = Comparison::plan(&inside, &self.old, options.compared).await?;

        announce(&format!(
            "waiting for a commit of {name} to reach the standby"
        ));
        let (position, lag) = self.measure_lag(options.pause).await?;
        check_estimate(lag + posts.cost, options.pause)?;
        if let Some(blocker) = position.describe(false).blocker {
            let message = format!("the standby of {name} is not ready for a promotion: {blocker}");
            return Err(Fault::precondition(message));
        }
        check_unlocked(&self.session).await?;
        comparison.check_tables(&self.session).await?;

        announce(&format!(
            "comparing what the roles of {name} can do on both servers"
        ));
        let mut sessions = self.old.list_sessions().await?;
        sessions.retain(|session| !session.is_holdfast);
        let control = self.old.enter(Purpose::Control).await?;
        let forecast = self.foresee_roles(&control, options).await?;
        let is_read_only = settings::is_read_only(&forecast);
        let mut findings = self.compare_roles(control, forecast, options).await?;
        let own_role = &self.old.outside.info().user;
        findings
            .differences
            .extend(dependents::find_staying_sessions(&sessions, own_role));
        findings
            .differences
            .extend(dependents::find(&self.old).await?);
        findings
            .merge(numbers::compare_types(&inside, &self.session, options.keeps_clients).await?);
        findings
            .differences
            .extend(self.compare_transactions().await?);
        for problem in list_problems(&Marks::of_standby(), &self.session).await? {
            findings.differences.push(Shortfall::of_object(problem));
        }
        findings
            .remarks
            .extend(TableReads::find(&self.session).await?.list_notes());
        Ok(DatabasePlan {
            job: position.job,
            time: position.time,
            lag,
            sessions: sessions.len(),
            tables: comparison.count_all(),
            compared_tables: comparison.count_compared(),
            is_read_only,
            findings,
        })
    }

    pub(super) async fn compare_transactions(&self) -> Result<Option<Shortfall>, Fault> {
        numbers::compare_transactions(&self.old.outside, &self.session).await
    }

    async fn foresee_roles(
        &self,
        old: &Session,
        options: &CutoverOptions,
    ) -> Result<RoleForecast, Fault> {
        let sessions = self.old.list_sessions().await?;
        let of_application = sessions.into_iter().filter(|session| !session.is_holdfast);
        let mut connected: BTreeSet<String> = of_application.map(|session| session.role).collect();
        connected.extend(options.logins.iter().map(|login| login.user.clone()));
        let new = self.server.maintenance().await?;
        Box::pin(RoleForecast::make(
            old,
            &new,
            &connected,
            describe_transfer(options),
        ))
        .await
    }

    /// Compares the rights and the settings.
    async fn compare_roles(
        &self,
        old: Session,
        forecast: RoleForecast,
        options: &CutoverOptions,
    ) -> Result<Findings, Fault> {
        let mends_roles = describe_transfer(options).mends_roles();
        let mut findings = settings::compare(&old, &self.session, &forecast, mends_roles).await?;
        findings.remarks.extend(forecast.remarks);
        for problem in forecast.problems {
            let mut shortfall = describe_role_problem(problem);
            if !mends_roles {
                // Nobody can change a standby's objects by hand.
                "leave out --no-owner and --no-grants".clone_into(&mut shortfall.remedy);
            }
            findings.differences.push(shortfall);
        }
        Ok(findings)
    }

    pub(super) async fn check_logins(
        &self,
        options: &CutoverOptions,
        facts: &LoginFacts,
    ) -> Result<Findings, Fault> {
        let old = self.old.enter(Purpose::Control).await?;
        let forecast = self.foresee_roles(&old, options).await?;
        let mut known: Vec<Dsn> = options.logins.clone();
        known.push(self.old.server.dsn().clone());
        logins::check(self, &forecast, &known, facts).await
    }

    /// Times a commit on its way to the standby. The first commit only shows that the follower has begun to hurry.
    async fn measure_lag(&self, pause: Duration) -> Result<(StandbyPosition, Duration), Fault> {
        let inside = self.old.enter(Purpose::Control).await?;
        ask_to_hurry(&inside).await?;
        let clock = &self.server.env().clock;
        let patience = find_patience(pause);
        let time_commit = async || {
            let began = clock.monotonic();
            let present = OldDatabase::mark_present(&inside).await?;
            loop {
                let position = self.read_position().await?;
                let waited = clock.monotonic().saturating_sub(began);
                if position.time >= present {
                    return Ok((position, waited));
                }
                if waited > patience {
                    return Err(explain_silence(patience));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        time_commit().await?;
        time_commit().await
    }
}
