//! Moves a server's data to a newer major version with `pg_upgrade`.

use std::fs;

use super::Server;
use crate::options::Options;

impl Server {
    /// Starts a server of a newer release with the data of `old`, which must be stopped.
    ///
    /// # Panics
    /// With the output of `pg_upgrade`, if that fails.
    #[must_use]
    pub fn upgraded_from(old: &Self, options: Options) -> Self {
        let new = Self::place(options);
        new.initialise();
        new.finish_setup();
        let mut command = new.user.command(&new.binaries.join("pg_upgrade"));
        command.current_dir(&new.directory);
        command.args(["--no-sync", "--username", &new.superuser()]);
        command.arg("--old-bindir").arg(&old.binaries);
        command.arg("--old-datadir").arg(old.data());
        command.arg("--new-datadir").arg(new.data());
        let output = command.output().expect("pg_upgrade starts");
        let runs = fs::read_dir(new.data().join("pg_upgrade_output.d"));
        let logs = runs.into_iter().flatten().flatten();
        let logs = logs.map(|run| run.path().join("log/pg_upgrade_server.log"));
        let logs: String = logs.flat_map(fs::read_to_string).collect();
        assert!(
            output.status.success(),
            "pg_upgrade failed: {}{}{logs}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        new.launch();
        new
    }
}
