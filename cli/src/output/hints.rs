//! Words a hint for the command line.

use clap::{Command, CommandFactory};
use holdfast_types::{HintPart, split_hint};

use crate::args::Cli;

/// Returns a hint with flags (`--into-db`) for its options (`into_db`).
pub(super) fn in_flags(hint: &str) -> String {
    let command = Cli::command();
    let word = |part: HintPart<'_>| match &part {
        HintPart::Option { name, .. } if has_flag(&command, &name.replace('_', "-")) => {
            format!("--{}", name.replace('_', "-"))
        }
        _ => part.written().to_owned(),
    };
    split_hint(hint).map(word).collect()
}

fn has_flag(command: &Command, flag: &str) -> bool {
    command
        .get_arguments()
        .any(|argument| argument.get_long() == Some(flag))
        || command
            .get_subcommands()
            .any(|subcommand| has_flag(subcommand, flag))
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
            ("restore as_of 'latest'", "restore --as-of 'latest'"),
            ("", ""),
        ] {
            assert_eq!(in_flags(hint), expected);
        }
    }
}
