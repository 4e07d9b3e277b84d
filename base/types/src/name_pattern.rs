//! Name patterns in the syntax of `pg_dump` and `psql`.

use std::fmt;
use std::str::FromStr;

use crate::error::Fault;

/// A pattern for a name of up to three parts: `table`, `schema.table` or `database.schema.table`.
///
/// `*` matches any characters and `?` matches one. Unquoted letters are folded to lower case.
/// Inside double quotes every character is literal, and `""` means a quote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamePattern {
    /// The parts, from the outermost qualifier to the name itself.
    parts: Vec<Vec<Symbol>>,
}

/// One element of a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Symbol {
    /// Matches this character.
    Just(char),
    /// Matches any one character.
    One,
    /// Matches zero or more characters.
    Many,
}

impl NamePattern {
    /// The maximum number of parts in a pattern.
    const MAX_PATTERN_PARTS: usize = 3;
    /// The maximum length of a pattern, in bytes.
    const MAX_PATTERN_BYTES: usize = 1024;

    /// Returns the number of parts.
    #[must_use]
    pub fn parts(&self) -> usize {
        self.parts.len()
    }

    /// Returns whether the pattern matches `name`, whose parts run from the outermost qualifier to
    /// the name itself. Parts that the pattern omits match anything.
    #[must_use]
    pub fn matches(&self, name: &[&str]) -> bool {
        let mut parts = self.parts.iter().rev();
        let mut name = name.iter().rev();
        parts.all(|part| name.next().is_some_and(|text| matches_part(part, text)))
    }
}

fn matches_part(pattern: &[Symbol], text: &str) -> bool {
    let text: Vec<char> = text.chars().collect();
    let mut at = 0;
    let mut place = 0;
    // The backtracking point. On a mismatch, the last `*` consumes one more character.
    let mut retry: Option<(usize, usize)> = None;
    while let Some(character) = text.get(at) {
        match pattern.get(place) {
            Some(Symbol::Many) => {
                retry = Some((place, at));
                place += 1;
            }
            Some(Symbol::One) => (at, place) = (at + 1, place + 1),
            Some(Symbol::Just(own)) if own == character => (at, place) = (at + 1, place + 1),
            _ => match retry {
                Some((star, from)) => {
                    retry = Some((star, from + 1));
                    (at, place) = (from + 1, star + 1);
                }
                None => return false,
            },
        }
    }
    let mut rest = pattern.iter().skip(place);
    rest.all(|symbol| *symbol == Symbol::Many)
}

impl FromStr for NamePattern {
    type Err = Fault;

    fn from_str(text: &str) -> Result<Self, Fault> {
        Self::read(text, true)
    }
}

impl NamePattern {
    /// Reads a pattern whose letters stay as they are, as in Prisma's `Task`.
    ///
    /// # Errors
    /// `InvalidArgument` if it is malformed.
    pub fn as_typed(text: &str) -> Result<Self, Fault> {
        Self::read(text, false)
    }

    fn read(text: &str, folds: bool) -> Result<Self, Fault> {
        let wrong = |why: &str, hint: &str| {
            let shown = text.chars().take(100).collect::<String>();
            let what = format!(
                "\"{}\" is not a valid name pattern: {why}",
                shown.escape_debug()
            );
            Err(Fault::invalid(what).hint(hint))
        };
        if text.len() > Self::MAX_PATTERN_BYTES || text.chars().any(char::is_control) {
            return wrong("it is too long, or has control characters", "write a name");
        }
        let mut parts = vec![Vec::new()];
        let mut is_quoted = false;
        let mut characters = text.chars().peekable();
        while let Some(character) = characters.next() {
            let symbol = match (character, is_quoted) {
                ('"', true) if characters.peek() == Some(&'"') => {
                    characters.next();
                    Symbol::Just('"')
                }
                ('"', _) => {
                    is_quoted = !is_quoted;
                    continue;
                }
                (_, true) => Symbol::Just(character),
                ('.', false) => {
                    parts.push(Vec::new());
                    continue;
                }
                ('*', false) => Symbol::Many,
                ('?', false) => Symbol::One,
                ('|' | '+' | '(' | ')' | '[' | ']' | '{' | '}' | '^' | '\\', false) => {
                    return wrong(
                        "regular expressions are not supported",
                        "use * and ?, give the option more than once, or put the name in double quotes",
                    );
                }
                (_, false) if !folds => Symbol::Just(character),
                (_, false) => {
                    let lower = character.to_lowercase().map(Symbol::Just);
                    if let Some(part) = parts.last_mut() {
                        part.extend(lower);
                    }
                    continue;
                }
            };
            if let Some(part) = parts.last_mut() {
                part.push(symbol);
            }
        }
        if is_quoted {
            return wrong(
                "a double quote is not closed",
                "close it, or write \"\" for a quote",
            );
        }
        if parts.iter().any(Vec::is_empty) || parts.len() > Self::MAX_PATTERN_PARTS {
            return wrong(
                "it has an empty part, or more than three parts",
                "write name, schema.name or database.schema.name; put a name that contains a dot in double quotes",
            );
        }
        Ok(Self { parts })
    }
}

impl fmt::Display for NamePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, part) in self.parts.iter().enumerate() {
            if number > 0 {
                f.write_str(".")?;
            }
            // Adjacent characters share their quotes, because two quotes in a row would parse as a
            // literal quote.
            let mut is_quoted = false;
            for symbol in part {
                let (character, needs_quotes) = match symbol {
                    Symbol::Many => ('*', false),
                    Symbol::One => ('?', false),
                    Symbol::Just(own) => {
                        let is_plain = own.is_alphanumeric() && !own.is_uppercase() || *own == '_';
                        (*own, !is_plain)
                    }
                };
                if needs_quotes != is_quoted {
                    f.write_str("\"")?;
                    is_quoted = needs_quotes;
                }
                match character {
                    '"' => f.write_str("\"\"")?,
                    other => write!(f, "{other}")?,
                }
            }
            if is_quoted {
                f.write_str("\"")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorCode;

    fn pattern(text: &str) -> NamePattern {
        text.parse().expect("a pattern")
    }

    #[test]
    fn names_are_matched_as_pg_dump_does() {
        for (text, name, fits) in [
            ("orders", "shop.public.orders", true),
            ("ORDERS", "shop.public.orders", true),
            ("\"ORDERS\"", "shop.public.orders", false),
            ("\"Orders\"", "shop.public.Orders", true),
            ("Ord\"E\"r?", "shop.public.ordErs", true),
            ("public.o*", "shop.public.orders", true),
            ("audit.*", "shop.public.orders", false),
            ("shop.*.*", "shop.public.orders", true),
            ("bank.*.*", "shop.public.orders", false),
            ("*_log_????", "shop.public.a_log_log_2026", true),
            ("*_log_????", "shop.public.a_log_log_26", false),
            ("o*r*s*", "shop.public.orders", true),
            ("\"*\"", "shop.public.orders", false),
            ("\"*\"", "shop.public.*", true),
            ("a\"\"\"\"b", "shop.public.a\"b", true),
            ("*", "shop.public.", true),
            ("?", "shop.public.", false),
        ] {
            let name: Vec<&str> = name.split('.').collect();
            assert_eq!(pattern(text).matches(&name), fits, "{text} {name:?}");
        }
        assert!(pattern("\"a.b\".c").matches(&["a.b", "c"]));
        assert!(!pattern("x.y.z").matches(&["y", "z"]), "a part is missing");
        assert!(pattern("größe").matches(&["größe"]));
    }

    #[test]
    fn what_is_no_pattern_is_refused() {
        for text in ["", ".", "a.", "a.b.c.d", "\"a", "log_[0-9]", "a|b", "a\nb"] {
            let fault = text.parse::<NamePattern>().expect_err(text);
            assert_eq!(fault.code, ErrorCode::InvalidArgument);
            assert!(fault.hint.is_some(), "{fault}");
        }
    }

    #[test]
    fn what_is_shown_reads_as_the_same() {
        for text in [
            "shop.*.a?b",
            "\"A b.c\".x_1",
            "a\"\"\"\"b",
            "\"*\"",
            "\"A\"*\"B\"",
        ] {
            let read = pattern(text);
            assert_eq!(pattern(&read.to_string()), read, "{text}: {read}");
        }
    }
}
