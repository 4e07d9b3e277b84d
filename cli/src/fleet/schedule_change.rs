//! Decides how a schedule gets the settings in which it differs.

use holdfast_client::v1;
use holdfast_types::{JobOption, ValueKind};

/// Returns the update that removes the differences. Fails with the first setting that only a new schedule can have.
pub(super) fn plan_update(
    wanted: &v1::CreateScheduleRequest,
    comparison: &v1::Comparison,
) -> Result<v1::AlterScheduleRequest, String> {
    let mut update = v1::AlterScheduleRequest {
        schedule: comparison.schedule,
        ..v1::AlterScheduleRequest::default()
    };
    for difference in &comparison.differences {
        let setting = difference.setting.as_str();
        let (group, detail) = setting.split_once('.').unwrap_or((setting, ""));
        let value = Some(difference.wanted.clone());
        match group {
            "into" => {
                update.into = Some(wanted.into.clone());
                update.more_into.clone_from(&wanted.more_into);
            }
            "recurring" | "full_backup" => {
                update.recurring = Some(wanted.recurring.clone());
                update.full_backup = Some(wanted.full_backup.clone());
            }
            "keep" | "keep_fulls" | "keep_daily" | "keep_weekly" | "keep_monthly"
            | "keep_yearly" | "shed" => {
                update.keep = Some(wanted.keep.clone());
                update.keep_fulls = Some(wanted.keep_fulls);
                update.keep_calendar = wanted.keep_calendar;
            }
            "prove" | "prove_into" => {
                update.restore_test = Some(wanted.restore_test.clone());
                if !wanted.restore_test.is_empty() {
                    update.restore_test_into = Some(wanted.restore_test_into.clone());
                }
            }
            "copy" => {
                let none = v1::CopyOptions {
                    to: Some(String::new()),
                    ..v1::CopyOptions::default()
                };
                update.copy = Some(wanted.copy.clone().unwrap_or(none));
            }
            "encrypted" | "passphrase" | "kms" if wanted.encryption.is_some() => {
                update.encryption.clone_from(&wanted.encryption)
            }
            "options" if detail != "no_chain" => {
                let option = find_option(wanted, detail);
                update.options.get_or_insert_default().given.push(option);
            }
            "options" => return Err("recovery_point".to_owned()),
            "revision_history" => update.revision_history = Some(wanted.revision_history),
            "time_zone" => update.time_zone = value,
            "execution_locality" => update.execution_locality = value,
            "on_execution_failure" => update.on_execution_failure = value,
            "on_previous_running" => update.on_previous_running = value,
            _ => return Err(setting.to_owned()),
        }
    }
    Ok(update)
}

/// Returns an option as a request has it, or else with the values that restore its default.
fn find_option(request: &v1::CreateScheduleRequest, name: &str) -> v1::JobOption {
    let mut given = request.options.iter().flat_map(|options| &options.given);
    if let Some(option) = given.rfind(|option| option.name == name) {
        return option.clone();
    }
    let values = match JobOption::named(name).map(JobOption::kind) {
        Some(ValueKind::Bool { default }) => vec![default.to_string()],
        Some(ValueKind::Patterns) => Vec::new(),
        _ => vec![String::new()],
    };
    v1::JobOption {
        name: name.to_owned(),
        values,
    }
}
