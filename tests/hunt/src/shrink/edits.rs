//! Makes a statement shorter. Most results are invalid, and the rehearsal drops those.

/// Words that a statement can often do without.
const OPTIONAL: [&str; 11] = [
    " IF NOT EXISTS",
    " IF EXISTS",
    " ONLY",
    " *",
    " CASCADE",
    " RESTRICT",
    " CONCURRENTLY",
    " UNLOGGED",
    " NOT NULL",
    " DEFERRABLE",
    " PRIMARY KEY",
];

/// Words that begin a last clause.
const CLAUSES: [&str; 7] = [
    " WHERE ",
    " ON CONFLICT ",
    " USING ",
    " WITH ",
    " COLLATE ",
    " DEFAULT ",
    " CONSTRAINT ",
];

/// Returns the offset and the depth in brackets of each character that is not quoted.
fn scan(sql: &str) -> Vec<(usize, char, usize)> {
    let mut signs = Vec::new();
    let mut quote = None;
    let mut depth = 0_usize;
    for (offset, sign) in sql.char_indices() {
        match (quote, sign) {
            (Some(open), _) if open == sign => quote = None,
            (Some(_), _) => {}
            (None, '\'' | '"') => quote = Some(sign),
            (None, '(' | '[') => {
                signs.push((offset, sign, depth));
                depth += 1;
            }
            (None, _) => {
                depth = depth.saturating_sub(usize::from(matches!(sign, ')' | ']')));
                signs.push((offset, sign, depth));
            }
        }
    }
    signs
}

/// Splits text at the commas that are in no brackets.
fn split_list(text: &str) -> Vec<&str> {
    let commas = scan(text)
        .into_iter()
        .filter(|(_, sign, depth)| *sign == ',' && *depth == 0);
    let mut items = Vec::new();
    let mut start = 0;
    for end in commas.map(|(offset, ..)| offset).chain([text.len()]) {
        items.push(text[start..end].trim());
        start = end + 1;
    }
    items
}

/// Returns a statement in which `edit` has changed each list in the outermost parentheses.
fn edit_lists(sql: &str, mut edit: impl FnMut(usize, &mut Vec<&str>)) -> String {
    let mut edited = String::new();
    let mut start = 0;
    let mut number = 0;
    for (offset, sign, _) in scan(sql).into_iter().filter(|(.., depth)| *depth == 0) {
        if sign == '(' {
            edited.push_str(&sql[start..=offset]);
            start = offset + 1;
        } else if sign == ')' {
            let mut items = split_list(&sql[start..offset]);
            edit(number, &mut items);
            edited.push_str(&items.join(", "));
            start = offset;
            number += 1;
        }
    }
    edited + &sql[start..]
}

/// Returns shorter statements.
pub(super) fn shorten(sql: &str) -> Vec<String> {
    let mut results = Vec::new();
    // The rows of an `INSERT`, or the actions of an `ALTER TABLE`.
    let (head, list) = sql.split_at(
        sql.find(" VALUES (")
            .map_or(0, |start| start + " VALUES ".len()),
    );
    let items = split_list(list);
    for place in 0..items.len() {
        let others = [&items[..place], &items[place + 1..]].concat();
        results.push(format!("{head}{}", others.join(", ")));
    }
    let mut lengths = Vec::new();
    edit_lists(sql, |_, items| lengths.push(items.len()));
    let longest = lengths.iter().copied().max().unwrap_or(0);
    for place in 0..longest {
        // A column, with its value in each row.
        results.push(edit_lists(sql, |_, items| {
            if items.len() == longest && longest > 1 {
                items.remove(place);
            }
        }));
    }
    for (list, length) in lengths
        .iter()
        .enumerate()
        .skip(1)
        .filter(|_| !head.is_empty())
    {
        for place in 0..*length {
            results.push(edit_lists(sql, |number, items| {
                if number == list {
                    items[place] = "NULL";
                }
            }));
        }
    }
    results.extend(OPTIONAL.iter().map(|words| sql.replacen(words, "", 1)));
    results.extend(
        CLAUSES
            .iter()
            .filter_map(|word| Some(sql[..sql.find(word)?].to_owned())),
    );
    results.retain(|shorter| !shorter.is_empty() && shorter.len() < sql.len());
    results.sort_by_key(String::len);
    results.dedup();
    results
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_goes_with_its_values_and_quoted_text_stays_whole() {
        let results = shorten("INSERT INTO t (a, b) VALUES (1, 'x, (y'), (2, ARRAY[3, 4])");
        let expected = [
            "INSERT INTO t (b) VALUES ('x, (y'), (ARRAY[3, 4])",
            "INSERT INTO t (a, b) VALUES (2, ARRAY[3, 4])",
            "INSERT INTO t (a, b) VALUES (1, 'x, (y'), (2, NULL)",
        ];
        for statement in expected {
            assert!(
                results.iter().any(|shorter| shorter == statement),
                "{results:?}"
            );
        }
    }

    #[test]
    fn clauses_and_optional_words_go() {
        let results = shorten("UPDATE ONLY t SET a = 1 WHERE b");
        assert_eq!(
            results,
            ["UPDATE ONLY t SET a = 1", "UPDATE t SET a = 1 WHERE b"]
        );
    }
}
