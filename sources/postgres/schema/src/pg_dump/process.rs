//! Runs pg_dump. This is the only module that starts a program, and the simulator never uses it.
//!
//! pg_dump keeps its locks until it has written everything, and turns off the server's timeouts. So it must end even if
//! this process is frozen: it writes to a nameless file instead of a pipe, and has a process group of its own.

use holdfast_types::{ErrorCode, Fault};
use std::os::unix::fs::FileExt;
use std::process::Stdio;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

/// The maximum bytes kept of a program's error output.
const MAX_STDERR_BYTES: usize = 16 * 1024;

/// The environment variables that a program inherits. The operator's `PG…` variables must not
/// affect the dump.
const INHERITED_VARIABLES: [&str; 5] = ["PATH", "HOME", "LD_LIBRARY_PATH", "TMPDIR", "SYSTEMROOT"];

/// A program with its arguments and environment. It is killed when the future that runs it is
/// dropped.
pub(super) struct Program {
    path: String,
    arguments: Vec<String>,
    environment: Vec<(&'static str, String)>,
    input: String,
}

impl Program {
    pub(crate) fn new(path: impl Into<String>) -> Self {
        Self {
            path: path.into(),
            arguments: Vec::new(),
            environment: Vec::new(),
            input: String::new(),
        }
    }

    pub(super) fn arg(mut self, argument: impl Into<String>) -> Self {
        self.arguments.push(argument.into());
        self
    }

    /// Adds environment variables. Pass credentials this way, because any user can read arguments.
    pub(super) fn envs(mut self, environment: Vec<(&'static str, String)>) -> Self {
        self.environment.extend(environment);
        self
    }

    /// Sets the program's standard input.
    pub(super) fn input(mut self, input: String) -> Self {
        self.input = input;
        self
    }

    /// Runs the program to completion and returns its output, at most `limit` bytes.
    ///
    /// # Errors
    /// `NotFound` if the program does not exist, `Unsupported` if it exceeds the limit,
    /// `FailedPrecondition` with its error output if it fails, `Unavailable` if it is killed.
    pub(super) async fn output(self, limit: usize) -> Result<Vec<u8>, Fault> {
        let failed = |error: std::io::Error| {
            let code = match error.kind() {
                std::io::ErrorKind::NotFound | std::io::ErrorKind::PermissionDenied => {
                    ErrorCode::NotFound
                }
                std::io::ErrorKind::ArgumentListTooLong => ErrorCode::FailedPrecondition,
                _ => ErrorCode::Unavailable,
            };
            Fault::new(code, format!("cannot run {}: {error}", self.path))
        };
        let output = tempfile::tempfile().map_err(|error| {
            Fault::unavailable(format!("cannot create a temporary file: {error}"))
                .hint("check the worker's TMPDIR")
        })?;
        let mut command = Command::new(&self.path);
        command.args(&self.arguments).env_clear();
        command.envs(INHERITED_VARIABLES.into_iter().filter_map(|name| {
            let value = std::env::var_os(name)?;
            Some((name, value))
        }));
        command
            .env("LC_ALL", "C")
            .envs(self.environment)
            .stdin(if self.input.is_empty() {
                Stdio::null()
            } else {
                Stdio::piped()
            })
            .stdout(output.try_clone().map_err(failed)?)
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true);
        let mut child = command.spawn().map_err(failed)?;
        let Some(stderr) = child.stderr.take() else {
            return Err(Fault::internal("the child process has no pipes"));
        };
        let stdin = child.stdin.take();
        let input = self.input.as_bytes();
        let write_input = async {
            if let Some(mut stdin) = stdin {
                // If the program exits before reading all its input, it reports the reason itself.
                let _ = stdin.write_all(input).await;
            }
        };
        let ((), error_output) = tokio::join!(write_input, read_up_to(stderr, MAX_STDERR_BYTES));
        let error_output = error_output.map_err(failed)?;
        let status = child.wait().await.map_err(failed)?;
        if status.success() {
            let length = output.metadata().map_err(failed)?.len();
            let length = usize::try_from(length).unwrap_or(usize::MAX);
            if length > limit {
                let message = format!("{} wrote more than {limit} bytes", self.path);
                return Err(Fault::unsupported(message));
            }
            let mut written = vec![0; length];
            output.read_exact_at(&mut written, 0).map_err(failed)?;
            return Ok(written);
        }
        let error_output = String::from_utf8_lossy(&error_output);
        let code = match status.code() {
            Some(_) => ErrorCode::FailedPrecondition,
            // The program was killed, for example by the out-of-memory killer.
            None => ErrorCode::Unavailable,
        };
        Err(Fault::new(
            code,
            format!("{} failed ({status}): {}", self.path, error_output.trim()),
        ))
    }
}

/// Reads to the end, or to one byte past the limit. The rest is left unread, so the program's next
/// write fails and it exits.
async fn read_up_to(pipe: impl AsyncRead + Unpin, limit: usize) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let max_bytes = u64::try_from(limit).unwrap_or(u64::MAX).saturating_add(1);
    pipe.take(max_bytes).read_to_end(&mut bytes).await?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Program {
        Program::new("/bin/sh").arg("-c").arg(script)
    }

    #[tokio::test]
    async fn a_program_gives_what_it_wrote_and_says_why_it_failed() {
        let written = shell("printf hello").output(100).await.expect("runs");
        assert_eq!(written, b"hello");
        let long = "x".repeat(1 << 20);
        let written = shell("cat").input(long.clone()).output(2 << 20).await;
        assert!(written.expect("runs") == long.as_bytes());
        let written = shell("echo done").input(long).output(100).await;
        assert_eq!(written.expect("it need not read"), b"done\n");
        let fault = shell("echo no disk >&2; exit 3")
            .output(100)
            .await
            .expect_err("it fails");
        assert_eq!(fault.code, ErrorCode::FailedPrecondition);
        assert!(fault.message.contains("no disk"), "{fault}");
        let fault = shell("kill -KILL $$").output(100).await;
        assert_eq!(fault.expect_err("killed").code, ErrorCode::Unavailable);
        let fault = shell("seq 1000").output(1000).await;
        assert_eq!(fault.expect_err("too much").code, ErrorCode::Unsupported);
        let fault = Program::new("/nowhere/pg_dump").output(1).await;
        assert_eq!(fault.expect_err("not there").code, ErrorCode::NotFound);
    }

    #[tokio::test]
    async fn a_program_ends_although_nobody_reads_its_output() {
        let directory = tempfile::tempdir().expect("a directory");
        let end = directory.path().join("end");
        let script = format!("seq 1000000 && touch '{}'", end.display());
        let mut frozen = std::pin::pin!(shell(&script).output(usize::MAX));
        assert!(futures::poll!(&mut frozen).is_pending());
        let waiting = format!("until [ -e '{}' ]; do sleep 0.01; done", end.display());
        shell(&waiting).output(0).await.expect("it has ended");
        assert!(frozen.await.expect("runs").ends_with(b"\n1000000\n"));
    }

    #[tokio::test]
    async fn the_operators_settings_do_not_leak_in() {
        let written = shell("env")
            .envs(vec![("PGUSER", "alice".to_owned())])
            .output(10_000)
            .await
            .expect("runs");
        let text = String::from_utf8(written).expect("text");
        assert!(text.contains("PGUSER=alice"), "{text}");
        assert!(!text.contains("CARGO"), "{text}");
    }
}
