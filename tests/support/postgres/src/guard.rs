//! Stops a server when its parent process exits for any reason.

use parking_lot::Mutex;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The user that a server runs as. PostgreSQL refuses to run as root.
#[derive(Debug, Clone, Copy)]
pub(crate) struct User {
    /// The user and group to switch to, if this process is root.
    ids: Option<(u32, u32)>,
}

impl User {
    /// Returns the current user. If that is root, returns `postgres`, or else `nobody`.
    pub(crate) fn find() -> Self {
        if !rustix::process::getuid().is_root() {
            return Self { ids: None };
        }
        let users = std::fs::read_to_string("/etc/passwd").expect("the list of users");
        let ids = ["postgres", "nobody"].iter().find_map(|name| {
            let line = users
                .lines()
                .find(|line| line.split(':').next() == Some(*name))?;
            let mut fields = line.split(':').skip(2).map(str::parse);
            Some((fields.next()?.ok()?, fields.next()?.ok()?))
        });
        Self {
            ids: Some(ids.expect("a user `postgres` or `nobody` to run the server as")),
        }
    }

    /// Returns a command that runs as this user in its own process group, so that Ctrl-C reaches
    /// only the tests.
    pub(crate) fn command(self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command
            .process_group(0)
            .current_dir("/")
            .stdin(Stdio::null());
        if let Some((uid, gid)) = self.ids {
            command.uid(uid).gid(gid);
        }
        command
    }

    /// Makes this user the owner of a file or directory.
    pub(crate) fn own(self, path: &Path) {
        if let Some((uid, gid)) = self.ids {
            std::os::unix::fs::chown(path, Some(uid), Some(gid)).expect("chown");
        }
    }
}

/// A shell that waits for its input to close, which happens when this process exits. It then stops
/// the server and removes its directory.
#[derive(Debug)]
pub(crate) struct Guard {
    shell: Mutex<Child>,
}

const SCRIPT: &str = r#"
cat > /dev/null
pid=$(head -n 1 "$1/data/postmaster.pid" 2> /dev/null)
if [ -n "$pid" ]; then
    kill -QUIT "$pid" 2> /dev/null
    tries=0
    while kill -0 "$pid" 2> /dev/null && [ $tries -lt 100 ]; do sleep 0.05; tries=$((tries + 1)); done
fi
rm -rf "$1"
"#;

impl Guard {
    pub(crate) fn new(user: User, directory: &Path) -> Self {
        let mut command = user.command(Path::new("/bin/sh"));
        command.args(["-c", SCRIPT, "guard"]).arg(directory);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Self {
            shell: Mutex::new(command.spawn().expect("a shell starts")),
        }
    }

    /// Stops the server and removes its directory now.
    pub(crate) fn clean_up(&self) {
        let mut shell = self.shell.lock();
        drop(shell.stdin.take());
        // The shell exits by itself within seconds.
        let _ = shell.wait();
    }
}
