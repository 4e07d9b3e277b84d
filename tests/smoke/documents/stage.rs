//! The servers and the shell in which a page runs.

use holdfast_postgres_testing::{Options, Server, local_binaries};
use holdfast_test_ports::free_port;
use holdfast_tests::{holdfast_binary, search_path, workspace_path};
use std::fs;
use std::process::{Command, Stdio};
use tempfile::TempDir;

use super::page::{Page, find_missing_line};

/// A generous time limit for a page, in seconds.
const LIMIT: &str = "500";

/// The number of free addresses that a page gets, as `$ADDRESS1` and so on.
const ADDRESSES: usize = 8;

/// With this variable, an output that is missing or outdated is written into its page.
const RECORD: &str = "HOLDFAST_WRITE_DOCS";

/// The servers that the pages call `db1.example` and `db9.example`.
pub(super) struct Stage {
    pub(super) db1: Server,
    pub(super) db9: Server,
}

/// Starts a server with the database `shop` that the pages use.
pub(super) fn start_shop() -> Server {
    let server = Server::start_alike(Options::default());
    server.psql("postgres", "CREATE DATABASE shop");
    let table = "CREATE TABLE orders (id int PRIMARY KEY, item text, price int)";
    let rows = "INSERT INTO orders SELECT n, 'item ' || n, n * 10 FROM generate_series(1, 1000) n";
    server.psql("shop", &format!("{table}; {rows}"));
    server
}

impl Stage {
    pub(super) fn start() -> Self {
        Self {
            db1: start_shop(),
            db9: Server::start(Options::default()),
        }
    }

    /// Runs a page, after the file of its name in `stages/`.
    pub(super) fn check_page(&self, name: &str) {
        let path = workspace_path(name);
        let text = fs::read_to_string(&path).expect("the page");
        let page = Page::parse(&text);
        let stem = path.file_stem().expect("a name").to_ascii_lowercase();
        let outputs = self.run_script(&format!(". $STAGES/{}.sh\n{}", stem.display(), page.script));

        let mut recorded: Vec<String> = page.lines.iter().map(ToString::to_string).collect();
        let mut differences = Vec::new();
        // The last example comes first, so that a new output does not move the lines of the others.
        for example in page.examples.iter().rev() {
            let line = example.line;
            let printed =
                fs::read_to_string(outputs.path().join(line.to_string())).expect("an output");
            let shown = &page.lines[example.output.clone()];
            let missing = find_missing_line(shown, &printed);
            if let Some(missing) = missing {
                differences.push(format!(
                    "{name}:{line} shows\n{missing}\nbut the command printed\n{printed}"
                ));
            }
            if missing.is_some() || shown.is_empty() {
                let lines = printed
                    .trim_end()
                    .lines()
                    .map(|line| line.trim_end().to_owned());
                recorded.splice(example.output.clone(), lines);
            }
        }
        if std::env::var_os(RECORD).is_some() {
            fs::write(&path, recorded.join("\n") + "\n").expect("the page is written");
        } else {
            assert!(
                differences.is_empty(),
                "{}\nSet {RECORD}=1 to update the page.",
                differences.join("\n")
            );
        }
    }

    /// Runs commands in an empty home directory. Returns the directory `$OUTPUTS`.
    pub(super) fn run_script(&self, commands: &str) -> TempDir {
        let home = tempfile::tempdir().expect("a temporary directory");
        let outputs = tempfile::tempdir().expect("a temporary directory");
        let script = outputs.path().join("script");
        // The trace has a descriptor of its own, which keeps the trace out of the recorded outputs.
        let start = "exec >$OUTPUTS/trace 2>&1 9>&1; BASH_XTRACEFD=9; set -x; . $STAGES/common.sh";
        fs::write(&script, format!("{start}\n{commands}")).expect("a file");
        let addresses = (1..=ADDRESSES).map(|number| {
            (
                format!("ADDRESS{number}"),
                format!("127.0.0.1:{}", free_port()),
            )
        });
        // `timeout` also ends any background processes of the page.
        let status = Command::new("timeout")
            .args(["--kill-after=10", LIMIT, "bash"])
            .arg(&script)
            .current_dir(home.path())
            .env("HOME", home.path())
            .env("OUTPUTS", outputs.path())
            .env("STAGES", workspace_path("tests/smoke/documents/stages"))
            .env("HOLDFAST_BIN", holdfast_binary())
            .env("HOLDFAST_COORDINATOR", "")
            .env("HOLDFAST_NO_SERVICE", "1")
            .env("PATH", search_path())
            .env("PSQL", local_binaries().join("psql"))
            .env("PGPORT", self.db1.port().to_string())
            .env("DB1_PORT", self.db1.port().to_string())
            .env("DB1_DATA", self.db1.data())
            .env("DB9_PORT", self.db9.port().to_string())
            .envs(addresses)
            .env_remove("HOLDFAST_PASSPHRASE")
            .env_remove("PGPASSWORD")
            .env_remove("XDG_STATE_HOME")
            .env_remove("XDG_CONFIG_HOME")
            .env_remove("HOLDFAST_PROFILE")
            .stdin(Stdio::null())
            .status()
            .expect("timeout and bash start");
        let trace = fs::read(outputs.path().join("trace")).expect("the trace");
        assert!(
            status.success(),
            "{}\n{status}",
            String::from_utf8_lossy(&trace)
        );
        outputs
    }
}
