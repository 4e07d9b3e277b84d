//! Reads table names as users type them for pg_dump.

/// Splits a name at its dots. A part in double quotes may contain dots, and doubles its own quotes.
/// Other parts keep their case.
pub(crate) fn split_name(text: &str) -> Vec<String> {
    let mut parts = Vec::new();
    let mut rest = Some(text);
    while let Some(text) = rest {
        let part;
        (part, rest) = split_quoted(text).unwrap_or_else(|| match text.split_once('.') {
            Some((part, rest)) => (part.to_owned(), Some(rest)),
            None => (text.to_owned(), None),
        });
        parts.push(part);
    }
    parts
}

/// Splits off a first part in double quotes. Returns `None` if there is none.
fn split_quoted(text: &str) -> Option<(String, Option<&str>)> {
    let mut part = String::new();
    let mut rest = text.strip_prefix('"')?;
    loop {
        let (piece, after) = rest.split_once('"')?;
        part.push_str(piece);
        match after.strip_prefix('"') {
            Some(more) => rest = more,
            None if after.is_empty() => return Some((part, None)),
            None => return Some((part, Some(after.strip_prefix('.')?))),
        }
        part.push('"');
    }
}

/// Qualifies a name such as `orders` or `public.orders` with its database, and removes its quotes.
/// A name that already includes the database keeps it.
pub(crate) fn table_in(database: &str, table: &str) -> String {
    let parts = split_name(table);
    let table = parts.join(".");
    match parts.as_slice() {
        [_] => format!("{database}.public.{table}"),
        [first, all] if first == database && all == "*" => table,
        [_, _] => format!("{database}.{table}"),
        _ => table,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_protect_dots_and_are_removed() {
        for (typed, expected) in [
            ("Orders", "shop.public.Orders"),
            (r#""Orders""#, "shop.public.Orders"),
            (r#""v1.2""#, "shop.public.v1.2"),
            (r#""My Schema"."say ""hi""""#, r#"shop.My Schema.say "hi""#),
            (r#"5" disks"#, r#"shop.public.5" disks"#),
            (r#""open"#, r#"shop.public."open"#),
        ] {
            assert_eq!(table_in("shop", typed), expected);
        }
    }

    #[test]
    fn tables_are_named_as_pg_dump_does() {
        for (typed, expected) in [
            ("orders", "shop.public.orders"),
            ("audit.log", "shop.audit.log"),
            ("audit.*", "shop.audit.*"),
            ("shop.*", "shop.*"),
            ("shop.public.orders", "shop.public.orders"),
        ] {
            assert_eq!(table_in("shop", typed), expected);
        }
    }
}
