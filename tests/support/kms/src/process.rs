//! Server processes that end with the test.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The timeout for a server to become ready.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// A server process. It exits when this is dropped or the test process ends, because its wrapper
/// shell then reads the end of its input.
#[derive(Debug)]
pub(crate) struct Process(Child);

impl Process {
    /// Starts a program, with its output in a file in `directory`.
    ///
    /// # Panics
    /// If it does not start.
    pub(crate) fn start(
        program: &Path,
        arguments: &[&str],
        variables: &[(&str, String)],
        directory: &Path,
    ) -> Self {
        let log = File::create(directory.join("log")).expect("a log");
        let other = log.try_clone().expect("a second handle");
        let mut command = Command::new("sh");
        command
            .args([
                "-c",
                "\"$@\" </dev/null & server=$!; cat >/dev/null; kill -9 $server",
                "sh",
            ])
            .arg(program)
            .args(arguments)
            .envs(variables.iter().map(|(name, value)| (*name, value)))
            .env("HOME", directory)
            .current_dir(directory)
            .stdin(Stdio::piped())
            .stdout(log)
            .stderr(other);
        Self(command.spawn().expect("a shell"))
    }

    /// Waits until the server is ready.
    ///
    /// # Panics
    /// On timeout. The message includes the server's output.
    pub(crate) fn wait_until(&self, directory: &Path, is_ready: impl Fn() -> bool) {
        let start = Instant::now();
        while !is_ready() {
            if start.elapsed() > READY_WITHIN {
                let log = std::fs::read_to_string(directory.join("log")).unwrap_or_default();
                panic!("the server does not answer; it said:\n{log}");
            }
            sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The shell exits when its input closes.
        drop(self.0.stdin.take());
        let _ = self.0.wait();
    }
}
