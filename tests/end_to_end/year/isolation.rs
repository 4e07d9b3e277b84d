//! Runs a test in a network namespace of its own. No packet leaves it, and the machine's network
//! stays as it is.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

/// The variable that is set for the process inside the namespace.
const IS_INSIDE: &str = "HOLDFAST_YEAR_IS_INSIDE";

/// The last line of a test that has passed. A wrong name would run no test, and still exit with 0.
const PASSED: &str = "the test has passed in its own network";

/// Starts the test with this full name again in a new namespace, where this call runs `test`.
/// Without the right to make one, the test is left out, except in CI.
pub(super) fn run_in_own_network(name: &str, test: impl FnOnce()) {
    if std::env::var_os(IS_INSIDE).is_some() {
        test();
        println!("{PASSED}");
        return;
    }
    if let Err(reason) = try_namespace() {
        let message = format!(
            "not tested: {reason}; this test makes network namespaces: it needs iproute2, and root with \
             CAP_SYS_ADMIN and CAP_NET_ADMIN (a container must be started with `--privileged`)"
        );
        assert!(std::env::var_os("CI").is_none(), "{message}");
        eprintln!("{message}");
        return;
    }
    let mut command = Command::new("unshare");
    command.arg("--net");
    command.arg(std::env::current_exe().expect("the test's program"));
    command.args(["--exact", name, "--include-ignored", "--nocapture"]);
    command.env(IS_INSIDE, "1");
    // The year judges how soon protection returns.
    command.env_remove("HOLDFAST_SHORT_PAUSES_FOR_TESTS");
    for proxy in ["HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"] {
        command.env_remove(proxy);
    }
    let mut child = command.stdout(Stdio::piped()).spawn().expect("unshare");
    let output = BufReader::new(child.stdout.take().expect("a pipe"));
    let mut has_passed = false;
    for line in output.lines().map_while(Result::ok) {
        has_passed |= line == PASSED;
        println!("{line}");
    }
    let status = child.wait().expect("a child can be waited for");
    assert!(status.success() && has_passed, "{name} failed: {status}");
}

fn try_namespace() -> Result<(), String> {
    let output = Command::new("unshare")
        .args("--net ip link add name trial type bridge".split(' '))
        .output()
        .map_err(|error| format!("unshare cannot be run: {error}"))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
    }
}
