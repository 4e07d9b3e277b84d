//! Evaluates expressions over one row.

use std::cmp::Ordering;

use holdfast_client::Zone;
use holdfast_types::Timestamp;

use super::compare::{compare_typed, mismatch, name_of, read_as, read_time, type_of};
use super::context::EvalContext;
use super::functions::unknown_function;
use super::like::like;
use crate::error::{SqlError, state};
use crate::rows::{ColumnType, ResultColumn, Value};
use crate::syntax::expression::{
    BinaryOperator, Case, ColumnName, Expr, FunctionCall, TypeName, UnaryOperator,
};
use crate::syntax::words::nearest;
use crate::times::{show_interval, time_in, time_of};

/// The longest text that `||` produces, in bytes. Nested queries could otherwise double a text at
/// each level.
const MAX_CONCATENATED: usize = 1 << 20;

/// A row with its columns.
#[derive(Debug, Clone, Copy)]
pub(super) struct NamedRow<'a> {
    pub(super) columns: &'a [ResultColumn],
    pub(super) alias: Option<&'a str>,
    pub(super) values: &'a [Value],
}

/// Evaluates an expression that refers to no columns.
pub(crate) fn constant(context: &EvalContext<'_>, expr: &Expr) -> Result<Value, SqlError> {
    let row = NamedRow {
        columns: &[],
        alias: None,
        values: &[],
    };
    scalar(context, row, expr)
}

/// Returns the index of a column.
pub(super) fn find_column(
    columns: &[ResultColumn],
    alias: Option<&str>,
    column: &ColumnName,
) -> Result<usize, SqlError> {
    if let Some(table) = &column.table
        && alias != Some(table.as_str())
    {
        return Err(SqlError::new(
            state::UNDEFINED_TABLE,
            format!("no such table in FROM: \"{table}\""),
        ));
    }
    let place = columns.iter().position(|known| known.name == column.name);
    place.ok_or_else(|| {
        let error = SqlError::new(
            state::UNDEFINED_COLUMN,
            format!("column \"{}\" does not exist", column.name),
        );
        match nearest(
            &column.name,
            columns.iter().map(|column| column.name.as_str()),
        ) {
            Some(meant) => error.hint(format!("did you mean {meant}?")),
            None => error,
        }
    })
}

/// Evaluates an expression for a row.
pub(super) fn scalar(
    context: &EvalContext<'_>,
    row: NamedRow<'_>,
    expr: &Expr,
) -> Result<Value, SqlError> {
    match expr {
        Expr::Null => Ok(Value::Null),
        Expr::Bool(value) => Ok(Value::Bool(*value)),
        Expr::Number(number) => self::number(number),
        Expr::Text(text) => Ok(Value::text(text.as_str())),
        Expr::Placeholder(number) => parameter(context.parameters, *number),
        Expr::Interval(text) => read_as(text, ColumnType::Interval),
        Expr::Column(column) => {
            let place = find_column(row.columns, row.alias, column)?;
            Ok(row.values.get(place).cloned().unwrap_or(Value::Null))
        }
        Expr::Unary(UnaryOperator::Minus, operand) => negative(scalar(context, row, operand)?),
        Expr::Unary(UnaryOperator::Not, operand) => {
            let truth = truth(scalar(context, row, operand)?)?;
            Ok(truth.map_or(Value::Null, |truth| Value::Bool(!truth)))
        }
        Expr::Binary(operator @ (BinaryOperator::And | BinaryOperator::Or), left, right) => {
            let decided = *operator == BinaryOperator::Or;
            let left = truth(scalar(context, row, left)?)?;
            if left == Some(decided) {
                return Ok(Value::Bool(decided));
            }
            let right = truth(scalar(context, row, right)?)?;
            Ok(match (left, right) {
                (_, Some(right)) if right == decided => Value::Bool(decided),
                (Some(_), Some(_)) => Value::Bool(!decided),
                _ => Value::Null,
            })
        }
        Expr::Binary(operator, left, right) => binary(
            context,
            *operator,
            &scalar(context, row, left)?,
            &scalar(context, row, right)?,
        ),
        Expr::IsNull {
            operand,
            is_negated,
        } => Ok(Value::Bool(
            scalar(context, row, operand)?.is_null() != *is_negated,
        )),
        Expr::In {
            operand,
            list,
            is_negated,
        } => {
            let value = scalar(context, row, operand)?;
            let mut has_null = value.is_null();
            for item in list {
                match compare_typed(context, &value, &scalar(context, row, item)?)? {
                    Some(Ordering::Equal) => return Ok(Value::Bool(!is_negated)),
                    Some(_) => {}
                    None => has_null = true,
                }
            }
            Ok(if has_null {
                Value::Null
            } else {
                Value::Bool(*is_negated)
            })
        }
        Expr::Between {
            operand,
            bounds,
            is_negated,
        } => {
            let is_inside = is_between(context, row, operand, bounds)?;
            Ok(is_inside.map_or(Value::Null, |is_inside| {
                Value::Bool(is_inside != *is_negated)
            }))
        }
        Expr::Call(call) => self::call(context, row, call),
        Expr::Cast(operand, name) => cast(context, scalar(context, row, operand)?, *name),
        Expr::Case(case) => self::case(context, row, case),
    }
}

/// Evaluates `BETWEEN`. `None` is NULL.
fn is_between(
    context: &EvalContext<'_>,
    row: NamedRow<'_>,
    operand: &Expr,
    bounds: &[Expr; 2],
) -> Result<Option<bool>, SqlError> {
    let value = scalar(context, row, operand)?;
    let mut is_inside = Some(true);
    for (bound, outside) in bounds.iter().zip([Ordering::Less, Ordering::Greater]) {
        match compare_typed(context, &value, &scalar(context, row, bound)?)? {
            Some(ordering) if ordering == outside => return Ok(Some(false)),
            Some(_) => {}
            None => is_inside = None,
        }
    }
    Ok(is_inside)
}

fn case(context: &EvalContext<'_>, row: NamedRow<'_>, case: &Case) -> Result<Value, SqlError> {
    let operand = case.operand.as_ref();
    let operand = operand.map(|operand| scalar(context, row, operand));
    let operand = operand.transpose()?;
    for (when, then) in &case.branches {
        let when = scalar(context, row, when)?;
        let holds = match &operand {
            Some(operand) => compare_typed(context, operand, &when)? == Some(Ordering::Equal),
            None => truth(when)? == Some(true),
        };
        if holds {
            return scalar(context, row, then);
        }
    }
    match &case.otherwise {
        Some(otherwise) => scalar(context, row, otherwise),
        None => Ok(Value::Null),
    }
}

fn concatenate(left: String, right: &str) -> Result<Value, SqlError> {
    if left.len() + right.len() > MAX_CONCATENATED {
        return Err(SqlError::new(
            state::PROGRAM_LIMIT_EXCEEDED,
            "the result of || would be longer than 1 MiB",
        ));
    }
    Ok(Value::Text(left + right))
}

/// Evaluates `->` and `->>`.
fn part(whole: &Value, place: &Value) -> Result<Option<serde_json::Value>, SqlError> {
    let (Value::Json(text) | Value::Text(text)) = whole else {
        return Err(mismatch("there is no operator -> for type", whole));
    };
    let mut json: serde_json::Value = serde_json::from_str(text)
        .map_err(|_| SqlError::new(state::INVALID_TEXT, "invalid input syntax for type jsonb"))?;
    let part = match place {
        Value::Int(index) => usize::try_from(*index)
            .ok()
            .and_then(|index| json.get_mut(index)),
        Value::Text(name) => json.get_mut(name.as_str()),
        other => {
            return Err(mismatch(
                "a JSON key or index must be text or a number, not of type",
                other,
            ));
        }
    };
    Ok(part.map(serde_json::Value::take))
}

fn number(text: &str) -> Result<Value, SqlError> {
    if text.bytes().all(|byte| byte.is_ascii_digit())
        && let Ok(number) = text.parse()
    {
        return Ok(Value::Int(number));
    }
    match text.parse::<f64>() {
        Ok(number) if number.is_finite() => Ok(Value::Float(number)),
        _ => Err(SqlError::new(
            state::NUMERIC_OUT_OF_RANGE,
            format!("number {text} is out of range"),
        )),
    }
}

/// Returns the value of a placeholder.
pub(crate) fn parameter(parameters: &[Value], number: u16) -> Result<Value, SqlError> {
    let value = parameters.get(usize::from(number).wrapping_sub(1));
    value.cloned().ok_or_else(|| {
        SqlError::new(
            state::UNDEFINED_PARAMETER,
            format!("there is no parameter ${number}"),
        )
    })
}

/// Converts a value to a boolean, or `None` for NULL.
pub(super) fn truth(value: Value) -> Result<Option<bool>, SqlError> {
    match value {
        Value::Null => Ok(None),
        Value::Bool(truth) => Ok(Some(truth)),
        Value::Text(text) => match read_as(&text, ColumnType::Bool)? {
            Value::Bool(truth) => Ok(Some(truth)),
            _ => Ok(None),
        },
        other => Err(mismatch("a condition must be of type bool, not", &other)),
    }
}

fn out_of_range() -> SqlError {
    SqlError::new(state::NUMERIC_OUT_OF_RANGE, "the result is out of range")
}

fn negative(value: Value) -> Result<Value, SqlError> {
    match value {
        Value::Null => Ok(Value::Null),
        Value::Int(number) => number
            .checked_neg()
            .map(Value::Int)
            .ok_or_else(out_of_range),
        Value::Float(number) => Ok(Value::Float(-number)),
        Value::Interval(micros) => micros
            .checked_neg()
            .map(Value::Interval)
            .ok_or_else(out_of_range),
        other => Err(mismatch("there is no operator - for type", &other)),
    }
}

fn binary(
    context: &EvalContext<'_>,
    operator: BinaryOperator,
    left: &Value,
    right: &Value,
) -> Result<Value, SqlError> {
    use BinaryOperator as Op;
    let compared = |holds: fn(Ordering) -> bool| {
        let ordering = compare_typed(context, left, right)?;
        Ok(ordering.map_or(Value::Null, |ordering| Value::Bool(holds(ordering))))
    };
    match operator {
        Op::Equal => compared(Ordering::is_eq),
        Op::Unequal => compared(Ordering::is_ne),
        Op::Less => compared(Ordering::is_lt),
        Op::LessOrEqual => compared(Ordering::is_le),
        Op::Greater => compared(Ordering::is_gt),
        Op::GreaterOrEqual => compared(Ordering::is_ge),
        _ if left.is_null() || right.is_null() => Ok(Value::Null),
        Op::Like => Ok(Value::Bool(like(left, right, false)?)),
        Op::NotLike => Ok(Value::Bool(!like(left, right, false)?)),
        Op::Ilike => Ok(Value::Bool(like(left, right, true)?)),
        Op::NotIlike => Ok(Value::Bool(!like(left, right, true)?)),
        Op::Concat => concatenate(show(context.zone, left), &show(context.zone, right)),
        Op::Part => Ok(match part(left, right)? {
            Some(part) => Value::Json(part.to_string()),
            None => Value::Null,
        }),
        Op::PartAsText => Ok(match part(left, right)? {
            None | Some(serde_json::Value::Null) => Value::Null,
            Some(serde_json::Value::String(text)) => Value::Text(text),
            Some(other) => Value::Text(other.to_string()),
        }),
        Op::Plus | Op::Minus | Op::Times | Op::Divide | Op::Modulo => {
            arithmetic(operator, left, right)
        }
        // The caller evaluates these, so that it can short-circuit.
        Op::And | Op::Or => Ok(Value::Null),
    }
}

fn arithmetic(operator: BinaryOperator, left: &Value, right: &Value) -> Result<Value, SqlError> {
    use BinaryOperator as Op;
    let checked = |result: Option<i64>| result.map(Value::Int).ok_or_else(out_of_range);
    match (operator, left, right) {
        // Text combined with a time is an interval.
        (Op::Plus | Op::Minus, Value::Time(_) | Value::Interval(_), Value::Text(text)) => {
            let right = read_as(text, ColumnType::Interval)?;
            arithmetic(operator, left, &right)
        }
        (_, Value::Text(text), Value::Int(_) | Value::Float(_)) => {
            arithmetic(operator, &read_as(text, ColumnType::Float)?, right)
        }
        (_, Value::Int(_) | Value::Float(_), Value::Text(text)) => {
            arithmetic(operator, left, &read_as(text, ColumnType::Float)?)
        }
        (Op::Plus, Value::Time(time), Value::Interval(micros))
        | (Op::Plus, Value::Interval(micros), Value::Time(time)) => moved(*time, *micros),
        (Op::Minus, Value::Time(time), Value::Interval(micros)) => {
            moved(*time, micros.checked_neg().ok_or_else(out_of_range)?)
        }
        (Op::Minus, Value::Time(left), Value::Time(right)) => {
            let micros = i128::from(left.as_micros()) - i128::from(right.as_micros());
            i64::try_from(micros)
                .map(Value::Interval)
                .map_err(|_| out_of_range())
        }
        (Op::Plus, Value::Interval(left), Value::Interval(right)) => left
            .checked_add(*right)
            .map(Value::Interval)
            .ok_or_else(out_of_range),
        (Op::Minus, Value::Interval(left), Value::Interval(right)) => left
            .checked_sub(*right)
            .map(Value::Interval)
            .ok_or_else(out_of_range),
        (Op::Divide | Op::Modulo, _, Value::Int(0)) => Err(divided_by_zero()),
        (Op::Plus, Value::Int(left), Value::Int(right)) => checked(left.checked_add(*right)),
        (Op::Minus, Value::Int(left), Value::Int(right)) => checked(left.checked_sub(*right)),
        (Op::Times, Value::Int(left), Value::Int(right)) => checked(left.checked_mul(*right)),
        (Op::Modulo, Value::Int(left), Value::Int(right)) => checked(left.checked_rem(*right)),
        _ => match (as_float(left), as_float(right)) {
            (Some(_), Some(0.0)) if matches!(operator, Op::Divide | Op::Modulo) => {
                Err(divided_by_zero())
            }
            (Some(left), Some(right)) => Ok(Value::Float(match operator {
                Op::Plus => left + right,
                Op::Minus => left - right,
                Op::Times => left * right,
                // CockroachDB also divides integers this way.
                Op::Divide => left / right,
                _ => left % right,
            })),
            (None, _) => Err(mismatch("there is no such operator for type", left)),
            (_, None) => Err(mismatch("there is no such operator for type", right)),
        },
    }
}

fn divided_by_zero() -> SqlError {
    SqlError::new(state::DIVISION_BY_ZERO, "division by zero")
}

fn as_float(value: &Value) -> Option<f64> {
    match value {
        Value::Int(number) => Some(*number as f64),
        Value::Float(number) => Some(*number),
        _ => None,
    }
}

fn moved(time: Timestamp, micros: i64) -> Result<Value, SqlError> {
    let moved = i128::from(time.as_micros()) + i128::from(micros);
    u64::try_from(moved)
        .map(|micros| Value::Time(Timestamp::from_micros(micros)))
        .map_err(|_| out_of_range())
}

/// Formats a value as text.
pub(super) fn show(zone: &Zone, value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Bool(value) => value.to_string(),
        Value::Int(number) => number.to_string(),
        Value::Float(number) => number.to_string(),
        Value::Text(text) | Value::Json(text) => text.clone(),
        Value::Time(time) => zone.show(*time),
        Value::Interval(micros) => show_interval(*micros),
        Value::TextArray(texts) => texts.join(", "),
    }
}

fn cast(context: &EvalContext<'_>, value: Value, name: TypeName) -> Result<Value, SqlError> {
    let kind = match name {
        TypeName::Int => return as_int(value),
        TypeName::Float => ColumnType::Float,
        TypeName::Text => ColumnType::Text,
        TypeName::Bool => ColumnType::Bool,
        TypeName::Timestamp => ColumnType::Time,
        TypeName::Interval => ColumnType::Interval,
    };
    match value {
        Value::Null => Ok(Value::Null),
        Value::Text(text) if kind == ColumnType::Time => read_time(context, &text),
        Value::Text(text) => read_as(&text, kind),
        value if type_of(&value) == Some(kind) => Ok(value),
        value if kind == ColumnType::Text => Ok(Value::Text(show(context.zone, &value))),
        Value::Int(number) if kind == ColumnType::Float => Ok(Value::Float(number as f64)),
        Value::Int(number) if kind == ColumnType::Bool => Ok(Value::Bool(number != 0)),
        value => Err(no_cast(kind, &value)),
    }
}

fn no_cast(kind: ColumnType, value: &Value) -> SqlError {
    mismatch(
        &format!("cannot cast to {} from type", name_of(kind)),
        value,
    )
}

fn as_int(value: Value) -> Result<Value, SqlError> {
    match value {
        Value::Null | Value::Int(_) => Ok(value),
        Value::Text(text) => read_as(&text, ColumnType::Int),
        Value::Bool(value) => Ok(Value::Int(i64::from(value))),
        Value::Float(number) => {
            let rounded = number.round_ties_even();
            if rounded.abs() < i64::MAX as f64 {
                Ok(Value::Int(rounded as i64))
            } else {
                Err(out_of_range())
            }
        }
        value => Err(no_cast(ColumnType::Int, &value)),
    }
}

/// Converts a value to an integer.
pub(crate) fn to_int(value: Value) -> Result<i64, SqlError> {
    match as_int(value)? {
        Value::Int(number) => Ok(number),
        _ => Err(SqlError::new(
            state::INVALID_PARAMETER_VALUE,
            "a number is needed, not NULL",
        )),
    }
}

fn call(
    context: &EvalContext<'_>,
    row: NamedRow<'_>,
    call: &FunctionCall,
) -> Result<Value, SqlError> {
    let arguments: Vec<Value> = (call.arguments.iter())
        .map(|argument| scalar(context, row, argument))
        .collect::<Result<_, _>>()?;
    let text = |text: &str| Ok(Value::text(text));
    match (call.function.as_str(), arguments.as_slice()) {
        ("now" | "current_timestamp" | "statement_timestamp" | "clock_timestamp", []) => {
            Ok(Value::Time(context.now))
        }
        ("version", []) => text(context.version),
        ("current_user" | "session_user", []) => text(context.user),
        ("current_database" | "current_catalog", []) => text(context.database),
        ("current_schema", []) => text("public"),
        ("pg_backend_pid", []) => Ok(Value::Int(0)),
        ("timezone", [Value::Null, _] | [_, Value::Null]) => Ok(Value::Null),
        ("timezone", [Value::Text(zone), Value::Time(time)]) => {
            time_in(zone, *time).map(Value::Text)
        }
        ("timezone", [Value::Text(zone), Value::Text(time)]) => {
            time_of(zone, time).map(Value::Time)
        }
        ("coalesce", values) => {
            let first = values.iter().find(|value| !value.is_null());
            Ok(first.cloned().unwrap_or(Value::Null))
        }
        ("lower" | "upper" | "length" | "abs" | "round" | "floor" | "ceil", [Value::Null]) => {
            Ok(Value::Null)
        }
        ("lower", [Value::Text(text)]) => Ok(Value::Text(text.to_lowercase())),
        ("upper", [Value::Text(text)]) => Ok(Value::Text(text.to_uppercase())),
        ("length", [Value::Text(text)]) => Ok(Value::count(text.chars().count())),
        ("abs", [Value::Int(number)]) => number
            .checked_abs()
            .map(Value::Int)
            .ok_or_else(out_of_range),
        ("abs", [Value::Float(number)]) => Ok(Value::Float(number.abs())),
        ("round" | "floor" | "ceil", [Value::Int(number)]) => Ok(Value::Int(*number)),
        ("round", [Value::Float(number)]) => Ok(Value::Float(number.round_ties_even())),
        ("floor", [Value::Float(number)]) => Ok(Value::Float(number.floor())),
        ("ceil", [Value::Float(number)]) => Ok(Value::Float(number.ceil())),
        (name, _) => Err(unknown_function(name, arguments.len())),
    }
}
