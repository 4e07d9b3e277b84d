//! Statements that affect only the session.

use super::StatementResult;
use super::session::{SqlSession, TransactionBlock};
use crate::error::{SqlError, state};
use crate::rows::{ColumnType, ResultColumn, Rows, Value};
use crate::syntax::ast::Statement;

/// The result of a session statement.
#[derive(Debug, PartialEq)]
pub(crate) struct LocalResult {
    pub(crate) answer: StatementResult,
    /// The variables to report to the client.
    pub(crate) reported: Vec<(&'static str, String)>,
}

/// Executes a statement that affects only the session. Returns `None` if it needs the cluster. The
/// server manages prepared statements itself.
///
/// # Errors
/// If the session's transaction has failed, or a variable cannot be set.
pub(crate) fn perform(
    session: &mut SqlSession,
    statement: &Statement,
) -> Result<Option<LocalResult>, SqlError> {
    let ends = matches!(statement, Statement::Commit | Statement::Rollback);
    if session.transaction == TransactionBlock::Failed && !ends {
        return Err(SqlError::new(
            state::IN_FAILED_TRANSACTION,
            "current transaction is aborted, commands ignored until end of transaction block",
        ));
    }
    let done = |tag: &str| {
        Ok(Some(LocalResult {
            answer: StatementResult::Done(tag.to_owned()),
            reported: Vec::new(),
        }))
    };
    match statement {
        Statement::Begin => {
            session.transaction = TransactionBlock::Open;
            done("BEGIN")
        }
        Statement::Commit => {
            let failed = session.transaction == TransactionBlock::Failed;
            session.transaction = TransactionBlock::Idle;
            done(if failed { "ROLLBACK" } else { "COMMIT" })
        }
        Statement::Rollback => {
            session.transaction = TransactionBlock::Idle;
            done("ROLLBACK")
        }
        Statement::Set { variable, value } => Ok(Some(LocalResult {
            reported: session.set(variable, value)?.into_iter().collect(),
            answer: StatementResult::Done("SET".to_owned()),
        })),
        Statement::Reset(variable) => Ok(Some(LocalResult {
            reported: session.reset(variable)?,
            answer: StatementResult::Done("RESET".to_owned()),
        })),
        Statement::Discard if session.transaction != TransactionBlock::Idle => Err(SqlError::new(
            state::ACTIVE_TRANSACTION,
            "DISCARD ALL cannot run inside a transaction block",
        )),
        Statement::Discard => Ok(Some(LocalResult {
            reported: session.reset("all")?,
            answer: StatementResult::Done("DISCARD ALL".to_owned()),
        })),
        Statement::Deallocate(None) => done("DEALLOCATE ALL"),
        Statement::Deallocate(Some(_)) => done("DEALLOCATE"),
        Statement::ShowVariable(name) => {
            let value = session.show(name)?.to_owned();
            let mut rows = Rows::new(vec![ResultColumn::new(name.as_str(), ColumnType::Text)]);
            rows.push(vec![Value::Text(value)]);
            Ok(Some(LocalResult {
                answer: StatementResult::Rows { tag: "SHOW", rows },
                reported: Vec::new(),
            }))
        }
        _ => Ok(None),
    }
}
