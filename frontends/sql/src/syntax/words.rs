//! Reserved words and session variable names.

pub(crate) use holdfast_client::is_reserved;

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
    fn the_variables_are_in_order() {
        assert!(VARIABLES.is_sorted());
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
