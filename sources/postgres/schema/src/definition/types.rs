//! Reads the definitions of types and collations.

use holdfast_postgres_server::sql_tokens::{split_tokens, unquote};

use super::Clause;
use super::parser::split_at_words;
use crate::{Entry, Kind};

/// What a type is made of. The name of another type may be followed by the rest of its line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TypeDefinition<'a> {
    /// The base type.
    Domain(&'a str),
    /// The labels, as literals.
    Enum(Vec<&'a str>),
    /// The types of the fields.
    Composite(Vec<&'a str>),
}

impl Entry {
    /// Returns `None` for a base type, a range, and any object that is no type.
    #[must_use]
    pub fn read_type(&self) -> Option<TypeDefinition<'_>> {
        if self.kind() != Kind::Type {
            return None;
        }
        let (_, body) = split_at_words(&self.definition, " AS ")?;
        if self.label == "DOMAIN" {
            return Some(TypeDefinition::Domain(body));
        }
        if let Some(labels) = body.strip_prefix("ENUM (") {
            let literals = split_tokens(labels).filter(|token| token.starts_with('\''));
            return Some(TypeDefinition::Enum(literals.collect()));
        }
        let (fields, _) = body.strip_prefix('(')?.split_once("\n);")?;
        let fields = fields.split("\n\t").skip(1);
        let types = fields.filter_map(|field| Some(field.split_once("\" ")?.1));
        Some(TypeDefinition::Composite(types.collect()))
    }

    /// Lists the labels of an enum type, as literals.
    #[must_use]
    pub fn list_labels(&self) -> Option<Vec<&str>> {
        match self.read_type()? {
            TypeDefinition::Enum(labels) => Some(labels),
            TypeDefinition::Domain(_) | TypeDefinition::Composite(_) => None,
        }
    }

    /// Returns the C library's locale that a collation uses.
    #[must_use]
    pub fn find_libc_locale(&self) -> Option<String> {
        if self.label != "COLLATION" || !self.has_clause(Clause::LibcProvider) {
            return None;
        }
        let (_, rest) = split_at_words(&self.definition, "locale = ")
            .or_else(|| split_at_words(&self.definition, "lc_collate = "))?;
        unquote(rest)
    }
}

/// Returns the first word of a text, without quotes and without what it has in parentheses.
#[must_use]
pub fn take_type_name(text: &str) -> String {
    let mut name = String::new();
    let mut is_quoted = false;
    let mut depth = 0_usize;
    for letter in text.trim_start().chars() {
        match letter {
            '"' => is_quoted = !is_quoted,
            _ if is_quoted => name.push(letter),
            '(' => depth += 1,
            ')' if depth > 0 => depth -= 1,
            _ if depth > 0 => {}
            ' ' | '\n' | ',' | ';' => break,
            _ => name.push(letter),
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::make_entry;

    #[test]
    fn labels_are_read_with_their_quotes() {
        let sql = "CREATE TYPE \"s\".\" AS \" AS ENUM (\n    'it''s',\n    '',\n    'a,\n)'\n);\n";
        let entry = make_entry("TYPE", sql);
        let labels = entry.list_labels().expect("labels").into_iter();
        assert_eq!(
            labels.filter_map(unquote).collect::<Vec<_>>(),
            ["it's", "", "a,\n)"]
        );
    }
}
