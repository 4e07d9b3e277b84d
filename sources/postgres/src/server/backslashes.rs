//! Rewrites SQL for sources with `standard_conforming_strings = off`, where a backslash is an escape
//! character in every string literal. The SQL must come from pg_dump or from us.

/// The name of the setting.
pub(crate) const STANDARD_STRINGS: &str = "standard_conforming_strings";

/// Converts SQL that pg_dump wrote with the setting off to standard SQL.
pub(crate) fn to_standard(sql: &str) -> String {
    map_plain_literals(sql, |literal| literal.replace(r"\\", r"\"))
}

/// Converts standard SQL so that it means the same with the setting on or off.
pub(crate) fn to_escaped(sql: &str) -> String {
    map_plain_literals(sql, |literal| {
        if literal.contains('\\') {
            format!(" E{}", literal.replace('\\', r"\\"))
        } else {
            literal.to_owned()
        }
    })
}

/// Replaces each literal, with its quotes, unless it has the prefix `E` or is in dollar quotes.
fn map_plain_literals(sql: &str, replace: impl Fn(&str) -> String) -> String {
    let mut mapped = String::with_capacity(sql.len());
    let mut rest = sql;
    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_length(rest).unwrap_or(rest.len()));
        if token.starts_with('\'') {
            mapped.push_str(&replace(token))
        } else {
            mapped.push_str(token)
        }
        rest = after;
    }
    mapped
}

/// Returns the length of the first token, or `None` if it reaches the end of the text.
fn token_length(sql: &str) -> Option<usize> {
    let is_of_word = |it: char| it.is_ascii_alphanumeric() || it == '_' || !it.is_ascii();
    let past = |from: usize, end: &str| Some(from + sql.get(from..)?.find(end)? + end.len());
    match sql.as_bytes() {
        // A quote in a literal is always doubled, and never escaped with a backslash.
        [b'\'', ..] | [b'E', b'\'', ..] => {
            let mut end = sql.find('\'')?;
            while sql.get(end..)?.starts_with('\'') {
                end = past(end + 1, "'")?;
            }
            Some(end)
        }
        [b'"', ..] => past(1, "\""),
        [b'-', b'-', ..] => past(2, "\n"),
        [b'$', ..] => {
            let end = 1 + sql.get(1..)?.find(|it| !is_of_word(it))?;
            match sql.get(..=end)? {
                tag if tag.ends_with('$') => past(tag.len(), tag),
                _parameter => Some(end),
            }
        }
        _ => Some(sql.find(|it| !is_of_word(it) && it != '$')?.max(1)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn only_plain_literals_change() {
        let others = r#""a'\\" E'\\''\\' $_$ '\\' $$ $_$ $1 a$b$ é -- it's"#;
        let standard = format!("{others}\n, '\\d''\\', 'x'");
        let old = format!("{others}\n, '\\\\d''\\\\', 'x'");
        let escaped = format!("{others}\n,  E'\\\\d''\\\\', 'x'");
        assert_eq!(to_standard(&old), standard);
        assert_eq!(to_escaped(&standard), escaped);
        assert_eq!(to_escaped(&escaped), escaped);
    }

    proptest! {
        #[test]
        fn any_text_is_split_without_loss(sql in "[-E'\"$\\\\é1 \n]{0,30}") {
            prop_assert_eq!(map_plain_literals(&sql, str::to_owned), sql);
        }
    }
}
