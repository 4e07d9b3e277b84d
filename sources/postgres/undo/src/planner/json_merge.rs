//! Merges the texts of `jsonb` values by key.
//!
//! The server prints each value in one way, so equal values have equal bytes. Nothing is decoded, which
//! keeps numbers exact, and works in every server encoding.

use std::collections::{BTreeMap, BTreeSet};

/// Objects below this depth are merged as a whole.
const MAX_DEPTH: usize = 64;

/// The values of an object by their quoted keys. With its length, a key sorts as in the server.
type Members<'a> = BTreeMap<(usize, &'a [u8]), &'a [u8]>;

/// Merges three versions of a value: before the undone changes, after them, and after a later write. `None`
/// is a missing value.
///
/// Returns the later value without the undone changes, and whether the later write has overwritten a key that
/// those changes had set.
pub(crate) fn merge_json(texts: [Option<&[u8]>; 3]) -> (Option<Vec<u8>>, bool) {
    merge_at_depth(texts, 0)
}

fn merge_at_depth(
    [before, after, theirs]: [Option<&[u8]>; 3],
    depth: usize,
) -> (Option<Vec<u8>>, bool) {
    if theirs == after {
        return (before.map(Vec::from), false);
    }
    if before == after {
        return (theirs.map(Vec::from), false);
    }
    let objects = [before.or(Some(b"{}")), after, theirs].map(|text| split_object(text?));
    let ([Some(old), Some(wrong), Some(later)], ..MAX_DEPTH) = (&objects, depth) else {
        return (theirs.map(Vec::from), true);
    };
    let keys: BTreeSet<_> = old.keys().chain(wrong.keys()).chain(later.keys()).collect();
    let mut members = Vec::new();
    let mut is_doubtful = false;
    for key in keys {
        let values = [old, wrong, later].map(|object| object.get(key).copied());
        let (value, is_own_doubtful) = merge_at_depth(values, depth + 1);
        is_doubtful |= is_own_doubtful;
        members.extend(value.map(|value| [key.1, b": ", &value].concat()));
    }
    (
        Some([b"{", &members.join(&b", "[..])[..], b"}"].concat()),
        is_doubtful,
    )
}

/// Returns `None` if the text is no object.
fn split_object(text: &[u8]) -> Option<Members<'_>> {
    let inner = text.strip_prefix(b"{")?.strip_suffix(b"}")?;
    let mut parts = Vec::new();
    let mut start = 0;
    let mut depth = 0;
    let mut is_in_string = false;
    let mut is_escaped = false;
    for (place, byte) in inner.iter().enumerate() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            b':' | b',' if depth == 0 => {
                parts.push(inner[start..place].trim_ascii());
                start = place + 1;
            }
            _ => {}
        }
    }
    parts.push(inner[start..].trim_ascii());
    let (pairs, _) = parts.as_chunks();
    Some(
        pairs
            .iter()
            .map(|&[key, value]| ((key.len(), key), value))
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_is_merged_by_itself() {
        // Before, after, theirs, and the result. `-` is no value, and `!` a doubt.
        let cases = [
            r#"{"a": 1}|{"a": 2}|{"a": 2, "bb": 3}|{"a": 1, "bb": 3}"#,
            r#"{"aa": 1.10}|{}|{"b": "x\",}:"}|{"b": "x\",}:", "aa": 1.10}"#,
            r#"{"o": {"a": 1}}|{"o": {"a": 2, "n": 0}}|{"o": {"a": 2, "b": [1, 2], "n": 0}}|{"o": {"a": 1, "b": [1, 2]}}"#,
            r#"-|{"a": 1}|{"a": 1, "b": 2}|{"b": 2}"#,
            r#"{"a": 1, "b": 1}|{"a": 2, "b": 2}|{"a": 3, "b": 2}|{"a": 3, "b": 1}!"#,
            r#"{"a": 1}|{"a": 0}|{"a": 1}|{"a": 1}!"#,
            r#"{"a": [1]}|{"a": []}|{"a": [2]}|{"a": [2]}!"#,
            r#"{"a": 1}|-|{"b": 1}|{"b": 1}!"#,
        ];
        for case in cases {
            let words: Vec<&str> = case.split('|').collect();
            let texts =
                [0, 1, 2].map(|place| (words[place] != "-").then_some(words[place].as_bytes()));
            let (merged, is_doubtful) = merge_json(texts);
            let merged = String::from_utf8(merged.expect("a value")).expect("text");
            assert_eq!(merged + if is_doubtful { "!" } else { "" }, words[3]);
        }
    }
}
