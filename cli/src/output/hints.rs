//! Rewrites the option names in error hints as command line flags.

use clap::{Command, CommandFactory};

use crate::args::Cli;

/// Rewrites a hint for the command line. Option names in SQL form (`into_db`) become flags
/// (`--into-db`).
pub(super) fn in_flags(hint: &str) -> String {
    let is_name = |letter: char| letter.is_ascii_lowercase() || letter == '_';
    let command = Cli::command();
    let mut text = String::with_capacity(hint.len());
    let mut rest = hint;
    while let Some(start) = rest.find(is_name) {
        let (before, after) = rest.split_at(start);
        let end = after.find(|letter: char| !is_name(letter));
        let (word, after) = after.split_at(end.unwrap_or(after.len()));
        // Ignore parts of longer words.
        let is_whole =
            !before.ends_with(char::is_alphanumeric) && !after.starts_with(char::is_alphanumeric);
        let flag = word.replace('_', "-");
        text += before;
        if is_whole && flag != word && has_flag(&command, &flag) {
            text += "--";
            text += &flag;
        } else {
            text += word;
        }
        rest = after;
    }
    text + rest
}

fn has_flag(command: &Command, flag: &str) -> bool {
    command
        .get_arguments()
        .any(|it| it.get_long() == Some(flag))
        || command.get_subcommands().any(|it| has_flag(it, flag))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_become_flags() {
        for (hint, expected) in [
            (
                "restore that table too, or use skip_missing_foreign_keys",
                "restore that table too, or use --skip-missing-foreign-keys",
            ),
            ("raise max_wal_senders", "raise max_wal_senders"),
            ("into_db, into_db2", "--into-db, into_db2"),
            ("", ""),
        ] {
            assert_eq!(in_flags(hint), expected);
        }
    }
}
