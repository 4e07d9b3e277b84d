//! Prints results, notes and errors, as text or as JSON.

use holdfast_types::{Fault, printable};
use serde::Serialize;
use std::io::{IsTerminal, Write};

use super::hints;

/// The output format of this process.
#[derive(Debug, Clone, Copy)]
pub struct Output {
    json: bool,
}

/// An error as `--json` shows it.
#[derive(Serialize)]
struct ErrorDocument<'a> {
    error: ErrorBody<'a>,
}

#[derive(Serialize)]
struct ErrorBody<'a> {
    code: &'a str,
    message: &'a str,
    hint: Option<&'a str>,
}

/// A warning as `--json` shows it.
#[derive(Serialize)]
struct WarningDocument<'a> {
    warning: &'a str,
}

impl Output {
    pub fn new(json: bool) -> Self {
        Self { json }
    }

    /// Returns whether JSON output was requested.
    pub fn is_json(self) -> bool {
        self.json
    }

    /// Prints a result: the value as a JSON document, or its text.
    pub fn result<T: Serialize>(self, value: &T, text: impl FnOnce() -> String) {
        let text = if self.json {
            serde_json::to_string_pretty(value).unwrap_or_default()
        } else {
            printable_lines(&text())
        };
        line_out(&text);
    }

    /// Prints one of many results: the value as one line of JSON, or its text.
    pub fn item<T: Serialize>(self, value: &T, text: impl FnOnce() -> String) {
        let text = if self.json {
            serde_json::to_string(value).unwrap_or_default()
        } else {
            printable_lines(&text())
        };
        line_out(&text);
    }

    /// Prints a note for the user. Prints nothing with `--json`.
    pub fn note(self, text: impl AsRef<str>) {
        if !self.json {
            line_err(&printable_lines(text.as_ref()));
        }
    }

    /// Prints a warning that scripts must also see. With `--json` it is a document on stderr.
    pub fn warning(self, text: &str) {
        line_err(&self.warning_text(text));
    }

    fn warning_text(self, text: &str) -> String {
        if self.json {
            serde_json::to_string(&WarningDocument { warning: text }).unwrap_or_default()
        } else {
            printable_lines(text)
        }
    }

    /// Prints an error with its hint.
    pub fn error(self, fault: &Fault) {
        line_err(&self.error_text(fault));
    }

    /// Like [`Self::error`], for a fault whose hint is worded in SQL.
    pub(crate) fn sql_error(self, fault: &Fault) {
        line_err(&self.write_error(fault, fault.hint.clone()));
    }

    fn error_text(self, fault: &Fault) -> String {
        self.write_error(fault, fault.hint.as_deref().map(hints::in_flags))
    }

    fn write_error(self, fault: &Fault, hint: Option<String>) -> String {
        if self.json {
            let error = ErrorBody {
                code: fault.code.as_str(),
                message: &fault.message,
                hint: hint.as_deref(),
            };
            return serde_json::to_string(&ErrorDocument { error }).unwrap_or_default();
        }
        printable_lines(&match hint {
            Some(hint) => format!("error: {}\nhint: {hint}", fault.message),
            None => format!("error: {}", fault.message),
        })
    }

    /// Returns whether the user can be prompted.
    pub(crate) fn can_ask(self) -> bool {
        !self.json && std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
    }

    /// Returns whether to show progress bars.
    pub(crate) fn shows_bars(self) -> bool {
        !self.json && std::io::stderr().is_terminal()
    }
}

/// Escapes everything that a terminal would act on, except line breaks and tabs. All text passes
/// through here, because any of it may quote a name that somebody else chose.
pub(crate) fn printable_lines(text: &str) -> String {
    let escape = |piece: &str| {
        let line = piece.trim_end_matches(['\n', '\t']);
        printable(line) + piece.strip_prefix(line).unwrap_or_default()
    };
    text.split_inclusive(['\n', '\t']).map(escape).collect()
}

/// Prints a line to stdout. A closed pipe (`holdfast job list | head`) is not an error.
fn line_out(text: &str) {
    let _ = writeln!(std::io::stdout().lock(), "{}", text.trim_end_matches('\n'));
}

fn line_err(text: &str) {
    let _ = writeln!(std::io::stderr().lock(), "{text}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_reach_scripts_too() {
        let text = "port from PGPORT";
        assert_eq!(Output::new(false).warning_text(text), text);
        assert_eq!(
            Output::new(true).warning_text(text),
            r#"{"warning":"port from PGPORT"}"#
        );
    }

    #[test]
    fn errors_say_what_to_do() {
        let fault = Fault::not_found("job 7 does not exist").hint("list them");
        assert_eq!(
            Output::new(false).error_text(&fault),
            "error: job 7 does not exist\nhint: list them"
        );
        assert_eq!(
            Output::new(true).error_text(&fault),
            r#"{"error":{"code":"not-found","message":"job 7 does not exist","hint":"list them"}}"#
        );
    }

    #[test]
    fn no_text_controls_the_terminal() {
        let fault = Fault::not_found("no table \u{1b}[31m\u{202e}a\r").hint("b\tc");
        assert_eq!(
            Output::new(false).error_text(&fault),
            "error: no table \\u{1b}[31m\\u{202e}a\\r\nhint: b\tc"
        );
    }
}
