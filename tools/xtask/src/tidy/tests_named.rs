//! Checks that the tests cited in documents exist and run. `rules.rs: a_test` must be a test function in
//! a file of that name, and must not be ignored, except as a long test.

use super::Finding;
use super::documents::{code_spans, documents};
use crate::Result;
use crate::test_functions::{TestKind, list_tests};
use crate::tree::{TextFile, Tree};

pub(super) fn check(tree: &Tree) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for document in documents(tree) {
        for (line, span) in code_spans(&document.text) {
            let Some((path, function)) = named(&span) else {
                continue;
            };
            let message = match find_test(&tree.files, path, function) {
                Some(TestKind::Gate | TestKind::Long { .. }) => continue,
                Some(TestKind::Ignored) => format!("`{function}` in {path} is ignored"),
                None => format!("there is no test `{function}` in any {path}"),
            };
            findings.push(Finding::line(&document.path, line, message));
        }
    }
    Ok(findings)
}

/// Finds a test in the files whose paths end with `path`.
pub(super) fn find_test(files: &[TextFile], path: &str, function: &str) -> Option<TestKind> {
    let files = files.iter().filter(|file| is_named(file, path));
    let test = files
        .flat_map(list_tests)
        .find(|test| test.name == function);
    test.map(|test| test.kind)
}

/// Splits `rules.rs: a_test` into file and function.
pub(super) fn named(span: &str) -> Option<(&str, &str)> {
    let (path, function) = span.split_once(".rs: ")?;
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let is_path = |c: char| is_name(c) || c == '/' || c == '-';
    let is_both = path.chars().all(is_path) && function.chars().all(is_name);
    is_both.then_some((&span[..path.len() + 3], function))
}

fn is_named(file: &TextFile, path: &str) -> bool {
    let before = file.path.strip_suffix(path);
    before.is_some_and(|before| before.is_empty() || before.ends_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_are_named_by_file_and_function() {
        assert_eq!(named("rules.rs: a_test"), Some(("rules.rs", "a_test")));
        let path = "coordinator/tests/members.rs";
        assert_eq!(named(&format!("{path}: b")), Some((path, "b")));
        for other in ["rules.rs", "rules.rs: two words", "SELECT 1", "a b.rs: c"] {
            assert_eq!(named(other), None, "{other}");
        }
        let file = |path: &str| TextFile {
            path: path.to_owned(),
            text: String::new(),
        };
        assert!(is_named(&file("x/tests/rules.rs"), "rules.rs"));
        assert!(is_named(&file("x/tests/rules.rs"), "tests/rules.rs"));
        assert!(!is_named(&file("x/tests/other_rules.rs"), "rules.rs"));
    }
}
