//! Statements that are read and have no meaning here. They say so; none is silently done by half.

use crate::error::SqlError;
use crate::syntax::ast::Statement;

/// Why a statement is not performed, if it is not.
pub(super) fn refusal(statement: &Statement) -> Option<SqlError> {
    let why = match statement {
        Statement::AlterJobOwner { .. } => {
            "ALTER JOB … OWNER TO: a job belongs to whoever submitted it, and roles decide who may control it"
        }
        Statement::ShowJobs(show) if show.options.has("resolved timestamp") => {
            "option resolved timestamp: it is told of changefeeds, and there are none here"
        }
        _ => return None,
    };
    Some(SqlError::meaningless(why))
}
