//! Rewrites error hints from command-line form to SQL.

use crate::syntax::options;

/// The commands that hints mention, with their equivalent statements. `#` stands for the command's
/// argument.
const STATEMENTS: [(&str, &str); 21] = [
    ("holdfast backups list", "SHOW BACKUPS"),
    ("holdfast backups show", "SHOW BACKUP"),
    ("holdfast connection alter", "ALTER EXTERNAL CONNECTION"),
    ("holdfast connection show", "SHOW EXTERNAL CONNECTIONS"),
    ("holdfast hold drop", "DROP HOLD #"),
    ("holdfast hold list", "SHOW HOLDS"),
    ("holdfast job list", "SHOW JOBS"),
    ("holdfast role grant", "GRANT"),
    ("holdfast role list", "SHOW GRANTS"),
    ("holdfast schedule alter", "ALTER BACKUP SCHEDULE"),
    ("holdfast schedule list", "SHOW SCHEDULES"),
    ("holdfast schedule resume", "RESUME SCHEDULE #"),
    ("holdfast source check", "CHECK SOURCE #"),
    ("holdfast source list", "SHOW SOURCES"),
    ("holdfast status", "SHOW CLUSTER"),
    ("holdfast store allow", "ALLOW STORE"),
    ("holdfast store list", "SHOW ALLOWED STORES"),
    ("holdfast token list", "SHOW TOKENS"),
    ("holdfast user list", "SHOW USERS"),
    ("holdfast user password", "ALTER USER"),
    ("holdfast verify", "VERIFY BACKUP"),
];

/// Flags whose SQL options have different names.
const FLAGS: [(&str, &str); 2] = [
    ("passphrase_file", "encryption_passphrase"),
    ("only", "members"),
];

/// Rewrites a hint for SQL users. Commands without an equivalent are unchanged. A command is either
/// in backticks or at the end of the hint. Some ledger hints use the second form.
pub(crate) fn in_statements(hint: &str) -> String {
    let parts = hint.split('`').enumerate();
    parts
        .map(|(place, part)| match place % 2 {
            0 => in_options(&ending_in_a_statement(part)),
            _ => statement(part).unwrap_or_else(|| format!("`{part}`")),
        })
        .collect()
}

/// Replaces command-line flags with the equivalent SQL options. Process startup flags are
/// unchanged.
fn in_options(text: &str) -> String {
    let mut parts = text.split("--");
    let mut options = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let end = part.find(|c: char| !c.is_ascii_lowercase() && c != '-');
        let (flag, rest) = part.split_at(end.unwrap_or(part.len()));
        let name = flag.replace('-', "_");
        let other = FLAGS.iter().find(|(flag, _)| *flag == name);
        let name = other.map_or(name.as_str(), |(_, option)| *option);
        let tables = [&options::BACKUP, &options::RESTORE];
        let mut known = tables.into_iter().flat_map(|table| table.options);
        if known.any(|option| option.name == name) {
            options += name
        } else {
            options = options + "--" + flag
        }
        options += rest;
    }
    options
}

fn ending_in_a_statement(part: &str) -> String {
    let end = part.rsplit_once(": ");
    end.and_then(|(before, command)| Some(format!("{before}: {}", statement(command)?)))
        .unwrap_or_else(|| part.to_owned())
}

fn statement(command: &str) -> Option<String> {
    STATEMENTS.iter().find_map(|(name, statement)| {
        let about = command.strip_prefix(name)?;
        let is_it = about.is_empty() || about.starts_with(' ');
        is_it.then(|| statement.replace(" #", &about.replace("--force", "FORCE")))
    })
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
                "release it first: holdfast hold drop 7",
                "release it first: DROP HOLD 7",
            ),
            (
                "to drop it anyway, run `holdfast hold drop 7 --force`",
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
