//! `holdfast standby cutover`. This process fences the old database, and an ordinary job promotes the standby.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_local::server_address::{MAINTENANCE, ServerAddress};
use holdfast_postgres_local::{Cutover, CutoverLimits, CutoverPlan};
use holdfast_types::{ByteCount, ErrorCode, Fault, JobState, Timestamp, count_of, printable};
use serde_json::{Map, json};

use super::split_address;
use crate::args::{CutoverArgs, RestoreArgs};
use crate::commands::restore::read_invocation;
use crate::context::Context;
use crate::exit::Exit;
use crate::follow::{WaitCondition, follow, report};
use crate::one_shot::{OneShot, open_server, read_server};
use crate::roles::interrupted;
use crate::views::{DryRunView, sheet};

const STILL_OPEN: &str = "the old database is open, and the standby is not promoted";

/// The name under which a restore is planned. The standby's own is taken.
const TRIAL_NAME: &str = "holdfast_cutover";

/// What has become of a promotion.
enum Promotion {
    Refused(Fault),
    Ended(Box<v1::Job>),
    /// It may still be running. Without an error, the user has interrupted the wait.
    Unknown(Option<Fault>),
}

struct CutoverRun<'a> {
    context: &'a Context,
    arguments: &'a CutoverArgs,
    cutover: Cutover,
    /// The standby's name.
    name: String,
    /// The old server and the new one, for the plan.
    places: [String; 2],
    is_by_cluster: bool,
}

/// Returns the address of another database on the same server.
fn step_outside(server: ServerAddress, database: &str) -> ServerAddress {
    match server.database.as_deref() {
        Some(other) if other != database => server,
        _ if database == MAINTENANCE => server.with_database("template1"),
        _ => server.with_database(MAINTENANCE),
    }
}

pub(super) async fn run(
    context: &Context,
    arguments: CutoverArgs,
    mut restore: RestoreArgs,
) -> Result<Exit, Fault> {
    let is_by_cluster = restore.into_source.is_some();
    let to = restore.to.take_if(|_| is_by_cluster);
    let (mut request, new) = Box::pin(read_invocation(context, restore)).await?;
    let new = match to {
        Some(to) => read_server(context, &to, request.arguments.one_shot.password.as_ref()).await?,
        None => new.ok_or_else(|| Fault::invalid("name the standby's server with --to"))?,
    };
    let database = request.arguments.target.database.concat();
    let new = open_server(context, &mut split_address(&mut request.arguments, new)).await?;
    let old = read_server(context, &arguments.old, None).await?;
    let old = open_server(context, &mut step_outside(old, &database))
        .await?
        .dsn;
    let name = request.arguments.new_db_name.as_ref().unwrap_or(&database);
    let limits = CutoverLimits {
        pause: arguments.max_pause,
        compared: ByteCount(u64::from(arguments.compare_mib) << 20),
    };
    let run = CutoverRun {
        context,
        arguments: &arguments,
        name: name.clone(),
        places: [(&database, &old), (name, &new.dsn)]
            .map(|(name, dsn)| printable(&format!("{name} on {}", dsn.address()))),
        cutover: Box::pin(Cutover::open(
            &context.env,
            [old, new.dsn.clone()],
            name,
            limits,
        ))
        .await?,
        is_by_cluster,
    };
    if is_by_cluster {
        return Box::pin(run.perform(&context.client()?, request.wire()?)).await;
    }
    let one_shot = OneShot::start_anew(context, &request.arguments.one_shot).await?;
    let performing = async {
        let api = one_shot.cluster().api();
        let source = one_shot
            .resume(context, request.member(api).await?.parse()?, new)
            .await?;
        run.perform(api, request.onto(source)?).await
    };
    let done = Box::pin(performing).await;
    one_shot.abandon(context).await;
    done
}

impl CutoverRun<'_> {
    async fn perform(
        &self,
        api: &dyn ControlApi,
        request: v1::SubmitRestoreRequest,
    ) -> Result<Exit, Fault> {
        let output = self.context.output;
        if let Some(time) = self.cutover.resume(self.arguments.dry_run).await? {
            output.note(
                "an earlier cutover has closed the old database, so only the promotion is left",
            );
            if self.arguments.dry_run {
                return Ok(Exit::Ok);
            }
            // The job of that cutover may still be running, so a failure opens nothing.
            return self
                .conclude(self.promote(api, request, time).await, false)
                .await;
        }
        if !Box::pin(self.agree(api, &request)).await? {
            return Ok(Exit::Ok);
        }
        output.note("writes wait from now on");
        let fenced = tokio::select! {
            biased;
            () = interrupted() => {
                output.note(STILL_OPEN);
                return Ok(Exit::Interrupted);
            }
            fenced = Box::pin(self.cutover.fence()) => fenced.inspect_err(|_| output.note(STILL_OPEN))?,
        };
        output.note("the standby has the last commit, and the compared tables are equal");
        match Box::pin(self.cutover.close(fenced)).await {
            Ok(time) => {
                output.note("the old database is closed, and the promotion begins");
                self.conclude(self.promote(api, request, time).await, true)
                    .await
            }
            Err(fault) => {
                self.report_access(self.cutover.reopen().await.is_ok());
                Err(fault)
            }
        }
    }

    /// Checks, and shows the plan. Returns whether to go on.
    async fn agree(
        &self,
        api: &dyn ControlApi,
        request: &v1::SubmitRestoreRequest,
    ) -> Result<bool, Fault> {
        let plan = self.cutover.check().await?;
        let trial = v1::SubmitRestoreRequest {
            new_db_name: TRIAL_NAME.to_owned(),
            as_of: plan.time.to_string(),
            ..request.clone()
        };
        if self.is_by_cluster
            && !api
                .get_job(plan.job.0)
                .await
                .is_ok_and(|job| job.source == request.into_source)
        {
            let message = format!(
                "the cluster does not keep this standby on source {}",
                request.into_source
            );
            return Err(Fault::precondition(message)
                .hint("--to and --into-source must name the same server"));
        }
        let (restore, fault) = DryRunView::new(api.check_restore(trial).await?);
        fault.map_or(Ok(()), Err)?;
        self.show_plan(&plan, &restore);
        if restore.refused() > 0 {
            return Err(Fault::precondition(
                "the promotion would be refused; nothing was changed",
            ));
        }
        if self.arguments.dry_run
            || self.arguments.yes
            || self.context.confirm("Move it?".to_owned()).await
        {
            return Ok(!self.arguments.dry_run);
        }
        Err(Fault::precondition("nothing was changed").hint("confirm at a terminal, or add --yes"))
    }

    fn show_plan(&self, plan: &CutoverPlan, restore: &DryRunView) {
        let [old, new] = self.places.clone();
        let pause = format!(
            "a commit has just taken {:.1} s to reach the standby; the cutover gives up after {} s",
            plan.lag.as_secs_f64(),
            self.arguments.max_pause.as_secs()
        );
        let rows = [
            ("from", old),
            ("to", new),
            ("pause", pause),
            (
                "compared",
                format!(
                    "{} of {}",
                    plan.compared_tables,
                    count_of(plan.tables, "table")
                ),
            ),
            ("disconnected", count_of(plan.sessions, "session")),
            (
                "afterwards",
                "the old database accepts no connections, and there is no way back".to_owned(),
            ),
        ];
        let mut differences = Vec::from_iter(
            restore
                .list_differences()
                .iter()
                .map(|it| it.replace(TRIAL_NAME, &self.name)),
        );
        differences.extend_from_slice(&plan.problems);
        let document = json!({
            "plan": Map::from_iter(rows.iter().map(|(name, text)| ((*name).to_owned(), json!(text)))),
            "differences": differences,
        });
        let mut text = sheet(rows);
        text.extend(differences.iter().map(|it| format!("\n{}", printable(it))));
        if self.arguments.dry_run {
            self.context.output.result(&document, || text);
        } else {
            self.context.output.note(text);
        }
    }

    async fn promote(
        &self,
        api: &dyn ControlApi,
        request: v1::SubmitRestoreRequest,
        time: Timestamp,
    ) -> Promotion {
        let request = v1::SubmitRestoreRequest {
            as_of: time.to_string(),
            ..request
        };
        let job = match api.promote_standby(request).await {
            Ok(submitted) => submitted.job,
            Err(fault)
                if self.is_by_cluster
                    && (fault.is_retryable() || fault.code == ErrorCode::Unknown) =>
            {
                return Promotion::Unknown(Some(fault));
            }
            Err(fault) => return Promotion::Refused(fault),
        };
        match follow(self.context, api, job, WaitCondition::Ended).await {
            Ok(Some(job)) if job.has_ended() => Promotion::Ended(Box::new(job)),
            other => Promotion::Unknown(other.err()),
        }
    }

    async fn conclude(&self, promotion: Promotion, may_reopen: bool) -> Result<Exit, Fault> {
        let (exit, has_failed) = match promotion {
            Promotion::Ended(job) if job.is_in(JobState::Succeeded) => {
                let exit = report(self.context, *job);
                self.context.output.note(format!(
                    "next: point the application at {}, and stop the backups of the old database, whose slot keeps WAL",
                    self.places[1]
                ));
                return Ok(exit);
            }
            Promotion::Ended(job) => (Ok(report(self.context, *job)), true),
            Promotion::Refused(fault) => (Err(fault), true),
            Promotion::Unknown(fault) => (fault.map_or(Ok(Exit::Interrupted), Err), false),
        };
        self.report_access(has_failed && may_reopen && self.cutover.give_up().await == Ok(true));
        exit
    }

    fn report_access(&self, is_open: bool) {
        if is_open {
            return self.context.output.note(STILL_OPEN);
        }
        self.context.output.warning(&format!(
            "the old database stays closed, and the same command completes the cutover. To stay there instead, make sure that nothing has used the new one, and run: {}",
            self.cutover.write_reopening()
        ));
    }
}
