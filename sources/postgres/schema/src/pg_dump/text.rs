//! Represents definitions from databases without an encoding, whose text can contain any bytes.
//!
//! In a string, each invalid byte maps to one of the last characters of Unicode's last plane, which
//! is for private use. Statements with such bytes are sent hex-encoded, because our statements must
//! be UTF-8.

use bytes::Bytes;
use std::borrow::Cow;

/// The code point for byte 0. Only bytes from 128 up are mapped.
const FIRST: u32 = 0x10_FF00;

/// The first UTF-8 byte of every character in that plane.
const LEAD: u8 = 0xF4;

fn as_character(byte: u8) -> char {
    char::from_u32(FIRST + u32::from(byte)).unwrap_or(char::REPLACEMENT_CHARACTER)
}

fn as_byte(character: char) -> Option<u8> {
    let byte = u32::from(character).checked_sub(FIRST)?;
    u8::try_from(byte).ok().filter(|byte| *byte >= 0x80)
}

/// Decodes arbitrary bytes without loss.
pub fn read(bytes: &[u8]) -> String {
    if !bytes.contains(&LEAD)
        && let Ok(text) = std::str::from_utf8(bytes)
    {
        return text.to_owned();
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match as_byte(character) {
                Some(_) => {
                    let mut buffer = [0; 4];
                    let bytes = character.encode_utf8(&mut buffer).bytes();
                    text.extend(bytes.map(as_character));
                }
                None => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().copied().map(as_character));
    }
    text
}

/// Decodes text from its hex-encoded bytes.
pub(crate) fn read_hex(digits: &str) -> String {
    let pairs = digits.as_bytes().chunks(2);
    let bytes =
        pairs.map_while(|pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok());
    read(&bytes.collect::<Vec<_>>())
}

/// Returns the bytes that [`read`] has decoded.
pub fn write(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for character in text.chars() {
        match as_byte(character) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend(character.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    bytes
}

/// Returns whether the text contains mapped invalid bytes.
pub fn has_bytes(text: &str) -> bool {
    text.chars().any(|character| as_byte(character).is_some())
}

/// Encodes statements for sending to the server.
pub fn as_sent(sql: String) -> String {
    if !has_bytes(&sql) {
        return sql;
    }
    let digits = format!("{:x}", Bytes::from(write(&sql)));
    format!(
        "DO LANGUAGE plpgsql $$BEGIN EXECUTE pg_catalog.convert_from(pg_catalog.decode('{digits}', 'hex'), 'SQL_ASCII'); END$$;"
    )
}

/// Returns the text for display, with invalid bytes replaced.
pub fn readable(text: &str) -> Cow<'_, str> {
    if !has_bytes(text) {
        return Cow::Borrowed(text);
    }
    let shown = text.chars().map(|character| match as_byte(character) {
        Some(_) => char::REPLACEMENT_CHARACTER,
        None => character,
    });
    Cow::Owned(shown.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Returns the bytes that the server executes for one of our statements.
    fn sent(text: &str) -> Vec<u8> {
        let sent = as_sent(text.to_owned());
        let Some((_, rest)) = sent.split_once("decode('") else {
            return sent.into_bytes();
        };
        let digits = rest.split('\'').next().expect("digits").as_bytes();
        let byte = |pair: &[u8]| {
            let pair = std::str::from_utf8(pair).expect("digits");
            u8::from_str_radix(pair, 16).expect("digits")
        };
        digits.chunks(2).map(byte).collect()
    }

    proptest! {
        #[test]
        fn every_byte_arrives(bytes: Vec<u8>) {
            prop_assert_eq!(sent(&read(&bytes)), bytes);
        }

        #[test]
        fn every_character_arrives(text in "[a\u{e9}\u{10FF79}-\u{10FFFF}]{0,20}") {
            prop_assert_eq!(sent(&read(text.as_bytes())), text.as_bytes());
        }
    }

    #[test]
    fn people_see_that_there_is_something() {
        assert_eq!(readable(&read(b"caf\xe9")), "caf\u{FFFD}");
        assert_eq!(read("caf\u{e9}".as_bytes()), "caf\u{e9}");
    }
}
