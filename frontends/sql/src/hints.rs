//! Words a hint in SQL.

use holdfast_client::quote_text;
use holdfast_types::{
    BackupOptions, Fault, HintAction, HintCommand, HintPart, Options, RestoreOptions, Timestamp,
    ValueKind, split_hint,
};

use crate::syntax::options;

/// Returns an error's hint, with the option that accepts its shortfalls.
pub(crate) fn word_hint(fault: &Fault) -> Option<String> {
    let Some((remedy, names)) = fault.split_shortfalls() else {
        return fault.hint.as_deref().map(in_statements);
    };
    let names: Vec<String> = names.iter().map(|name| quote_text(name)).collect();
    Some(format!(
        "{}; or go on in spite of it WITH accept = ({})",
        in_statements(remedy),
        names.join(", ")
    ))
}

/// Returns a hint with statements for its commands. What SQL cannot do stays as it is.
pub(crate) fn in_statements(hint: &str) -> String {
    let word = |part: HintPart<'_>| {
        let worded = match &part {
            HintPart::Text(word) => word.parse::<Timestamp>().ok().map(|_| quote_text(word)),
            HintPart::Command(command) => word_command(command),
            HintPart::Option { name, .. } => word_option(name),
        };
        worded.unwrap_or_else(|| part.written().to_owned())
    };
    split_hint(hint).map(word).collect()
}

fn word_option(name: &str) -> Option<String> {
    let name = match name {
        "passphrase_file" => "encryption_passphrase",
        "only" => "members",
        "as_of" => return Some("AS OF SYSTEM TIME".to_owned()),
        same => same,
    };
    let mut declared = RestoreOptions::list()
        .into_iter()
        .chain(BackupOptions::list());
    if let Some(option) = declared.find(|option| option.flag() == name.replace('_', "-")) {
        return Some(match option.kind {
            ValueKind::Bool { .. } => option.write_sql(&[]),
            _ => option.name.to_owned(),
        });
    }
    let tables = [&*options::BACKUP, &*options::RESTORE, &options::UNDO];
    let mut known = tables.into_iter().flat_map(|table| table.options);
    known
        .any(|option| option.name == name)
        .then(|| name.to_owned())
}

fn word_command(command: &HintCommand<'_>) -> Option<String> {
    let with_arguments = |statement: &str| {
        let arguments = command.arguments.split_whitespace();
        let arguments = arguments.map(|word| if word == "--force" { "FORCE" } else { word });
        Some(arguments.fold(statement.to_owned(), |text, word| text + " " + word))
    };
    let statement = match command.action? {
        HintAction::CheckSource => return with_arguments("CHECK SOURCE"),
        HintAction::DropHold => return with_arguments("DROP HOLD"),
        HintAction::ResumeSchedule => return with_arguments("RESUME SCHEDULE"),
        HintAction::AllowStore => "ALLOW STORE",
        HintAction::AlterConnection => "ALTER EXTERNAL CONNECTION",
        HintAction::AlterSchedule => "ALTER BACKUP SCHEDULE",
        HintAction::GrantRole => "GRANT",
        HintAction::ListBackups => "SHOW BACKUPS",
        HintAction::ListConnections => "SHOW EXTERNAL CONNECTIONS",
        HintAction::ListHolds => "SHOW HOLDS",
        HintAction::ListJobs => "SHOW JOBS",
        HintAction::ListRoles => "SHOW GRANTS",
        HintAction::ListSchedules => "SHOW SCHEDULES",
        HintAction::ListSources => "SHOW SOURCES",
        HintAction::ListStores => "SHOW ALLOWED STORES",
        HintAction::ListTokens => "SHOW TOKENS",
        HintAction::ListUsers => "SHOW USERS",
        HintAction::SetPassword => "ALTER USER",
        HintAction::ShowBackup => "SHOW BACKUP",
        HintAction::ShowCluster => "SHOW CLUSTER",
        HintAction::VerifyBackup => "VERIFY BACKUP",
        HintAction::AddCoordinator
        | HintAction::CreateSchedule
        | HintAction::OpenJob
        | HintAction::OpenSchedule
        | HintAction::RemoveWorker
        | HintAction::StartProcess => return None,
    };
    Some(statement.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_become_statements() {
        let cases = [
            (
                "list the schedules with `holdfast schedule list`",
                "list the schedules with SHOW SCHEDULES",
            ),
            (
                "list the jobs with `holdfast job list --all`",
                "list the jobs with SHOW JOBS",
            ),
            (
                "release it first: holdfast hold remove 7",
                "release it first: DROP HOLD 7",
            ),
            (
                "to drop it anyway, run `holdfast hold remove 7 --force`",
                "to drop it anyway, run DROP HOLD 7 FORCE",
            ),
            (
                "list the jobs with: holdfast job list",
                "list the jobs with: SHOW JOBS",
            ),
            (
                "see what it lacks with `holdfast source check shop`, and take a full",
                "see what it lacks with CHECK SOURCE shop, and take a full",
            ),
            (
                "see `holdfast source check` or `holdfast status`",
                "see CHECK SOURCE or SHOW CLUSTER",
            ),
            ("run `holdfast init` once", "run `holdfast init` once"),
            ("`holdfast verifying`", "`holdfast verifying`"),
            (
                "restore as_of 'latest', with --no-owner or --exclude-table",
                "restore AS OF SYSTEM TIME 'latest', with owners = false or exclude_tables",
            ),
            (
                "restore as_of 2027-01-09T01:02:03.5Z, or use --on-conflict",
                "restore AS OF SYSTEM TIME '2027-01-09T01:02:03.5Z', or use on_conflict",
            ),
            ("drop some: a, b", "drop some: a, b"),
            (
                "use --skip-missing-roles, or give it with --passphrase-file FILE",
                "use skip_missing_roles, or give it with encryption_passphrase FILE",
            ),
            (
                "start it with --pg-tools DIR",
                "start it with --pg-tools DIR",
            ),
        ];
        for (hint, expected) in cases {
            assert_eq!(in_statements(hint), expected);
        }
    }
}
