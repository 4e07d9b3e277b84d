//! The result columns of statements. They use CockroachDB's names and types where those exist.

use holdfast_types::ValueKind;
use holdfast_types::{BackupOptions, JobOption, Options as _};

use super::contents::ExtraColumns;
use super::session::SqlSession;
use super::{changes, health, restore_test, standbys};
use crate::error::SqlError;
use crate::query::columns_of_select;
use crate::rows::ColumnType::{Bool, Float, Int, Json, Text, TextArray, Time};
use crate::rows::{ColumnType, ResultColumn, columns};
use crate::syntax::ast::{BackupDetail, ShowBackup, ShowJobs, Statement};
use crate::syntax::expression::{Query, RowSource, Select};

/// Returns a statement's result columns, or `None` if it returns no rows.
pub(super) fn columns_of(
    session: &SqlSession,
    statement: &Statement,
) -> Result<Option<Vec<ResultColumn>>, SqlError> {
    let fixed = |list: &[(&str, ColumnType)]| Ok(Some(columns(list)));
    match statement {
        Statement::Backup(backup) => Ok(Some(columns_of_job(backup.options.has("detached")))),
        Statement::Restore(restore) => Ok(Some(columns_of_job(restore.options.has("detached")))),
        Statement::Verify(verify) => Ok(Some(columns_of_job(verify.options.has("detached")))),
        Statement::Compact(compact) => Ok(Some(columns_of_job(compact.options.has("detached")))),
        Statement::ShowChanges(_) => Ok(Some(changes::columns_of_changes())),
        Statement::ShowRow(..) => Ok(Some(changes::columns_of_row())),
        Statement::Undo(undo) => Ok(Some(changes::columns_of_undo(undo))),
        Statement::CreatePoint(_) | Statement::ShowPoints(_) => fixed(&[
            ("point_name", Text),
            ("point_time", Time),
            ("collection", Text),
            ("path", Text),
        ]),
        Statement::Expire(_) => fixed(&[
            ("path", Text),
            ("end_time", Time),
            ("layers", Int),
            ("expires", Bool),
            ("reason", Text),
            ("objects", Int),
            ("bytes", Int),
            ("job_id", Int),
        ]),
        Statement::ShowJobs(show) => Ok(Some(columns_of_jobs(show))),
        Statement::ShowBackups(show) if show.has_index || session.lists_ids() => {
            let mut list = vec![("id", Text), ("backup_time", Time)];
            if show.has_revision_start {
                list.push(("revision_start_time", Time));
            }
            fixed(&list)
        }
        Statement::ShowBackups(_) => {
            let mut list = vec![
                ("path", Text),
                // Holdfast's own columns.
                ("restorable_from", Time),
                ("restorable_until", Time),
                ("layers", Int),
                ("expires", Time),
                ("kept", Text),
            ];
            list.extend(recorded());
            fixed(&list)
        }
        Statement::ShowBackup(show) => Ok(Some(columns_of_backup(show))),
        Statement::CreateSchedule(_) | Statement::AlterSchedule(_) => {
            Ok(Some(columns_of_made_schedules()))
        }
        Statement::ShowSchedules(show) => Ok(Some(columns_of_schedules(show.is_for_backup))),
        Statement::CreateRestoreTest(_) => Ok(Some(restore_test::created_columns())),
        Statement::ShowRestoreTests(_) => fixed(&restore_test::COLUMNS),
        Statement::ShowSchedule(_) => Ok(Some(columns_of_schedules(false))),
        Statement::ShowCreateSchedules(_) => {
            fixed(&[("schedule_id", Int), ("create_statement", Text)])
        }
        Statement::ShowConnections(_) => fixed(&[
            ("connection_name", Text),
            ("connection_uri", Text),
            ("connection_type", Text),
        ]),
        Statement::ShowCreateConnections(_) => {
            fixed(&[("connection_name", Text), ("create_statement", Text)])
        }
        Statement::CheckConnection { .. } => fixed(&[
            ("node", Text),
            ("locality", Text),
            ("ok", Bool),
            ("error", Text),
            ("transferred", Text),
            ("read_speed", Text),
            ("write_speed", Text),
            ("can_delete", Bool),
            // Workers on different machines may see different directories under the same path.
            ("unseen", TextArray),
        ]),
        Statement::ShowUsers => fixed(&[
            ("username", Text),
            ("created", Time),
            ("password_changed", Time),
        ]),
        Statement::ShowGrants { .. } => fixed(&[
            ("grantee", Text),
            ("role_name", Text),
            ("source_name", Text),
        ]),
        Statement::CreateToken(_) => {
            fixed(&[("token_name", Text), ("expires", Time), ("secret", Text)])
        }
        Statement::ShowChannels => fixed(&[
            ("name", Text),
            ("kind", Text),
            ("destination", Text),
            ("source", Text),
            ("pending", Int),
            ("discarded", Int),
            ("last_delivery", Time),
            ("failing_since", Time),
            ("last_error", Text),
        ]),
        Statement::ShowNotifications => fixed(&[
            ("id", Int),
            ("key", Text),
            ("event", Text),
            ("level", Text),
            ("source", Text),
            ("summary", Text),
            ("remedy", Text),
            ("since", Time),
            ("resolved", Time),
            ("pending_channels", TextArray),
        ]),
        Statement::ShowTokens => fixed(&[
            ("token_name", Text),
            ("roles", TextArray),
            ("username", Text),
            ("created_by", Text),
            ("created", Time),
            ("expires", Time),
            ("expired", Bool),
            ("last_used", Time),
        ]),
        Statement::ShowAllowedStores => fixed(&[("prefix", Text), ("source_name", Text)]),
        Statement::ShowAuditLog { .. } => fixed(&[
            ("id", Int),
            ("time", Time),
            ("username", Text),
            ("method", Text),
            ("address", Text),
            ("interface", Text),
            ("action", Text),
            ("source_name", Text),
            ("detail", Text),
            ("result", Text),
            ("error", Text),
            ("job_id", Int),
            ("attempts", Int),
        ]),
        Statement::ShowSources(None) => fixed(&[
            ("source_name", Text),
            ("kind", Text),
            ("members", TextArray),
            ("created", Time),
        ]),
        Statement::ShowSources(Some(_)) => fixed(&[
            ("source_name", Text),
            ("kind", Text),
            ("member", Text),
            ("locality", Text),
            ("address", Text),
            ("has_password", Bool),
            ("streams", Int),
            ("bytes_per_second", Int),
            ("wal_budget", Int),
            ("replica", Text),
        ]),
        Statement::ShowCreateSource(_) => {
            fixed(&[("source_name", Text), ("create_statement", Text)])
        }
        Statement::CheckSource { .. } => fixed(&[
            ("member", Text),
            ("locality", Text),
            ("worker", Text),
            ("object", Text),
            ("level", Text),
            ("finding", Text),
            ("remedy", Text),
            ("error", Text),
        ]),
        Statement::ShowHolds => fixed(&[
            ("hold_id", Int),
            ("job_id", Int),
            ("source_name", Text),
            ("position", Text),
            ("age_seconds", Float),
            ("state", Text),
            ("collection", Text),
            ("chain", Text),
        ]),
        Statement::ShowHealth => fixed(&health::HEALTH_COLUMNS),
        Statement::ShowProtection => fixed(&health::PROTECTION_COLUMNS),
        Statement::ShowStandbys => fixed(&standbys::COLUMNS),
        Statement::ShowWorkers => fixed(&[
            ("worker_id", Text),
            ("locality", Text),
            ("slots", Int),
            ("leases", Int),
            ("version", Text),
            ("connected", Bool),
            ("missing_since", Time),
        ]),
        Statement::ShowCluster => fixed(&[
            ("cluster_id", Text),
            ("version", Text),
            ("node_id", Int),
            ("leader_id", Int),
            ("leader_address", Text),
            ("coordinators", Int),
            ("workers", Int),
            ("jobs_running", Int),
            ("jobs_paused", Int),
            ("storage_full", Bool),
        ]),
        Statement::ShowCoordinators => fixed(&[
            ("node_id", Int),
            ("address", Text),
            ("is_leader", Bool),
            ("is_voter", Bool),
            ("matched_index", Int),
            ("version", Text),
            ("silent_since", Time),
        ]),
        Statement::ShowClusterSettings(None) => fixed(&[("variable", Text), ("value", Int)]),
        Statement::ShowClusterSettings(Some(name)) => {
            Ok(Some(vec![ResultColumn::new(name.as_str(), Int)]))
        }
        Statement::ShowVariable(name) => Ok(Some(vec![ResultColumn::new(name.as_str(), Text)])),
        Statement::Query(query) => columns_of_query(session, query, &[]).map(Some),
        Statement::Explain(_) => fixed(&[("info", Text)]),
        Statement::AlterBackup(_)
        | Statement::ControlJobs(_)
        | Statement::AlterJobOwner { .. }
        | Statement::ControlSchedules { .. }
        | Statement::CreateConnection(_)
        | Statement::AlterConnection(_)
        | Statement::DropConnection(_)
        | Statement::CreateSource(_)
        | Statement::AlterSource(_)
        | Statement::DropSource { .. }
        | Statement::DropHold { .. }
        | Statement::SetClusterSetting { .. }
        | Statement::CreateUser(_)
        | Statement::AlterUser(_)
        | Statement::DropUser { .. }
        | Statement::Grant(_)
        | Statement::Revoke(_)
        | Statement::DropToken { .. }
        | Statement::CreateChannel(_)
        | Statement::DropChannel { .. }
        | Statement::TestChannel(_)
        | Statement::AllowStore(_)
        | Statement::DisallowStore(_)
        | Statement::Set { .. }
        | Statement::Reset(_)
        | Statement::Begin
        | Statement::Commit
        | Statement::Rollback
        | Statement::Discard
        | Statement::Deallocate(_) => Ok(None),
    }
}

/// Returns the command tag prefix of a read-only statement.
pub(super) fn tag_of(statement: &Statement) -> &'static str {
    match statement {
        Statement::CheckSource { .. } | Statement::CheckConnection { .. } => "CHECK",
        Statement::CreatePoint(_) => "CREATE POINT",
        _ => "SHOW",
    }
}

/// Returns the columns of BACKUP, RESTORE, VERIFY and COMPACT.
pub(super) fn columns_of_job(is_detached: bool) -> Vec<ResultColumn> {
    if is_detached {
        columns(&[("job_id", Int)])
    } else {
        columns(&[
            ("job_id", Int),
            ("status", Text),
            ("fraction_completed", Float),
            ("rows", Int),
        ])
    }
}

/// Returns the columns of CREATE SCHEDULE and ALTER BACKUP SCHEDULE.
pub(super) fn columns_of_made_schedules() -> Vec<ResultColumn> {
    columns(&[
        ("schedule_id", Int),
        ("label", Text),
        ("status", Text),
        ("first_run", Time),
        ("schedule", Text),
        ("backup_stmt", Text),
    ])
}

fn columns_of_schedules(is_for_backup: bool) -> Vec<ResultColumn> {
    let mut list = vec![
        ("id", Int),
        ("label", Text),
        ("schedule_status", Text),
        ("next_run", Time),
        ("state", Text),
        ("recurrence", Text),
        ("jobsrunning", Int),
        ("owner", Text),
        ("created", Time),
        ("on_previous_running", Text),
        ("on_execution_failure", Text),
    ];
    if is_for_backup {
        list.extend([
            ("command", Text),
            ("backup_type", Text),
            // Holdfast's own columns.
            ("keep", Text),
            ("keep_fulls", Int),
            ("overdue_since", Time),
            ("newest_backup", Time),
        ])
    } else {
        list.push(("command", Json))
    }
    columns(&list)
}

fn columns_of_jobs(show: &ShowJobs) -> Vec<ResultColumn> {
    let mut list = vec![
        ("job_id", Int),
        ("job_type", Text),
        ("description", Text),
        ("statement", Text),
        ("user_name", Text),
        ("status", Text),
        ("running_status", Text),
        ("created", Time),
        ("started", Time),
        ("finished", Time),
        ("modified", Time),
        ("fraction_completed", Float),
        ("error", Text),
        ("coordinator_id", Int),
        ("trace_id", Int),
        ("last_run", Time),
        ("next_run", Time),
        ("num_runs", Int),
        ("execution_errors", TextArray),
    ];
    if show.options.has("execution details") {
        list.push(("execution_details", Json));
    }
    // Holdfast's own column comes last, because programs read the others by position.
    list.push(("problems", TextArray));
    columns(&list)
}

fn columns_of_backup(show: &ShowBackup) -> Vec<ResultColumn> {
    if show.options.has("as_json") {
        return columns(&[("manifest", Json)]);
    }
    if show.detail == BackupDetail::Validate {
        return columns(&[("validation", Text)]);
    }
    if show.detail == BackupDetail::Windows {
        return columns(&[
            ("member", Text),
            ("database_name", Text),
            ("object_name", Text),
            ("backup_time", Time),
            ("restorable_until", Time),
            ("reason", Text),
        ]);
    }
    if show.detail == BackupDetail::Files {
        return columns(&[
            ("path", Text),
            ("backup_type", Text),
            ("start_pretty", Text),
            ("end_pretty", Text),
            ("start_key", Text),
            ("end_key", Text),
            ("size_bytes", Int),
            ("rows", Int),
            ("locality", Text),
            ("file_bytes", Int),
        ]);
    }
    let mut list = vec![
        ("database_name", Text),
        ("parent_schema_name", Text),
        ("object_name", Text),
        ("object_type", Text),
        ("backup_type", Text),
        ("start_time", Time),
        ("end_time", Time),
        ("size_bytes", Int),
        ("rows", Int),
    ];
    let shown = ExtraColumns::of(show);
    if shown.has_statements {
        list.push(("create_statement", Text));
    }
    list.extend([("is_full_cluster", Bool), ("regions", Text)]);
    if shown.has_rights {
        list.extend([("privileges", Text), ("owner", Text)]);
    }
    if shown.has_file_bytes {
        list.push(("file_bytes", Int));
    }
    if shown.has_ids {
        let ids = ["database_id", "parent_schema_id", "object_id"];
        list.extend(ids.map(|name| (name, Int)));
    }
    // This column is specific to sources with several members.
    list.push(("member", Text));
    list.extend(recorded());
    columns(&list)
}

/// One column for each option that layers record.
fn recorded() -> impl Iterator<Item = (&'static str, ColumnType)> {
    list_recorded_options().map(|option| (option.name, Text))
}

pub(super) fn list_recorded_options() -> impl Iterator<Item = JobOption> {
    BackupOptions::list()
        .into_iter()
        .filter(|option| option.is_recorded && option.kind != ValueKind::Document)
}

/// Returns the columns of a query. `with` contains the names in scope.
pub(super) fn columns_of_query(
    session: &SqlSession,
    query: &Query,
    with: &[(String, Vec<ResultColumn>)],
) -> Result<Vec<ResultColumn>, SqlError> {
    match query {
        Query::Values(rows) => {
            let known = session.eval_context(holdfast_types::Timestamp::default(), &[]);
            crate::query::columns_of_values(&known, rows)
        }
        Query::Select(select) => {
            let from = columns_of_from(session, select, with)?;
            columns_of_select(select, &from)
        }
    }
}

fn columns_of_from(
    session: &SqlSession,
    select: &Select,
    with: &[(String, Vec<ResultColumn>)],
) -> Result<Vec<ResultColumn>, SqlError> {
    let mut with = with.to_vec();
    for (name, rows) in &select.with {
        let columns = columns_of_rows(session, rows, &with)?;
        // The innermost definition wins.
        with.insert(0, (name.clone(), columns));
    }
    match &select.from {
        Some(from) => columns_of_rows(session, &from.rows, &with),
        None => Ok(Vec::new()),
    }
}

fn columns_of_rows(
    session: &SqlSession,
    rows: &RowSource,
    with: &[(String, Vec<ResultColumn>)],
) -> Result<Vec<ResultColumn>, SqlError> {
    match rows {
        RowSource::Statement(statement) => Ok(columns_of(session, statement)?.unwrap_or_default()),
        RowSource::Query(query) => columns_of_query(session, query, with),
        RowSource::Named(name) => match with.iter().find(|(known, _)| known == name) {
            Some((_, columns)) => Ok(columns.clone()),
            None => Err(super::queries::no_such_table(name)),
        },
    }
}
