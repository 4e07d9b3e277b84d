//! Rewrites SQL for sources with `standard_conforming_strings = off`, where a backslash is an escape
//! character in every string literal. The SQL must come from pg_dump or from us.

use crate::sql_tokens::split_tokens;

/// The name of the setting.
pub const STANDARD_STRINGS: &str = "standard_conforming_strings";

/// Converts SQL that pg_dump wrote with the setting off to standard SQL.
pub fn to_standard(sql: &str) -> String {
    map_plain_literals(sql, |literal| literal.replace(r"\\", r"\"))
}

/// Converts standard SQL so that it means the same with the setting on or off.
pub fn to_escaped(sql: &str) -> String {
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
    let map = |token: &str| {
        if token.starts_with('\'') {
            replace(token)
        } else {
            token.to_owned()
        }
    };
    split_tokens(sql).map(map).collect()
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
