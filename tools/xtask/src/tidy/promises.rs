//! Checks that each promise in `docs/internals/PROMISES.md` has a test, and that the gate runs it.

use super::Finding;
use super::documents::code_spans;
use super::tests_named::{find_test, named};
use crate::Result;
use crate::test_functions::TestKind;
use crate::tree::{TextFile, Tree};

const DOCUMENT: &str = "docs/internals/PROMISES.md";

pub(super) fn check(tree: &Tree) -> Result<Vec<Finding>> {
    let Some(document) = tree.files.iter().find(|file| file.path == DOCUMENT) else {
        return Ok(vec![Finding::file(DOCUMENT, "is missing")]);
    };
    let mut findings = Vec::new();
    for (number, line) in (1..).zip(document.text.lines()) {
        if is_promise(line) {
            let faults = check_promise(line, &tree.files).into_iter();
            findings.extend(faults.map(|message| Finding::line(DOCUMENT, number, message)));
        }
    }
    Ok(findings)
}

/// Whether a line is a row of a table, other than its head.
fn is_promise(line: &str) -> bool {
    line.starts_with('|') && !line.starts_with("| promise |") && !line.starts_with("|--")
}

/// Returns what is wrong with the tests of a promise.
fn check_promise(row: &str, files: &[TextFile]) -> Vec<String> {
    let spans = code_spans(row);
    let tests: Vec<_> = spans.iter().filter_map(|(_, span)| named(span)).collect();
    if tests.is_empty() {
        return vec!["the promise has no test: cite one as `file.rs: function`".to_owned()];
    }
    let faults =
        tests
            .into_iter()
            .filter_map(|(path, function)| match find_test(files, path, function) {
                Some(TestKind::Gate) => None,
                Some(_) => Some(format!(
                    "the gate does not run `{function}`: make it cheaper, and do not ignore it"
                )),
                None => Some(format!("the promise's test `{function}` is missing")),
            });
    faults.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_needs_a_test_that_is_not_ignored() {
        let lines = [
            "#[test]",
            "fn quick() {}",
            "#[test]",
            "#[ignore = \"long\"]",
            "fn slow() {}",
        ];
        let files = [TextFile {
            path: "tests/a.rs".to_owned(),
            text: lines.join("\n"),
        }];
        let check =
            |cell: &str| check_promise(&format!("| `undo` works. | {cell} |"), &files).concat();
        assert_eq!(check("`a.rs: quick`"), "");
        assert!(check("`a.rs: quick`, `a.rs: slow`").contains("does not run `slow`"));
        assert!(check("`a.rs: gone`").contains("is missing"));
        assert!(check("soon").contains("has no test"));
    }
}
