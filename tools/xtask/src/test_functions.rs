//! Finds the test functions in source files, without a build.

use crate::tree::TextFile;

/// The beginning of the attribute that marks a long test.
const LONG: &str = "#[ignore = \"long";

/// When a function runs as a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TestKind {
    /// It is not ignored.
    Gate,
    /// `#[ignore = "long"]`, or `#[ignore = "long: 5 min"]` if it takes the machine for minutes.
    Long { minutes: Option<u32> },
    /// It is ignored for another reason.
    Ignored,
}

/// A function with a test attribute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TestFunction<'a> {
    /// The path of its file.
    pub(crate) path: &'a str,
    pub(crate) name: &'a str,
    pub(crate) kind: TestKind,
}

/// Lists the tests of a file.
pub(crate) fn list_tests(file: &TextFile) -> Vec<TestFunction<'_>> {
    if !file.is_rust() {
        return Vec::new();
    }
    let mut tests = Vec::new();
    let mut is_test = false;
    let mut kind = TestKind::Gate;
    for line in file.text.lines().map(str::trim) {
        if line.starts_with("#[ignore") {
            kind = classify_ignored(line);
        } else if line.starts_with("#[") {
            is_test |= line.contains("test]") || line.contains("::test(");
        } else if let Some(name) = parse_function_name(line) {
            if is_test {
                let path = &file.path;
                tests.push(TestFunction { path, name, kind });
            }
            is_test = false;
            kind = TestKind::Gate;
        }
    }
    tests
}

fn classify_ignored(attribute: &str) -> TestKind {
    let Some(rest) = attribute.strip_prefix(LONG) else {
        return TestKind::Ignored;
    };
    let length = rest
        .strip_prefix(": ")
        .and_then(|rest| rest.split_once(" min"));
    TestKind::Long {
        minutes: length.and_then(|(minutes, _)| minutes.parse().ok()),
    }
}

fn parse_function_name(line: &str) -> Option<&str> {
    let rest = line.trim_start_matches("async ").strip_prefix("fn ")?;
    rest.split('(').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_say_when_a_function_runs() {
        let lines = [
            "#[tokio::test(flavor = \"multi_thread\")]",
            "async fn one() {}",
            "#[test]",
            "#[ignore = \"needs a server\"]",
            "fn two() {}",
            "fn helper() {}",
            "#[ignore = \"long\"]",
            "// Why it is long.",
            "#[test]",
            "fn three() {}",
            "#[test]",
            "#[ignore = \"long: 12 min\"]",
            "fn four() {}",
        ];
        let file = TextFile {
            path: "a.rs".to_owned(),
            text: lines.join("\n"),
        };
        let tests = list_tests(&file).into_iter();
        let found: Vec<_> = tests.map(|test| (test.name, test.kind)).collect();
        let expected = [
            ("one", TestKind::Gate),
            ("two", TestKind::Ignored),
            ("three", TestKind::Long { minutes: None }),
            ("four", TestKind::Long { minutes: Some(12) }),
        ];
        assert_eq!(found, expected);
    }
}
