//! Quoting for the statements of the SQL port, which several front ends print.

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

/// Returns whether a lower-case word must be quoted to be used as a name.
#[must_use]
pub fn is_reserved(word: &str) -> bool {
    RESERVED.binary_search(&word).is_ok()
}

/// Writes a name as an identifier, in double quotes if it needs them.
#[must_use]
pub fn quote_name(name: &str) -> String {
    let mut chars = name.chars();
    let starts = matches!(chars.next(), Some('a'..='z' | '_'));
    let is_plain = starts && chars.all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_'));
    if is_plain && !is_reserved(name) {
        name.to_owned()
    } else {
        format!("\"{}\"", name.replace('"', "\"\""))
    }
}

/// Writes a text as a string literal.
#[must_use]
pub fn quote_text(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserved_words_are_in_order() {
        assert!(RESERVED.is_sorted());
        assert!(is_reserved("into") && !is_reserved("accounts"));
    }

    #[test]
    fn quotes_are_doubled() {
        let names = ["shop_2", "into", "A\"b"].map(quote_name);
        assert_eq!(names, ["shop_2", "\"into\"", "\"A\"\"b\""]);
        assert_eq!(quote_text("it's"), "'it''s'");
    }
}
