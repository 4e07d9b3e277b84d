//! Prepared statements and portals.

use pgwire::messages::extendedquery::{Bind, Parse};

use super::encode::Formats;
use super::parameters::{self, oid};
use crate::error::{SqlError, state};
use crate::query::EvalContext;
use crate::rows::{ResultColumn, Value};
use crate::syntax::ast::Statement;
use crate::syntax::{parse, placeholders};

/// A prepared statement.
#[derive(Debug, Clone)]
pub(super) struct PreparedStatement {
    /// `None` for an empty query.
    pub(super) statement: Option<Statement>,
    /// The types of its placeholders. Unspecified ones are text.
    pub(super) types: Vec<u32>,
}

impl PreparedStatement {
    pub(super) fn read(message: &Parse) -> Result<Self, SqlError> {
        let mut statements = parse(&message.query)?;
        if statements.len() > 1 {
            return Err(SqlError::syntax(
                "cannot insert multiple commands into a prepared statement",
            ));
        }
        let count = usize::from(placeholders(&message.query)?);
        let mut types: Vec<u32> = message.type_oids.clone();
        types.resize(count.max(types.len()), 0);
        for type_id in &mut types {
            if matches!(*type_id, 0 | oid::UNKNOWN) {
                *type_id = oid::TEXT;
            }
        }
        Ok(Self {
            statement: statements.pop(),
            types,
        })
    }

    /// Binds values to the placeholders. `known` determines how times are parsed.
    pub(super) fn bind(&self, message: &Bind, known: &EvalContext<'_>) -> Result<Portal, SqlError> {
        let formats = &message.parameter_format_codes;
        let count = message.parameters.len();
        let broken = |message: String| Err(SqlError::new(state::PROTOCOL_VIOLATION, message));
        if count != self.types.len() {
            return broken(format!(
                "bind message supplies {count} parameters, but the prepared statement requires {}",
                self.types.len()
            ));
        }
        if formats.len() > 1 && formats.len() != count {
            return broken(format!(
                "bind message has {} parameter formats but {count} parameters",
                formats.len()
            ));
        }
        let mut values = Vec::new();
        let parameters = self.types.iter().zip(&message.parameters);
        for (index, (type_id, bytes)) in parameters.enumerate() {
            let format = match formats.as_slice() {
                [] => 0,
                [all] => *all,
                formats => formats.get(index).copied().unwrap_or(0),
            };
            let is_binary = format == 1;
            values.push(parameters::read(
                known,
                index + 1,
                *type_id,
                is_binary,
                bytes.as_ref(),
            )?);
        }
        Ok(Portal {
            statement: self.statement.clone(),
            parameters: values,
            formats: Formats::new(message.result_column_format_codes.clone()),
            progress: PortalState::Bound,
        })
    }
}

/// A bound statement and its unsent rows.
#[derive(Debug)]
pub(super) struct Portal {
    pub(super) statement: Option<Statement>,
    pub(super) parameters: Vec<Value>,
    pub(super) formats: Formats,
    pub(super) progress: PortalState,
}

/// How far a portal has run.
#[derive(Debug)]
pub(super) enum PortalState {
    /// It has not been executed.
    Bound,
    /// Its rows are being sent.
    Sending(PendingRows),
    /// Everything is sent.
    Over,
}

/// Rows that are being sent.
#[derive(Debug)]
pub(super) struct PendingRows {
    pub(super) tag: &'static str,
    pub(super) columns: Vec<ResultColumn>,
    pub(super) rows: std::vec::IntoIter<Vec<Value>>,
    /// The number of rows sent since the last `Execute`.
    pub(super) sent: usize,
}
