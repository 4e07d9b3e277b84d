//! Splits the SQL that pg_dump or Holdfast wrote into tokens.

/// Returns the tokens, which together are the whole text. A token is a word, a quoted name, a
/// literal, a comment, or one other character.
pub fn split_tokens(mut sql: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let (token, rest) = sql.split_at_checked(token_length(sql).unwrap_or(sql.len()))?;
        sql = rest;
        (!token.is_empty()).then_some(token)
    })
}

/// Returns the content of the quoted name or plain literal that starts the text.
pub fn unquote(sql: &str) -> Option<String> {
    let token = split_tokens(sql).next()?;
    let quote = token.get(..1).filter(|first| ["\"", "'"].contains(first))?;
    let content = token.strip_prefix(quote)?.strip_suffix(quote)?;
    Some(content.replace(&quote.repeat(2), quote))
}

/// Returns the length of the first token, or `None` if it reaches the end of the text.
fn token_length(sql: &str) -> Option<usize> {
    let is_of_word =
        |letter: char| letter.is_ascii_alphanumeric() || letter == '_' || !letter.is_ascii();
    let past = |from: usize, end: &str| Some(from + sql.get(from..)?.find(end)? + end.len());
    // A quote between quotes is always doubled, and never escaped with a backslash.
    let past_quoted = |quote: &str| {
        let mut end = sql.find(quote)?;
        while sql.get(end..)?.starts_with(quote) {
            end = past(end + 1, quote)?;
        }
        Some(end)
    };
    match sql.as_bytes() {
        [b'\'', ..] | [b'E', b'\'', ..] => past_quoted("'"),
        [b'"', ..] => past_quoted("\""),
        [b'-', b'-', ..] => Some(sql.find(['\n', '\r'])? + 1),
        [b'$', ..] => {
            let end = 1 + sql.get(1..)?.find(|letter| !is_of_word(letter))?;
            match sql.get(..=end)? {
                tag if tag.ends_with('$') => past(tag.len(), tag),
                _parameter => Some(end),
            }
        }
        _ => Some(
            sql.find(|letter| !is_of_word(letter) && letter != '$')?
                .max(1),
        ),
    }
}

/// A token that has a meaning.
pub enum Token<'a> {
    Word(&'a str),
    /// A quoted name, without its quotes.
    Name(String),
    /// The first character of any other token.
    Sign(char),
}

/// The tokens of the remaining text, without white space.
pub struct Tokens<'a>(pub &'a str);

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        let text = self.0.trim_start();
        let token = split_tokens(text).next()?;
        self.0 = text.get(token.len()..)?;
        Some(match token.chars().next()? {
            '"' => Token::Name(unquote(token)?),
            _ if token.ends_with('\'') => Token::Sign('\''),
            first if first.is_alphanumeric() || first == '_' => Token::Word(token),
            sign => Token::Sign(sign),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_hide_what_is_between_them() {
        let tokens: Vec<_> = split_tokens(r#"a$1("b"";",'c'')',$x$;$x$);"#).collect();
        let expected = [
            "a$1",
            "(",
            r#""b"";""#,
            ",",
            "'c'')'",
            ",",
            "$x$;$x$",
            ")",
            ";",
        ];
        assert_eq!(tokens, expected);
        assert_eq!(unquote(r#""b"";" rest"#).as_deref(), Some("b\";"));
        assert_eq!(unquote("'open"), None);
    }
}
