//! The sentence with which a job reports that a cutover has moved a database.
//!
//! The ledger keeps notes and errors as text. This file is the only code that knows this sentence, and its
//! form must not change.

use serde_json::{Deserializer, Value};
use std::fmt;

const BEGINNING: &str = "a cutover has moved database ";
const MIDDLE: &str = " to ";

/// A database that a cutover has closed, because it goes on elsewhere.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovedDatabase {
    /// Its name on the old server.
    pub database: String,
    /// Its new name and server, like `shop on db2:5432`.
    pub place: String,
}

impl MovedDatabase {
    /// The hint of each message about such a database. Opening it would leave two that accept writes.
    pub const HINT: &str = "leave it closed, and back up the new one";

    /// Finds the sentence in a note or an error.
    #[must_use]
    pub fn find_in(text: &str) -> Option<Self> {
        let (_, rest) = text.split_once(BEGINNING)?;
        let (database, rest) = read_string(rest)?;
        let (place, _) = read_string(rest.strip_prefix(MIDDLE)?)?;
        Some(Self { database, place })
    }
}

/// Reads the JSON string at the start of a text. Returns it and the remaining text.
fn read_string(text: &str) -> Option<(String, &str)> {
    let mut strings = Deserializer::from_str(text).into_iter::<String>();
    let string = strings.next()?.ok()?;
    Some((string, text.get(strings.byte_offset()..)?))
}

impl fmt::Display for MovedDatabase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let database = Value::from(self.database.as_str());
        let place = Value::from(self.place.as_str());
        write!(f, "{BEGINNING}{database}{MIDDLE}{place}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentence_is_found_inside_other_text() {
        for name in ["shop", "a \"b\" to \"c\"", "two\nlines", BEGINNING] {
            let moved = MovedDatabase {
                database: name.to_owned(),
                place: format!("{name} on db2:5432"),
            };
            for text in [moved.to_string(), format!("following: {moved} (a hint)")] {
                assert_eq!(MovedDatabase::find_in(&text).as_ref(), Some(&moved));
            }
        }
    }

    #[test]
    fn the_stored_form_stays_readable() {
        let stored = r#"a cutover has moved database "shop" to "shop on db2:5432""#;
        assert!(MovedDatabase::find_in(stored).is_some());
        assert_eq!(MovedDatabase::find_in(&stored[..stored.len() - 1]), None);
        assert_eq!(MovedDatabase::find_in("it accepts no connections"), None);
    }
}
