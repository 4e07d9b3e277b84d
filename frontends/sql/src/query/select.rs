//! SELECT over rows.

use std::cmp::Ordering;

use super::aggregate::{aggregate, holds_aggregate};
use super::compare::order;
use super::context::EvalContext;
use super::functions::{is_aggregate, unknown_function};
use super::infer::columns_of_select;
use super::scalar::{NamedRow, scalar, to_int, truth};
use crate::error::{SqlError, state};
use crate::rows::{ResultColumn, Rows, Value};
use crate::syntax::expression::{Expr, Order, Select, SelectItem};

/// Returns the columns of `VALUES (…), (…)`. Each has the type of its first value.
///
/// # Errors
/// If the rows differ in length.
pub(crate) fn columns_of_values(
    context: &EvalContext<'_>,
    rows: &[Vec<Expr>],
) -> Result<Vec<ResultColumn>, SqlError> {
    let width = rows.first().map_or(0, Vec::len);
    if rows.iter().any(|row| row.len() != width) {
        return Err(SqlError::syntax("VALUES lists must all be the same length"));
    }
    let mut columns = Vec::new();
    for (index, expr) in rows.first().into_iter().flatten().enumerate() {
        // A bound parameter has a more precise type than its placeholder.
        let value = super::scalar::constant(context, expr).ok();
        let kind = match value.as_ref().and_then(super::compare::type_of) {
            Some(kind) => kind,
            None => super::infer::infer(expr, &[], None)?,
        };
        columns.push(ResultColumn::new(format!("column{}", index + 1), kind));
    }
    Ok(columns)
}

/// Evaluates `VALUES (…), (…)`.
///
/// # Errors
/// If the rows differ in length or cannot be evaluated.
pub(crate) fn values(context: &EvalContext<'_>, rows: &[Vec<Expr>]) -> Result<Rows, SqlError> {
    let mut result = Rows::new(columns_of_values(context, rows)?);
    for row in rows {
        let row = row
            .iter()
            .map(|expr| super::scalar::constant(context, expr));
        result.push(row.collect::<Result<_, _>>()?);
    }
    Ok(result)
}

/// Evaluates a SELECT over `from`. Without FROM, the input is one row with no columns.
///
/// # Errors
/// If an expression cannot be evaluated.
pub(crate) fn evaluate(
    context: &EvalContext<'_>,
    select: &Select,
    from: Option<Rows>,
) -> Result<Rows, SqlError> {
    let from = from.unwrap_or_else(|| Rows {
        columns: Vec::new(),
        rows: vec![Vec::new()],
    });
    let columns = columns_of_select(select, &from.columns)?;
    let scope = Scope {
        context,
        columns: &from.columns,
        alias: select.from.as_ref().and_then(|from| from.alias.as_deref()),
    };
    let mut kept = Vec::new();
    for row in &from.rows {
        let passes = match &select.filter {
            Some(filter) if holds_aggregate(filter) => {
                return Err(SqlError::new(
                    state::GROUPING_ERROR,
                    "aggregates are not allowed in WHERE",
                ));
            }
            Some(filter) => truth(scope.scalar(row, filter)?)? == Some(true),
            None => true,
        };
        if passes {
            kept.push(row);
        }
    }
    let groups = scope.groups(select, kept)?;
    let mut results = Vec::new();
    for group in &groups {
        let row = scope.result(select, group)?;
        let keys = scope.sort_keys(select, &columns, group, &row)?;
        results.push((keys, row));
    }
    if select.is_distinct {
        let mut distinct: Vec<(Vec<Value>, Vec<Value>)> = Vec::new();
        for result in results {
            if !distinct.iter().any(|kept| same(&kept.1, &result.1)) {
                distinct.push(result);
            }
        }
        results = distinct;
    }
    results.sort_by(|(left, _), (right, _)| sort(&select.order_by, left, right));
    let skip = scope.bound(select.offset.as_ref(), "OFFSET")?.unwrap_or(0);
    let take = scope.bound(select.limit.as_ref(), "LIMIT")?;
    let rows = results.into_iter().map(|(_, row)| row).skip(skip);
    let rows = rows.take(take.unwrap_or(usize::MAX)).collect();
    Ok(Rows { columns, rows })
}

fn same(left: &[Value], right: &[Value]) -> bool {
    let equal = |(left, right): (&Value, &Value)| order(left, right) == Ordering::Equal;
    left.len() == right.len() && left.iter().zip(right).all(equal)
}

fn sort(by: &[Order], left: &[Value], right: &[Value]) -> Ordering {
    let keys = left.iter().zip(right).zip(by);
    keys.map(|((left, right), by)| {
        let nulls_first = by.nulls_first.unwrap_or(by.is_descending);
        match (left.is_null(), right.is_null()) {
            (false, false) if by.is_descending => order(right, left),
            (true, false) if nulls_first => Ordering::Less,
            (false, true) if nulls_first => Ordering::Greater,
            _ => order(left, right),
        }
    })
    .find(|ordering| ordering.is_ne())
    .unwrap_or(Ordering::Equal)
}

struct Scope<'a> {
    context: &'a EvalContext<'a>,
    columns: &'a [ResultColumn],
    alias: Option<&'a str>,
}

/// The input rows for one result row. Without aggregates, there is exactly one.
struct RowGroup<'a> {
    rows: Vec<&'a Vec<Value>>,
    is_aggregated: bool,
}

impl<'a> Scope<'a> {
    fn scalar(&self, row: &[Value], expr: &Expr) -> Result<Value, SqlError> {
        let row = NamedRow {
            columns: self.columns,
            alias: self.alias,
            values: row,
        };
        scalar(self.context, row, expr)
    }

    fn groups<'r>(
        &self,
        select: &Select,
        rows: Vec<&'r Vec<Value>>,
    ) -> Result<Vec<RowGroup<'r>>, SqlError> {
        let aggregates = |item: &SelectItem| match item {
            SelectItem::All => false,
            SelectItem::Expr { expr, .. } => holds_aggregate(expr),
        };
        let is_aggregated = !select.group_by.is_empty()
            || select.items.iter().any(aggregates)
            || select
                .order_by
                .iter()
                .any(|order| holds_aggregate(&order.expr));
        if !is_aggregated {
            let alone = |row| RowGroup {
                rows: vec![row],
                is_aggregated,
            };
            return Ok(rows.into_iter().map(alone).collect());
        }
        if select.group_by.is_empty() {
            return Ok(vec![RowGroup {
                rows,
                is_aggregated,
            }]);
        }
        let mut groups: Vec<(Vec<Value>, RowGroup<'r>)> = Vec::new();
        for row in rows {
            let mut key = Vec::new();
            for expr in &select.group_by {
                let expr = self.positional(select, expr)?;
                key.push(self.scalar(row, expr)?);
            }
            match groups.iter_mut().find(|(context, _)| same(context, &key)) {
                Some((_, group)) => group.rows.push(row),
                None => groups.push((
                    key,
                    RowGroup {
                        rows: vec![row],
                        is_aggregated,
                    },
                )),
            }
        }
        Ok(groups.into_iter().map(|(_, group)| group).collect())
    }

    /// Resolves a position in GROUP BY or ORDER BY. `1` is the first item.
    fn positional<'s>(&self, select: &'s Select, expr: &'s Expr) -> Result<&'s Expr, SqlError> {
        let Expr::Number(number) = expr else {
            return Ok(expr);
        };
        let item = number
            .parse::<usize>()
            .ok()
            .and_then(|number| number.checked_sub(1));
        match item.and_then(|item| select.items.get(item)) {
            Some(SelectItem::Expr { expr, .. }) => Ok(expr),
            _ => Err(SqlError::syntax(format!(
                "position {number} is not in the select list"
            ))),
        }
    }

    fn result(&self, select: &Select, group: &RowGroup<'_>) -> Result<Vec<Value>, SqlError> {
        let mut row = Vec::new();
        for item in &select.items {
            match item {
                SelectItem::All if group.is_aggregated => {
                    return Err(SqlError::new(
                        state::GROUPING_ERROR,
                        "* cannot be combined with aggregates: name the columns",
                    ));
                }
                SelectItem::All => {
                    row.extend(
                        group
                            .rows
                            .first()
                            .into_iter()
                            .flat_map(|row| row.iter().cloned()),
                    );
                }
                SelectItem::Expr { expr, .. } => row.push(self.of_group(select, group, expr)?),
            }
        }
        Ok(row)
    }

    /// Evaluates an expression for a group. Aggregates range over its rows, and everything else
    /// must be a grouping key.
    fn of_group(
        &self,
        select: &Select,
        group: &RowGroup<'_>,
        expr: &Expr,
    ) -> Result<Value, SqlError> {
        if !group.is_aggregated {
            let row = group.rows.first().map_or(&[][..], |row| row.as_slice());
            return self.scalar(row, expr);
        }
        let mut is_key = expr_is_constant(expr);
        for key in &select.group_by {
            is_key |= self.positional(select, key)? == expr;
        }
        if is_key {
            let row = group.rows.first().map_or(&[][..], |row| row.as_slice());
            return self.scalar(row, expr);
        }
        match expr {
            Expr::Call(call) if is_aggregate(&call.function) => {
                let mut values = Vec::new();
                match call.arguments.as_slice() {
                    [] if call.is_of_rows => values.resize(group.rows.len(), Value::Bool(true)),
                    [argument] if !holds_aggregate(argument) => {
                        for row in &group.rows {
                            values.push(self.scalar(row, argument)?);
                        }
                    }
                    arguments => {
                        return Err(unknown_function(&call.function, arguments.len()));
                    }
                }
                aggregate(call, values)
            }
            _ => {
                // Evaluate the aggregates first, then the enclosing expression.
                let mut expr = expr.clone();
                let mut parts = expr.parts_mut();
                if parts.is_empty() {
                    return Err(ungrouped(&expr));
                }
                for part in &mut parts {
                    let value = self.of_group(select, group, part)?;
                    **part = literal(value)?;
                }
                self.scalar(&[], &expr)
            }
        }
    }

    fn sort_keys(
        &self,
        select: &Select,
        columns: &[ResultColumn],
        group: &RowGroup<'_>,
        row: &[Value],
    ) -> Result<Vec<Value>, SqlError> {
        let mut keys = Vec::new();
        for by in &select.order_by {
            // A result column's name takes precedence, as in PostgreSQL.
            let named = match &by.expr {
                Expr::Column(column) if column.table.is_none() => {
                    columns.iter().position(|known| known.name == column.name)
                }
                Expr::Number(number) => {
                    let place = number.parse::<usize>().ok().and_then(|n| n.checked_sub(1));
                    let place = place.filter(|place| *place < row.len());
                    if place.is_none() {
                        return Err(SqlError::syntax(format!(
                            "ORDER BY position {number} is not in the select list"
                        )));
                    }
                    place
                }
                _ => None,
            };
            keys.push(match named.and_then(|place| row.get(place)) {
                Some(value) => value.clone(),
                None => self.of_group(select, group, &by.expr)?,
            });
        }
        Ok(keys)
    }

    fn bound(&self, expr: Option<&Expr>, what: &str) -> Result<Option<usize>, SqlError> {
        let Some(expr) = expr else { return Ok(None) };
        let value = super::scalar::constant(self.context, expr)?;
        if value.is_null() {
            return Ok(None);
        }
        usize::try_from(to_int(value)?).map(Some).map_err(|_| {
            SqlError::new(
                state::INVALID_PARAMETER_VALUE,
                format!("{what} must not be negative"),
            )
        })
    }
}

fn ungrouped(expr: &Expr) -> SqlError {
    let what = match expr {
        Expr::Column(column) => format!("column \"{}\"", column.name),
        _ => "an expression".to_owned(),
    };
    SqlError::new(
        state::GROUPING_ERROR,
        format!("{what} must appear in the GROUP BY clause or be used in an aggregate function"),
    )
}

/// Returns whether an expression contains no column and no aggregate.
fn expr_is_constant(expr: &Expr) -> bool {
    let varies = match expr {
        Expr::Column(_) => true,
        Expr::Call(call) => is_aggregate(&call.function),
        _ => false,
    };
    !varies && expr.parts().into_iter().all(expr_is_constant)
}

/// Converts a value to an expression.
fn literal(value: Value) -> Result<Expr, SqlError> {
    use crate::syntax::expression::TypeName;
    let cast = |text: String, kind| Expr::Cast(Box::new(Expr::Text(text)), kind);
    Ok(match value {
        Value::Null => Expr::Null,
        Value::Bool(value) => Expr::Bool(value),
        Value::Int(number) => cast(number.to_string(), TypeName::Int),
        Value::Float(number) => cast(number.to_string(), TypeName::Float),
        Value::Text(text) => Expr::Text(text),
        Value::Time(time) => cast(time.to_string(), TypeName::Timestamp),
        Value::Interval(micros) => cast(format!("{micros}us"), TypeName::Interval),
        Value::Json(_) | Value::TextArray(_) => {
            return Err(SqlError::new(
                state::DATATYPE_MISMATCH,
                "a value of this type cannot be part of an aggregated expression",
            ));
        }
    })
}
