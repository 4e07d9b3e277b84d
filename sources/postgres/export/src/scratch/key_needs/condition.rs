//! Finds the equalities in a scan's filter, as `EXPLAIN` prints it: with parentheses around each
//! operation, and with the type of each constant but an `integer`.

use holdfast_postgres_server::sql_tokens::{split_tokens, unquote};

/// A column that must have one of some constants.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Equality {
    pub(super) column: String,
    /// The type of the constants.
    pub(super) type_name: String,
    /// An expression for the array of the constants.
    pub(super) array: String,
}

/// Returns equalities that hold for every row that passes the filter of the scan named `alias`.
pub(super) fn find_equalities(filter: &str, alias: &str) -> Vec<Equality> {
    let tokens = split_tokens(filter).filter(|token| !token.trim().is_empty());
    let tokens: Vec<&str> = tokens.collect();
    let Some(inner) = strip_parentheses(&tokens) else {
        return Vec::new();
    };
    // `CASE` has no parentheses of its own, but the operations in it do.
    let terms = match split_outermost(inner, "AND").as_slice() {
        [only] => vec![*only],
        terms => terms
            .iter()
            .copied()
            .filter_map(strip_parentheses)
            .collect(),
    };
    let terms = terms.into_iter();
    terms
        .filter_map(|term| parse_equality(term, alias))
        .collect()
}

/// Splits tokens at each `separator` that is outside all parentheses.
fn split_outermost<'a>(tokens: &'a [&'a str], separator: &str) -> Vec<&'a [&'a str]> {
    let mut depth = 0;
    let parts = tokens.split(|token| {
        depth += i32::from(*token == "(") - i32::from(*token == ")");
        depth == 0 && *token == separator
    });
    parts.collect()
}

/// Returns what one pair of parentheses around all tokens contains.
fn strip_parentheses<'a>(tokens: &'a [&'a str]) -> Option<&'a [&'a str]> {
    match split_outermost(tokens, ")").as_slice() {
        [["(", inner @ ..], []] => Some(inner),
        _ => None,
    }
}

fn parse_equality(term: &[&str], alias: &str) -> Option<Equality> {
    let [left, right]: [&[&str]; 2] = split_outermost(term, "=").try_into().ok()?;
    let (column, constant) = match parse_column(left, alias) {
        Some(column) => (column, right),
        None => (parse_column(right, alias)?, left),
    };
    let is_literal = |token: &str| token.starts_with('\'');
    let (type_name, array) = match constant {
        [number] if number.parse::<i32>().is_ok() => {
            ("integer".to_owned(), format!("ARRAY[{number}]"))
        }
        [literal, ":", ":", words @ ..] if is_literal(literal) => {
            (words.join(" "), format!("ARRAY[{literal}]"))
        }
        ["ANY", "(", literal, ":", ":", words @ .., "[", "]", ")"] if is_literal(literal) => {
            (words.join(" "), (*literal).to_owned())
        }
        _ => return None,
    };
    Some(Equality {
        column,
        type_name,
        array,
    })
}

fn parse_column(tokens: &[&str], alias: &str) -> Option<String> {
    let read_name = |token: &str| unquote(token).unwrap_or_else(|| token.to_owned());
    match tokens {
        // A `varchar` is compared as `text`.
        [table, ".", column] | ["(", table, ".", column, ")", ":", ":", "text"]
            if read_name(table) == alias =>
        {
            Some(read_name(column))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(filter: &str) -> String {
        let equalities = find_equalities(filter, "t").into_iter();
        equalities
            .map(|found| format!("{} {} {};", found.column, found.type_name, found.array))
            .collect()
    }

    #[test]
    fn equalities_with_constants_are_found() {
        assert_eq!(describe("(5 = t.id)"), "id integer ARRAY[5];");
        assert_eq!(
            describe("(t.ok AND ((t.\"A\")::text = ')'::text) AND (t.b = ANY ('{1}'::bigint[])))"),
            "A text ARRAY[')'];b bigint '{1}';"
        );
    }

    #[test]
    fn a_filter_that_other_keys_may_pass_has_no_equality() {
        for filter in [
            "(t.id >= 5)",
            "(5 <= t.id)",
            "(u.id = 5)",
            "(t.id = $0)",
            "(NOT (t.id = 5))",
            "((t.id + 1) = 5)",
            "((t.id = 5) OR t.ok)",
            "(((t.id = 5) AND t.ok) IS NOT TRUE)",
            "(t.id = ALL ('{}'::integer[]))",
            "CASE WHEN t.ok THEN (t.id = 5) ELSE true END",
        ] {
            assert_eq!(describe(filter), "", "{filter}");
        }
    }
}
