//! The order of a cutover's steps, and what happens when one of them fails.
//!
//! Until the move is decided, a failure rolls the cutover back: the old databases open again, and
//! the traffic resumes. After the decision, the cutover only moves forward. If a later step fails,
//! the user runs the same command again to complete the cutover. Only a failed last trial still leads back, because
//! the application has waited all along. That costs the standbys.

use holdfast_postgres_local::cutover::{ArmedCutover, Cutover, Findings, LoginFacts, Recovery};
use holdfast_postgres_local::traffic::{Route, Traffic};
use holdfast_types::{Fault, check_shortfalls, fail_point, printable};
use std::time::Duration;
use tokio::time::Instant;

use super::plan::{PlanView, describe_places, list_lines};
use super::promotions::Promotions;
use crate::args::CutoverArgs;
use crate::context::Context;
use crate::exit::Exit;
use crate::roles::{interrupted, outlast_hangup};

/// How long a prepared promotion may take to commit. Its worker may be frozen, or cut off.
const COMMIT_DEADLINE: Duration = Duration::from_secs(15);

const STILL_OPEN: &str = "the old database is open, and the standby is not promoted";

pub(super) struct CutoverRun<'a> {
    pub(super) context: &'a Context,
    pub(super) arguments: &'a CutoverArgs,
    pub(super) cutover: Cutover,
    pub(super) traffic: Traffic,
    pub(super) route: Route,
}

/// Why a cutover ends before the move is decided.
enum Abort {
    Failed(Fault),
    Interrupted,
}

impl From<Fault> for Abort {
    fn from(fault: Fault) -> Self {
        Self::Failed(fault)
    }
}

impl Abort {
    fn into_exit(self) -> Result<Exit, Fault> {
        match self {
            Self::Failed(fault) => Err(fault),
            Self::Interrupted => Ok(Exit::Interrupted),
        }
    }
}

/// Runs work until it ends, a promotion fails, or the user interrupts it.
async fn attend<T>(
    work: impl Future<Output = Result<T, Fault>>,
    failure: impl Future<Output = Fault>,
) -> Result<T, Abort> {
    tokio::select! {
        biased;
        () = interrupted() => Err(Abort::Interrupted),
        done = work => Ok(done?),
        fault = failure => Err(Abort::Failed(fault)),
    }
}

/// Lets a test end this process between two steps, as a kill would.
fn die_if_asked(step: &str) {
    if fail_point::is_active(step) {
        std::process::exit(137);
    }
}

fn explain_overrun(limit: Duration) -> Fault {
    let message = format!(
        "the standby was not shown to have the last commit within {} s",
        limit.as_secs()
    );
    Fault::precondition(message)
        .hint("check that the source's follower and the promotion's job run, or raise --max-pause")
}

impl CutoverRun<'_> {
    pub(super) async fn perform(
        &mut self,
        recovery: Recovery,
        mut promotions: Promotions<'_>,
    ) -> Result<Exit, Fault> {
        let output = self.context.output;
        match recovery {
            Recovery::Start => {}
            Recovery::Complete => {
                output.note("an earlier cutover has closed the old database, so only the promotion is left, or the traffic");
                if self.arguments.dry_run {
                    if self.cutover.has_ended().await? {
                        return Ok(Exit::Ok);
                    }
                    return Err(Fault::precondition(
                        "that cutover has not ended, and the application may still wait",
                    )
                    .hint("run this command without --dry-run"));
                }
                outlast_hangup();
                let opened = self.complete(&mut promotions).await;
                return self.carry_over(opened, None, &promotions).await;
            }
            Recovery::GoBack if self.arguments.dry_run => {
                return Err(Fault::precondition("an earlier cutover has stopped in its pause, and the application may still wait")
                    .hint("run this command without --dry-run and --yes: it first lets the application go on, and then asks"));
            }
            Recovery::GoBack => {
                output.note("an earlier cutover has stopped in its pause");
                self.go_back().await?;
            }
        }
        let mut logins = LoginFacts::default();
        let Some(planned) = Box::pin(self.agree(&promotions, &mut logins)).await? else {
            return Ok(Exit::Ok);
        };
        let armed = match Box::pin(self.prepare(&mut promotions, &planned, &mut logins)).await {
            Ok(armed) => armed,
            Err(abort) => {
                promotions.cancel().await;
                output.note(STILL_OPEN);
                return abort.into_exit();
            }
        };

        output.note(format!(
            "writes wait from now on, for about {:.1} s",
            armed.estimate.as_secs_f64()
        ));
        outlast_hangup();
        let began = Instant::now();
        if let Err(abort) = Box::pin(self.stop_writes(armed, &promotions)).await {
            if let Err(fault) = self.go_back_from_pause(&mut promotions).await {
                output.error(&fault);
            }
            return abort.into_exit();
        }
        output.note("the standby has the last commit, and the compared tables are equal");
        output.note("the old database is closed, and the promotion begins");
        let opened = Box::pin(self.open(&mut promotions)).await;
        if opened.is_ok()
            && let Err(fault) = Box::pin(self.try_open_databases()).await
        {
            if let Err(other) = self.abandon_new_databases(&mut promotions).await {
                output.error(&other);
            }
            return Err(fault);
        }
        self.carry_over(opened, Some(began), &promotions).await
    }

    /// Checks, shows the plan, and asks. Returns the plan's findings, or `None` after a dry run.
    async fn agree(
        &mut self,
        promotions: &Promotions<'_>,
        logins: &mut LoginFacts,
    ) -> Result<Option<Findings>, Fault> {
        let output = self.context.output;
        promotions.check_slots().await?;
        let plans = self.cutover.make_plans(&|line| output.note(line)).await?;
        let mut findings = self.traffic.list_findings(&plans);
        findings
            .differences
            .extend(self.cutover.left_behind.iter().cloned());
        let mut blockers = 0;
        for (index, (plan, names)) in plans.iter().zip(&self.route.databases).enumerate() {
            output.note(format!(
                "checking the promotion of {}",
                printable(&names.new)
            ));
            let trial = promotions.try_out(index, plan, &names.new).await?;
            blockers += trial.blockers;
            logins.passwordless.extend(trial.passwordless);
            findings.merge(trial.findings);
            findings.merge(plan.findings.clone());
            findings.merge(promotions.check_backups(index, plan, &self.route).await?);
        }
        findings.merge(Box::pin(self.try_planned_logins(logins)).await?);
        let view = PlanView::new(
            &self.route,
            &plans,
            &self.traffic,
            &findings,
            self.arguments,
        );
        if self.arguments.dry_run {
            output.result(&view.document(), || view.text());
        } else {
            output.note(view.text());
        }
        if blockers > 0 {
            return Err(Fault::precondition(
                "the promotion would be refused; nothing was changed",
            ));
        }
        check_shortfalls(&findings.differences, &self.arguments.accept)?;
        if self.arguments.dry_run {
            output.note("the move can go ahead; this dry run has left everything as it was");
            return Ok(None);
        }
        if !self.arguments.yes {
            self.context.require_confirmation("Move it?").await?;
        }
        Ok(Some(findings))
    }

    /// Has the promotions do their slow work, while the application runs.
    async fn prepare(
        &mut self,
        promotions: &mut Promotions<'_>,
        planned: &Findings,
        logins: &mut LoginFacts,
    ) -> Result<ArmedCutover, Abort> {
        let output = self.context.output;
        output.note(
            "preparing the new database: roles, owners, rights, materialised views and statistics",
        );
        // Remove the order of an earlier attempt first. A new job that read the old order would
        // conclude that the cutover does not want the job.
        self.cutover.forget_attempt().await?;
        let jobs = promotions.submit().await?;
        self.cutover.order_preparation(&jobs).await?;
        // The wait can be long, so `true` asks to show the progress of the jobs.
        attend(
            self.cutover.wait_until_prepared(),
            promotions.wait_for_failure(true),
        )
        .await?;
        let mut news = Box::pin(self.try_created_logins(logins)).await?;
        let armed = attend(self.cutover.arm(), promotions.wait_for_failure(true)).await?;
        news.merge(armed.findings.clone());
        news.remarks
            .retain(|remark| !planned.remarks.contains(remark));
        news.differences
            .retain(|difference| !planned.differences.contains(difference));
        for line in list_lines(&news, &self.arguments.accept) {
            output.note(line);
        }
        check_shortfalls(&news.differences, &self.arguments.accept)?;
        if let Some(way) = self.traffic.describe_way_out() {
            output.note(format!(
                "if this command is killed, run it again at once. While the old database is open, you can also let the traffic go on by hand: {}",
                printable(&way)
            ));
        }
        Ok(armed)
    }

    /// Holds the traffic, and closes the old databases with their last commits.
    async fn stop_writes(
        &mut self,
        armed: ArmedCutover,
        promotions: &Promotions<'_>,
    ) -> Result<(), Abort> {
        let limit = self.arguments.max_pause;
        let stopping = async {
            self.cutover.announce_pause().await?;
            self.traffic.pause().await?;
            die_if_asked("cutover-paused");
            let closed = self.cutover.close(armed).await?;
            die_if_asked("cutover-closed");
            self.cutover.record(closed).await?;
            die_if_asked("cutover-recorded");
            Ok(())
        };
        let bounded = async {
            tokio::time::timeout(limit, stopping)
                .await
                .unwrap_or_else(|_| Err(explain_overrun(limit)))
        };
        attend(bounded, promotions.wait_for_failure(false)).await
    }

    async fn go_back_from_pause(&self, promotions: &mut Promotions<'_>) -> Result<(), Fault> {
        let resumed = self.resume_on_old(STILL_OPEN).await;
        promotions.cancel().await;
        resumed?;
        self.cutover.forget_attempt().await
    }

    /// Returns to the old databases after the new ones have failed their last trial. The application goes on first.
    async fn abandon_new_databases(&self, promotions: &mut Promotions<'_>) -> Result<(), Fault> {
        let resumed = self
            .resume_on_old("the old database is open again, and stays in service")
            .await;
        promotions.cancel().await;
        let closed = self.cutover.close_new().await;
        let [_, new_place] = describe_places(&self.route);
        self.context.output.warning(&format!(
            "{new_place} is no standby any more, and lacks all later commits; drop it, and add the standby again"
        ));
        resumed.and(closed)
    }

    async fn go_back(&self) -> Result<(), Fault> {
        self.resume_on_old(STILL_OPEN).await?;
        self.cutover.forget_attempt().await
    }

    /// Opens the old databases and resumes the traffic. The traffic resumes even if the opening
    /// fails, because the databases may never have been closed. `state` tells the user what holds afterwards.
    async fn resume_on_old(&self, state: &str) -> Result<(), Fault> {
        let reopened = self.cutover.reopen().await;
        let resumed = self.traffic.resume().await;
        reopened.map_err(|fault| {
            fault
                .context("the old database may be closed")
                .hint(format!(
                    "run this command again, or on the old server: {}",
                    self.cutover.write_reopening()
                ))
        })?;
        self.context.output.note(state);
        resumed.map_err(|fault| self.explain_paused(fault, "to let it go on by hand"))
    }

    /// Decides the move, and waits until the new databases are open. A promotion that was lost is done again.
    async fn open(&mut self, promotions: &mut Promotions<'_>) -> Result<(), Fault> {
        let committing = async {
            self.cutover.commit().await?;
            die_if_asked("cutover-decided");
            let waited =
                tokio::time::timeout(COMMIT_DEADLINE, self.cutover.wait_for_commits()).await;
            waited.unwrap_or_else(|_| {
                Err(Fault::unavailable("the prepared promotion does not commit"))
            })
        };
        let Err(fault) = committing.await else {
            return Ok(());
        };
        self.context
            .output
            .warning(&format!("{}; the promotion is done again", fault.message));
        self.complete(promotions).await
    }

    /// Promotes the standbys whose old databases are closed with their last commits.
    async fn complete(&self, promotions: &mut Promotions<'_>) -> Result<(), Fault> {
        let submitted = promotions
            .submit_as_of(&self.cutover.list_unfinished().await?)
            .await;
        if let Err(fault) = submitted {
            // If the new database is already open, the traffic must be switched, even though no job
            // can validate the database's keys now.
            if !self.cutover.is_open().await? {
                return Err(fault);
            }
            let warning = format!(
                "the promotion's last steps are not started: {fault}; run this command again later"
            );
            self.context.output.warning(&warning);
        }
        match attend(
            self.cutover.wait_until_open(),
            promotions.wait_for_failure(true),
        )
        .await
        {
            Ok(()) => Ok(()),
            Err(Abort::Failed(fault)) => Err(fault),
            Err(Abort::Interrupted) => Err(Fault::precondition(
                "the wait for the promotion was interrupted",
            )),
        }
    }

    /// Sends the traffic to the new databases if they have `opened`. Then waits for the rest of the promotions.
    async fn carry_over(
        &self,
        opened: Result<(), Fault>,
        paused_at: Option<Instant>,
        promotions: &Promotions<'_>,
    ) -> Result<Exit, Fault> {
        let output = self.context.output;
        let [_, new_place] = describe_places(&self.route);
        if let Err(fault) = opened {
            output.warning(&format!(
                "the old database stays closed, and the same command completes the cutover. To stay there instead, \
                 make sure that no promotion runs and that the new one is still a standby or is dropped, and run: {}",
                self.cutover.write_reopening()
            ));
            return Err(self.explain_paused(
                fault,
                "once it leads to an open database, you can also let it go on by hand",
            ));
        }
        die_if_asked("cutover-opened");
        let switching = async {
            self.traffic.switch().await?;
            die_if_asked("cutover-switched");
            self.traffic.resume().await
        };
        if let Err(fault) = switching.await {
            output.warning(&format!(
                "{new_place} is open, and the old database must stay closed"
            ));
            return Err(self.explain_paused(
                fault,
                "once it leads to an open database, you can also let it go on by hand",
            ));
        }
        if let Some(began) = paused_at {
            output.note(format!(
                "the pause took {:.1} s",
                began.elapsed().as_secs_f64()
            ));
        }
        let recorded = promotions.record_move(&self.route).await;
        if let Err(fault) = self.cutover.mark_moved().await {
            output.warning(&format!(
                "the old database must stay closed, but is not marked as moved: {fault}"
            ));
        }
        let confirmed = Box::pin(self.confirm_move(paused_at.is_none())).await;
        let mut exit = promotions.report().await?;
        // This attempt's job also fails if the job of an earlier attempt has just completed the
        // promotion.
        if exit == Exit::Failed && self.cutover.list_unfinished().await?.is_empty() {
            output.note("another job has completed the promotion");
            exit = Exit::Ok;
        }
        if confirmed.is_ok() {
            output.note(if self.traffic.is_switched() {
                format!("the application uses {new_place}")
            } else {
                format!("next: point the application at {new_place}")
            });
        }
        // The backups must follow even if the application has not.
        let backed_up = match exit {
            Exit::Interrupted | Exit::Failed => {
                output.note("run this command again, so that the backups move too");
                Ok(Exit::Ok)
            }
            _ => promotions.move_backups(&self.route).await,
        };
        confirmed.and(recorded)?;
        if backed_up? == Exit::Interrupted {
            return Ok(Exit::Interrupted);
        }
        Ok(exit)
    }

    /// Checks that the application reaches the new databases. A repeated cutover has not run the user's check yet.
    async fn confirm_move(&self, is_repeated: bool) -> Result<(), Fault> {
        let confirming = async {
            self.traffic.confirm_switch(&self.arguments.accept).await?;
            if is_repeated {
                self.traffic.run_check().await?;
            }
            Ok::<_, Fault>(())
        };
        let confirmed = confirming.await;
        confirmed.map_err(|fault| {
            fault.context("the database has moved, but the application may be down")
        })
    }

    /// Adds a hint on how to resume the traffic, to an error that may have left the traffic paused.
    fn explain_paused(&self, fault: Fault, by_hand: &str) -> Fault {
        let mut hint = fault
            .hint
            .clone()
            .map_or(String::new(), |hint| format!("{hint}; then "));
        hint += "run this command again";
        if let Some(way) = self.traffic.describe_way_out() {
            hint += &format!(
                ". The traffic may wait until then; {by_hand}: {}",
                printable(&way)
            );
        }
        fault.hint(hint)
    }
}
