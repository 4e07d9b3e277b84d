//! Runs SQL through the local `psql`.

use std::io::Write;
use std::process::{Command, Stdio};

use crate::binaries::local_binaries;

/// Runs a script at an address, and stops at the first error. Returns one line per row, with columns
/// separated by `|`. Each statement runs in its own transaction.
///
/// # Errors
/// The standard error output of `psql`.
///
/// # Panics
/// If `psql` does not start.
pub fn run_psql(dsn: &str, sql: &str) -> Result<String, String> {
    let mut child = Command::new(local_binaries().join("psql"))
        .args(["-XqAt", "-v", "ON_ERROR_STOP=1", "-f", "-", "-d", dsn])
        .env("PGCLIENTENCODING", "UTF8")
        .env("PGOPTIONS", "-c client_min_messages=warning")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("psql starts");
    let mut input = child.stdin.take().expect("its input is a pipe");
    let sql = sql.to_owned();
    // Write from a separate thread, because the output pipe may fill before all input is read.
    let writer = std::thread::spawn(move || input.write_all(sql.as_bytes()));
    let output = child.wait_with_output().expect("psql ends");
    // If psql exits early, the pipe breaks. Its exit status reports the failure.
    let _ = writer.join();
    if output.status.success() {
        let text = String::from_utf8_lossy(&output.stdout);
        Ok(text.trim_end_matches('\n').to_owned())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}
