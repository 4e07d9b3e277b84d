//! Statements that parse but do not apply to Holdfast. They fail with a reason, and never run in
//! part.

use crate::error::SqlError;
use crate::syntax::ast::Statement;

/// Returns the error for a statement that does not apply, or `None`.
pub(super) fn refusal(statement: &Statement) -> Option<SqlError> {
    let why = match statement {
        Statement::AlterJobOwner { .. } => {
            "ALTER JOB … OWNER TO: a job belongs to whoever submitted it, and roles decide who may control it"
        }
        Statement::ShowJobs(show) if show.options.has("resolved timestamp") => {
            "option resolved timestamp: it applies to changefeeds, which Holdfast does not have"
        }
        _ => return None,
    };
    Some(SqlError::meaningless(why))
}
