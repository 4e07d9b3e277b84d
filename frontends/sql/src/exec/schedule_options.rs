//! The options after WITH SCHEDULE OPTIONS.

use holdfast_client::v1;
use holdfast_types::BackupOptions;

use super::Execution;
use super::retention_options::{NAMES, RetentionOptions};
use crate::error::{SqlError, state};
use crate::syntax::ast::ScheduleOption;
use crate::syntax::expression::Str;
use crate::syntax::words::nearest;

/// An option of backups that is also accepted as an option of their schedule.
const RECOVERY_POINT: &str = "recovery_point";

/// The option names.
const OPTIONS: [&str; 9] = [
    "first_run",
    "on_execution_failure",
    "on_previous_running",
    "ignore_existing_backups",
    "keep",
    "keep_fulls",
    "restore_test",
    "restore_test_into",
    RECOVERY_POINT,
];

/// The options after WITH SCHEDULE OPTIONS. Each may appear once.
#[derive(Default)]
pub(super) struct ScheduleOptions {
    pub(super) first_run: Option<String>,
    pub(super) on_failure: Option<String>,
    pub(super) on_previous: Option<String>,
    pub(super) ignores_existing: bool,
    /// How long backups stay restorable.
    pub(super) keep: Option<String>,
    /// The number of full backups to keep.
    pub(super) keep_fulls: Option<u32>,
    /// The cadence of the restore test.
    pub(super) restore_test: Option<String>,
    /// Its scratch source.
    pub(super) restore_test_into: Option<String>,
    recovery_point: Option<String>,
    pub(super) retention: RetentionOptions,
}

impl ScheduleOptions {
    /// Parses and stores one option.
    pub(super) fn take(
        &mut self,
        run: &Execution<'_>,
        option: &ScheduleOption,
    ) -> Result<(), SqlError> {
        let (name, value) = option;
        let lower = name.to_ascii_lowercase();
        let text = |value: &Option<Str>| match value {
            Some(value) => run.text(value),
            None => Err(SqlError::new(
                state::INVALID_PARAMETER_VALUE,
                format!("schedule option {lower} needs a value"),
            )),
        };
        let slot = match lower.as_str() {
            "first_run" => &mut self.first_run,
            "on_execution_failure" => &mut self.on_failure,
            "on_previous_running" => &mut self.on_previous,
            "keep" => &mut self.keep,
            "restore_test" => &mut self.restore_test,
            "restore_test_into" => &mut self.restore_test_into,
            RECOVERY_POINT => &mut self.recovery_point,
            "keep_fulls" => {
                if self.keep_fulls.is_some() {
                    return Err(twice("schedule option keep_fulls"));
                }
                self.keep_fulls = Some(read_count(&text(value)?)?);
                return Ok(());
            }
            name if NAMES.contains(&name) => {
                let is_switch = name.ends_with("shed")
                    || ["merge_localities", "restore_test_copy"].contains(&name);
                let value = if is_switch && value.is_none() {
                    true.to_string()
                } else {
                    text(value)?
                };
                let earlier = self.retention.0.insert(name.to_owned(), value);
                return earlier.map_or(Ok(()), |_| Err(twice(&format!("schedule option {name}"))));
            }
            "ignore_existing_backups" => {
                self.ignores_existing = true;
                return Ok(());
            }
            // The metrics already report this for every schedule.
            "updates_cluster_last_backup_time_metric" => {
                return match value {
                    Some(value) => read_truth(&lower, &run.text(value)?).map(drop),
                    None => Ok(()),
                };
            }
            _ => {
                let error = SqlError::new(
                    state::INVALID_PARAMETER_VALUE,
                    format!("there is no schedule option {}", name.escape_debug()),
                );
                let names = [OPTIONS.as_slice(), &NAMES].concat();
                return Err(match nearest(&lower, names.clone()) {
                    Some(meant) => error.hint(format!("did you mean {meant}?")),
                    None => error.hint(format!("the options are {}", names.join(", "))),
                });
            }
        };
        if slot.is_some() {
            return Err(twice(&format!("schedule option {lower}")));
        }
        *slot = Some(text(value)?);
        Ok(())
    }

    /// Moves the recovery point to the options of the schedule's backups.
    pub(super) fn move_recovery_point(
        &mut self,
        options: &mut Option<v1::JobOptions>,
    ) -> Result<(), SqlError> {
        let Some(value) = self.recovery_point.take() else {
            return Ok(());
        };
        let options = options.get_or_insert_default();
        if options
            .given
            .iter()
            .any(|option| option.name == RECOVERY_POINT)
        {
            return Err(twice(RECOVERY_POINT));
        }
        options.given.push(v1::JobOption {
            name: RECOVERY_POINT.to_owned(),
            values: vec![value],
        });
        options.apply_to(BackupOptions::default())?;
        Ok(())
    }
}

/// Returns the error for a clause that is given twice.
pub(super) fn twice(what: &str) -> SqlError {
    SqlError::new(
        state::INVALID_PARAMETER_VALUE,
        format!("{what} is given more than once: keep one"),
    )
}

pub(super) fn read_truth(name: &str, text: &str) -> Result<bool, SqlError> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "t" | "true" | "on" | "yes" => return Ok(true),
        "0" | "f" | "false" | "off" | "no" => return Ok(false),
        _ => {}
    }
    Err(SqlError::new(
        state::INVALID_PARAMETER_VALUE,
        format!(
            "schedule option {name}: \"{}\" is neither true nor false",
            text.escape_debug()
        ),
    ))
}

fn read_count(text: &str) -> Result<u32, SqlError> {
    text.trim().parse().map_err(|_| {
        SqlError::new(
            state::INVALID_PARAMETER_VALUE,
            format!(
                "keep_fulls: \"{}\" is not a number of full backups",
                text.escape_debug()
            ),
        )
        .hint("write a number such as '8'; '0' removes the rule")
    })
}
