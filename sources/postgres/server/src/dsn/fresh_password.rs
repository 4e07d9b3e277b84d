//! Gets a password for each new connection, because the tokens of cloud providers expire.

use holdfast_env::{Env, PathUse, decode_text};
use holdfast_types::{Fault, Secret};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::process::Command;

use super::{Dsn, Host};

/// The variable with a shell command that prints a password. It is no part of a connection string,
/// because whoever may register a source could then run programs on the workers.
const COMMAND_VARIABLE: &str = "HOLDFAST_PG_PASSWORD_COMMAND";
const COMMAND_DEADLINE: Duration = Duration::from_secs(30);
/// The most output that is read of the command, in bytes.
const MAX_OUTPUT_BYTES: u64 = 64 << 10;

impl Dsn {
    /// Returns a copy with the password of this moment. It is the first line of `password_file`.
    /// Without that or any other password, it is the first line that the command prints.
    ///
    /// # Errors
    /// `FailedPrecondition` if the file cannot be read. `Unavailable` if the command fails.
    pub async fn with_fresh_password(&self, env: &Env) -> Result<Self, Fault> {
        let bytes = match (&self.password_file, std::env::var(COMMAND_VARIABLE)) {
            (Some(file), _) => read_file(env, file.clone()).await?,
            (None, Ok(command)) if self.password.is_none() && !command.is_empty() => {
                Box::pin(self.run_command(&command)).await?
            }
            _ => return Ok(self.clone()),
        };
        let text = decode_text("the password", bytes)?;
        let line = text.lines().next().filter(|line| !line.is_empty());
        Ok(Self {
            password: line.map(|line| Secret::new(line.to_owned())),
            ..self.clone()
        })
    }

    async fn run_command(&self, command: &str) -> Result<Vec<u8>, Fault> {
        let (Host::Tcp(host) | Host::Local(host)) = &self.host;
        let running = async {
            let mut child = Command::new("sh")
                .args(["-c", command])
                .env("PGHOST", host)
                .env("PGPORT", self.port.to_string())
                .env("PGUSER", &self.user)
                .env("PGDATABASE", &self.database)
                .stdin(Stdio::null())
                .stdout(Stdio::piped())
                .kill_on_drop(true)
                .spawn()?;
            let mut output = Vec::new();
            if let Some(stdout) = child.stdout.take() {
                stdout
                    .take(MAX_OUTPUT_BYTES)
                    .read_to_end(&mut output)
                    .await?;
            }
            Ok::<_, std::io::Error>((child.wait().await?, output))
        };
        let why = match tokio::time::timeout(COMMAND_DEADLINE, running).await {
            Ok(Ok((status, output))) if status.success() => return Ok(output),
            Ok(Ok((status, _))) => status.to_string(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("it took more than {COMMAND_DEADLINE:?}"),
        };
        // Such a command usually asks a service, which may be down.
        let message = format!("the command in {COMMAND_VARIABLE} gave no password: {why}");
        Err(Fault::unavailable(message).hint("its own errors are in the worker's log"))
    }
}

async fn read_file(env: &Env, file: String) -> Result<Vec<u8>, Fault> {
    let disk = env.disk.clone();
    let paths = env.paths.clone();
    let reading = move || {
        let path = paths.check(&*disk, &file, PathUse::File)?;
        disk.read(&path).map_err(|error| {
            let message = format!(
                "cannot read the password file {}: {error}",
                file.escape_debug()
            );
            Fault::precondition(message).hint("the file must be on the worker that connects")
        })
    };
    env.blocking(reading).await
}
