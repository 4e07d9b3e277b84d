//! SELECT and VALUES. Their input rows come from read-only statements.

use holdfast_client::find_schedules;

use super::Execution;
use crate::error::{SqlError, state};
use crate::query::{evaluate, to_int, values};
use crate::rows::{Rows, Value};
use crate::syntax::expression::{Query, RowSource};

/// The results of a `WITH` clause, by name.
type NamedResults = Vec<(String, Rows)>;

pub(super) fn no_such_table(name: &str) -> SqlError {
    SqlError::new(
        state::UNDEFINED_TABLE,
        format!("relation \"{name}\" does not exist"),
    )
    .hint(
        "there are no tables here: rows come from statements in brackets, such as FROM [SHOW JOBS]",
    )
}

impl Execution<'_> {
    pub(super) async fn query(&self, query: &Query) -> Result<Rows, SqlError> {
        self.query_with(query, &Vec::new()).await
    }

    async fn query_with(&self, query: &Query, with: &NamedResults) -> Result<Rows, SqlError> {
        let select = match query {
            Query::Values(rows) => return values(&self.eval_context(), rows),
            Query::Select(select) => select,
        };
        let mut with = with.clone();
        for (name, rows) in &select.with {
            let rows = Box::pin(self.rows(rows, &with)).await?;
            // The innermost definition wins.
            with.insert(0, (name.clone(), rows));
        }
        let from = match &select.from {
            Some(from) => Some(Box::pin(self.rows(&from.rows, &with)).await?),
            None => None,
        };
        evaluate(&self.eval_context(), select, from)
    }

    async fn rows(&self, rows: &RowSource, with: &NamedResults) -> Result<Rows, SqlError> {
        match rows {
            RowSource::Statement(statement) => {
                let part = Execution {
                    is_part: true,
                    ..*self
                };
                Box::pin(part.show(statement)).await
            }
            RowSource::Query(query) => self.query_with(query, with).await,
            RowSource::Named(name) => match with.iter().find(|(known, _)| known == name) {
                Some((_, rows)) => Ok(rows.clone()),
                None => Err(no_such_table(name)),
            },
        }
    }

    /// Returns the distinct ids that a query produces.
    pub(super) async fn ids(&self, query: &Query) -> Result<Vec<u64>, SqlError> {
        let mut ids = Vec::new();
        for value in self.one_column(query).await? {
            let id = id_of(value)?;
            if !ids.contains(&id) {
                ids.push(id);
            }
        }
        Ok(ids)
    }

    /// Returns the schedule ids that a query produces. It may also name schedules by label.
    pub(super) async fn schedule_ids(&self, query: &Query) -> Result<Vec<u64>, SqlError> {
        let mut ids = Vec::new();
        for value in self.one_column(query).await? {
            let found: Vec<u64> = match value {
                Value::Text(label) if label.parse::<u64>().is_err() => {
                    let all = self.api().list_schedules().await?.schedules;
                    let found = find_schedules(all, &label)?;
                    found.iter().map(|schedule| schedule.id).collect()
                }
                id => vec![id_of(id)?],
            };
            for id in found {
                if !ids.contains(&id) {
                    ids.push(id);
                }
            }
        }
        Ok(ids)
    }

    /// Returns the non-NULL values of a single-column query.
    async fn one_column(&self, query: &Query) -> Result<Vec<Value>, SqlError> {
        let rows = Box::pin(self.query(query)).await?;
        if rows.columns.len() != 1 {
            return Err(SqlError::syntax(format!(
                "ids are read from one column, and the query has {}",
                rows.columns.len()
            )));
        }
        let values = rows.rows.into_iter().flatten();
        Ok(values.filter(|value| !value.is_null()).collect())
    }
}

fn id_of(value: Value) -> Result<u64, SqlError> {
    let id = to_int(value)?;
    u64::try_from(id).map_err(|_| {
        SqlError::new(
            state::INVALID_PARAMETER_VALUE,
            format!("{id} is not an id: ids cannot be negative"),
        )
    })
}
