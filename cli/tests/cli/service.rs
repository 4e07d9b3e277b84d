//! Tests the built binary as a service manager runs it.

use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The timeout for actions that should be immediate.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(30);

/// Builds the command for a single-process cluster on a free port.
fn cluster_of_one(data: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    command
        .args(["start", "--single", "--listen", "127.0.0.1:0", "--data-dir"])
        .arg(data)
        .env_remove("HOLDFAST_KEY_FILE")
        .stdin(Stdio::null());
    command
}

#[test]
fn systemd_is_told_when_a_service_is_ready() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    socket
        .set_read_timeout(Some(PROCESS_TIMEOUT))
        .expect("a timeout");
    let mut process = cluster_of_one(&directory.path().join("data"))
        .env("NOTIFY_SOCKET", &path)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("the binary runs");
    let mut message = [0; 100];
    let received = socket.recv(&mut message);
    process.kill().expect("it runs");
    process.wait().expect("it ends");
    assert_eq!(&message[..received.expect("a message")], b"READY=1");
}

#[test]
fn a_process_ends_in_order_when_nobody_reads_its_log() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut process = cluster_of_one(directory.path())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary runs");
    // Close both pipes as soon as the process reports that it is running.
    let mut line = String::new();
    let stdout = process.stdout.take().expect("a pipe");
    BufReader::new(stdout).read_line(&mut line).expect("a line");
    drop(process.stderr.take());
    kill_process(Pid::from_child(&process), Signal::TERM).expect("it is running");
    let deadline = Instant::now() + PROCESS_TIMEOUT;
    while process.try_wait().expect("a child").is_none() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(50));
    }
    // Killing a process that has exited has no effect.
    process.kill().expect("it can be ended");
    let status = process.wait().expect("it ends");
    assert_eq!(status.code(), Some(0), "told to end: {line}");
}
