//! Executes statements by calling `ControlApi` and turning its responses into rows.

mod access;
mod arguments;
mod backups;
mod changes;
mod columns;
mod connections;
mod contents;
mod expire;
mod explain;
mod health;
mod jobs;
pub(crate) mod local;
mod meaningless;
mod notifications;
mod objects;
mod points;
mod queries;
mod restore_test;
mod retention_options;
mod schedule_options;
mod schedule_text;
mod schedules;
mod session;
mod standbys;
mod submit;
mod targets;
mod users;
mod wait;

#[cfg(test)]
pub(crate) mod fake;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use holdfast_client::{ControlApi, v1};
use holdfast_env::Env;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::error::{SqlError, state};
use crate::query::EvalContext;
use crate::rows::{ResultColumn, Rows, Value};
use crate::syntax::ast::Statement;
pub(crate) use session::{SqlSession, TransactionBlock};

/// The result of a statement.
#[derive(Debug, PartialEq)]
pub(crate) enum StatementResult {
    /// Rows, and the command tag without its row count.
    Rows { tag: &'static str, rows: Rows },
    /// No rows, only the complete command tag.
    Done(String),
}

/// A message for the user that accompanies a statement's result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Notice {
    pub(crate) message: String,
    pub(crate) hint: Option<String>,
}

/// Executes statements.
#[derive(Debug, Clone)]
pub(crate) struct Executor {
    api: Arc<dyn ControlApi>,
    env: Env,
    /// Receives the final state of each job that a statement waited for.
    ended_jobs: Option<mpsc::Sender<v1::Job>>,
}

/// The execution of one statement.
#[derive(Clone, Copy)]
pub(crate) struct Execution<'a> {
    executor: &'a Executor,
    session: &'a SqlSession,
    /// The values of its placeholders.
    parameters: &'a [Value],
    notices: &'a mpsc::Sender<Notice>,
    /// Signals that the user has stopped waiting.
    cancelled: &'a CancellationToken,
    /// Whether this is nested in another statement. Notices are suppressed in that case.
    is_part: bool,
}

impl Executor {
    pub(crate) fn new(api: Arc<dyn ControlApi>, env: Env) -> Self {
        Self {
            api,
            env,
            ended_jobs: None,
        }
    }

    /// Sends each job that a statement waited for to `ended_jobs`. The channel must have capacity
    /// for one job.
    pub(crate) fn with_ended_jobs(self, ended_jobs: mpsc::Sender<v1::Job>) -> Self {
        Self {
            ended_jobs: Some(ended_jobs),
            ..self
        }
    }

    /// Returns a statement's result columns, or `None` if it returns no rows.
    ///
    /// # Errors
    /// If the statement refers to something that does not exist.
    pub(crate) fn columns(
        &self,
        session: &SqlSession,
        statement: &Statement,
    ) -> Result<Option<Vec<ResultColumn>>, SqlError> {
        columns::columns_of(session, statement)
    }

    /// Executes a statement that affects more than the session.
    ///
    /// # Errors
    /// If the statement fails or the user cancels it.
    pub(crate) async fn run(
        &self,
        session: &SqlSession,
        statement: &Statement,
        parameters: &[Value],
        notices: &mpsc::Sender<Notice>,
        cancelled: &CancellationToken,
    ) -> Result<StatementResult, SqlError> {
        let run = Execution {
            executor: self,
            session,
            parameters,
            notices,
            cancelled,
            is_part: false,
        };
        match statement {
            // Never abandon a submission, because it would be unknown whether the job exists.
            Statement::Backup(_)
            | Statement::Restore(_)
            | Statement::Undo(_)
            | Statement::Verify(_)
            | Statement::Compact(_)
            | Statement::Expire(_) => run.statement(statement).await,
            _ => tokio::select! {
                biased;
                answer = run.statement(statement) => answer,
                () = cancelled.cancelled() => Err(canceled()),
            },
        }
    }
}

/// Returns the error of a cancelled statement.
pub(crate) fn canceled() -> SqlError {
    SqlError::new(
        state::QUERY_CANCELED,
        "canceling statement due to user request",
    )
}

impl Execution<'_> {
    fn api(&self) -> &dyn ControlApi {
        self.executor.api.as_ref()
    }

    fn eval_context(&self) -> EvalContext<'_> {
        self.session
            .eval_context(self.executor.env.clock.now(), self.parameters)
    }

    async fn notice(&self, message: impl Into<String>, hint: Option<&str>) {
        if self.is_part {
            return;
        }
        let notice = Notice {
            message: message.into(),
            hint: hint.map(str::to_owned),
        };
        // If the receiver is gone, the notice is not needed.
        let _ = self.notices.send(notice).await;
    }

    async fn statement(&self, statement: &Statement) -> Result<StatementResult, SqlError> {
        if let Some(error) = meaningless::refusal(statement) {
            return Err(error);
        }
        match statement {
            Statement::Backup(backup) => self.backup(backup).await,
            Statement::Restore(restore) => self.restore(restore).await,
            Statement::Undo(undo) => self.undo(undo).await,
            Statement::Verify(verify) => self.verify(verify).await,
            Statement::Compact(compact) => self.compact(compact).await,
            Statement::Expire(expire) => self.expire(expire).await,
            Statement::CreateConnection(create) => self.create_connection(create).await,
            Statement::AlterConnection(alter) => self.alter_connection(alter).await,
            Statement::DropConnection(name) => self.drop_connection(name).await,
            Statement::CreateSchedule(create) => self.create_schedule(create).await,
            Statement::AlterSchedule(alter) => self.alter_schedule(alter).await,
            Statement::CreateRestoreTest(create) => self.create_restore_test(create).await,
            Statement::ControlSchedules { verb, schedules } => {
                self.control_schedules(*verb, schedules).await
            }
            Statement::AlterBackup(alter) => self.alter_backup(alter).await,
            Statement::ControlJobs(control) => self.control_jobs(control).await,
            Statement::CreateSource(create) => self.create_source(create).await,
            Statement::AlterSource(alter) => self.alter_source(alter).await,
            Statement::DropSource { name, if_exists } => self.drop_source(name, *if_exists).await,
            Statement::CreateUser(user) => self.create_user(user).await,
            Statement::AlterUser(user) => self.alter_user(user).await,
            Statement::DropUser { name, if_exists } => self.drop_user(name, *if_exists).await,
            Statement::Grant(grant) => self.grant(grant).await,
            Statement::Revoke(grant) => self.revoke(grant).await,
            Statement::CreateToken(token) => self.create_token(statement, token).await,
            Statement::DropToken { name, if_exists } => self.drop_token(name, *if_exists).await,
            Statement::CreateChannel(create) => self.create_channel(create).await,
            Statement::DropChannel { name, if_exists } => self.drop_channel(name, *if_exists).await,
            Statement::TestChannel(name) => self.test_channel(name).await,
            Statement::AllowStore(store) => self.allow_store(store).await,
            Statement::DisallowStore(store) => self.disallow_store(store).await,
            Statement::DropHold { hold, force } => self.drop_hold(hold, *force).await,
            Statement::SetClusterSetting { name, value } => {
                self.set_cluster_setting(name, value).await
            }
            Statement::Query(query) => {
                let rows = Box::pin(self.query(query)).await?;
                Ok(StatementResult::Rows {
                    tag: "SELECT",
                    rows,
                })
            }
            Statement::Explain(inner) => self.explain(inner).await,
            other => Ok(StatementResult::Rows {
                tag: columns::tag_of(other),
                rows: self.show(other).await?,
            }),
        }
    }

    /// Runs a statement that only returns rows.
    async fn show(&self, statement: &Statement) -> Result<Rows, SqlError> {
        if let Some(error) = meaningless::refusal(statement) {
            return Err(error);
        }
        let columns = columns::columns_of(self.session, statement)?.unwrap_or_default();
        let rows = Rows::new(columns);
        match statement {
            Statement::ShowJobs(show) => self.show_jobs(show, rows).await,
            Statement::CreatePoint(create) => self.create_point(create, rows).await,
            Statement::ShowPoints(collection) => self.show_points(collection, rows).await,
            Statement::ShowChanges(scope) => self.show_changes(scope, rows).await,
            Statement::ShowRow(key, scope) => self.show_row(key, scope, rows).await,
            Statement::ShowBackups(show) => self.show_backups(show, rows).await,
            Statement::ShowBackup(show) => self.show_backup(show, rows).await,
            Statement::ShowConnections(name) => self.show_connections(name.as_ref(), rows).await,
            Statement::ShowCreateConnections(name) => {
                self.show_create_connections(name.as_ref(), rows).await
            }
            Statement::CheckConnection { name, options } => {
                self.check_connection(name, options, rows).await
            }
            Statement::ShowSchedules(show) => self.show_schedules(show, rows).await,
            Statement::ShowRestoreTests(state) => self.show_restore_tests(*state, rows).await,
            Statement::ShowSchedule(id) => self.show_schedule(id, rows).await,
            Statement::ShowCreateSchedules(id) => {
                self.show_create_schedules(id.as_ref(), rows).await
            }
            Statement::ShowSources(name) => self.show_sources(name.as_deref(), rows).await,
            Statement::ShowCreateSource(name) => self.show_create_source(name, rows).await,
            Statement::CheckSource { name, members } => {
                self.check_source(name, members, rows).await
            }
            Statement::ShowUsers => self.show_users(rows).await,
            Statement::ShowGrants { scope, user } => {
                self.show_grants(scope.as_ref(), user.as_deref(), rows)
                    .await
            }
            Statement::ShowTokens => self.show_tokens(rows).await,
            Statement::ShowChannels => self.show_channels(rows).await,
            Statement::ShowNotifications => self.show_notifications(rows).await,
            Statement::ShowAllowedStores => self.show_allowed_stores(rows).await,
            Statement::ShowAuditLog { limit } => self.show_audit_log(limit.as_ref(), rows).await,
            Statement::ShowHolds => self.show_holds(rows).await,
            Statement::ShowHealth => self.show_health(rows).await,
            Statement::ShowProtection => self.show_protection(rows).await,
            Statement::ShowStandbys => self.show_standbys(rows).await,
            Statement::ShowWorkers => self.show_workers(rows).await,
            Statement::ShowCluster => self.show_cluster(rows).await,
            Statement::ShowCoordinators => self.show_coordinators(rows).await,
            Statement::ShowClusterSettings(name) => {
                self.show_cluster_settings(name.as_deref(), rows).await
            }
            _ => Err(SqlError::new(
                state::INTERNAL_ERROR,
                "this statement has no implementation",
            )),
        }
    }
}
