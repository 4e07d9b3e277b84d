//! Server processes.

use parking_lot::Mutex;
use std::fs;
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// How long a server may take to start on a busy machine.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(90);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the path of an installed server.
pub(crate) fn installed(program: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../target/servers");
    let path = root.join(program);
    assert!(
        path.exists(),
        "{} is not installed: run `cargo xtask servers`",
        path.display()
    );
    path
}

/// A process in its own directory. Both are removed when this is dropped or the test process ends.
#[derive(Debug)]
pub(crate) struct Server {
    directory: PathBuf,
    child: Mutex<Option<Child>>,
    // Dropped last. It kills any remaining process and removes the directory.
    _guard: Guard,
}

impl Server {
    /// Creates the directory and its guard, without starting a process.
    pub(crate) fn place(prefix: &str) -> Self {
        let directory = tempfile::Builder::new()
            .prefix(prefix)
            .tempdir()
            .expect("a temporary directory")
            .keep();
        Self {
            child: Mutex::new(None),
            _guard: Guard::new(&directory),
            directory,
        }
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Starts the process in its own process group, so that Ctrl-C reaches only the tests.
    pub(crate) fn launch(&self, command: &mut Command) {
        let log = fs::File::create(self.directory.join("log")).expect("a log");
        command
            .process_group(0)
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a log"))
            .stderr(log);
        let child = command.spawn().expect("the server starts");
        fs::write(self.directory.join("pid"), child.id().to_string()).expect("a file");
        *self.child.lock() = Some(child);
    }

    /// Waits until a port accepts connections and `ready` returns true.
    pub(crate) fn wait(&self, port: u16, ready: impl Fn() -> bool) {
        let deadline = Instant::now() + START_TIMEOUT;
        while Instant::now() < deadline {
            if TcpStream::connect(("127.0.0.1", port)).is_ok() && ready() {
                return;
            }
            let mut child = self.child.lock();
            let ended = child
                .as_mut()
                .map(|child| child.try_wait().expect("a child"));
            drop(child);
            assert!(
                matches!(ended, Some(None)),
                "the server ended: {}",
                self.log()
            );
            std::thread::sleep(READY_POLL_INTERVAL);
        }
        panic!("the server does not answer: {}", self.log());
    }

    fn log(&self) -> String {
        let log = fs::read(self.directory.join("log")).unwrap_or_default();
        let text = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(40)..].join("\n")
    }

    /// Kills the process, like `kill -9`.
    pub(crate) fn kill(&self) {
        let mut child = self.child.lock();
        if let Some(mut child) = child.take() {
            // It may already have exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A shell that waits for the end of its input, which occurs when this process exits. It then kills
/// the server and removes its directory.
#[derive(Debug)]
struct Guard {
    shell: Child,
}

const SCRIPT: &str = r#"
cat > /dev/null
pid=$(cat "$1/pid" 2> /dev/null)
if [ -n "$pid" ]; then kill -KILL "$pid" 2> /dev/null; sleep 0.1; fi
rm -rf "$1"
"#;

impl Guard {
    fn new(directory: &Path) -> Self {
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", SCRIPT, "guard"])
            .arg(directory)
            .process_group(0)
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Self {
            shell: command.spawn().expect("a shell starts"),
        }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        drop(self.shell.stdin.take());
        // The shell exits immediately.
        let _ = self.shell.wait();
    }
}
