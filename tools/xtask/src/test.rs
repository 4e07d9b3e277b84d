//! `cargo xtask test`, the short test run of README.md. It is plain `cargo test`, with what cargo has
//! no place for: PostgreSQL and PgBouncer are found or fetched before the build, and the end says what was left out.

use crate::step::{Steps, execute};
use crate::suites::{self, Choice};
use crate::test_functions::{TestKind, list_tests};
use crate::tree::{self, Tree};
use crate::{Result, command_coverage, pgbouncer, postgres, test_times};

/// Runs the tests, and prints what they leave out.
pub(crate) fn run() -> Result<()> {
    let mut steps = Steps::default();
    let result = run_steps(&mut steps);
    println!("\n{}", steps.table());
    result?;
    println!("\n{}\ntest: ok", describe_left_out(&Tree::read()?));
    Ok(())
}

/// Runs the tests as steps of a longer run.
pub(crate) fn run_steps(steps: &mut Steps) -> Result<()> {
    let root = tree::root();
    command_coverage::clear_log()?;
    test_times::clear_log()?;
    steps.run("PostgreSQL", || postgres::provide(&root))?;
    steps.run("PgBouncer", || pgbouncer::provide(&root))?;
    steps.command("build", &root, "cargo test --locked --no-run")?;
    steps.run("tests", || {
        if !suites::has_nextest(&root) {
            return execute(&root, "cargo test --locked --no-fail-fast -- --quiet");
        }
        // cargo runs one test program after the other, and each leaves cores idle at its end.
        suites::run(&root, "--status-level slow", Choice::Gate)?;
        execute(&root, "cargo test --locked --doc -- --quiet")
    })
}

fn describe_left_out(tree: &Tree) -> String {
    let mut text = "Left out:\n".to_owned();
    for suite in suites::find(&tree.metadata) {
        text += &format!(
            "  the suite {:<12}  needs more servers   cargo test --test {0}\n",
            suite.name
        );
    }
    let tests = tree.files.iter().flat_map(list_tests);
    let long = tests
        .filter(|test| matches!(test.kind, TestKind::Long { .. }))
        .count();
    text += &format!(
        "  {:<44} cargo xtask ci --long\n",
        format!("{long} long tests")
    );
    text + "`cargo xtask servers` installs those servers, some as root. `cargo xtask ci` does so too, and\n\
            runs all suites, the lints and more simulator seeds."
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_out_is_named_with_its_command() {
        let text = describe_left_out(&Tree::read().expect("the tree"));
        for command in ["--test postgres", "--test end_to_end", "ci --long"] {
            assert!(text.contains(command), "{text}");
        }
        assert!(
            !text.contains("smoke") && !text.contains(" 0 long"),
            "{text}"
        );
    }
}
