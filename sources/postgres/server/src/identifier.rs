//! Quotes identifiers and literals for SQL. Statements that take no parameters (COPY, DDL, the
//! replication protocol) must be built only with these functions.

use std::borrow::Cow;

/// How names are spelt, which depends on the session's encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spelling {
    /// Names are sent unchanged, because the encoding is UTF-8 or the server accepts any bytes.
    Direct,
    /// Non-ASCII characters are escaped (`U&"d\0101"`), and the server converts them to its own
    /// encoding.
    Escaped,
}

impl Spelling {
    /// The spelling for a session whose `client_encoding` is `encoding`.
    #[must_use]
    pub fn of(encoding: &str) -> Self {
        match encoding {
            "UTF8" | "SQL_ASCII" => Self::Direct,
            _ => Self::Escaped,
        }
    }

    /// Quotes an identifier.
    #[must_use]
    pub fn identifier(self, name: &str) -> String {
        if self == Self::Direct || name.is_ascii() {
            return quote(name);
        }
        let mut quoted = String::with_capacity(name.len() + 8);
        quoted.push_str("U&\"");
        for character in name.chars() {
            match character {
                '"' => quoted.push_str("\"\""),
                '\\' => quoted.push_str("\\\\"),
                _ if character.is_ascii() => quoted.push(character),
                _ => quoted.push_str(&format!("\\+{:06X}", u32::from(character))),
            }
        }
        quoted.push('"');
        quoted
    }

    /// Quotes a schema-qualified name.
    #[must_use]
    pub fn qualified(self, schema: &str, name: &str) -> String {
        format!("{}.{}", self.identifier(schema), self.identifier(name))
    }
}

/// Quotes an identifier. It always adds quotes, so it needs no version-specific list of reserved
/// words.
#[must_use]
pub fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes a schema-qualified name.
#[must_use]
pub fn qualified(schema: &str, name: &str) -> String {
    Spelling::Direct.qualified(schema, name)
}

/// Quotes a string literal, correctly for any value of `standard_conforming_strings`.
#[must_use]
pub fn literal(text: &str) -> String {
    let quotes = text.replace('\'', "''");
    if quotes.contains('\\') {
        format!(" E'{}'", quotes.replace('\\', "\\\\"))
    } else {
        format!("'{quotes}'")
    }
}

/// Returns the expression that reads the expression `text` with a type's input function.
#[must_use]
pub fn parse_as(text: &str, type_name: &str) -> String {
    // `text` has its own cast to `regclass`, which rejects a dropped table's number.
    format!("{text}::pg_catalog.bpchar::{type_name}")
}

/// Builds a comma-separated list of quoted names, for example for `pgoutput`'s publication names.
#[must_use]
pub fn identifier_list<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let quoted: Vec<String> = names.into_iter().map(quote).collect();
    quoted.join(",")
}

/// Truncates a name to PostgreSQL's limit of 63 bytes, at a character boundary.
#[must_use]
pub fn cut(name: &str) -> Cow<'_, str> {
    const LONGEST: usize = 63;
    Cow::Borrowed(&name[..name.floor_char_boundary(LONGEST)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_names_stay_names() {
        assert_eq!(
            quote("a\"; DROP TABLE t; --"),
            "\"a\"\"; DROP TABLE t; --\""
        );
        assert_eq!(literal("it's"), "'it''s'");
        assert_eq!(literal("a\\'b"), " E'a\\\\''b'");
        assert_eq!(Spelling::Escaped.identifier("plain"), "\"plain\"");
        assert_eq!(
            Spelling::Escaped.identifier("ä\\\""),
            "U&\"\\+0000E4\\\\\"\"\""
        );
        assert_eq!(identifier_list(["a", "b\"c"]), "\"a\",\"b\"\"c\"");
        assert_eq!(cut(&"ä".repeat(40)).len(), 62);
    }
}
