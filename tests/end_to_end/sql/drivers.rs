//! Tests drivers for other languages: pinned versions of psycopg and pg, each installed separately
//! under the build directory, and Debian's JDBC driver.

use holdfast_tests::workspace_path;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::sql::node::SqlNode;

/// The expected output of `python.py`.
const PYTHON: &str = "\
version 160000
BACKUP 1 ['job_id', 'status', 'fraction_completed', 'rows'] ('succeeded', 1.0, 3)
text ['int', 'datetime', 'float', 'list', 'timedelta']
binary ['int', 'datetime', 'float', 'list', 'timedelta']
notice restorable
rows 2
prepared 1
error 42601 6 did you mean JOBS?
error 58P01
error 25001
detached succeeded
pipeline 1 (1,)
";

/// The expected output of `node.js`.
const NODE: &str = "\
BACKUP 1 {\"status\":\"succeeded\",\"fraction_completed\":1,\"rows\":\"3\"}
prepared succeeded true
rows 2 restorable
error 42601 6 did you mean JOBS?
error 42704 undefined list the jobs with: SHOW JOBS
several [ 1, 1 ]
";

/// The expected output of `Jdbc.java`.
const JAVA: &str = "\
version 16
succeeded 1.0
prepared succeeded true true
error 42601
error 25001
valid true
";

/// Returns a Python that has exactly the packages of a file. `name` must change with the file.
pub(crate) fn python_with(name: &str, requirements: &Path) -> PathBuf {
    let environment = installed(name, |environment| {
        run(
            Command::new("python3")
                .args(["-m", "venv", "--clear"])
                .arg(environment),
            "python3 -m venv (run `apt-get install python3-venv`)",
        );
        run(
            Command::new(environment.join("bin/python"))
                .args(["-m", "pip", "install", "-q", "--no-deps", "-r"])
                .arg(requirements),
            "pip install",
        );
    });
    environment.join("bin/python")
}

#[test]
#[ignore = "long"]
fn a_python_driver_runs_statements() {
    let python = python_with("psycopg-3.3.11", &source("requirements.txt"));
    let place = SqlNode::with_everything();
    let said = talk(Command::new(python).arg(source("python.py")), &place);
    assert_eq!(said, PYTHON);
}

#[test]
fn a_node_driver_runs_statements() {
    let environment = installed("pg-8.23.1", |environment| {
        std::fs::create_dir_all(environment).expect("a directory");
        for file in ["package.json", "package-lock.json"] {
            std::fs::copy(source(file), environment.join(file)).expect("a copy");
        }
        run(
            Command::new("npm")
                .args(["ci", "--silent", "--no-audit", "--no-fund"])
                .arg("--ignore-scripts")
                .current_dir(environment),
            "npm ci (install Node.js 26 or newer)",
        );
    });
    let place = SqlNode::with_everything();
    let modules = environment.join("node_modules");
    let mut node = Command::new("node");
    node.env("NODE_PATH", modules).arg(source("node.js"));
    assert_eq!(talk(&mut node, &place), NODE);
}

#[test]
fn a_java_driver_runs_statements() {
    let place = SqlNode::with_everything();
    let mut java = Command::new("java");
    java.args(["-cp", "/usr/share/java/postgresql.jar"])
        .arg(source("Jdbc.java"));
    assert_eq!(talk(&mut java, &place), JAVA);
}

fn source(file: &str) -> PathBuf {
    workspace_path("tests/end_to_end/sql/drivers").join(file)
}

/// Returns a driver's directory, installing the driver on first use.
fn installed(name: &str, install: impl FnOnce(&Path)) -> PathBuf {
    let environment = workspace_path("target/drivers").join(name);
    let made = environment.join("made");
    if !made.exists() {
        install(&environment);
        std::fs::write(&made, "").expect("a mark that it is complete");
    }
    environment
}

fn run(command: &mut Command, what: &str) -> String {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("{what}: {error}"));
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{what}: {said}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs a program against a cluster, and returns its output.
fn talk(program: &mut Command, place: &SqlNode) -> String {
    let program = program.args([place.sql_port(), &place.collection()]);
    run(program, "a driver's program")
}
