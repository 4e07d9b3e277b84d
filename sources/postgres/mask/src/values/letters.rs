//! Scrambles letters and digits, and makes up addresses.
//!
//! Texts that differ only in case get masks that differ only in case. So `citext` and an index on `lower()` still work.

use std::borrow::Cow;

use crate::permutation::{Scrambler, Symbol};

/// The number of letters before the `@`. They hold 80 bits.
const LOCAL_LETTERS: usize = 17;
const DOMAIN: &str = "@example.invalid";
pub(crate) const ADDRESS_LENGTH: usize = LOCAL_LETTERS + DOMAIN.len();

/// The code point after which the bytes of other encodings are kept.
const PRIVATE_USE: u32 = 0xe000;

/// Characters that take each other's places. They have consecutive code points.
#[derive(Debug, Clone, Copy)]
struct Alphabet {
    first: u32,
    size: u16,
}

const fn span(first: char, size: u16) -> Alphabet {
    Alphabet {
        first: first as u32,
        size,
    }
}

/// The alphabets beyond ASCII. Those that have capitals are listed with them.
const ALPHABETS: [Alphabet; 17] = [
    span('à', 23),
    span('À', 23),
    span('ø', 7),
    span('Ø', 7),
    span('α', 17),
    span('Α', 17),
    span('σ', 7),
    span('Σ', 7),
    span('а', 32),
    span('А', 32),
    span('\u{5d0}', 27),
    span('\u{621}', 26),
    span('\u{641}', 10),
    span('ぁ', 86),
    span('ァ', 90),
    span('一', 20_902),
    span('가', 11_172),
];

/// Returns a character's alphabet and its place there, or `None` if it stays. A character without an alphabet becomes
/// a Latin letter.
fn find_place(letter: char) -> Option<(Alphabet, u16)> {
    let alphabet = match letter {
        'a'..='z' => span('a', 26),
        'A'..='Z' => span('A', 26),
        '0'..='9' => span('0', 10),
        _ if letter.is_ascii() || letter.is_whitespace() => return None,
        _ => return find_other_place(letter),
    };
    Some((
        alphabet,
        u16::try_from(u32::from(letter) - alphabet.first).ok()?,
    ))
}

#[cold]
fn find_other_place(letter: char) -> Option<(Alphabet, u16)> {
    let listed = ALPHABETS.into_iter().find_map(|alphabet| {
        let place = u16::try_from(u32::from(letter).checked_sub(alphabet.first)?).ok()?;
        (place < alphabet.size).then_some((alphabet, place))
    });
    let lower = letter.to_lowercase().next().unwrap_or(letter);
    let latin = span(if lower == letter { 'a' } else { 'A' }, 26);
    listed.or(Some((latin, u16::try_from(u32::from(lower) % 26).ok()?)))
}

/// In another encoding than UTF-8, each byte beyond ASCII stands for a character without an alphabet.
pub(crate) fn decode(bytes: &[u8], is_utf8: bool) -> Cow<'_, str> {
    match str::from_utf8(bytes) {
        Ok(text) if is_utf8 || text.is_ascii() => Cow::Borrowed(text),
        _ => {
            let widen =
                |byte: &u8| u32::from(*byte) + if byte.is_ascii() { 0 } else { PRIVATE_USE };
            Cow::Owned(bytes.iter().map(widen).filter_map(char::from_u32).collect())
        }
    }
}

/// Appends a text that [`decode`] has returned in another encoding than UTF-8, as it was.
pub(super) fn narrow(text: &str, out: &mut Vec<u8>) {
    out.extend(
        text.chars()
            .map(|letter| u32::from(letter).to_le_bytes()[0]),
    );
}

/// Returns the first character and the size of an ASCII character's alphabet, without a branch. The size is 0 if it has
/// none.
fn find_ascii_alphabet(byte: u8) -> (u8, u8) {
    let is_digit = u8::from(byte.is_ascii_digit());
    let is_letter = u8::from(byte.is_ascii_alphabetic());
    let first_letter = b'A' | (byte & 0x20);
    (
        is_digit * b'0' + is_letter * first_letter,
        is_digit * 10 + is_letter * 26,
    )
}

/// Gives the same result as the general way, in a fraction of the time.
fn scramble_ascii(scrambler: &mut Scrambler, text: &[u8], out: &mut Vec<u8>) {
    scrambler.load(text.iter().filter_map(|byte| {
        let (first, size) = find_ascii_alphabet(*byte);
        (size > 0).then(|| Symbol::new(byte - first, size.into()))
    }));
    scrambler.scramble(0);
    let mut symbols = scrambler.symbols.iter();
    out.extend(text.iter().map(|byte| match find_ascii_alphabet(*byte) {
        (_, 0) => *byte,
        (first, _) => first + symbols.next().map_or(0, |symbol| symbol.to_byte()),
    }));
}

pub(super) fn scramble(scrambler: &mut Scrambler, text: &str, out: &mut Vec<u8>) {
    if text.is_ascii() {
        return scramble_ascii(scrambler, text.as_bytes(), out);
    }
    let places = text.chars().filter_map(find_place);
    scrambler.load(places.map(|(alphabet, place)| Symbol::new(place, alphabet.size)));
    scrambler.scramble(0);
    let mut symbols = scrambler.symbols.iter();
    for letter in text.chars() {
        let code = find_place(letter)
            .and_then(|(alphabet, _)| Some(alphabet.first + u32::from(symbols.next()?.value)));
        let masked = code.and_then(char::from_u32).unwrap_or(letter);
        match u8::try_from(masked) {
            Ok(byte) if byte.is_ascii() => out.push(byte),
            _ => out.extend(masked.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
}

/// Appends an address that receives no mail. An empty text stays empty, because it stands for none.
pub(super) fn write_address(scrambler: &Scrambler, text: &str, out: &mut Vec<u8>) {
    if text.is_empty() {
        return;
    }
    let folded = text.to_lowercase();
    let letters = scrambler.hash(folded.as_bytes());
    let capitals = (folded != text).then(|| scrambler.hash(text.as_bytes()));
    for (place, byte) in letters.into_iter().take(LOCAL_LETTERS).enumerate() {
        let is_capital = capitals.is_some_and(|own| place == 0 || own[place] % 2 == 0);
        out.push(byte % 26 + if is_capital { b'A' } else { b'a' });
    }
    out.extend(DOMAIN.as_bytes());
}
