//! Runs the `holdfast` program under test, and reads what it reports.

use holdfast_types::fail_point;
use serde_json::Value;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::Result;

/// How long a command may take before it counts as hanging.
pub(crate) const DEADLINE: Duration = Duration::from_secs(150);

/// How often a condition is checked.
pub(crate) const POLL: Duration = Duration::from_millis(15);

/// The exit code of a job that succeeded with problems.
const PROBLEMS: i32 = 8;

/// Lets a reader give its result in spite of shortfalls, so that the rest of it is compared too.
pub(crate) const ACCEPT_SHORTFALLS: [&str; 5] = [
    "--accept=rows",
    "--accept=sequences",
    "--accept=constraints",
    "--accept=last-commits",
    "--accept=older-state",
];

/// The build that is tested.
#[derive(Debug, Clone)]
pub(crate) struct Program {
    pub(crate) binary: PathBuf,
    /// The deliberate bugs that are switched on.
    pub(crate) mutants: Vec<&'static str>,
    /// How long a statement may wait for Holdfast.
    pub(crate) max_wait: Duration,
    /// Whether plays print Holdfast's steps and complaints.
    pub(crate) is_traced: bool,
}

impl Program {
    /// Returns the same build with other deliberate bugs.
    pub(crate) fn mutate(&self, mutants: &[&'static str]) -> Self {
        Self {
            mutants: mutants.to_vec(),
            ..self.clone()
        }
    }

    /// Fails if mutants are asked of a build that has none.
    pub(crate) fn check_mutants(&self) -> Result<()> {
        let Some(mutant) = self.mutants.first() else {
            return Ok(());
        };
        let directory = tempfile::tempdir()?;
        let mut command = self.command(directory.path(), directory.path());
        if run(command.args(["completions", "bash"]))?
            .stderr
            .contains(mutant)
        {
            return Ok(());
        }
        Err(format!(
            "{} has no mutants; use a build with debug assertions",
            self.binary.display()
        )
        .into())
    }

    /// Returns a command that knows no cluster and no profile, and keeps its files in `directory`.
    pub(crate) fn command(&self, directory: &Path, tools: &Path) -> Command {
        let mut command = Command::new(&self.binary);
        let inherited = std::env::vars_os().map(|(name, _)| name);
        let is_setting = |name: &OsStr| {
            let name = name.to_string_lossy();
            name.starts_with("HOLDFAST_") || name.starts_with("PG")
        };
        for name in inherited.filter(|name| is_setting(name)) {
            command.env_remove(name);
        }
        command
            .current_dir(directory)
            .env("HOME", directory)
            .env("TMPDIR", directory)
            .env("XDG_CONFIG_HOME", directory)
            .env("XDG_STATE_HOME", directory)
            .env("HOLDFAST_COORDINATOR", "")
            .env("HOLDFAST_PG_TOOLS", tools);
        if !self.mutants.is_empty() {
            command.env(fail_point::VARIABLE, self.mutants.join(","));
        }
        command
    }
}

/// A started command. Dropping it kills it.
#[derive(Debug)]
pub(crate) struct Invocation {
    child: Child,
    stdout: File,
    stderr: File,
    /// The bytes of `stderr` that were read while it ran.
    read_errors: u64,
    started: Instant,
}

impl Invocation {
    pub(crate) fn start(command: &mut Command, input: &str) -> Result<Self> {
        let mut stdin = tempfile::tempfile()?;
        stdin.write_all(input.as_bytes())?;
        stdin.rewind()?;
        let stdout = tempfile::tempfile()?;
        let stderr = tempfile::tempfile()?;
        command.stdin(stdin);
        command.stdout(Stdio::from(stdout.try_clone()?));
        command.stderr(Stdio::from(stderr.try_clone()?));
        // A wrapper's children end with it.
        let child = command.process_group(0).spawn();
        let child =
            child.map_err(|error| format!("{}: {error}", command.get_program().display()))?;
        Ok(Self {
            child,
            stdout,
            stderr,
            read_errors: 0,
            started: Instant::now(),
        })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Whether the command has ended, or has run for too long.
    pub(crate) fn is_over(&mut self) -> Result<bool> {
        Ok(self.has_ended()? || self.started.elapsed() > DEADLINE)
    }

    pub(crate) fn has_ended(&mut self) -> Result<bool> {
        Ok(self.child.try_wait()?.is_some())
    }

    /// Returns what it has printed there since the last call.
    pub(crate) fn read_new_errors(&mut self) -> Result<String> {
        let end = self.stderr.metadata()?.len();
        let start = std::mem::replace(&mut self.read_errors, end);
        let mut bytes = vec![0; usize::try_from(end - start)?];
        self.stderr.read_exact_at(&mut bytes, start)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    pub(crate) fn wait(mut self) -> Result<Output> {
        while !self.is_over()? {
            std::thread::sleep(POLL);
        }
        let status = self.child.try_wait()?;
        Ok(Output {
            ending: match status.map(|status| status.code()) {
                Some(Some(code)) => Ending::Exit(code),
                Some(None) => Ending::Signal,
                None => Ending::Hang,
            },
            stdout: read_all(&mut self.stdout)?,
            stderr: read_all(&mut self.stderr)?,
        })
    }
}

impl Drop for Invocation {
    fn drop(&mut self) {
        // It has usually ended already.
        if matches!(self.child.try_wait(), Ok(None)) {
            let group = format!("kill -s KILL -- -{}", self.child.id());
            let _ = Command::new("sh").args(["-c", &group]).status();
        }
        let _ = self.child.wait();
    }
}

fn read_all(file: &mut File) -> Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Runs a command to its end.
pub(crate) fn run(command: &mut Command) -> Result<Output> {
    Invocation::start(command, "")?.wait()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    Exit(i32),
    Signal,
    Hang,
}

#[derive(Debug, Clone)]
pub(crate) struct Output {
    pub(crate) ending: Ending,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Output {
    pub(crate) fn is_ok(&self) -> bool {
        self.ending == Ending::Exit(0)
    }

    /// Whether the command did its work, perhaps with problems.
    pub(crate) fn has_result(&self) -> bool {
        self.is_ok() || self.ending == Ending::Exit(PROBLEMS)
    }

    /// Returns the last document of a command with `--json`, or null.
    pub(crate) fn document(&self) -> Value {
        let documents = serde_json::Deserializer::from_str(&self.stdout).into_iter();
        documents
            .map_while(std::result::Result::ok)
            .last()
            .unwrap_or(Value::Null)
    }

    /// Returns the errors, problems and accepted shortfalls of a command with `--json`. There are some
    /// unless it exits with 0.
    pub(crate) fn complaints(&self) -> Vec<String> {
        let lines = self.stderr.lines();
        let mut documents: Vec<Value> = lines
            .filter_map(|line| serde_json::from_str(line).ok())
            .collect();
        documents.push(self.document());
        let mut complaints = Vec::new();
        for document in &documents {
            complaints.extend(document["error"]["message"].as_str());
            let warning = document["warning"].as_str();
            complaints.extend(warning.and_then(|text| text.strip_prefix("problem: ")));
            let problems = document["problems"].as_array().into_iter().flatten();
            complaints.extend(problems.filter_map(Value::as_str));
            let notes = document["notes"].as_array().into_iter().flatten();
            let notes = notes.filter_map(Value::as_str).chain(warning);
            complaints.extend(notes.filter_map(|note| Some(note.split_once("accepted: ")?.1)));
        }
        let last = self.stderr.lines().last().unwrap_or("");
        match self.ending {
            Ending::Exit(code) if code != 0 && complaints.is_empty() => {
                return vec![format!("the command exits with {code}: {last}")];
            }
            Ending::Exit(_) => {}
            Ending::Signal => return vec!["a signal ends the command".to_owned()],
            Ending::Hang => return vec!["the command does not end".to_owned()],
        }
        // A job's error is printed twice, once with the job's number.
        complaints.dedup_by(|later, earlier| earlier.ends_with(*later));
        complaints.into_iter().map(str::to_owned).collect()
    }
}
