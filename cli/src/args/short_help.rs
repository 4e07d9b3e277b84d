//! The help of `-h`: examples first, and then the options that most people need, on one screen.

mod common_options;

use clap::{Arg, Command, CommandFactory};
use std::ffi::OsString;

use super::{Cli, help};
use common_options::{COMMON_OPTIONS, CommonOption};

const WIDTH: usize = 80;
const EXAMPLES: &str = "Examples:\n";

/// The commands that most people need, in the order in which they need them.
const COMMON_COMMANDS: [&str; 17] = [
    "protect",
    "health",
    "status",
    "changes",
    "undo",
    "restore",
    "query",
    "export",
    "standby",
    "backup",
    "backups",
    "verify",
    "apply",
    "schedule",
    "job",
    "notify",
    "unprotect",
];

/// The commands that a newcomer may see ending with problems.
const MAY_HAVE_PROBLEMS: [&str; 5] = ["backup", "export", "health", "protect", "restore"];

/// Returns the short help of the command that a command line names.
pub(crate) fn write_short_help(arguments: &[OsString]) -> String {
    let mut root = Cli::command().term_width(WIDTH);
    root.build();
    let mut path = vec![&root];
    for word in arguments.iter().skip(1) {
        let named = path.last().and_then(|last| last.find_subcommand(word));
        path.extend(named);
    }
    match path.as_slice() {
        [_, parents @ .., command] => write_command(parents.first().copied(), command),
        _ => write_program(&root),
    }
}

fn write_program(root: &Command) -> String {
    let about = root.get_about().unwrap_or_default();
    let commands = help::list_commands(root, &COMMON_COMMANDS);
    format!(
        "{about}\n\n{}\n\nCommands:\n{commands}\n\
         `holdfast COMMAND -h` has examples. `holdfast --help` lists all commands.\n",
        help::START
    )
}

fn write_command(parent: Option<&Command>, command: &Command) -> String {
    let name = command.get_bin_name().unwrap_or_default();
    let about = command.get_about().unwrap_or_default();
    let examples = match find_examples(command).or_else(|| pick_examples(parent?, name)) {
        Some(examples) => format!("{EXAMPLES}{examples}\n\n"),
        None => String::new(),
    };
    let mut chosen = COMMON_OPTIONS.iter();
    let chosen = chosen.find(|(own, _)| name.strip_prefix("holdfast ") == Some(own));
    let options = match chosen {
        Some((_, options)) => format!("\nOptions:\n{}", list_options(options)),
        None => String::new(),
    };
    let is_shown = |argument: &Arg| {
        let is_shared =
            argument.is_global_set() || ["help", "version"].contains(&argument.get_id().as_str());
        !argument.is_hide_set() && (argument.is_positional() || chosen.is_none() && !is_shared)
    };
    // Clap would break the lines of the examples, so it writes only the middle.
    let middle = command
        .clone()
        .mut_args(|argument| {
            let is_hidden = !is_shown(&argument);
            argument.hide(is_hidden).hide_env(true)
        })
        .help_template("{usage-heading} {usage}\n\n{all-args}")
        .render_help();
    let exit = if MAY_HAVE_PROBLEMS.contains(&command.get_name()) && parent.is_none() {
        "Exit code 8 means that the command has finished, but lists problems to check.\n"
    } else {
        ""
    };
    format!("{about}\n\n{examples}{middle}{options}\n{exit}`{name} --help` has all options.\n")
}

/// Returns the examples with which a command's whole help ends.
fn find_examples(command: &Command) -> Option<String> {
    let text = command.get_after_help()?.to_string();
    let (_, examples) = text.split_once(EXAMPLES)?;
    Some(examples.to_owned())
}

/// Returns those examples of a group that show one of its commands.
fn pick_examples(group: &Command, name: &str) -> Option<String> {
    let examples = find_examples(group)?;
    let mut own = Vec::new();
    let mut is_continued = false;
    for line in examples.lines() {
        if is_continued || line.trim_start().starts_with(name) {
            own.push(line);
            is_continued = line.ends_with('\\');
        }
    }
    (!own.is_empty()).then(|| own.join("\n"))
}

fn list_options(options: &[CommonOption]) -> String {
    let widths = options.iter().map(|(usage, _)| usage.len());
    let width = widths.max().unwrap_or_default();
    let write_line = |(usage, summary): &CommonOption| format!("  {usage:width$}  {summary}\n");
    options.iter().map(write_line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCREEN_LINES: usize = 40;
    const MOST_OPTIONS: usize = 12;

    fn write(line: &str) -> String {
        let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        write_short_help(&words)
    }

    fn list_names(command: &Command, name: &str) -> Vec<String> {
        let below = command
            .get_subcommands()
            .flat_map(|own| list_names(own, &format!("{name} {}", own.get_name())));
        below.chain([name.to_owned()]).collect()
    }

    #[test]
    fn every_short_help_fits_a_screen_and_has_a_dozen_options_at_most() {
        for name in list_names(&Cli::command(), "holdfast") {
            let help = write(&name);
            let rows = help.lines().map(|line| line.len().div_ceil(WIDTH).max(1));
            assert!(rows.sum::<usize>() <= SCREEN_LINES, "{help}");
            let options = help
                .lines()
                .filter(|line| line.starts_with("  -") || line.starts_with("      --"));
            assert!(options.count() <= MOST_OPTIONS, "{help}");
        }
    }

    #[test]
    fn the_common_options_exist_and_follow_examples() {
        let root = Cli::command();
        for (name, options) in COMMON_OPTIONS {
            let command = name
                .split(' ')
                .try_fold(&root, |parent, word| parent.find_subcommand(word))
                .expect(name);
            for (usage, _) in *options {
                let flag = usage.split(' ').next().expect("a flag");
                let mut flags = command.get_arguments().filter_map(Arg::get_long);
                assert!(flags.any(|own| flag == format!("--{own}")), "{name} {flag}");
            }
            let listed = list_options(options);
            assert!(listed.lines().all(|line| line.len() <= WIDTH), "{listed}");
            let help = write(&format!("holdfast {name} -h"));
            assert_eq!(help.lines().nth(2), Some("Examples:"), "{help}");
        }
    }
}
