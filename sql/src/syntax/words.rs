//! Reserved words and session variable names.

/// The words that must be double-quoted to be used as names. Each can continue a statement at a
/// point where a name is also possible.
const RESERVED: [&str; 35] = [
    "all",
    "and",
    "as",
    "between",
    "by",
    "database",
    "distinct",
    "false",
    "for",
    "from",
    "full",
    "group",
    "if",
    "ilike",
    "in",
    "into",
    "is",
    "like",
    "limit",
    "not",
    "null",
    "of",
    "offset",
    "or",
    "order",
    "recurring",
    "select",
    "system",
    "table",
    "then",
    "true",
    "values",
    "virtual",
    "where",
    "with",
];

/// The names of session variables.
pub(crate) const VARIABLES: [&str; 22] = [
    "application_name",
    "bytea_output",
    "client_encoding",
    "client_min_messages",
    "database",
    "datestyle",
    "default_transaction_isolation",
    "default_transaction_read_only",
    "extra_float_digits",
    "integer_datetimes",
    "intervalstyle",
    "is_superuser",
    "lock_timeout",
    "password_encryption",
    "search_path",
    "server_encoding",
    "server_version",
    "standard_conforming_strings",
    "statement_timeout",
    "timezone",
    "transaction_isolation",
    "use_backups_with_ids",
];

/// Returns whether a lower-case word must be quoted to be used as a name.
pub(crate) fn is_reserved(word: &str) -> bool {
    RESERVED.binary_search(&word).is_ok()
}

/// Returns whether a name can be written without quotes.
pub(crate) fn is_plain(name: &str) -> bool {
    let mut chars = name.chars();
    let starts = matches!(chars.next(), Some('a'..='z' | '_'));
    starts && chars.all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_')) && !is_reserved(name)
}

/// Returns the word in `list` that the user probably meant.
pub(crate) fn nearest<'a>(typed: &str, list: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    // Allow one typo in a short word, and two in a longer one.
    let max_distance = if typed.chars().count() < 5 { 1 } else { 2 };
    let distances = list.into_iter().map(|word| {
        let distance = strsim::damerau_levenshtein(&typed.to_uppercase(), &word.to_uppercase());
        (distance, word)
    });
    distances
        .filter(|(distance, _)| (1..=max_distance).contains(distance))
        .min()
        .map(|(_, word)| word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserved_words_are_in_order() {
        assert!(RESERVED.is_sorted() && VARIABLES.is_sorted());
        assert!(is_reserved("into") && !is_reserved("accounts"));
    }

    #[test]
    fn typing_errors_are_recognised() {
        let words = ["INTO", "FROM", "BACKUP", "SCHEDULES"];
        for (typed, meant) in [
            ("backpu", Some("BACKUP")),
            ("intoo", Some("INTO")),
            ("form", Some("FROM")),
            ("shedule", Some("SCHEDULES")),
            ("schedule", Some("SCHEDULES")),
            ("x", None),
            ("into", None),
        ] {
            assert_eq!(nearest(typed, words), meant, "{typed}");
        }
    }
}
