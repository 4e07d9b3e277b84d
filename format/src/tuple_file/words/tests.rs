use super::*;
use proptest::prelude::*;

fn words_of(text: &str) -> Vec<String> {
    let mut words = Words::default();
    let lengths = [text.len() as u32];
    words.split(&Trial {
        data: text.as_bytes(),
        lengths: &lengths,
    });
    let mut spelt = Pieces::default();
    for number in &words.numbers {
        let place = words.places[usize::from(*number)];
        spelt.push(words.table[place as usize].key);
    }
    let (mut rest, mut list) = (spelt.bytes.as_slice(), Vec::new());
    for length in spelt.lengths {
        let (word, after) = rest.split_at(usize::from(length));
        list.push(String::from_utf8(word.to_vec()).expect("text"));
        rest = after;
    }
    list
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
    // Test words at every alignment across a chunk boundary.
    let list = ["one ", "seven ", "eleven, ", "I ", "it. "];
    for skipped in 0..70 {
        let words: Vec<&str> = (0..60).map(|at| list[(at * 7 + skipped) % 5]).collect();
        let text = format!("{}{}", "a ".repeat(skipped), words.concat());
        let found = words_of(&text);
        assert_eq!(found[skipped..], words, "{skipped}");
        assert_eq!(found[..skipped].concat(), "a ".repeat(skipped));
    }
}

#[test]
fn no_word_is_taken_for_another() {
    let end = |data: &[u8]| word(data, 0, data.len());
    assert_eq!(end(b"a\0\0\0\0\0\0\x01").1, 7);
    assert_ne!(end(b"a\0").0, end(b"a").0);
    assert_ne!(end(b"\0").0, end(b"\0\0").0);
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

/// The writer state of one column.
#[derive(Default)]
struct Column(Words, WordList);

fn written(fields: &[Vec<u8>], Column(words, list): &mut Column) -> (Vec<u8>, Vec<u8>) {
    let data = fields.concat();
    let lengths: Vec<u32> = fields.iter().map(|field| field.len() as u32).collect();
    let trial = Trial {
        data: &data,
        lengths: &lengths,
    };
    let mut compressor = Compressor::new(1).expect("a level");
    let mut stored = Vec::new();
    words
        .write(&trial, list, &mut compressor, &mut stored)
        .expect("written");
    (data, stored)
}

fn read_back(stored: &[u8], total: usize) -> Result<Vec<u8>, Fault> {
    let (mut zstd, mut at, mut text) = (None, 0, Vec::new());
    let mut source = BlockInput::new(&mut zstd, stored, &mut at);
    read(&mut source, total, &mut text)?;
    assert_eq!(at, stored.len());
    Ok(text)
}

proptest! {
    #[test]
    fn texts_come_back(fields in text(), more in text()) {
        let mut column = Column::default();
        for fields in [fields, more] {
            let (data, stored) = written(&fields, &mut column);
            prop_assert_eq!(read_back(&stored, data.len()), Ok(data.clone()));
            prop_assert!(read_back(&stored, data.len() + 1).is_err());
        }
    }

    #[test]
    fn damage_is_survived(fields in text(), at: proptest::sample::Index, byte: u8) {
        let (data, mut stored) = written(&fields, &mut Column::default());
        let at = at.index(stored.len());
        stored[at] = byte;
        // Decoding must not panic or allocate more than the text's length. The block's checksum
        // detects the damage.
        let (mut zstd, mut from, mut text) = (None, 0, Vec::new());
        let mut source = BlockInput::new(&mut zstd, &stored, &mut from);
        let _ = read(&mut source, data.len(), &mut text);
    }
}

#[test]
fn words_beyond_the_list_and_the_table_come_back() {
    let many: Vec<Vec<u8>> = (0..100_000u32)
        .map(|number| format!("{} and {number} ", number % 20_000).into_bytes())
        .collect();
    let (data, stored) = written(&many, &mut Column::default());
    assert_eq!(read_back(&stored, data.len()), Ok(data));
}

#[test]
fn a_list_does_for_the_next_text_while_that_has_its_words() {
    let text = |words: &[&str], rows: usize| -> Vec<Vec<u8>> {
        let row = |row: usize| (0..9).map(move |at| words[(row * 7 + at) % words.len()]);
        (0..rows)
            .map(|at| row(at).collect::<String>().into_bytes())
            .collect()
    };
    let old = ["water ", "people ", "first ", "number "];
    let new = ["air ", "nobody ", "last ", "letter "];
    let mut column = Column::default();
    for (words, rows, listed, is_worth_trying) in [
        (&old, 400, "water", true),
        (&old, 300, "water", true),
        // The reused list covers more than this text.
        (&new, 2, "air", true),
        // Different words get their own list, and reuse is not tried again.
        (&old, 300, "water", false),
        (&new, 300, "air", false),
    ] {
        let (data, stored) = written(&text(words, rows), &mut column);
        assert_eq!(read_back(&stored, data.len()), Ok(data), "{rows} {listed}");
        let entries = String::from_utf8(column.1.entries.bytes.clone()).expect("text");
        assert!(entries.contains(listed), "{entries}");
        assert_eq!(
            column.1.is_worth_trying(usize::MAX),
            is_worth_trying,
            "{rows} {listed}"
        );
    }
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
    let mut compressor = Compressor::new(1).expect("a level");
    for (text, expected) in [(text, true), (noise, false)] {
        let lengths = [text.len() as u32];
        let trial = Trial {
            data: text.as_bytes(),
            lengths: &lengths,
        };
        let chosen = Words::default().are_shorter(&trial, StreamKind::Long, &mut compressor);
        assert_eq!(chosen, Ok(expected));
    }
}
