//! Tests the hunt's own program, on real servers.

use std::path::Path;
use std::process::{Command, Output};

const HUNT: &str = env!("CARGO_BIN_EXE_holdfast-hunt");

/// The mutant `keeps-removed-rows` needs only the second group, without its column `v`.
const DELETION: &str = "role reader
CREATE SCHEMA g1_a
CREATE TABLE g1_a.t (id int PRIMARY KEY)
CREATE SCHEMA g2_a
CREATE TABLE g2_a.t (id int, v text)
ALTER TABLE ONLY g2_a.t REPLICA IDENTITY FULL
INSERT INTO g2_a.t (id, v) VALUES (1, 'a'), (2, 'b'), (3, 'c')
run full
1: BEGIN
1: INSERT INTO g1_a.t VALUES (1)
1: DELETE FROM g2_a.t WHERE id = 2
1: COMMIT
UPDATE g1_a.t SET id = 2
run history as m1
check restore m1
";

fn hunt(arguments: &[&str]) -> Output {
    let output = Command::new(HUNT).args(arguments).output();
    output.expect("the hunt starts")
}

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

#[test]
fn a_seed_always_gives_the_same_script() {
    let script = |seed| {
        let output = hunt(&["script", seed, "--local", "--groups=8"]);
        assert!(output.status.success(), "{}", printed(&output));
        printed(&output)
    };
    let first = script("7");
    assert!(
        first.contains("CREATE SCHEMA") && first.contains("check restore"),
        "{first}"
    );
    assert_eq!(script("7"), first);
    assert_ne!(script("8"), first);
}

#[test]
fn a_statement_that_fails_without_holdfast_is_a_mistake_in_the_script() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, "CREATE SCHEMA g1_a\nTRUNCATE g1_a.missing\n").expect("a script");
    let output = hunt(&["replay", &file.path().to_string_lossy(), "--binary", HUNT]);
    assert_eq!(output.status.code(), Some(1));
    let text = printed(&output);
    assert!(
        text.contains("fails without Holdfast too: TRUNCATE g1_a.missing"),
        "{text}"
    );
}

#[test]
#[ignore = "long"]
fn a_finding_shrinks_to_the_lines_that_cause_it() {
    let mut build = Command::new(env!("CARGO"));
    build
        .args(["build", "--locked", "--bin=holdfast"])
        .current_dir("../..");
    assert!(build.status().expect("cargo starts").success());
    let binary = Path::new(HUNT).with_file_name("holdfast");
    let directory = tempfile::tempdir().expect("a directory");
    let [file, shrunk] = ["a.hunt", "a-shrunk.hunt"].map(|name| directory.path().join(name));
    std::fs::write(&file, DELETION).expect("a script");
    let run = |command: &str, file: &Path, more: &[&str]| {
        let line = [
            command,
            &file.to_string_lossy(),
            "--binary",
            &binary.to_string_lossy(),
        ];
        hunt(&[&line, more].concat())
    };

    let mutant = ["--mutant=keeps-removed-rows"];
    let output = run("shrink", &file, &mutant);
    assert!(output.status.success(), "{}", printed(&output));
    let text = std::fs::read_to_string(&shrunk).expect("a shrunk script");
    for gone in ["role reader", "g1_", "BEGIN", "ONLY", "v text"] {
        assert!(!text.contains(gone), "{text}");
    }
    assert_eq!(run("replay", &shrunk, &mutant).status.code(), Some(1));
    assert_eq!(run("replay", &shrunk, &[]).status.code(), Some(0));
}
