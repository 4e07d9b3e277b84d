//! Tests the built binary's exit codes and its use of stdout and stderr.

use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output, Stdio};

/// Returns an address on which nothing listens.
fn dead_address() -> String {
    format!("127.0.0.1:{}", holdfast_test_ports::free_port())
}

fn holdfast(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_holdfast"))
        .args(arguments)
        .env_remove("HOLDFAST_COORDINATOR")
        .env_remove("HOLDFAST_KEY_FILE")
        .stdin(Stdio::null())
        .output()
        .expect("the binary runs")
}

fn code(output: &Output) -> Option<i32> {
    output.status.code()
}

fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn version_is_data() {
    let text = holdfast(&["version"]);
    assert_eq!(code(&text), Some(0));
    assert_eq!(
        stdout(&text),
        format!("holdfast {}\n", env!("CARGO_PKG_VERSION"))
    );
    let json = holdfast(&["version", "--json"]);
    let json: serde_json::Value = serde_json::from_slice(&json.stdout).expect("JSON");
    assert_eq!(json["version"], env!("CARGO_PKG_VERSION"));
}

#[test]
fn completions_know_the_commands() {
    let output = holdfast(&["completions", "bash"]);
    assert_eq!(code(&output), Some(0));
    assert!(stdout(&output).contains("revision-history"));
}

#[test]
fn every_command_has_a_manual_page() {
    let directory = tempfile::tempdir().expect("a directory");
    let pages = directory.path().join("man1");
    let output = holdfast(&["man", pages.to_str().expect("UTF-8")]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    for (page, text) in [
        ("holdfast.1", "Exit codes"),
        ("holdfast-backup.1", "holdfast backup postgres://"),
        ("holdfast-backups-expire.1", "older"),
    ] {
        let page = std::fs::read_to_string(pages.join(page)).expect(page);
        assert!(page.contains(text), "{page}");
    }
    assert!(!pages.join("holdfast-snapshots.1").exists(), "it is hidden");
}

#[test]
fn bad_usage_is_2_and_says_how() {
    for arguments in [
        &["backup", "bank"][..],
        &[
            "backup",
            "bank",
            "--into",
            "file:///b",
            "--start-chain",
            "--append",
        ],
        &["backup", "postgres://u@h/d", "INTO", "/b", "--detach"],
        &["restore", "/b", "postgres://u@h/d", "--into-source", "s"],
        &["fly"],
        &["restore", "--local", "--from", "file:///nowhere"],
        &["job", "list", "--state", "flying"],
        &["start", "--role", "coordinator"],
        &["start", "--data-dir", "d"],
        &["status", "--coordinator", "nonsense"],
    ] {
        let output = holdfast(arguments);
        assert_eq!(code(&output), Some(2), "{arguments:?}: {}", stderr(&output));
        assert!(stdout(&output).is_empty(), "{arguments:?}");
        assert!(stderr(&output).contains("error"), "{arguments:?}");
    }
}

#[test]
fn nobody_there_is_5_with_a_hint_on_stderr() {
    let address = dead_address();
    let output = holdfast(&["mvcc", "status", "--member", &address]);
    assert_eq!(code(&output), Some(5), "{}", stderr(&output));
    assert!(stdout(&output).is_empty());
    assert!(
        stderr(&output).starts_with("error: "),
        "{}",
        stderr(&output)
    );

    let output = holdfast(&["status", "--json", "--coordinator", &address]);
    assert_eq!(code(&output), Some(5), "{}", stderr(&output));
    let error: serde_json::Value = serde_json::from_slice(&output.stderr).expect("JSON");
    assert_eq!(error["error"]["code"], "unavailable");
    let message = error["error"]["message"].as_str().expect("a message");
    assert!(message.contains(&address), "{message}");
    assert!(error["error"]["hint"].is_string());
}

#[test]
fn a_key_file_is_made_once() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("cluster.key");
    let path = path.to_str().expect("UTF-8");
    assert_eq!(code(&holdfast(&["init", "--key-file", path])), Some(0));
    let key = std::fs::read_to_string(path).expect("a key file");
    assert_eq!(key.len(), 64);
    let again = holdfast(&["init", "--key-file", path]);
    assert_eq!(code(&again), Some(4));
    assert!(stderr(&again).contains("hint: "), "{}", stderr(&again));
    assert_eq!(std::fs::read_to_string(path).expect("a key file"), key);
}

#[test]
fn a_key_file_that_everybody_can_read_is_warned_of() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("cluster.key");
    // The invalid key also makes the process exit.
    std::fs::write(&path, "no key").expect("a file");
    let path = path.to_str().expect("UTF-8");
    let start = [
        "start",
        "--role=worker",
        "--worker-id=w",
        "--key-file",
        path,
    ];
    for (mode, is_warned_of) in [(0o644, true), (0o640, false), (0o600, false)] {
        let permissions = std::fs::Permissions::from_mode(mode);
        std::fs::set_permissions(path, permissions).expect("chmod");
        let output = holdfast(&start);
        assert_eq!(code(&output), Some(2), "{}", stderr(&output));
        let command = format!("run `chmod 600 {path}`");
        let is_named = stderr(&output).contains(&command);
        assert_eq!(is_named, is_warned_of, "{mode:o}: {}", stderr(&output));
    }
}

#[test]
fn a_missing_key_file_is_3() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name).to_string_lossy().into_owned();
    let output = holdfast(&[
        "start",
        "--role",
        "coordinator",
        "--listen",
        "127.0.0.1:0",
        "--data-dir",
        &path("data"),
        "--key-file",
        &path("missing"),
    ]);
    assert_eq!(code(&output), Some(3), "{}", stderr(&output));
    assert!(stderr(&output).contains("missing"));
}

#[test]
fn errors_in_a_configuration_file_are_named_with_line_and_column() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("holdfast.toml");
    let file = path.to_str().expect("UTF-8");
    let write = |text: &str| std::fs::write(&path, text).expect("written");
    write("\u{feff}single = true\r\nslotz = 4\r\nlocality = \"region\"\r\n");
    let first = format!("{file}:2:1: there is no key slotz: did you mean slots?");
    let second = format!("{file}:3:12: locality: ");
    let output = holdfast(&["start", "--config", file, "--data-dir", "d"]);
    assert_eq!(code(&output), Some(2), "{}", stderr(&output));
    assert!(stderr(&output).starts_with(&format!("error: {first}\n{second}")));
    let output = holdfast(&["config", "check", file]);
    assert_eq!(code(&output), Some(2));
    assert!(stdout(&output).starts_with(&format!("{first}\n{second}")));
    let output = holdfast(&["config", "check", file, "--json"]);
    let json: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(json["errors"][1]["line"], 3);
    assert_eq!(json["errors"][1]["column"], 12);

    // A required setting that is missing, and a conflict that only a flag introduces.
    write("single = true\n");
    let output = holdfast(&["config", "check", file]);
    assert_eq!(code(&output), Some(2));
    assert!(stdout(&output).contains("needs a directory for its log"));
    write("single = true\ndata-dir = \"data\"\n");
    let output = holdfast(&["config", "check", file]);
    assert_eq!(code(&output), Some(0), "{}", stdout(&output));
    let output = holdfast(&["start", "--config", file, "--role", "worker"]);
    assert_eq!(code(&output), Some(2));
    let error = format!("{file}:1:1: single cannot be used with --role");
    assert!(stderr(&output).contains(&error), "{}", stderr(&output));
    let output = holdfast(&["config", "check", "/nowhere/holdfast.toml"]);
    assert_eq!(code(&output), Some(3), "{}", stderr(&output));
}
