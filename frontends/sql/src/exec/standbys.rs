//! SHOW STANDBYS.

use holdfast_client::standbys::{list_standbys, name_member};

use super::Execution;
use crate::error::SqlError;
use crate::rows::ColumnType::{Float, Int, Text, Time};
use crate::rows::{ColumnType, Rows, Value};

pub(super) const COLUMNS: [(&str, ColumnType); 11] = [
    ("database_name", Text),
    ("source_name", Text),
    ("member_name", Text),
    ("job_id", Int),
    ("status", Text),
    ("as_of", Time),
    ("delay_seconds", Float),
    ("lag_seconds", Float),
    ("compared_as_of", Time),
    ("waiting_for", Text),
    ("promotion_blocker", Text),
];

impl Execution<'_> {
    pub(super) async fn show_standbys(&self, mut rows: Rows) -> Result<Rows, SqlError> {
        for (job, standby) in list_standbys(&self.list_jobs(false).await?) {
            let status = standby.status.clone().unwrap_or_default();
            let lag = Some(standby.lag_seconds).filter(|seconds| *seconds >= 0.0);
            rows.push(vec![
                Value::text(&standby.database),
                Value::text(&job.source),
                Value::some_text(name_member(job)),
                Value::count(job.id),
                Value::text(&job.state),
                Value::time(&status.as_of),
                Value::Float(standby.delay_seconds),
                lag.map_or(Value::Null, Value::Float),
                Value::time(&status.compared_at),
                Value::some_text(status.hindrance),
                Value::some_text(status.blocker),
            ]);
        }
        Ok(rows)
    }
}
