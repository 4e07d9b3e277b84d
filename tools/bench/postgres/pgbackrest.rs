//! Comparison with pgBackRest. It reads the server's files, so both must be on this machine.

use holdfast_types::Fault;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use tempfile::TempDir;

use super::super::{local_error, scratch};
use super::data::STREAMS;
use super::figures::Sample;
use super::program::Program;
use super::server::Server;
use super::{Bench, removed, size_of};

/// Runs pgBackRest against the measured server.
#[derive(Debug)]
pub(super) struct PgBackRest {
    data: String,
    port: String,
    socket: String,
    role: String,
    /// The owner of the server's files, as whom pgBackRest runs. `None` if that is the current
    /// user.
    owner: Option<(u32, u32)>,
    /// A directory owned by that user.
    directory: TempDir,
}

impl PgBackRest {
    /// Finds pgBackRest, or returns the reason why it cannot be compared.
    pub(super) async fn find(
        server: &Server,
        is_local: bool,
        parent: Option<String>,
    ) -> Result<Result<Self, String>, Fault> {
        if Program::new("pgbackrest")
            .args(["version"])
            .run()
            .await
            .is_err()
        {
            return Ok(Err("not installed".to_owned()));
        }
        if !is_local {
            return Ok(Err("the server's files are not on this machine".to_owned()));
        }
        let question = "SELECT concat_ws(E'\\n', current_setting('data_directory'), current_setting('port'), \
            split_part(current_setting('unix_socket_directories'), ',', 1), current_user)";
        let Ok(answer) = server.run_sql(None, &[question.to_owned()]).await else {
            return Ok(Err(
                "the role may not read the server's data_directory setting".to_owned(),
            ));
        };
        let mut answer = answer.lines().map(ToOwned::to_owned);
        let mut next = || answer.next().unwrap_or_default();
        let data = next();
        let port = next();
        let socket = next();
        let role = next();
        let (Ok(files), Ok(own)) = (std::fs::metadata(&data), std::fs::metadata("/proc/self"))
        else {
            return Ok(Err("the server's files cannot be read".to_owned()));
        };
        let owner = (files.uid() != own.uid()).then_some((files.uid(), files.gid()));
        if owner.is_some() && own.uid() != 0 {
            return Ok(Err("the server's files belong to another user".to_owned()));
        }
        let directory = scratch(parent)?;
        if let Some((uid, gid)) = owner {
            chown(directory.path(), Some(uid), Some(gid))
                .map_err(|error| local_error("give a directory to the server's user", &error))?;
        }
        Ok(Ok(Self {
            data,
            port,
            socket,
            role,
            owner,
            directory,
        }))
    }

    /// Builds a command that concerns the data directory `data`.
    fn program(&self, command: &str, data: &str, more: &[&str]) -> Program {
        let path = |name: &str| self.directory.path().join(name).display().to_string();
        let program = Program::new("pgbackrest").args([
            "--no-config".to_owned(),
            "--stanza=holdfast-bench".to_owned(),
            format!("--pg1-path={data}"),
            format!("--repo1-path={}", path("repository")),
            format!("--lock-path={}", path("lock")),
            format!("--log-path={}", path("log")),
            "--log-level-file=off".to_owned(),
            "--log-level-console=off".to_owned(),
            "--log-level-stderr=error".to_owned(),
        ]);
        let program = program.args(more).args([command]);
        match self.owner {
            Some((uid, gid)) => program.owner(uid, gid),
            None => program,
        }
    }

    /// Builds a command that connects to the measured server.
    fn on_server(&self, command: &str, more: &[&str]) -> Program {
        self.program(command, &self.data, more).args([
            format!("--pg1-port={}", self.port),
            format!("--pg1-socket-path={}", self.socket),
            format!("--pg1-user={}", self.role),
        ])
    }

    /// Writes the files of the last backup into a new directory. No server starts on them.
    pub(super) async fn restore(&self, bench: &Bench<'_>) -> Result<Sample, Fault> {
        let data = self.directory.path().join("restored");
        let spool = format!(
            "--spool-path={}",
            self.directory.path().join("spool").display()
        );
        let options = ["--type=none", &spool, &format!("--process-max={STREAMS}")];
        let restore = self.program("restore", &data.display().to_string(), &options);
        let sample = bench.meter.measure(vec![restore]).await;
        removed(&data)?;
        sample
    }

    /// Takes a full backup into a new repository.
    pub(super) async fn full(&self, bench: &Bench<'_>) -> Result<Sample, Fault> {
        let repository = self.directory.path().join("repository");
        removed(&repository)?;
        let named = |fault: Fault| Fault::internal(fault.message);
        let create = self.on_server("stanza-create", &[]);
        bench.server.sealed(create).run().await.map_err(named)?;
        let processes = format!("--process-max={STREAMS}");
        let backup = self.on_server(
            "backup",
            &[
                "--type=full",
                "--compress-type=zst",
                "--compress-level=1",
                "--no-archive-check",
                "--start-fast",
                "--repo1-retention-full=1",
                &processes,
            ],
        );
        let sample = bench
            .meter
            .measure(vec![bench.server.sealed(backup)])
            .await?;
        Ok(Sample {
            stored: Some(stored(&repository)),
            ..sample
        })
    }
}

fn stored(repository: &Path) -> u64 {
    size_of(&repository.join("backup"))
}
