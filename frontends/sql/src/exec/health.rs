//! The cluster's problems, and the protection of each database.

use holdfast_client::Health;

use super::Execution;
use crate::error::SqlError;
use crate::rows::ColumnType::{Float, Int, Text, Time};
use crate::rows::{ColumnType, Rows, Value};

pub(super) const HEALTH_COLUMNS: [(&str, ColumnType); 4] = [
    ("level", Text),
    ("problem", Text),
    ("since", Time),
    ("remedy", Text),
];

pub(super) const PROTECTION_COLUMNS: [(&str, ColumnType); 9] = [
    ("source_name", Text),
    ("member", Text),
    ("database_name", Text),
    ("state", Text),
    ("restorable_until", Time),
    ("age_seconds", Float),
    ("recovery_point_seconds", Float),
    ("schedule_id", Int),
    ("collection", Text),
];

impl Execution<'_> {
    pub(super) async fn show_health(&self, mut rows: Rows) -> Result<Rows, SqlError> {
        let health = Box::pin(Health::ask_patiently(self.api())).await?;
        let problems = health.problems(self.executor.env.clock.now(), None);
        // An empty result would look the same as that of a filter with a mistake.
        if problems.is_empty() {
            rows.push(vec![
                Value::text("ok"),
                Value::text("all is well"),
                Value::Null,
                Value::Null,
            ]);
        }
        for problem in problems {
            let since = problem.since.map(|time| time.to_string());
            rows.push(vec![
                Value::Text(problem.level.to_string()),
                Value::Text(problem.what),
                Value::time(&since.unwrap_or_default()),
                Value::Text(problem.remedy),
            ]);
        }
        Ok(rows)
    }

    pub(super) async fn show_protection(&self, mut rows: Rows) -> Result<Rows, SqlError> {
        for source in self.api().list_sources().await?.sources {
            for database in source.databases {
                let age = match database.restorable_until.as_str() {
                    "" => Value::Null,
                    _ => Value::Float(database.age_seconds),
                };
                let recovery_point = if database.recovery_point_seconds > 0.0 {
                    Value::Float(database.recovery_point_seconds)
                } else {
                    Value::Null
                };
                rows.push(vec![
                    Value::text(source.name.as_str()),
                    Value::Text(database.member),
                    Value::Text(database.database),
                    Value::Text(database.state),
                    Value::time(&database.restorable_until),
                    age,
                    recovery_point,
                    match database.schedule {
                        0 => Value::Null,
                        schedule => Value::count(schedule),
                    },
                    Value::Text(database.collection),
                ]);
            }
        }
        Ok(rows)
    }
}
