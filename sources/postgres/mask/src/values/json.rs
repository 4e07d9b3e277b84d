//! Scrambles the strings and numbers of JSON. Its keys and its layout stay, so `jsonb` is read back as it was sent.

use super::{numbers, text};
use crate::permutation::Scrambler;

/// Returns `None` if a string or a number is malformed.
pub(super) fn scramble(
    scrambler: &mut Scrambler,
    (json, is_utf8): (&[u8], bool),
    out: &mut Vec<u8>,
) -> Option<()> {
    let json = text::decode(json, is_utf8);
    let mut rest = json.as_ref();
    while let Some(start) = rest
        .bytes()
        .position(|byte| byte == b'"' || byte.is_ascii_digit())
    {
        let (before, value) = rest.split_at(start);
        out.extend(before.as_bytes());
        let length = if value.starts_with('"') {
            measure_string(value)?
        } else {
            let end =
                value.find(|letter: char| !letter.is_ascii_digit() && !".eE+-".contains(letter));
            end.unwrap_or(value.len())
        };
        let token;
        (token, rest) = value.split_at(length);
        if !token.starts_with('"') {
            out.extend(numbers::scramble_text(scrambler, token, before.ends_with('-'))?.as_bytes());
        } else if rest.trim_start().starts_with(':') {
            text::encode(token, is_utf8, out);
        } else {
            scramble_string(scrambler, token, out)?;
        }
    }
    out.extend(rest.as_bytes());
    Some(())
}

/// Returns the length of the string that begins a text, with its quotes.
fn measure_string(json: &str) -> Option<usize> {
    let mut bytes = json.bytes().enumerate().skip(1);
    loop {
        match bytes.next()? {
            (place, b'"') => return Some(place + 1),
            (_, b'\\') => drop(bytes.next()),
            _ => {}
        }
    }
}

fn scramble_string(scrambler: &mut Scrambler, quoted: &str, out: &mut Vec<u8>) -> Option<()> {
    if !quoted.contains('\\') {
        text::scramble(scrambler, quoted, out);
        return Some(());
    }
    // The type `json` accepts half of a surrogate pair, which is no text.
    let content: String = serde_json::from_str(quoted).unwrap_or_default();
    let mut masked = Vec::new();
    text::scramble(scrambler, &content, &mut masked);
    serde_json::to_writer(out, str::from_utf8(&masked).ok()?).ok()
}
