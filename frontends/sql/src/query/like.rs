//! LIKE and ILIKE.

use super::compare::mismatch;
use crate::error::SqlError;
use crate::rows::Value;

/// Matches a LIKE pattern. `%` matches any text, `_` matches any character, and a backslash escapes
/// the next character.
pub(super) fn like(value: &Value, pattern: &Value, ignores_case: bool) -> Result<bool, SqlError> {
    let (Value::Text(text), Value::Text(pattern)) = (value, pattern) else {
        return Err(mismatch("LIKE compares text, not a value of type", value));
    };
    let fold = |text: &str| {
        if ignores_case {
            text.to_lowercase()
        } else {
            text.to_owned()
        }
    };
    let text: Vec<char> = fold(text).chars().collect();
    let mut pattern_chars = Vec::new();
    let folded = fold(pattern);
    let mut chars = folded.chars();
    while let Some(c) = chars.next() {
        pattern_chars.push(match c {
            '%' => PatternToken::Any,
            '_' => PatternToken::One,
            '\\' => PatternToken::Char(chars.next().unwrap_or('\\')),
            c => PatternToken::Char(c),
        });
    }
    Ok(matches_wild(&text, &pattern_chars))
}

/// One element of a `LIKE` pattern.
#[derive(Clone, Copy, PartialEq)]
enum PatternToken {
    Any,
    One,
    Char(char),
}

/// Matches in time proportional to the product of both lengths, for any pattern.
fn matches_wild(text: &[char], pattern: &[PatternToken]) -> bool {
    let mut at = 0;
    let mut place = 0;
    // The position of the last `%`, and how much of the text it has consumed.
    let mut last: Option<(usize, usize)> = None;
    while at < text.len() {
        match pattern.get(place) {
            Some(PatternToken::Any) => {
                last = Some((place, at));
                place += 1;
            }
            Some(PatternToken::One) => {
                at += 1;
                place += 1;
            }
            Some(PatternToken::Char(c)) if *c == text[at] => {
                at += 1;
                place += 1;
            }
            _ => match last {
                Some((any, taken)) => {
                    last = Some((any, taken + 1));
                    at = taken + 1;
                    place = any + 1;
                }
                None => return false,
            },
        }
    }
    pattern[place.min(pattern.len())..]
        .iter()
        .all(|wild| *wild == PatternToken::Any)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_in_little_time() {
        let matches = |text: &str, pattern: &str| {
            like(&Value::text(text), &Value::text(pattern), false).expect("texts")
        };
        for (text, pattern, expected) in [
            ("", "", true),
            ("", "%", true),
            ("abc", "a%", true),
            ("abc", "%b%", true),
            ("abc", "_b_", true),
            ("abc", "ab", false),
            ("a%c", "a\\%c", true),
            ("abc", "a\\%c", false),
            ("aab", "%ab", true),
        ] {
            assert_eq!(matches(text, pattern), expected, "{text} {pattern}");
        }
        // A pattern that is extremely slow in naive matchers.
        assert!(!matches(
            &"a".repeat(2000),
            &format!("{}b", "%a".repeat(200))
        ));
    }
}
