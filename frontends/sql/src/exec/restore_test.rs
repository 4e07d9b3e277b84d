//! CREATE SCHEDULE FOR RESTORE TEST, and SHOW SCHEDULES FOR RESTORE TEST.

use holdfast_client::v1;

use super::{Execution, StatementResult};
use crate::error::{SqlError, state};
use crate::rows::ColumnType::{Int, Interval, Text, Time};
use crate::rows::{ColumnType, ResultColumn, Rows, Value, columns};
use crate::syntax::ast::{CreateRestoreTest, ScheduleState};

/// The columns of SHOW. Those from `result` to `error` describe the last test.
pub(super) const COLUMNS: [(&str, ColumnType); 20] = [
    ("schedule_id", Int),
    ("label", Text),
    ("source", Text),
    ("scratch_source", Text),
    ("recurrence", Text),
    ("next_run", Time),
    ("running_job_id", Int),
    ("overdue_since", Time),
    ("result", Text),
    ("finished", Time),
    ("duration", Interval),
    ("job_id", Int),
    ("path", Text),
    ("backup_time", Time),
    ("rows", Int),
    ("bytes", Int),
    ("error", Text),
    ("last_pass", Time),
    ("last_pass_backup_time", Time),
    ("sample", Text),
];

/// Returns the columns of CREATE, which has no results to show yet.
pub(super) fn created_columns() -> Vec<ResultColumn> {
    columns(COLUMNS.get(..6).unwrap_or_default())
}

impl Execution<'_> {
    pub(super) async fn create_restore_test(
        &self,
        create: &CreateRestoreTest,
    ) -> Result<StatementResult, SqlError> {
        let id = self.schedule_to_alter(&create.schedule).await?;
        let all = self.api().list_schedules().await?.schedules;
        let is_tested = |schedule: &v1::Schedule| schedule.restore_test.is_some();
        let exists = (all.iter())
            .any(|schedule| [schedule.id, schedule.partner].contains(&id) && is_tested(schedule));
        let mut rows = Rows::new(created_columns());
        let taken = format!("schedule {id} already has a restore test");
        if exists && create.if_not_exists {
            self.notice(format!("{taken}, skipping"), None).await;
        } else if exists {
            return Err(SqlError::new(state::DUPLICATE_OBJECT, taken).hint(format!(
                "change it with ALTER BACKUP SCHEDULE {id} SET SCHEDULE OPTION restore_test = '…'"
            )));
        } else {
            let request = v1::AlterScheduleRequest {
                schedule: id,
                restore_test: Some(self.text(&create.recurring)?),
                restore_test_into: create.into.clone(),
                ..v1::AlterScheduleRequest::default()
            };
            let changed = self.api().alter_schedule(request).await?.schedules;
            let Some(mut row) = changed.into_iter().find_map(row) else {
                let message = "a restore test needs a cadence, such as '@weekly'";
                return Err(SqlError::new(state::INVALID_PARAMETER_VALUE, message));
            };
            row.truncate(rows.columns.len());
            rows.push(row);
        }
        Ok(StatementResult::Rows {
            tag: "CREATE SCHEDULE",
            rows,
        })
    }

    pub(super) async fn show_restore_tests(
        &self,
        state: Option<ScheduleState>,
        mut rows: Rows,
    ) -> Result<Rows, SqlError> {
        for schedule in self.api().list_schedules().await?.schedules {
            let is_paused = schedule.is_paused();
            let is_shown =
                state.is_none_or(|wanted| is_paused == (wanted == ScheduleState::Paused));
            if let Some(row) = row(schedule).filter(|_| is_shown) {
                rows.push(row);
            }
        }
        Ok(rows)
    }
}

/// Returns the row of a schedule's restore test, if it has one.
fn row(schedule: v1::Schedule) -> Option<Vec<Value>> {
    let test = schedule.restore_test?;
    let result = match &test.last {
        None => Value::Null,
        Some(last) if last.passed => Value::text("PASSED"),
        Some(last) if !last.not_restored.is_empty() => Value::text("NOT RESTORED"),
        Some(_) => Value::text("FAILED"),
    };
    let last = test.last.unwrap_or_default();
    let last_pass = test.last_pass.unwrap_or_default();
    let if_job = |job: u64, value: Value| if job == 0 { Value::Null } else { value };
    let duration = Value::Interval((last.duration_seconds * 1e6).round() as i64);
    Some(vec![
        Value::count(schedule.id),
        Value::Text(schedule.label),
        Value::Text(schedule.source),
        Value::some_text(test.into_source),
        Value::Text(test.recurrence),
        Value::time(&test.next_run),
        if_job(test.running, Value::count(test.running)),
        Value::time(&test.overdue_since),
        result,
        Value::time(&last.finished),
        if_job(last.job, duration),
        if_job(last.job, Value::count(last.job)),
        if_job(last.job, Value::Text(format!("/{}", last.chain))),
        Value::time(&last.backup_end),
        if_job(last.job, Value::count(last.rows)),
        if_job(last.job, Value::count(last.bytes)),
        Value::some_text(last.error.map_or(last.not_restored, |error| error.message)),
        Value::time(&last_pass.finished),
        Value::time(&last_pass.backup_end),
        Value::some_text(last.sample),
    ])
}
