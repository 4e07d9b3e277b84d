//! Schedules: CREATE SCHEDULE FOR BACKUP, ALTER BACKUP SCHEDULE, SHOW SCHEDULES, and PAUSE, RESUME
//! and DROP.

use holdfast_client::v1::delayed_change::Event;
use holdfast_client::{describe_delay, find_schedules, v1};
use holdfast_types::Options as _;
use holdfast_types::{BackupOptions, ScheduledLayer};

use super::schedule_options::{ScheduleOptions, twice};
use super::schedule_text::{backup_of, created};
use super::submit::check_single_encryption;
use super::targets::Naming;
use super::{Execution, StatementResult, columns};
use crate::error::{SqlError, state};
use crate::rows::{Rows, Value};
use crate::syntax::ast::{
    AlterSchedule, CreateSchedule, FullCadence, ScheduleCommand, ScheduleName, ScheduleState,
    ScheduleVerb, ShowSchedules,
};
use crate::syntax::expression::{Expr, Query};
use crate::syntax::options::Options;
use crate::syntax::{Secrets, StatementDisplay};

/// The backup options that a schedule cannot have.
const REFUSED: [(&str, &str); 1] = [(
    "start_chain",
    "scheduled fulls start a chain if the schedule has incrementals or a recovery point",
)];

/// Converts a cadence to the cluster's format.
fn cadence(run: &Execution<'_>, full: &FullCadence) -> Result<String, SqlError> {
    match full {
        FullCadence::Always => Ok("ALWAYS".to_owned()),
        FullCadence::Cron(cron) => run.text(cron),
    }
}

impl Execution<'_> {
    pub(super) async fn create_schedule(
        &self,
        create: &CreateSchedule,
    ) -> Result<StatementResult, SqlError> {
        let request = self.schedule_request(create).await?;
        let label = request.label.clone();
        let made = self.api().create_schedule(request).await?;
        if made.existed {
            let message = format!("schedule \"{label}\" already exists, skipping");
            self.notice(message, None).await;
        }
        Ok(StatementResult::Rows {
            tag: "CREATE SCHEDULE",
            rows: made_rows(made.schedules),
        })
    }

    pub(super) async fn schedule_request(
        &self,
        create: &CreateSchedule,
    ) -> Result<v1::CreateScheduleRequest, SqlError> {
        let options = &create.options;
        self.refuse_options(options, &REFUSED)?;
        check_single_encryption(options)?;
        let mut requested = ScheduleOptions::default();
        for option in &create.schedule_options {
            requested.take(self, option)?;
        }
        let source = self.source_to_read(create.source.as_deref()).await?;
        let naming = Naming::of_kind(&source.kind);
        let label = create.label.as_ref().map(|label| self.text(label));
        let label = label.transpose()?.unwrap_or_default();
        let (into, more_into) = self.stores(&create.collection)?;
        let mut job_options = self.job_options::<BackupOptions>(options)?;
        requested.move_recovery_point(&mut job_options)?;
        Ok(v1::CreateScheduleRequest {
            label,
            if_not_exists: create.if_not_exists,
            target: Some(self.target(&create.targets, naming)?),
            source: source.name,
            into,
            more_into,
            revision_history: self
                .option_bool(options, "revision_history")?
                .unwrap_or(false),
            execution_locality: self.execution_locality(options)?,
            recurring: self.text(&create.recurring)?,
            full_backup: match &create.full {
                Some(full) => cadence(self, full)?,
                None => String::new(),
            },
            first_run: self.first_run(requested.first_run.as_deref().unwrap_or_default())?,
            on_execution_failure: requested.on_failure.unwrap_or_default(),
            on_previous_running: requested.on_previous.unwrap_or_default(),
            ignore_existing_backups: requested.ignores_existing,
            take_up_backups: false,
            accept: self.option_texts(options, "accept")?,
            encryption: self.encryption(options)?,
            keep: requested.keep.unwrap_or_default(),
            keep_fulls: requested.keep_fulls,
            default_retention: None,
            dry_run: false,
            restore_test: requested.restore_test.unwrap_or_default(),
            restore_test_into: requested.restore_test_into.unwrap_or_default(),
            options: job_options,
            keep_calendar: requested.retention.calendar("")?,
            time_zone: requested.retention.time_zone().unwrap_or_default(),
            copy: requested.retention.copy()?,
        })
    }

    /// Converts a time in any supported form, or a delay such as `1h`, to the cluster's format.
    fn first_run(&self, text: &str) -> Result<String, SqlError> {
        let known = self.eval_context();
        let time = known.zone.first_run(text, known.now);
        Ok(time.map_err(|fault| fault.context("first_run"))?)
    }

    pub(super) async fn alter_schedule(
        &self,
        alter: &AlterSchedule,
    ) -> Result<StatementResult, SqlError> {
        let schedule = self.schedule_to_alter(&alter.name).await?;
        let mut request = v1::AlterScheduleRequest {
            schedule,
            ..v1::AlterScheduleRequest::default()
        };
        let mut requested = ScheduleOptions::default();
        // `Some` if a schedule should run now, and `true` if it is the one for full backups.
        let mut now: Option<bool> = None;
        let mut tests_now = false;
        for command in &alter.commands {
            let (what, is_again) = match command {
                ScheduleCommand::Label(label) => (
                    "SET LABEL",
                    request.label.replace(self.text(label)?).is_some(),
                ),
                ScheduleCommand::Into(uris) => {
                    let (into, more_into) = self.stores(uris)?;
                    request.more_into = more_into;
                    ("SET INTO", request.into.replace(into).is_some())
                }
                ScheduleCommand::Recurring(cron) => (
                    "SET RECURRING",
                    request.recurring.replace(self.text(cron)?).is_some(),
                ),
                ScheduleCommand::FullBackup(full) => (
                    "SET FULL BACKUP",
                    request.full_backup.replace(cadence(self, full)?).is_some(),
                ),
                ScheduleCommand::With(options) => {
                    if options.has("execution locality") {
                        let locality = self.execution_locality(options)?;
                        if request.execution_locality.replace(locality).is_some() {
                            return Err(twice("SET WITH execution locality"));
                        }
                        continue;
                    }
                    let (history, keys) = self.altered_options(options)?;
                    request.accept.extend(self.option_texts(options, "accept")?);
                    if let Some(changes) = self.job_options::<BackupOptions>(options)? {
                        let all = request.options.get_or_insert_default();
                        all.given.extend(changes.given);
                    }
                    let is_again = [
                        history.is_some() && request.revision_history.is_some(),
                        keys.is_some() && request.encryption.is_some(),
                    ];
                    request.revision_history = history.or(request.revision_history);
                    request.encryption = keys.or(request.encryption);
                    match is_again {
                        [true, _] => ("SET WITH revision_history", true),
                        [_, is_again] => ("SET WITH encryption_passphrase or kms", is_again),
                    }
                }
                ScheduleCommand::Option(option) => {
                    requested.take(self, option)?;
                    ("SET SCHEDULE OPTION", false)
                }
                ScheduleCommand::Execute { is_full } => {
                    ("EXECUTE IMMEDIATELY", now.replace(*is_full).is_some())
                }
                ScheduleCommand::ExecuteRestoreTest => (
                    "EXECUTE RESTORE TEST IMMEDIATELY",
                    std::mem::replace(&mut tests_now, true),
                ),
            };
            if is_again {
                return Err(twice(what));
            }
        }
        if requested.first_run.is_some() || requested.ignores_existing {
            return Err(SqlError::new(
                state::INVALID_PARAMETER_VALUE,
                "first_run and ignore_existing_backups are options of CREATE SCHEDULE only",
            ));
        }
        requested.move_recovery_point(&mut request.options)?;
        request.on_execution_failure = requested.on_failure;
        request.on_previous_running = requested.on_previous;
        request.keep = requested.keep;
        request.keep_fulls = requested.keep_fulls;
        request.keep_calendar = requested.retention.calendar("")?;
        request.time_zone = requested.retention.time_zone();
        request.copy = requested.retention.copy()?;
        request.restore_test = requested.restore_test;
        request.restore_test_into = requested.restore_test_into;
        let response = self.api().alter_schedule(request).await?;
        let changed = response.schedules;
        for change in &response.delayed {
            let (is_executed, clause) = match change.event() {
                Event::Backup => (now.is_some(), Some("EXECUTE")),
                Event::FullBackup => (now == Some(true), Some("EXECUTE FULL")),
                Event::RestoreTest => (tests_now, Some("EXECUTE RESTORE TEST")),
                Event::Expiry => (now.is_some(), None),
            };
            if !is_executed {
                self.notify_of_delay(change, clause).await;
            }
        }
        if tests_now {
            let verb = "test".to_owned();
            let request = v1::ControlScheduleRequest { schedule, verb };
            self.api().control_schedule(request).await?;
        }
        let changed = match now {
            None => changed,
            Some(is_full) => self.run_now(changed, is_full).await?,
        };
        Ok(StatementResult::Rows {
            tag: "ALTER SCHEDULE",
            rows: made_rows(changed),
        })
    }

    /// Says when changed settings take effect. `clause` would end the wait.
    async fn notify_of_delay(&self, change: &v1::DelayedChange, clause: Option<&str>) {
        let id = change.schedule;
        let hint = if change.started {
            None
        } else if change.paused {
            Some(format!("to resume it: RESUME SCHEDULE {id}"))
        } else {
            clause.map(|clause| {
                format!("to start it now: ALTER BACKUP SCHEDULE {id} {clause} IMMEDIATELY")
            })
        };
        self.notice(describe_delay(change), hint.as_deref()).await;
    }

    /// Resolves a schedule name to an id. Either schedule of a pair identifies both.
    pub(super) async fn schedule_to_alter(&self, name: &ScheduleName) -> Result<u64, SqlError> {
        let label = match name {
            ScheduleName::Id(id) => {
                return id.parse().map_err(|_| {
                    SqlError::new(
                        state::INVALID_PARAMETER_VALUE,
                        format!("{id} is not a schedule id"),
                    )
                });
            }
            ScheduleName::Label(label) => self.text(label)?,
        };
        let all = self.api().list_schedules().await?.schedules;
        let found = find_schedules(all, &label)?;
        Ok(found.first().map_or(0, |schedule| schedule.id))
    }

    /// Executes EXECUTE [FULL] IMMEDIATELY. It runs a pair's incremental schedule unless FULL is
    /// given.
    async fn run_now(
        &self,
        schedules: Vec<v1::Schedule>,
        is_full: bool,
    ) -> Result<Vec<v1::Schedule>, SqlError> {
        // In a pair, the incremental schedule comes first.
        let chosen = if is_full {
            schedules.last()
        } else {
            schedules.first()
        };
        let Some(chosen) = chosen.map(|schedule| schedule.id) else {
            return Ok(schedules);
        };
        let request = v1::ControlScheduleRequest {
            schedule: chosen,
            verb: "run".to_owned(),
        };
        let answer = self.api().control_schedule(request).await?;
        let run = |before: v1::Schedule| match &answer.schedule {
            Some(after) if after.id == before.id => after.clone(),
            _ => before,
        };
        Ok(schedules.into_iter().map(run).collect())
    }

    /// Returns the backup options that a schedule can change: revision history and the complete set
    /// of keys.
    fn altered_options(
        &self,
        options: &Options,
    ) -> Result<(Option<bool>, Option<v1::EncryptionKeys>), SqlError> {
        if options.given.is_empty() {
            return Err(SqlError::meaningless(
                "SET WITH detached = FALSE: scheduled backups always run detached",
            ));
        }
        let changeable = ["revision_history", "encryption_passphrase", "kms", "accept"];
        let shared: Vec<_> = BackupOptions::list()
            .into_iter()
            .map(|option| option.name)
            .collect();
        let mut given = options.iter().map(|(option, _)| option.name);
        let other = given.find(|name| !changeable.contains(name) && !shared.contains(name));
        if let Some(name) = other {
            return Err(SqlError::unsupported(format_args!(
                "SET WITH {name}: a schedule allows changes only to revision_history, execution locality, encryption_passphrase, kms, {}",
                shared.join(", ")
            )));
        }
        check_single_encryption(options)?;
        let history = self.option_bool(options, "revision_history")?;
        let keys = self.encryption(options)?;
        let is_empty =
            |keys: &v1::EncryptionKeys| keys.passphrase.is_empty() && keys.kms.is_empty();
        if keys.as_ref().is_some_and(is_empty) {
            return Err(SqlError::new(
                state::INVALID_PARAMETER_VALUE,
                "the passphrase is empty",
            )
            .hint("to stop encrypting a schedule's backups, drop the schedule and create it again without keys"));
        }
        Ok((history, keys))
    }

    pub(super) async fn show_schedules(
        &self,
        show: &ShowSchedules,
        mut rows: Rows,
    ) -> Result<Rows, SqlError> {
        for schedule in self.api().list_schedules().await?.schedules {
            let is_shown = match show.state {
                None => true,
                Some(ScheduleState::Running) => schedule.is_active(),
                Some(ScheduleState::Paused) => schedule.is_paused(),
            };
            if is_shown {
                rows.push(row(schedule, show.is_for_backup));
            }
        }
        Ok(rows)
    }

    pub(super) async fn show_schedule(
        &self,
        name: &Expr,
        mut rows: Rows,
    ) -> Result<Rows, SqlError> {
        for schedule in self.named_schedules(name).await? {
            rows.push(row(schedule, false));
        }
        Ok(rows)
    }

    /// Returns the schedule with this id, or the schedules with this label.
    async fn named_schedules(&self, name: &Expr) -> Result<Vec<v1::Schedule>, SqlError> {
        let name = Query::Values(vec![vec![name.clone()]]);
        let ids = Box::pin(self.schedule_ids(&name)).await?;
        let mut found = self.api().list_schedules().await?.schedules;
        found.retain(|schedule| ids.contains(&schedule.id));
        if !found.is_empty() {
            return Ok(found);
        }
        let id = ids.first().map_or("NULL".to_owned(), u64::to_string);
        Err(SqlError::new(
            state::UNDEFINED_OBJECT,
            format!("schedule {id} does not exist"),
        )
        .hint("SHOW SCHEDULES lists all schedules"))
    }

    pub(super) async fn show_create_schedules(
        &self,
        name: Option<&Expr>,
        mut rows: Rows,
    ) -> Result<Rows, SqlError> {
        let all = self.api().list_schedules().await?.schedules;
        let shown = match name {
            Some(name) => self.named_schedules(name).await?,
            None => all.clone(),
        };
        for schedule in shown {
            let partner = all.iter().find(|other| other.id == schedule.partner);
            let statement = created(&schedule, partner);
            let printed = StatementDisplay(&statement, Secrets::Shown).to_string();
            rows.push(vec![Value::count(schedule.id), Value::Text(printed)]);
        }
        Ok(rows)
    }

    pub(super) async fn control_schedules(
        &self,
        verb: ScheduleVerb,
        schedules: &Query,
    ) -> Result<StatementResult, SqlError> {
        let verb_name = match verb {
            ScheduleVerb::Pause => "pause",
            ScheduleVerb::Resume => "resume",
            ScheduleVerb::Drop => "drop",
            ScheduleVerb::Execute => {
                return Err(SqlError::meaningless(
                    "to run a backup schedule now, use ALTER BACKUP SCHEDULE … EXECUTE IMMEDIATELY",
                ));
            }
        };
        let ids = Box::pin(self.schedule_ids(schedules)).await?;
        let mut gone: Vec<u64> = Vec::new();
        let mut count = 0;
        for id in ids {
            // It was dropped along with its full schedule.
            if gone.contains(&id) {
                count += 1;
                continue;
            }
            let request = v1::ControlScheduleRequest {
                schedule: id,
                verb: verb_name.to_owned(),
            };
            match self.api().control_schedule(request).await {
                Ok(answer) => {
                    count += 1;
                    let full = answer
                        .schedule
                        .filter(|schedule| schedule.layer() == ScheduledLayer::Full);
                    if let (ScheduleVerb::Drop, Some(full)) = (verb, full) {
                        gone.push(full.partner);
                    }
                }
                Err(fault) => {
                    let mut error = SqlError::from(fault);
                    if count > 0 {
                        error = error
                            .detail(format!("{count} schedules were changed before the error"));
                    }
                    return Err(error);
                }
            }
        }
        Ok(StatementResult::Done(format!(
            "{} SCHEDULES {count}",
            verb.as_str()
        )))
    }

    /// Returns the jobs of the given schedules.
    pub(super) async fn jobs_of_schedules(
        &self,
        schedules: &Query,
    ) -> Result<Vec<v1::Job>, SqlError> {
        let ids = Box::pin(self.schedule_ids(schedules)).await?;
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let request = v1::ListJobsRequest {
            all: true,
            schedules: ids,
            ..v1::ListJobsRequest::default()
        };
        Ok(self.api().list_jobs(request).await?.jobs)
    }
}

/// Returns the result rows of CREATE and ALTER. In a pair, the incremental schedule comes first.
fn made_rows(schedules: Vec<v1::Schedule>) -> Rows {
    let mut rows = Rows::new(columns::columns_of_made_schedules());
    for schedule in schedules {
        let status = if schedule.is_paused() && !schedule.state.is_empty() {
            format!("{}: {}", schedule.status, schedule.state)
        } else {
            schedule.status.clone()
        };
        let statement = backup_of(&schedule);
        rows.push(vec![
            Value::count(schedule.id),
            Value::Text(schedule.label),
            Value::Text(status),
            Value::time(&schedule.next_run),
            Value::Text(schedule.recurrence),
            Value::Text(statement),
        ]);
    }
    rows
}

/// Returns a schedule's row in the column order of SHOW SCHEDULES.
fn row(schedule: v1::Schedule, is_for_backup: bool) -> Vec<Value> {
    let statement = backup_of(&schedule);
    let command = if is_for_backup {
        Value::Text(statement)
    } else {
        let mut json = serde_json::json!({ "backup_statement": statement });
        if schedule.layer() == ScheduledLayer::Incremental {
            json["backup_type"] = 1.into();
        }
        if schedule.partner != 0 {
            json["dependent_schedule_id"] = schedule.partner.into();
        }
        Value::Json(json.to_string())
    };
    let on_previous = match schedule.on_previous_running.as_str() {
        "start" => "NO_WAIT".to_owned(),
        other => other.to_ascii_uppercase(),
    };
    let on_failure = match schedule.on_execution_failure.as_str() {
        "retry" => "RETRY_SOON",
        "pause" => "PAUSE_SCHED",
        _ => "RETRY_SCHED",
    };
    let mut row = vec![
        Value::count(schedule.id),
        Value::Text(schedule.label),
        Value::Text(schedule.status),
        Value::time(&schedule.next_run),
        Value::some_text(schedule.state),
        Value::Text(schedule.recurrence),
        Value::count(schedule.running.len()),
        Value::some_text(schedule.owner),
        Value::time(&schedule.created),
        Value::Text(on_previous),
        Value::text(on_failure),
        command,
    ];
    if is_for_backup {
        row.push(Value::Text(schedule.backup_type));
        row.push(Value::some_text(schedule.keep));
        row.push(match schedule.keep_fulls {
            0 => Value::Null,
            fulls => Value::count(u64::from(fulls)),
        });
        row.push(Value::time(&schedule.overdue_since));
        row.push(Value::time(&schedule.newest_backup));
    }
    row
}
