//! Confines a private server with Landlock, as far as the kernel can.
//!
//! A restore runs the backup's functions as a superuser, and whoever may create one in the database has written
//! them. They must reach neither the worker's keys and files nor another server.

use std::io;
use std::path::Path;
use tokio::process::{Child, Command};
use tokio::runtime::Handle;

/// Starts a command that can run `postgres`, writes only below `writable`, and connects to nothing.
pub(super) fn spawn(command: &mut Command, postgres: &Path, writable: &Path) -> io::Result<Child> {
    let runtime = Handle::current();
    // A thread stays confined for good, and its children inherit that.
    std::thread::scope(|scope| {
        let spawning = scope.spawn(|| {
            let _entered = runtime.enter();
            confine_thread(postgres, writable).map_err(io::Error::other)?;
            command.spawn()
        });
        spawning.join().map_err(|_| io::ErrorKind::Other)?
    })
}

#[cfg(target_os = "linux")]
fn confine_thread(postgres: &Path, writable: &Path) -> Result<(), landlock::RulesetError> {
    use landlock::{
        ABI, Access, AccessFs, AccessNet, Ruleset, RulesetAttr, RulesetCreatedAttr, Scope,
        path_beneath_rules,
    };
    use std::path::PathBuf;

    const NEWEST: ABI = ABI::V9;
    /// What any program needs.
    const SYSTEM: [&str; 13] = [
        "/bin",
        "/dev/urandom",
        "/etc/group",
        "/etc/hosts",
        "/etc/ld.so.cache",
        "/etc/localtime",
        "/etc/nsswitch.conf",
        "/etc/passwd",
        "/etc/ssl/openssl.cnf",
        "/lib",
        "/lib64",
        "/nix/store",
        "/usr",
    ];

    let mut readable = SYSTEM.map(PathBuf::from).to_vec();
    readable.extend(postgres.parent().map(Path::to_owned));
    if let Some(prefix) = postgres.ancestors().nth(2) {
        readable.extend(["lib", "lib64", "share"].map(|name| prefix.join(name)));
    }
    for list in super::SEARCH_PATHS.into_iter().filter_map(std::env::var_os) {
        readable.extend(std::env::split_paths(&list));
    }
    Ruleset::default()
        .handle_access(AccessFs::from_all(NEWEST))?
        .handle_access(AccessNet::ConnectTcp)?
        .scope(Scope::from_all(NEWEST))?
        .create()?
        .add_rules(path_beneath_rules(readable, AccessFs::from_read(NEWEST)))?
        .add_rules(path_beneath_rules(
            [writable, Path::new("/dev/null")],
            AccessFs::from_all(NEWEST),
        ))?
        .restrict_self()?;
    Ok(())
}

#[cfg(not(target_os = "linux"))]
fn confine_thread(_postgres: &Path, _writable: &Path) -> io::Result<()> {
    Ok(())
}
