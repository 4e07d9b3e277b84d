//! Reads a list of transactions as people paste it.

use std::collections::BTreeSet;
use std::str::FromStr;

use crate::changes::TransactionId;
use crate::error::Fault;

/// Besides white space, these stand between or around the ids.
const SEPARATORS: &str = ",;|│()[]{}'\"`‘’“”\u{feff}";

/// The characters of the lines with which `psql` frames a result.
const RULE: &str = "-+=─═┌┐└┘├┤";

/// The ids of at least one transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionList(pub BTreeSet<TransactionId>);

fn split_words(line: &str) -> impl Iterator<Item = &str> {
    line.split(|letter: char| letter.is_whitespace() || SEPARATORS.contains(letter))
        .filter(|word| !word.is_empty())
}

fn is_rule(line: &str) -> bool {
    line.chars().count() > 2 && line.chars().all(|letter| RULE.contains(letter))
}

/// Whether a line is like `(2 rows)`, in any language.
fn is_footer(line: &str) -> bool {
    let inner = line
        .strip_prefix('(')
        .and_then(|rest| rest.strip_suffix(')'));
    inner
        .and_then(|inner| inner.split_once(' '))
        .is_some_and(|(count, word)| {
            count.parse::<u64>().is_ok() && word.chars().all(char::is_alphabetic)
        })
}

/// Whether a line is the name of one column. A mistyped id has a digit or a slash.
fn is_header(line: &str) -> bool {
    let words: Vec<&str> = split_words(line).collect();
    let is_of_name = |letter: char| letter.is_alphabetic() || "_?".contains(letter);
    matches!(words[..], [name] if name.chars().all(is_of_name))
}

impl FromStr for TransactionList {
    type Err = Fault;

    fn from_str(text: &str) -> Result<Self, Fault> {
        let mut lines: Vec<&str> = text.split(['\n', '\r']).map(str::trim).collect();
        lines.retain(|line| !line.is_empty() && !is_rule(line) && !is_footer(line));
        let rows = match &lines[..] {
            [first, rows @ ..] if is_header(first) && !rows.is_empty() => rows,
            rows => rows,
        };
        let words = rows.iter().flat_map(|row| split_words(row));
        let ids: BTreeSet<TransactionId> = words.map(str::parse).collect::<Result<_, _>>()?;
        if ids.is_empty() {
            // It must not be taken for a request without a list, which means all transactions.
            return Err(Fault::invalid("the list names no transaction")
                .hint("write ids that `holdfast changes` shows, such as 88123,88124"));
        }
        Ok(Self(ids))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_read_as_it_is_pasted() {
        let expected = TransactionList([7, 8].map(TransactionId::Number).into());
        for text in [
            "7,8",
            ",7, 8,",
            "7\r\n8\r\n",
            "8\t7 8;",
            "(7 8)",
            "{7,8}",
            "[\"7\", '8']",
            " xmin \n------\n    7\n    8\n(2 rows)\n\n",
            "?column?\n7\n8\n(2 Zeilen)",
            "+----+\n| id |\n+----+\n|  7 |\n|  8 |\n+----+\n(2 rows)",
        ] {
            assert_eq!(text.parse().as_ref(), Ok(&expected), "{text}");
        }
    }

    #[test]
    fn a_list_with_anything_else_is_refused() {
        for text in [
            "",
            " , ",
            "id\n--\n(0 rows)",
            "7-9",
            "7 - 9",
            "l7\n8",
            "7\nx",
            "7 (2 rows)",
            "id | rows\n---+---\n7 | 100",
        ] {
            assert!(text.parse::<TransactionList>().is_err(), "{text}");
        }
    }
}
