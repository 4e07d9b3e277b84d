//! The binary form of a `tsquery`: the number of its items (u32 BE), and the items. An operator
//! precedes its right operand, and that precedes the left one.

use bytes::BufMut;

/// The first byte of an item.
const WORD: u8 = 1;
const OPERATOR: u8 = 2;

/// The second byte of an operator.
const NOT: u8 = 1;
const AND: u8 = 2;
const OR: u8 = 3;
const PHRASE: u8 = 4;

/// The bytes of a word's item before its text.
const WORD_HEADER: usize = 3;

/// Both operands of the query that stands for an empty one.
const PLACEHOLDER_WORD: &str = "holdfastempty3141592653";

pub(super) fn print_placeholder() -> String {
    format!("'{PLACEHOLDER_WORD}' & '{PLACEHOLDER_WORD}'")
}

/// Appends a query, or the placeholder if it is empty.
pub(super) fn put_loadable(value: &[u8], out: &mut Vec<u8>) {
    if value != [0; 4] {
        return out.put_slice(value);
    }
    out.put_u32(3);
    out.put_slice(&[OPERATOR, AND]);
    for _ in 0..2 {
        out.put_slice(&[WORD, 0, 0]);
        out.put_slice(PLACEHOLDER_WORD.as_bytes());
        out.put_u8(0);
    }
}

/// An operator whose operands are not all written yet.
struct OpenOperator<'a> {
    item: &'a [u8],
    missing_operands: usize,
}

/// Appends a query as the server parses its text. That has no parentheses in a run of `&` or of `|`,
/// so the run is grouped from the left: each operand but the leftmost follows an operator of its own.
pub(super) fn put_canonical(value: &[u8], out: &mut Vec<u8>) -> Option<()> {
    let (count, mut rest) = value.split_at_checked(4)?;
    out.put_slice(count);
    let mut open: Vec<OpenOperator<'_>> = Vec::new();
    while !rest.is_empty() {
        let item = take_item(&mut rest)?;
        if let Some(parent) = open.last_mut() {
            let is_run = matches!(parent.item, [OPERATOR, AND | OR]);
            if is_run && parent.item == item {
                parent.missing_operands += 1;
                continue;
            }
            parent.missing_operands -= 1;
            if parent.missing_operands == 0 {
                open.pop();
            } else if is_run {
                out.put_slice(parent.item);
            }
        }
        if !matches!(item, [OPERATOR, AND | OR]) {
            out.put_slice(item);
        }
        if let [OPERATOR, operator, ..] = item {
            open.push(OpenOperator {
                item,
                missing_operands: if *operator == NOT { 1 } else { 2 },
            });
        }
    }
    open.is_empty().then_some(())
}

fn take_item<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = match rest {
        [OPERATOR, PHRASE, ..] => 4,
        [OPERATOR, ..] => 2,
        _ => WORD_HEADER + memchr::memchr(0, rest.get(WORD_HEADER..)?)? + 1,
    };
    rest.split_off(..length)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes operators and words of one letter, in their stored order.
    fn encode(items: &str) -> Vec<u8> {
        let mut query = vec![0, 0, 0, 9];
        for item in items.bytes() {
            match item {
                b'!' => query.extend([OPERATOR, NOT]),
                b'&' => query.extend([OPERATOR, AND]),
                b'|' => query.extend([OPERATOR, OR]),
                b'-' => query.extend([OPERATOR, PHRASE, 0, 1]),
                letter => query.extend([WORD, 0, 0, letter, 0]),
            }
        }
        query
    }

    #[test]
    fn runs_of_one_operator_are_grouped_from_the_left() {
        for (stored, parsed) in [
            ("", ""),
            ("&c&ba", "&c&ba"),
            ("&&cba", "&c&ba"),
            ("|&&dcb!a", "|&d&cb!a"),
            ("&&d!&cba", "&d&!&cba"),
            ("--cba", "--cba"),
        ] {
            let mut canonical = Vec::new();
            put_canonical(&encode(stored), &mut canonical).expect("a query");
            assert_eq!(canonical, encode(parsed), "{stored}");
        }
    }
}
