//! Checks that the gate's tests have run each command of `holdfast` to a success and to a failure.
//!
//! Every process of the development build appends to a log (`cli/src/command_log.rs`).

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use crate::tidy::list_commands;
use crate::{Result, tree};

/// The variable that names the log.
pub(crate) const VARIABLE: &str = "HOLDFAST_COMMAND_LOG";

/// The commands whose start counts as a success. They run until they are killed, or become another program.
const ENDLESS: [&str; 3] = ["start", "mvcc serve", "sim"];

/// The commands that need no failure. They print a fixed text, or become another program.
const INFALLIBLE: [&str; 3] = ["completions", "version", "sim"];

/// The benchmarks whose shortest run takes a minute. Only the long tests let them succeed.
const SLOW: [&str; 4] = [
    "bench follow",
    "bench large",
    "bench postgres",
    "bench standby",
];

pub(crate) fn log_path() -> PathBuf {
    tree::target_directory().join("commands.log")
}

/// Forgets the commands of earlier runs.
pub(crate) fn clear_log() -> Result<()> {
    Ok(fs::write(log_path(), "")?)
}

/// Fails with the commands that lack a success or a failure.
pub(crate) fn check() -> Result<()> {
    let commands = list_commands(&tree::target_directory().join("debug/holdfast"));
    let gaps = find_gaps(&commands, &fs::read_to_string(log_path())?);
    if gaps.is_empty() && !commands.is_empty() {
        println!("each of {} commands has its tests", commands.len());
        return Ok(());
    }
    Err(format!("the gate lacks a test of\n  {}", gaps.join("\n  ")).into())
}

fn find_gaps(commands: &[String], log: &str) -> Vec<String> {
    let mut succeeded = BTreeSet::new();
    let mut failed = BTreeSet::new();
    for (command, event) in log.lines().filter_map(|line| line.split_once('\t')) {
        match event {
            "began" if !ENDLESS.contains(&command) => continue,
            "began" | "0" => succeeded.insert(command),
            _ => failed.insert(command),
        };
    }
    succeeded.extend(SLOW);
    failed.extend(INFALLIBLE);
    let mut gaps = Vec::new();
    for command in commands {
        if !succeeded.contains(command.as_str()) {
            gaps.push(format!("a success of `holdfast {command}`"));
        }
        if !failed.contains(command.as_str()) {
            gaps.push(format!("a failure of `holdfast {command}`"));
        }
    }
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_needs_a_success_and_a_failure() {
        let commands = ["undo", "job list", "start", "version"].map(str::to_owned);
        let log = "undo\tbegan\nundo\t4\njob list\t0\nstart\tbegan\nstart\t2\nversion\t0\n";
        let expected = [
            "a success of `holdfast undo`",
            "a failure of `holdfast job list`",
        ];
        assert_eq!(find_gaps(&commands, log), expected);
    }
}
