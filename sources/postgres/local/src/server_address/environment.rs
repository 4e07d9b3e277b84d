//! The local settings that PostgreSQL's clients use: environment variables, the user name, and the
//! default socket directory.

use std::path::Path;

/// The environment variables and the user of a command. Tests substitute their own.
pub trait Environment {
    /// Returns a variable. `HOME` has a value even if it is not set.
    fn variable(&self, name: &str) -> Option<String>;

    /// Returns the name of the operating system user who runs the command.
    fn user(&self) -> Option<String>;
}

/// The environment of this process.
#[derive(Debug, Clone, Copy)]
pub struct ProcessEnvironment;

impl Environment for ProcessEnvironment {
    fn variable(&self, name: &str) -> Option<String> {
        match name {
            "HOME" => std::env::home_dir()?.into_os_string().into_string().ok(),
            name => std::env::var(name).ok(),
        }
    }

    fn user(&self) -> Option<String> {
        whoami::username().ok()
    }
}

/// The socket directory of Linux distribution packages.
const PACKAGED_SOCKETS: &str = "/var/run/postgresql";
/// PostgreSQL's built-in default socket directory.
const SOCKETS: &str = "/tmp";

/// Returns whether `directory` is a default socket directory, which matches `localhost` in a
/// password file.
pub(super) fn is_usual(directory: &str) -> bool {
    [PACKAGED_SOCKETS, SOCKETS].contains(&directory)
}

/// Returns the host for an address that names none: the default socket directory if the socket
/// exists there, or else `localhost`.
pub(super) fn default_host(port: &str) -> &'static str {
    let directory = if Path::new(PACKAGED_SOCKETS).is_dir() {
        PACKAGED_SOCKETS
    } else {
        SOCKETS
    };
    let socket = Path::new(directory).join(format!(".s.PGSQL.{port}"));
    if socket.exists() {
        directory
    } else {
        "localhost"
    }
}

/// An environment that a test defines.
#[derive(Debug, Clone, Copy, Default)]
pub struct TestEnvironment<'a> {
    pub variables: &'a [(&'a str, &'a str)],
    pub user: Option<&'a str>,
}

impl Environment for TestEnvironment<'_> {
    fn variable(&self, name: &str) -> Option<String> {
        let mut variables = self.variables.iter();
        let found = variables.find(|(known, _)| *known == name);
        found.map(|(_, value)| (*value).to_owned())
    }

    fn user(&self) -> Option<String> {
        self.user.map(str::to_owned)
    }
}
