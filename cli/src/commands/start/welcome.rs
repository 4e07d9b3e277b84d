//! Tells whoever has started a secure coordinator how to get in.

use std::path::Path;

use super::first_admin::ADMIN;
use crate::args::DEFAULT_COORDINATOR;
use crate::roles::StartedView;
use crate::typed_line;

/// How the command line gets the cluster key.
#[derive(Debug)]
pub(super) enum KeyAccess {
    /// This user's commands find it.
    Found,
    /// The commands of root find it by the service's configuration.
    Sudo,
    /// Commands must name this file.
    Named(String),
}

/// Returns the lines that follow the addresses.
pub(super) fn describe(view: &StartedView, key: &KeyAccess, password_file: &str) -> Vec<String> {
    let Some(address) = view.address.as_deref().map(as_local) else {
        return Vec::new();
    };
    let mut words = vec!["status"];
    if address != DEFAULT_COORDINATOR {
        words.extend(["--coordinator", &address]);
    }
    let mut lines = vec![match key {
        KeyAccess::Found => format!("you are logged in: try `{}`", typed_line::command(words)),
        KeyAccess::Sudo => format!(
            "root is logged in: try `sudo {}`",
            typed_line::command(words)
        ),
        KeyAccess::Named(file) => {
            words.extend(["--key-file", file]);
            format!("the key logs you in: try `{}`", typed_line::command(words))
        }
    }];
    if view.http_address.is_some() || view.sql_address.is_some() {
        lines.push(if Path::new(password_file).exists() {
            format!("elsewhere, log in as {ADMIN} with the password in {password_file}")
        } else {
            "elsewhere, log in as a user with a role: see `holdfast user` and `holdfast role`"
                .to_owned()
        });
    }
    if let Some(sql) = view.sql_address.as_deref().map(as_local) {
        let user = if Path::new(password_file).exists() {
            ADMIN
        } else {
            "USER"
        };
        lines.push(format!("connect with `psql postgres://{user}@{sql}`"));
    }
    lines
}

/// Returns the address at which this machine reaches a port.
fn as_local(listen: &str) -> String {
    let listen = listen.replace("[::]:", "[::1]:");
    match listen.strip_prefix("0.0.0.0:") {
        Some(port) => format!("127.0.0.1:{port}"),
        None => listen,
    }
}
