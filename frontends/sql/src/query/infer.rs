//! Infers the result types of a SELECT without rows. Clients request the types before the rows.

use super::scalar::find_column;
use crate::error::SqlError;
use crate::rows::{ColumnType, ResultColumn};
use crate::syntax::expression::{
    BinaryOperator, Expr, FunctionCall, Select, SelectItem, TypeName, UnaryOperator,
};

/// Returns the result columns of a SELECT over `columns`.
///
/// # Errors
/// If it names a column that does not exist.
pub(crate) fn columns_of_select(
    select: &Select,
    columns: &[ResultColumn],
) -> Result<Vec<ResultColumn>, SqlError> {
    let alias = select.from.as_ref().and_then(|from| from.alias.as_deref());
    let mut result = Vec::new();
    for item in &select.items {
        match item {
            SelectItem::All => result.extend_from_slice(columns),
            SelectItem::Expr { expr, alias: name } => {
                let name = name.clone().unwrap_or_else(|| name_of(expr));
                result.push(ResultColumn::new(name, infer(expr, columns, alias)?));
            }
        }
    }
    Ok(result)
}

/// Returns the default name of a result column.
fn name_of(expr: &Expr) -> String {
    match expr {
        Expr::Column(column) => column.name.clone(),
        Expr::Call(call) => call.function.clone(),
        Expr::Case(_) => "case".to_owned(),
        Expr::Cast(operand, kind) => match operand.as_ref() {
            Expr::Column(_) | Expr::Call(_) => name_of(operand),
            _ => kind.as_str().to_owned(),
        },
        _ => "?column?".to_owned(),
    }
}

/// Returns the type of an expression over `columns`.
pub(super) fn infer(
    expr: &Expr,
    columns: &[ResultColumn],
    alias: Option<&str>,
) -> Result<ColumnType, SqlError> {
    let of = |expr: &Expr| infer(expr, columns, alias);
    Ok(match expr {
        Expr::Null | Expr::Text(_) | Expr::Placeholder(_) => ColumnType::Text,
        Expr::Bool(_) | Expr::IsNull { .. } => ColumnType::Bool,
        Expr::In { .. } | Expr::Between { .. } => {
            for part in expr.parts() {
                of(part)?;
            }
            ColumnType::Bool
        }
        Expr::Number(number) => match number.parse::<i64>() {
            Ok(_) => ColumnType::Int,
            Err(_) => ColumnType::Float,
        },
        Expr::Interval(_) => ColumnType::Interval,
        Expr::Column(column) => {
            let place = find_column(columns, alias, column)?;
            columns
                .get(place)
                .map_or(ColumnType::Text, |column| column.kind)
        }
        Expr::Unary(UnaryOperator::Not, operand) => {
            of(operand)?;
            ColumnType::Bool
        }
        Expr::Unary(UnaryOperator::Minus, operand) => of(operand)?,
        Expr::Cast(operand, name) => {
            of(operand)?;
            match name {
                TypeName::Int => ColumnType::Int,
                TypeName::Float => ColumnType::Float,
                TypeName::Text => ColumnType::Text,
                TypeName::Bool => ColumnType::Bool,
                TypeName::Timestamp => ColumnType::Time,
                TypeName::Interval => ColumnType::Interval,
            }
        }
        Expr::Binary(operator, left, right) => result_of(*operator, of(left)?, of(right)?),
        Expr::Call(call) => infer_call(call, columns, alias)?,
        Expr::Case(case) => {
            for part in expr.parts() {
                of(part)?;
            }
            // NULL takes the type of the other branches.
            let results = case.branches.iter().map(|(_, then)| then);
            let mut results = results.chain(&case.otherwise);
            match results.find(|result| **result != Expr::Null) {
                Some(result) => of(result)?,
                None => ColumnType::Text,
            }
        }
    })
}

fn result_of(operator: BinaryOperator, left: ColumnType, right: ColumnType) -> ColumnType {
    use BinaryOperator as Op;
    use ColumnType::{Float, Int, Interval, Text, Time};
    match operator {
        Op::Concat | Op::PartAsText => Text,
        Op::Part => ColumnType::Json,
        Op::Plus | Op::Minus | Op::Times | Op::Divide | Op::Modulo => match (left, right) {
            (Time, Time) => Interval,
            (Time, _) | (_, Time) => Time,
            (Interval, _) | (_, Interval) => Interval,
            (Int, Int) if operator != Op::Divide => Int,
            _ => Float,
        },
        _ => ColumnType::Bool,
    }
}

fn infer_call(
    call: &FunctionCall,
    columns: &[ResultColumn],
    alias: Option<&str>,
) -> Result<ColumnType, SqlError> {
    let mut arguments = Vec::new();
    for argument in &call.arguments {
        arguments.push(infer(argument, columns, alias)?);
    }
    let first = arguments.first().copied();
    Ok(match call.function.as_str() {
        "count" | "length" | "pg_backend_pid" => ColumnType::Int,
        "bool_and" | "bool_or" => ColumnType::Bool,
        "avg" if first == Some(ColumnType::Interval) => ColumnType::Interval,
        "avg" => ColumnType::Float,
        "now" | "current_timestamp" | "statement_timestamp" | "clock_timestamp" => ColumnType::Time,
        // A time without a zone is represented as text.
        "timezone" if arguments.get(1) == Some(&ColumnType::Time) => ColumnType::Text,
        "timezone" => ColumnType::Time,
        "min" | "max" | "sum" | "abs" | "round" | "floor" | "ceil" | "coalesce" => {
            first.unwrap_or(ColumnType::Text)
        }
        _ => ColumnType::Text,
    })
}
