//! Starts, monitors and kills child processes.

use holdfast_postgres_testing::{Version, client_tools_18};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use crate::binary::{holdfast_binary, prepare_command, search_path};
use crate::waiting::wait_until;

/// The result of a completed command.
#[derive(Debug)]
pub struct Output {
    /// The exit code. A negative value is the signal that ended the process.
    pub code: i32,
    /// The standard output.
    pub stdout: String,
    /// The standard error output.
    pub stderr: String,
}

impl Output {
    /// Asserts that the command succeeded.
    ///
    /// # Panics
    /// With its output, if it did not.
    #[track_caller]
    pub fn assert_ok(&self) {
        assert_eq!(self.code, 0, "{}\n{}", self.stdout, self.stderr);
    }

    /// Parses stdout as JSON.
    ///
    /// # Panics
    /// If it is not JSON.
    #[must_use]
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.stdout)
            .unwrap_or_else(|error| panic!("not JSON ({error}): {}\n{}", self.stdout, self.stderr))
    }
}

/// Asserts a command's exit code, and that it printed a text.
///
/// # Panics
/// With its output, if not.
#[track_caller]
pub fn assert_ends(output: &Output, code: i32, text: &str) {
    let printed = format!("{}{}", output.stdout, output.stderr);
    assert!(
        output.code == code && printed.contains(text),
        "exit code {}: {printed}",
        output.code
    );
}

/// Runs `holdfast` with these arguments to completion.
///
/// # Panics
/// If it cannot be started.
#[must_use]
pub fn run(arguments: &[&str]) -> Output {
    run_with(arguments, "")
}

/// Runs `holdfast` to completion with `input` on its standard input.
///
/// # Panics
/// If it cannot be started.
#[must_use]
pub fn run_with(arguments: &[&str], input: &str) -> Output {
    let mut child = prepare_command(&holdfast_binary())
        .args(arguments)
        .env("HOLDFAST_PROFILE", "")
        .env("PATH", search_path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary starts");
    if let Some(mut stdin) = child.stdin.take() {
        // The pipe breaks if the process exits without reading everything.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output().expect("a child can be waited for");
    Output {
        code: code(output.status),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// Runs a shell line in `directory`, with `holdfast` as the binary under test and no cluster.
///
/// # Panics
/// If the shell cannot be started.
#[must_use]
pub fn type_line(directory: &Path, line: &str) -> Output {
    let output = Command::new("sh")
        .arg("-c")
        .arg(format!(
            "holdfast() {{ \"$HOLDFAST_BIN\" \"$@\"; }}\n{line}"
        ))
        .current_dir(directory)
        .env("HOLDFAST_BIN", holdfast_binary())
        .env("HOLDFAST_COORDINATOR", "")
        .env("HOLDFAST_NO_SERVICE", "1")
        .env("HOME", directory)
        .env("PATH", search_path())
        .env("XDG_STATE_HOME", directory.join("state"))
        .env_remove("XDG_CONFIG_HOME")
        .env_remove("HOLDFAST_PROFILE")
        .env_remove("PGPASSWORD")
        .stdin(Stdio::null())
        .output()
        .expect("a shell starts");
    Output {
        code: code(output.status),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

fn code(status: ExitStatus) -> i32 {
    use std::os::unix::process::ExitStatusExt;
    status
        .code()
        .unwrap_or_else(|| -status.signal().unwrap_or(0))
}

/// A running process of the binary, with its log in a file. Dropping it kills it. It requires logins
/// only with `--secure`, so that a test of something else needs no credentials.
#[derive(Debug)]
pub struct Process {
    name: String,
    binary: PathBuf,
    arguments: Vec<String>,
    log: PathBuf,
    child: Option<Child>,
}

impl Process {
    /// Starts `holdfast` with these arguments.
    ///
    /// # Panics
    /// If it cannot be started.
    #[must_use]
    pub fn start(name: &str, directory: &Path, arguments: Vec<String>) -> Self {
        Self::start_binary(&holdfast_binary(), name, directory, arguments)
    }

    /// Starts `binary`, which may be another release, with these arguments.
    ///
    /// # Panics
    /// If it cannot be started.
    #[must_use]
    pub fn start_binary(
        binary: &Path,
        name: &str,
        directory: &Path,
        arguments: Vec<String>,
    ) -> Self {
        let log = directory.join(format!("{name}.log"));
        let mut process = Self {
            name: name.to_owned(),
            binary: binary.to_owned(),
            arguments,
            log,
            child: None,
        };
        process.restart();
        process
    }

    /// Starts or restarts the process with the same arguments.
    ///
    /// # Panics
    /// If it is already running or cannot be started.
    pub fn restart(&mut self) {
        assert!(self.child.is_none(), "{} is running", self.name);
        let log = File::options()
            .create(true)
            .append(true)
            .open(&self.log)
            .expect("a log file in the test's directory");
        let child = prepare_command(&self.binary)
            .args(&self.arguments)
            .env("HOLDFAST_LOG", "info")
            .env("HOLDFAST_SECURE", "false")
            .envs(Version::requested().map(|_| ("HOLDFAST_PG_TOOLS", client_tools_18())))
            .env("PATH", search_path())
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a second handle of the log"))
            .stderr(log)
            .spawn()
            .expect("the binary starts");
        self.child = Some(child);
    }

    /// Stops the process cleanly, and restarts it from `binary` with the same arguments.
    ///
    /// # Panics
    /// If it does not stop within the deadline, or cannot be started.
    pub fn replace_binary(&mut self, binary: &Path, deadline: Duration) {
        self.terminate(deadline);
        self.binary = binary.to_owned();
        self.restart();
    }

    /// Returns the name that it was started with.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the process id.
    ///
    /// # Panics
    /// If it is not running.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("a started process").id()
    }

    /// Returns whether the process is running.
    pub fn is_running(&mut self) -> bool {
        match &mut self.child {
            Some(child) => child.try_wait().expect("a child can be asked").is_none(),
            None => false,
        }
    }

    /// Sends `kill -9` and waits for the process to exit. Does nothing if it has already exited.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // An error means that it has already exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Suspends (SIGSTOP) or resumes (SIGCONT) the process. Does nothing if it has exited.
    pub fn freeze(&self, is_frozen: bool) {
        if let Some(child) = &self.child {
            let signal = if is_frozen {
                Signal::STOP
            } else {
                Signal::CONT
            };
            // An error means that it has already exited.
            let _ = kill_process(Pid::from_child(child), signal);
        }
    }

    /// Sends SIGTERM, waits for a clean shutdown, and returns the exit code.
    ///
    /// # Panics
    /// If it does not exit within the deadline.
    pub fn terminate(&mut self, deadline: Duration) -> i32 {
        let Some(mut child) = self.child.take() else {
            return 0;
        };
        let sent = kill_process(Pid::from_child(&child), Signal::TERM);
        assert!(sent.is_ok(), "{} was gone already", self.name);
        let until = Instant::now() + deadline;
        while Instant::now() < until {
            if let Some(status) = child.try_wait().expect("a child can be asked") {
                return code(status);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        let _ = child.kill();
        let _ = child.wait();
        panic!(
            "{} did not end within {deadline:?} after SIGTERM:\n{}",
            self.name,
            self.log_tail()
        );
    }

    /// Waits for the process to exit by itself, and returns the exit code.
    ///
    /// # Panics
    /// If it does not exit within the deadline.
    pub fn wait(&mut self, deadline: Duration) -> i32 {
        let until = Instant::now() + deadline;
        while Instant::now() < until {
            let child = self.child.as_mut().expect("a started process");
            if let Some(status) = child.try_wait().expect("a child can be asked") {
                self.child = None;
                return code(status);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        panic!(
            "{} did not end within {deadline:?}:\n{}",
            self.name,
            self.log_tail()
        );
    }

    /// Waits until the log has a text.
    ///
    /// # Panics
    /// If it does not come in time.
    #[track_caller]
    pub fn wait_for_output(&self, text: &str) {
        let what = format!("{} prints: {text}", self.name);
        wait_until(&what, || self.log().contains(text));
    }

    /// Returns the complete log.
    #[must_use]
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns the end of the log, for failure messages.
    #[must_use]
    pub fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        let from = lines.len().saturating_sub(30);
        lines.get(from..).unwrap_or_default().join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- {} ---\n{}", self.name, self.log_tail());
        }
    }
}
