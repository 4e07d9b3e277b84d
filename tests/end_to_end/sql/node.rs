//! A single-process cluster that listens for SQL, with helpers for running `psql`.

use holdfast_test_ports::free_port;
use holdfast_tests::{Output, Process, run, run_with, wait_until};
use std::path::Path;
use std::process::{Command, Stdio};
use tempfile::TempDir;

pub(crate) struct SqlNode {
    directory: TempDir,
    coordinator: String,
    sql_port: String,
    process: Process,
}

impl SqlNode {
    /// Starts one process with a worker and an embedded member that contains three accounts.
    pub(crate) fn with_everything() -> Self {
        let place = Self::start(&["--sql-addr", "127.0.0.1:0", "--sql-trust-loopback"]);
        let member = place.log_address("mvcc member listens on ");
        for line in [
            "create-table app.accounts",
            "put app.accounts alice 100",
            "put app.accounts bob 50",
            "put app.accounts carol 25",
        ] {
            let mut arguments = vec!["mvcc"];
            arguments.extend(line.split_whitespace());
            arguments.extend(["--member", &member]);
            let output = run(&arguments);
            assert_eq!(output.code, 0, "{line}: {}", output.stderr);
        }
        place
    }

    /// Starts one process with a coordinator, a worker and a member.
    pub(crate) fn start(more: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| directory.path().join(name).to_string_lossy().into_owned();
        let mvcc = format!("bank={}@127.0.0.1:0", path("bank"));
        let mut arguments = vec!["start".to_owned(), "--single".to_owned()];
        arguments.extend(["--mvcc".to_owned(), mvcc]);
        Self::launch(directory, arguments, more)
    }

    /// Starts only a coordinator, so jobs wait for ever.
    pub(crate) fn without_workers() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let key = directory.path().join("cluster.key");
        let key = key.to_string_lossy().into_owned();
        assert_eq!(run(&["init", "--key-file", &key]).code, 0);
        let arguments = ["start", "--role", "coordinator", "--key-file", &key];
        let arguments = arguments.map(ToOwned::to_owned).to_vec();
        let more = ["--sql-addr", "127.0.0.1:0", "--sql-trust-loopback"];
        let place = Self::launch(directory, arguments, &more);
        wait_until("the cluster takes its identity", || {
            place.holdfast(&["init"]).code == 0
        });
        place
    }

    fn launch(directory: TempDir, mut arguments: Vec<String>, more: &[&str]) -> Self {
        let coordinator = format!("127.0.0.1:{}", free_port());
        let data = directory.path().join("data").to_string_lossy().into_owned();
        arguments.extend(["--listen".to_owned(), coordinator.clone()]);
        arguments.extend(["--data-dir".to_owned(), data]);
        arguments.extend(more.iter().map(ToString::to_string));
        let process = Process::start("node", directory.path(), arguments);
        let mut place = Self {
            directory,
            coordinator,
            sql_port: String::new(),
            process,
        };
        let address = place.log_address("SQL is spoken on ");
        place.sql_port = address.rsplit(':').next().expect("a port").to_owned();
        place
    }

    /// Waits for a log line that begins with `words`, and returns the rest of it.
    fn log_address(&self, words: &str) -> String {
        self.process.wait_for_output(words);
        let log = self.process.log();
        let rest = log.lines().find_map(|line| line.strip_prefix(words));
        rest.expect("a line begins so").trim().to_owned()
    }

    /// The collection's URI.
    pub(crate) fn collection(&self) -> String {
        format!("file://{}", self.directory.path().join("backups").display())
    }

    /// Builds a `psql` command that sends each statement separately.
    pub(crate) fn command(&self, statements: &[&str]) -> Command {
        let mut command = Command::new("psql");
        command
            .args([
                "-X",
                "-h",
                "127.0.0.1",
                "-p",
                &self.sql_port,
                "-U",
                "ann",
                "-d",
                "bank",
            ])
            .env("PGCONNECT_TIMEOUT", "20")
            .env("PAGER", "cat")
            .env("LC_ALL", "C")
            .env_remove("PGOPTIONS")
            .stdin(Stdio::null());
        for statement in statements {
            command.args(["-c", statement]);
        }
        command
    }

    /// Runs statements in `psql` and returns the output in order of arrival: notices first, an
    /// error last.
    pub(crate) fn psql(&self, statements: &[&str]) -> String {
        let output = self.command(statements).output();
        let output = output.expect("psql starts: run `apt-get install postgresql-15`");
        let stderr = String::from_utf8_lossy(&output.stderr);
        let (notices, error) = match stderr.find("ERROR:") {
            Some(at) => stderr.split_at(at),
            None => (stderr.as_ref(), ""),
        };
        format!(
            "{notices}{}{error}",
            String::from_utf8_lossy(&output.stdout)
        )
    }

    /// Returns a statement's single value, or its command tag.
    pub(crate) fn ask(&self, statement: &str) -> String {
        let mut command = self.command(&[statement]);
        let output = command.arg("-At").output().expect("psql starts");
        let text = if output.stdout.is_empty() {
            output.stderr
        } else {
            output.stdout
        };
        String::from_utf8_lossy(&text).trim().to_owned()
    }

    /// Kills the process with `kill -9` and restarts it. The SQL port must be fixed.
    pub(crate) fn restart(&mut self) {
        self.process.kill();
        self.process.restart();
    }

    /// Returns the process's log.
    pub(crate) fn log(&self) -> String {
        self.process.log()
    }

    /// Returns the cluster's directory, which includes its log.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Waits until a statement returns `expected`.
    pub(crate) fn until(&self, statement: &str, expected: &str) {
        let what = format!("{statement} gives {expected}");
        wait_until(&what, || self.ask(statement) == expected);
    }

    pub(crate) fn sql_port(&self) -> &str {
        &self.sql_port
    }

    /// Runs the binary against this cluster, as an operator would.
    pub(crate) fn holdfast(&self, arguments: &[&str]) -> Output {
        self.holdfast_with(arguments, "")
    }

    /// Runs the binary against this cluster with `input` on its standard input.
    pub(crate) fn holdfast_with(&self, arguments: &[&str], input: &str) -> Output {
        let mut all = vec!["--coordinator", &self.coordinator];
        all.extend(arguments);
        run_with(&all, input)
    }
}
