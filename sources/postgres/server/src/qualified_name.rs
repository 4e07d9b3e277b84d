//! The name of a table within its database.

use std::fmt;

/// A schema, and a name in it. It prints as `schema.name`, so two that have a dot may print alike.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct QualifiedName {
    pub schema: String,
    pub name: String,
}

impl QualifiedName {
    #[must_use]
    pub fn new(schema: &str, name: &str) -> Self {
        Self {
            schema: schema.to_owned(),
            name: name.to_owned(),
        }
    }

    /// Returns all names that print as a text, with the shortest schema first.
    pub fn list_readings(printed: &str) -> impl Iterator<Item = Self> {
        let dots = printed.match_indices('.');
        dots.map(|(at, _)| Self::new(&printed[..at], &printed[at + 1..]))
    }
}

impl fmt::Display for QualifiedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.schema, self.name)
    }
}
