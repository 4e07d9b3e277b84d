//! A machine on which `holdfast protect` runs its cluster of one process.

use holdfast_postgres_testing::Server;
use holdfast_test_ports::free_port;
use holdfast_tests::{Output, TestDirectory, type_line, wait_explained, wait_until};
use serde_json::Value;
use std::time::Duration;

use super::Background;

/// A machine that runs Holdfast. The collection is on none of them.
pub(crate) struct Machine<'a> {
    home: &'a TestDirectory,
    collection: &'a str,
    listen: String,
    console: String,
    _process: Background<'a>,
}

impl<'a> Machine<'a> {
    pub(crate) fn new(home: &'a TestDirectory, collection: &'a str) -> Self {
        Self {
            home,
            collection,
            listen: format!("127.0.0.1:{}", free_port()),
            console: format!("127.0.0.1:{}", free_port()),
            _process: Background(home),
        }
    }

    /// Gives the cluster's process these environment variables. Call it before `protect`.
    pub(crate) fn set_variables(&self, variables: &[(String, String)]) {
        let lines: Vec<_> = variables
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        std::fs::create_dir(self.home.path("one")).expect("a directory");
        std::fs::write(self.home.path("one/environment"), lines.join("\n")).expect("a file");
    }

    pub(crate) fn types(&self, line: &str) -> Output {
        let variables = format!(
            "export HOLDFAST_COORDINATOR={} C={}",
            self.listen, self.collection
        );
        type_line(self.home.root(), &format!("{variables}; {line}"))
    }

    #[track_caller]
    pub(crate) fn expect(&self, line: &str, code: i32, text: &str) {
        let output = self.types(line);
        let has_text = output.stdout.contains(text) || output.stderr.contains(text);
        assert!(
            output.code == code && has_text,
            "{line}: {text}: {output:?}"
        );
    }

    /// Repeats a line until it prints a text.
    #[track_caller]
    pub(crate) fn wait_for_text(&self, line: &str, text: &str) -> Output {
        wait_explained(text, || match self.types(line) {
            output if output.stdout.contains(text) => Ok(output),
            output => Err(format!("{output:?}")),
        })
    }

    pub(crate) fn protect(&self, server: &Server, options: &str) -> String {
        self.protect_at(&server.dsn_as("backup", "shop"), options)
    }

    pub(crate) fn protect_at(&self, address: &str, options: &str) -> String {
        format!(
            "holdfast protect {address} INTO $C --yes --data-dir one --listen {} --http-addr {} {options}",
            self.listen, self.console,
        )
    }

    /// Protects the database `shop` with a recovery point of a second, and without restore tests.
    pub(crate) fn protect_quickly(&self, server: &Server, options: &str) {
        let options = format!("--recovery-point 1s --prove never {options}");
        self.expect(
            &self.protect_at(&server.dsn("shop"), &options),
            0,
            "shop is protected",
        );
    }

    /// Returns what the newest state answers to a query.
    pub(crate) fn query_newest(&self, sql: &str) -> Output {
        self.types(&format!(
            "holdfast query shop \"{sql}\" --format csv | tail -n 1"
        ))
    }

    pub(crate) fn wait_until_well(&self) {
        wait_until("all is well", || self.types("holdfast health").code == 0);
    }

    pub(crate) fn lose_power(&self) {
        // The process keeps its port until its last thread has ended.
        let running = "grep -sqv '^[0-9]* ([^)]*) Z' /proc/$(cat one/holdfast.pid)/task/*/stat";
        self.types(&format!(
            "kill -9 $(cat one/holdfast.pid); while {running}; do sleep 0.1; done"
        ))
        .assert_ok();
    }

    pub(crate) fn list_chains(&self) -> Vec<String> {
        let listed = self.types("holdfast backups list $C --json");
        let listed: Value = serde_json::from_str(&listed.stdout).expect("a list of chains");
        let chains = listed["chains"].as_array().into_iter().flatten();
        chains.map(|chain| chain["subdir"].to_string()).collect()
    }

    /// An expiry follows each full.
    pub(crate) fn await_expiry(&self, chain: &String) {
        wait_until("the chain has expired", || {
            self.take_full();
            std::thread::sleep(Duration::from_secs(15));
            !self.list_chains().contains(chain)
        });
    }

    pub(crate) fn take_full(&self) {
        let before = self.list_chains().pop();
        let full = "holdfast schedule list | awk '/FULL/ { print $1 }'";
        self.types(&format!("holdfast schedule run $({full})"))
            .assert_ok();
        wait_until("there is a new chain", || {
            self.list_chains().pop() != before
        });
        // The list has a chain before its job has made it the latest.
        wait_until("its job has ended", || {
            let running = self.types("holdfast job list --state running").stdout;
            !running.contains("BACKUP")
        });
    }
}
