//! Runs statements without the wire protocol, for the `holdfast sql` command.

use std::sync::Arc;

use holdfast_client::{ControlApi, Zone, v1};
use holdfast_env::Env;
use holdfast_types::{ErrorCode, Fault};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::error::SqlError;
use crate::exec::{Executor, SqlSession, StatementResult, TransactionBlock, local};
use crate::rows::Value;
use crate::syntax::ast::Statement;
use crate::syntax::parse;
use crate::times::show_interval;

/// The capacity of the notice queue.
const NOTICES: usize = 16;

/// The capacity of the queue of ended jobs. A statement waits for only one job.
const ENDED_JOBS: usize = 1;

/// The output of statements.
#[derive(Debug, Clone, PartialEq)]
pub enum SqlEvent {
    /// A message that accompanies a result.
    Notice {
        /// The message text.
        message: String,
        /// The suggested action.
        hint: Option<String>,
    },
    /// The rows of a statement. `None` is NULL.
    Rows {
        /// The columns' names.
        columns: Vec<String>,
        /// The rows, as text.
        rows: Vec<Vec<Option<String>>>,
    },
    /// A statement that returns no rows has completed.
    Done {
        /// The command tag, such as `PAUSE JOBS 1`.
        tag: String,
    },
    /// The job that a statement waited for has ended. The statement's result or error follows.
    JobEnded(Box<v1::Job>),
}

/// A SQL session without the wire protocol.
#[derive(Debug)]
pub struct SqlConsole {
    executor: Executor,
    session: SqlSession,
    ended_jobs: mpsc::Receiver<v1::Job>,
}

impl SqlConsole {
    /// Creates a session with `source` as its default source. If that is empty, statements must
    /// name a source unless only one exists.
    pub fn new(api: Arc<dyn ControlApi>, env: Env, source: &str) -> Self {
        let (sender, ended_jobs) = mpsc::channel(ENDED_JOBS);
        Self {
            executor: Executor::new(api, env).with_ended_jobs(sender),
            session: SqlSession::new("holdfast", source),
            ended_jobs,
        }
    }

    /// Sets the name that `current_user` returns. It has no effect on rights.
    pub fn set_user(&mut self, name: String) {
        self.session.user = name;
    }

    /// Runs the statements in `sql`, stopping at the first failure. Cancelling a wait does not
    /// affect its job.
    ///
    /// # Errors
    /// If a statement cannot be parsed or executed.
    pub async fn run(
        &mut self,
        sql: &str,
        cancelled: &CancellationToken,
        mut tell: impl FnMut(SqlEvent),
    ) -> Result<(), Fault> {
        for statement in parse(sql).map_err(fault)? {
            let answer = self.perform(&statement, cancelled, &mut tell).await;
            if let Ok(job) = self.ended_jobs.try_recv() {
                tell(SqlEvent::JobEnded(Box::new(job)));
            }
            match answer {
                Ok(StatementResult::Done(tag)) => tell(SqlEvent::Done { tag }),
                Ok(StatementResult::Rows { rows, .. }) => tell(SqlEvent::Rows {
                    columns: rows.columns.into_iter().map(|column| column.name).collect(),
                    rows: (rows.rows.into_iter())
                        .map(|row| {
                            let values = row.into_iter();
                            values
                                .map(|value| format_value(self.session.zone(), value))
                                .collect()
                        })
                        .collect(),
                }),
                Err(error) => {
                    if self.session.transaction == TransactionBlock::Open {
                        self.session.transaction = TransactionBlock::Failed;
                    }
                    return Err(fault(error));
                }
            }
        }
        Ok(())
    }

    async fn perform(
        &mut self,
        statement: &Statement,
        cancelled: &CancellationToken,
        tell: &mut impl FnMut(SqlEvent),
    ) -> Result<StatementResult, SqlError> {
        if let Some(local) = local::perform(&mut self.session, statement)? {
            return Ok(local.answer);
        }
        let (sender, mut notices) = mpsc::channel(NOTICES);
        let running = self
            .executor
            .run(&self.session, statement, &[], &sender, cancelled);
        let mut running = std::pin::pin!(running);
        let mut tell = |notice: crate::exec::Notice| {
            tell(SqlEvent::Notice {
                message: notice.message,
                hint: notice.hint,
            });
        };
        let answer = loop {
            tokio::select! {
                biased;
                Some(notice) = notices.recv() => tell(notice),
                answer = &mut running => break answer,
            }
        };
        while let Ok(notice) = notices.try_recv() {
            tell(notice);
        }
        answer
    }
}

fn format_value(zone: &Zone, value: Value) -> Option<String> {
    Some(match value {
        Value::Null => return None,
        Value::Bool(value) => value.to_string(),
        Value::Int(number) => number.to_string(),
        Value::Float(number) => number.to_string(),
        Value::Text(text) | Value::Json(text) => text,
        Value::Time(time) => zone.show(time),
        Value::Interval(micros) => show_interval(micros),
        Value::TextArray(texts) => texts.join(", "),
    })
}

/// Converts the error to the form that all other commands use.
fn fault(error: SqlError) -> Fault {
    use crate::error::state as sql;
    let code = match error.state {
        sql::UNDEFINED_OBJECT | sql::UNDEFINED_FILE | sql::UNDEFINED_TABLE => ErrorCode::NotFound,
        sql::DUPLICATE_OBJECT => ErrorCode::AlreadyExists,
        sql::NOT_IN_PREREQUISITE_STATE | sql::ACTIVE_TRANSACTION | sql::IN_FAILED_TRANSACTION => {
            ErrorCode::FailedPrecondition
        }
        sql::CANNOT_CONNECT_NOW => ErrorCode::NoLeader,
        sql::UNKNOWN_OUTCOME => ErrorCode::Unknown,
        sql::SYSTEM_ERROR => ErrorCode::Unavailable,
        sql::INSUFFICIENT_RESOURCES => ErrorCode::ResourceExhausted,
        sql::DISK_FULL => ErrorCode::StorageFull,
        sql::DATA_CORRUPTED => ErrorCode::Corrupted,
        sql::INVALID_AUTHORIZATION => ErrorCode::Unauthenticated,
        sql::INSUFFICIENT_PRIVILEGE => ErrorCode::PermissionDenied,
        sql::QUERY_CANCELED => ErrorCode::Cancelled,
        sql::FEATURE_NOT_SUPPORTED => ErrorCode::Unsupported,
        sql::INTERNAL_ERROR => ErrorCode::Internal,
        _ => ErrorCode::InvalidArgument,
    };
    let mut message = error.message;
    if let Some(position) = error.position {
        message.push_str(&format!(" (character {position})"));
    }
    if let Some(detail) = error.detail {
        message.push_str(&format!(": {detail}"));
    }
    let fault = Fault::new(code, message);
    match error.hint {
        Some(hint) => fault.hint(hint),
        None => fault,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::fake::FakeCluster;

    #[tokio::test]
    async fn statements_are_performed_and_told_of_one_after_the_other() {
        let cluster = Arc::new(FakeCluster::new());
        let mut console = SqlConsole::new(cluster, Env::system(), "bank");
        let cancelled = CancellationToken::new();
        let mut events = Vec::new();
        let sql =
            "SET application_name = 'x'; SELECT source_name, NULL FROM [SHOW SOURCES]; SHOW JBOS";
        let fault = console
            .run(sql, &cancelled, |event| events.push(event))
            .await;
        // The whole text is parsed before anything runs.
        assert!(events.is_empty());
        let fault = fault.expect_err("a typing error");
        assert_eq!(fault.code, ErrorCode::InvalidArgument);
        assert!(fault.message.contains("(character 80)"), "{fault}");

        let sql = "SET application_name = 'x'; SELECT source_name, NULL AS n FROM [SHOW SOURCES]; PAUSE JOB 9";
        let fault = console
            .run(sql, &cancelled, |event| events.push(event))
            .await;
        assert_eq!(fault.expect_err("no such job").code, ErrorCode::NotFound);
        let name = |name: &str| vec![Some(name.to_owned()), None];
        assert_eq!(
            events,
            [
                SqlEvent::Done {
                    tag: "SET".to_owned()
                },
                SqlEvent::Rows {
                    columns: vec!["source_name".to_owned(), "n".to_owned()],
                    rows: vec![name("bank"), name("shop")],
                },
            ]
        );
    }

    #[tokio::test]
    async fn the_job_that_a_statement_waited_for_is_told_as_it_ended() {
        let cluster = Arc::new(FakeCluster::new());
        let mut console = SqlConsole::new(Arc::clone(&cluster) as _, Env::system(), "bank");
        let cancelled = CancellationToken::new();
        let mut ended = Vec::new();
        let mut tell = |event| {
            if let SqlEvent::JobEnded(job) = event {
                ended.push((job.state, job.problems));
            }
        };
        let problem = vec!["a table could not be read".to_owned()];
        cluster.submitted_become(v1::Job {
            state: "succeeded".to_owned(),
            problems: problem.clone(),
            ..v1::Job::default()
        });
        let sql = "BACKUP INTO 'u'; SHOW SOURCES; BACKUP INTO 'u' WITH detached";
        let done = console.run(sql, &cancelled, &mut tell).await;
        assert_eq!(done, Ok(()));
        cluster.submitted_become(v1::Job {
            state: "failed".to_owned(),
            ..v1::Job::default()
        });
        let failed = console.run("BACKUP INTO 'u'", &cancelled, &mut tell).await;
        assert!(failed.is_err());
        let expected = [
            ("succeeded".to_owned(), problem),
            ("failed".to_owned(), vec![]),
        ];
        assert_eq!(ended, expected);
    }
}
