//! Checks that documented commands are valid. `cargo xtask …`, `holdfast …` and `holdfast-sim …`
//! may use only subcommands and flags that the built binaries list in their `--help`.

use super::Finding;
use super::documents::{code_spans, documents};
use crate::Result;
use crate::tree::Tree;
use clap::CommandFactory;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

const BINARIES: [&str; 2] = ["holdfast", "holdfast-sim"];

pub(super) fn check(tree: &Tree, require_binaries: bool) -> Result<Vec<Finding>> {
    let target = PathBuf::from(tree.metadata.target_directory.as_str()).join("debug");
    let mut findings = Vec::new();
    let mut oracles = BTreeMap::new();
    for name in BINARIES {
        let path = target.join(name);
        if path.exists() {
            oracles.insert(name, Oracle::new(path));
        } else if require_binaries {
            findings.push(Finding::file(name, "is not built: cargo build"));
        } else {
            println!("note: {name} is not built, so the commands in the documents are not checked");
        }
    }
    for file in documents(tree) {
        for (line, text) in joined(code_spans(&file.text)) {
            let Some((program, words)) = command_in(&text) else {
                continue;
            };
            let problem = match program {
                "cargo xtask" => xtask_problem(&words),
                _ => oracles
                    .get_mut(program)
                    .and_then(|oracle| oracle.problem(&words)),
            };
            if let Some(problem) = problem {
                findings.push(Finding::line(
                    &file.path,
                    line,
                    format!("`{program}` {problem}"),
                ));
            }
        }
    }
    Ok(findings)
}

/// Joins a line that ends with a backslash with the one after it.
fn joined(spans: Vec<(usize, String)>) -> Vec<(usize, String)> {
    let mut joined: Vec<(usize, String)> = Vec::new();
    for (line, text) in spans {
        match joined.last_mut() {
            Some((_, before)) if before.ends_with(" \\") => {
                before.pop();
                before.push_str(text.trim_start());
            }
            _ => joined.push((line, text)),
        }
    }
    joined
}

/// Returns the program and its words if the text is one of our command lines. Ignores everything
/// after a pipe, `&&`, `#` or `;`.
fn command_in(text: &str) -> Option<(&'static str, Vec<String>)> {
    let text = text.trim().trim_start_matches("$ ");
    let words: Vec<&str> = text
        .split_whitespace()
        .take_while(|word| !["|", "&&", "&", "#", ";", ">", "2>", "\\", "…", "..."].contains(word))
        .collect();
    let owned = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
    match words.as_slice() {
        ["cargo", "xtask", rest @ ..] => Some(("cargo xtask", owned(rest))),
        ["cargo", "run", rest @ ..] => {
            let dashes = rest.iter().position(|word| *word == "--")?;
            let named = |name: &str| rest[..dashes].contains(&name);
            if rest[..dashes]
                .iter()
                .any(|word| *word == "-p" || *word == "--package" || *word == "--bin")
            {
                named("holdfast-sim").then(|| ("holdfast-sim", owned(&rest[dashes + 1..])))
            } else {
                Some(("holdfast", owned(&rest[dashes + 1..])))
            }
        }
        [program, rest @ ..] => {
            let name = program.rsplit('/').next()?;
            BINARIES
                .into_iter()
                .find(|known| *known == name)
                .map(|known| (known, owned(rest)))
        }
        [] => None,
    }
}

fn xtask_problem(words: &[String]) -> Option<String> {
    let first = words.first().filter(|word| is_name(word))?;
    let command = crate::Arguments::command();
    let known = command.get_subcommands().any(|sub| sub.get_name() == first);
    (!known).then(|| format!("has no subcommand `{first}`"))
}

/// Returns whether a word can be a subcommand, as opposed to a flag, placeholder or quoted
/// argument.
fn is_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_lowercase())
        && word
            .chars()
            .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
}

/// A built binary and its cached `--help` output.
struct Oracle {
    path: PathBuf,
    helps: BTreeMap<Vec<String>, Option<String>>,
}

impl Oracle {
    fn new(path: PathBuf) -> Self {
        Self {
            path,
            helps: BTreeMap::new(),
        }
    }

    fn problem(&mut self, words: &[String]) -> Option<String> {
        let mut command = Vec::new();
        let mut help = self.help(&[])?;
        for word in words.iter().take_while(|word| is_name(word)) {
            let subcommands = subcommands(&help);
            if subcommands.is_empty() {
                break;
            }
            if !subcommands.contains(word) {
                return Some(format!("{} has no subcommand `{word}`", command.join(" ")));
            }
            command.push(word.clone());
            help = self.help(&command)?;
        }
        // Every command takes the flags for credentials, but only this one's help lists them.
        help += &self.help(&["whoami".to_owned()]).unwrap_or_default();
        words
            .iter()
            .filter_map(|word| word.split('=').next())
            .map(|word| word.trim_matches(|c| c == '[' || c == ']'))
            .filter(|word| word.starts_with("--") && word.len() > 2)
            .find(|flag| !has_flag(&help, flag))
            .map(|flag| format!("{} has no flag `{flag}`", command.join(" ")))
    }

    fn help(&mut self, command: &[String]) -> Option<String> {
        let path = &self.path;
        self.helps
            .entry(command.to_vec())
            .or_insert_with(|| read_help(path, command))
            .clone()
    }
}

/// Returns every command that a program's help lists, such as `job list`.
pub(crate) fn list_commands(program: &Path) -> Vec<String> {
    let mut commands = Vec::new();
    let mut pending = vec![Vec::new()];
    while let Some(command) = pending.pop() {
        let mut inner = subcommands(&read_help(program, &command).unwrap_or_default());
        inner.retain(|name| name != "help");
        if inner.is_empty() {
            commands.push(command.join(" "));
        }
        pending.extend(
            inner
                .into_iter()
                .map(|name| [command.clone(), vec![name]].concat()),
        );
    }
    commands.sort();
    commands
}

fn read_help(path: &Path, command: &[String]) -> Option<String> {
    let output = Command::new(path)
        .args(command)
        .arg("--help")
        .output()
        .ok()?;
    output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns the names under `Commands:` in a clap help text, and those in its shared lines.
fn subcommands(help: &str) -> Vec<String> {
    let shared = help.lines().filter_map(|line| {
        ["Processes: ", "Access: ", "Other: "]
            .iter()
            .find_map(|heading| line.strip_prefix(heading))
    });
    help.lines()
        .skip_while(|line| line.trim() != "Commands:")
        .skip(1)
        .take_while(|line| !line.trim().is_empty() && *line != "Options:")
        .filter(|line| line.starts_with("  ") && !line.starts_with("   "))
        .filter_map(|line| line.split_whitespace().next())
        .chain(shared.flat_map(|names| names.split(", ")))
        .map(ToOwned::to_owned)
        .collect()
}

fn has_flag(help: &str, flag: &str) -> bool {
    help.split(|c: char| !(c.is_ascii_alphanumeric() || c == '-'))
        .any(|word| word == flag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_recognised() {
        let (program, words) = command_in("$ holdfast job list --json | jq .").expect("a command");
        assert_eq!(
            (program, words.join(" ").as_str()),
            ("holdfast", "job list --json")
        );
        let (program, words) = command_in("cargo run --release -- demo").expect("a command");
        assert_eq!((program, words.join(" ").as_str()), ("holdfast", "demo"));
        let (program, _) = command_in("cargo run -p holdfast-sim -- meta").expect("a command");
        assert_eq!(program, "holdfast-sim");
        assert!(command_in("cargo run -p other -- demo").is_none());
        assert!(command_in("holdfast_ledger").is_none());
    }

    #[test]
    fn commands_go_on_after_a_backslash() {
        let spans = ["holdfast job \\", "  list \\", "  --all", "holdfast status"];
        let spans = (1..).zip(spans.map(ToOwned::to_owned)).collect();
        let expected = [(1, "holdfast job list --all"), (4, "holdfast status")];
        let expected = expected.map(|(line, text)| (line, text.to_owned()));
        assert_eq!(joined(spans), expected);
    }

    #[test]
    fn subcommands_and_flags_are_read_from_help() {
        let help = "Usage: x\n\nCommands:\n  job   Jobs\n          more\n  list  List\n\nOptions:\n      --json\n";
        assert_eq!(subcommands(help), ["job", "list"]);
        assert!(has_flag(help, "--json") && !has_flag(help, "--js"));
    }

    #[test]
    fn own_subcommands_are_known() {
        assert!(xtask_problem(&["ci".to_owned()]).is_none());
        assert!(xtask_problem(&["no-such".to_owned()]).is_some());
    }
}
