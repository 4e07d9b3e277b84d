//! Removes the values of rows from the server's messages, whatever language the messages are in.

use holdfast_types::Fault;

use super::error::sql_state;

/// The marks with which PostgreSQL's translations quote a value.
const QUOTES: [char; 9] = ['"', '«', '»', '“', '”', '„', '「', '」', '`'];

const COLONS: [char; 2] = [':', '：'];

/// The text that replaces a quoted value.
const HIDDEN: &str = "\"…\"";

/// The text that replaces a message from user-defined code or an extension.
pub(super) const OF_USER_CODE: &str =
    "a function raised an error; the server's log has its message";

/// Removes from an error what it may have taken from a row. Use it for statements that compute
/// something from rows. The error must have a context, which is kept.
pub fn hide_row_values(fault: Fault) -> Fault {
    let Some(state) = sql_state(&fault) else {
        return fault;
    };
    let suffix = format!(" ({state})");
    let text = fault.message.strip_suffix(&suffix);
    let Some((context, message)) = text.and_then(|text| text.split_once(": ")) else {
        return fault;
    };
    let message = match state.get(..2).unwrap_or_default() {
        // These name only objects, or describe the server's state.
        "08" | "23" | "25" | "40" | "53" | "54" | "55" | "57" | "58" => return fault,
        _ if ["42501", "XX001", "XX002"].contains(&state) => return fault,
        "21" | "22" => hide_data(message),
        // A cast to a type such as `regclass` shows the value as a name.
        "0A" | "3F" | "42" => hide_named(message),
        _ => OF_USER_CODE.to_owned(),
    };
    Fault {
        message: format!("{context}: {message}{suffix}"),
        ..fault
    }
}

/// Removes what a data exception may show of a value: quoted text, all that follows a colon, and
/// numbers.
pub(super) fn hide_data(message: &str) -> String {
    let message = hide_named(message);
    let words = message.split(' ').map(|word| {
        if word.contains(|letter: char| letter.is_ascii_digit()) {
            "…"
        } else {
            word
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Removes quoted text, and all that follows a colon.
fn hide_named(message: &str) -> String {
    let message = hide_quoted(message);
    match message.split_once(COLONS) {
        Some((head, tail)) if tail.trim() != HIDDEN => format!("{head}: …"),
        _ => message,
    }
}

/// Replaces the quoted part of a message. A value may contain quotes, so the part extends to the
/// last one.
fn hide_quoted(message: &str) -> String {
    let Some((before, rest)) = message.split_once(QUOTES) else {
        return message.to_owned();
    };
    let after = rest.rsplit_once(QUOTES).map_or("", |(_, after)| after);
    format!("{before}{HIDDEN}{after}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::ServerError;
    use holdfast_types::Cause;

    #[test]
    fn no_language_shows_a_value() {
        for message in [
            "ungültige Eingabesyntax für Typ integer: »s3cret«",
            "syntaxe en entrée invalide pour le type integer : « s3cret »",
            "el valor «s3cret» está fuera de rango",
            "无效的输入语法：s3cret",
            "date field value out of range: s3cret",
            "cannot cast s3cret to a date",
            "value \"secret\" and \"s3cret",
        ] {
            let hidden = hide_data(message);
            assert!(!hidden.contains("cret"), "{hidden}");
        }
    }

    #[test]
    fn a_statement_on_rows_shows_only_the_names_of_objects() {
        let hide = |message: &str| {
            let state = message
                .rsplit_once('(')
                .expect("a state")
                .1
                .trim_end_matches(')');
            let cause = Cause::new(ServerError::new(state, ""));
            let fault = Fault::precondition(message)
                .caused_by(cause)
                .context("index i1");
            hide_row_values(fault).message
        };
        for message in [
            "no pin s3cret (P0001)",
            "parse error near s3cret (XX000)",
            "time zone \"s3cret\" not recognized (22023)",
            "Relation »s3cret« existiert nicht (42P01)",
            "cross-database references are not implemented: \"s3cret.example.com\" (0A000)",
            "improper relation name (too many dotted names): www.s3cret.example.com (42601)",
        ] {
            let hidden = hide(message);
            assert!(hidden.starts_with("index i1: "), "{hidden}");
            assert!(!hidden.contains("s3cret"), "{hidden}");
        }
        for message in [
            "could not create unique index \"i1\" (23505)",
            "function f2(integer) does not exist (42883)",
        ] {
            assert_eq!(hide(message), format!("index i1: {message}"));
        }
    }
}
