use super::split::Splitter;
use super::*;
use crate::tuple_file::decoder::BlockInput;
use crate::tuple_file::streams::{Compressor, SearchChoices};
use proptest::prelude::*;

/// Calls `with` on a column of these fields.
fn as_text<T>(fields: &[Vec<u8>], with: impl FnOnce(Fields<'_>) -> T) -> T {
    let lengths: Vec<u32> = fields.iter().map(|field| field.len() as u32).collect();
    with(Fields::of(&fields.concat(), &lengths))
}

fn split(fields: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    as_text(fields, |text| {
        Splitter::new(text).split(0..text.data.len(), |words| found.extend_from_slice(words));
    });
    let bytes = |word: WordKey| word.to_le_bytes()[..length_of(word)].to_vec();
    found.into_iter().map(bytes).collect()
}

/// Splits one byte at a time, as the module's documentation says.
fn split_plainly(fields: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let is_inside = |before: &u8, byte: &u8| *byte < b'0' || *before >= b'0';
    let words = fields.iter().flat_map(|field| field.chunk_by(is_inside));
    let words = words.flat_map(|word| word.chunks(LENGTH));
    let words = words.flat_map(|word| match word.get(LENGTH - 1) {
        Some(MARK..) => word.chunks(LENGTH - 1),
        _ => word.chunks(LENGTH),
    });
    words.map(<[u8]>::to_vec).collect()
}

fn words_of(text: &str) -> Vec<String> {
    let words = split(&[text.into()]).into_iter().map(String::from_utf8);
    words.collect::<Result<_, _>>().expect("text")
}

#[test]
fn words_end_with_what_is_between_them() {
    for (text, words) in [
        ("", &[][..]),
        ("the end", &["the ", "end"]),
        ("a  b", &["a  ", "b"]),
        (", and", &[", ", "and"]),
        ("somewhere else", &["somewher", "e ", "else"]),
        ("eight888 nine", &["eight888", " ", "nine"]),
        ("{\"key\": 1}", &["{\"", "key\"", ": ", "1}"]),
        ("grün ist", &["grün ", "ist"]),
    ] {
        assert_eq!(words_of(text), words, "{text}");
    }
}

#[test]
fn words_cross_every_bitmap_and_tile_alike() {
    let long = [&[b'x'; 150][..], b" one, two", &[b'.'; 70], &[0xff; 20]].concat();
    for skipped in (0..140).chain(1700..2100) {
        for filler in [b"a ".repeat(1100), vec![b'a'; 2200]] {
            let field = [&filler[..skipped], &long].concat();
            for fields in [vec![field.clone()], vec![field, Vec::new(), long.clone()]] {
                assert_eq!(split(&fields), split_plainly(&fields), "{skipped}");
            }
        }
    }
}

#[test]
fn no_word_is_taken_for_another() {
    let similar: [&[u8]; 8] = [
        b"a",
        b"a\0",
        b"\0",
        b"\0\0",
        b"\0\0\0\0\0\0\0\0",
        b"a\0\0\0\0\0\0\x01",
        b"aaaaaaa\xf8",
        b"aaaaaaa\xff",
    ];
    // Each of them is once the only word that is not listed.
    for rare in similar {
        let frequent = similar.into_iter().filter(|word| *word != rare);
        let fields = frequent.cycle().take(70).chain([rare]);
        assert_round_trip(&fields.map(<[u8]>::to_vec).collect::<Vec<_>>());
    }
}

fn text() -> impl Strategy<Value = Vec<Vec<u8>>> {
    let words = prop_oneof![
        "[a-d]{1,3} ",
        "[a-z0-9]{0,12}[ ,.]{0,3}",
        Just("document ".to_owned()),
    ];
    let bytes = proptest::collection::vec(any::<u8>(), 0..20);
    let field = prop_oneof![
        proptest::collection::vec(words, 0..30).prop_map(|words| words.concat().into_bytes()),
        bytes
    ];
    proptest::collection::vec(field, 0..60)
}

fn with_output<T>(stored: &mut Vec<u8>, with: impl FnOnce(&mut ColumnOutput<'_>) -> T) -> T {
    with(&mut ColumnOutput {
        compressor: Some(&mut Compressor::new(1).expect("a level")),
        choices: &mut SearchChoices::default(),
        stored,
    })
}

fn written(fields: &[Vec<u8>], words: &mut Words) -> Vec<u8> {
    let mut stored = Vec::new();
    let write = |text: Fields<'_>| with_output(&mut stored, |output| words.write(text, output));
    as_text(fields, write).expect("written");
    stored
}

/// Returns the text, and the number of bytes that were read.
fn read_back(stored: &[u8], total: usize) -> Result<(Vec<u8>, usize), Fault> {
    let mut zstd = None;
    let mut at = 0;
    let mut text = Vec::new();
    let mut source = BlockInput::new(&mut zstd, stored, &mut at);
    read(&mut source, total, &mut WordBuffers::default(), &mut text)?;
    Ok((text, at))
}

fn assert_round_trip(fields: &[Vec<u8>]) {
    let data = fields.concat();
    let stored = written(fields, &mut Words::default());
    assert!(read_back(&stored, data.len()) == Ok((data, stored.len())));
}

proptest! {
    #[test]
    fn words_are_found_as_if_byte_by_byte(fields in text()) {
        prop_assert_eq!(split(&fields), split_plainly(&fields));
    }

    #[test]
    fn texts_come_back(fields in text(), more in text()) {
        // The second text meets the tables of the first.
        let mut words = Words::default();
        for fields in [fields, more] {
            let data = fields.concat();
            let stored = written(&fields, &mut words);
            prop_assert!(read_back(&stored, data.len() + 1).is_err());
            prop_assert_eq!(read_back(&stored, data.len()), Ok((data, stored.len())));
        }
    }

    #[test]
    fn damage_is_survived(fields in text(), at: proptest::sample::Index, byte: u8) {
        let total = fields.concat().len();
        let mut stored = written(&fields, &mut Words::default());
        let at = at.index(stored.len());
        stored[at] = byte;
        // The block's checksum detects the damage. Decoding must only stay within its bounds.
        if let Ok((text, _)) = read_back(&stored, total) {
            prop_assert_eq!(text.len(), total);
        }
    }
}

#[test]
fn words_beyond_the_list_and_the_sample_come_back() {
    let many = (0..100_000u32).map(|number| format!("{} and {number} ", number % 2000));
    assert_round_trip(&many.map(String::into_bytes).collect::<Vec<_>>());
    // More words occur twice than a list can hold.
    let twice = (0..18_000u32).map(|number| format!("{:x} ", number / 2));
    assert_round_trip(&twice.map(String::into_bytes).collect::<Vec<_>>());
}

#[test]
fn a_sample_covers_the_whole_of_a_long_field() {
    let field = ["water ", "people ", "first "].map(|word| word.repeat(100_000));
    let mut words = Words::default();
    written(&[field.concat().into_bytes()], &mut words);
    let listed = String::from_utf8(words.entries.bytes).expect("text");
    assert!(
        field.iter().all(|part| listed.contains(&part[..5])),
        "{listed}"
    );
}

#[test]
fn few_words_are_shorter_by_their_words_and_noise_is_not() {
    let mut state = 1u64;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state
    };
    let list = [
        "people ", "water ", "called ", "first ", "number ", "which ", "their ", "time ",
    ];
    let text: String = (0..20_000)
        .map(|_| list[(next() >> 40) as usize % 8])
        .collect();
    let noise: String = (0..20_000).map(|_| format!("{:x}", next())).collect();
    for (text, expected) in [(text, true), (noise, false)] {
        let chosen = as_text(&[text.into_bytes()], |text| {
            with_output(&mut Vec::new(), |output| {
                Words::default().are_shorter(text, output)
            })
        });
        assert_eq!(chosen, Ok(expected));
    }
}
