//! A key index names the block of every key, and few others.

use bytes::Bytes;
use holdfast_format::{
    DataKey, Envelope, KeyIndex, KeyIndexSections, KeyIndexWriter, KeyProbes, TupleFileOptions,
    TupleFileWriter,
};
use holdfast_types::{Digest, Fault};
use std::collections::BTreeSet;

const BLOCK_ROWS: usize = 200;
const ROWS: u64 = 4000;

type Key = Vec<Bytes>;

fn encode_numbers(numbers: &[u64]) -> Key {
    let values = numbers.iter().map(|number| number.to_be_bytes().to_vec());
    values.map(Bytes::from).collect()
}

/// Returns ascending numbers, every tenth of which an update has moved.
fn make_moved_keys() -> Vec<Key> {
    let number = |row: u64| {
        if row % 10 == 1 {
            row * 1001 % ROWS
        } else {
            row
        }
    };
    (0..ROWS)
        .map(|row| encode_numbers(&[number(row)]))
        .collect()
}

fn make_sections(envelope: Envelope) -> KeyIndexSections {
    KeyIndexSections {
        envelope,
        path: "data/1-2-3-4.hfs".to_owned(),
        last_file: Digest::of(b"a tuple file"),
    }
}

fn write_index(keys: &[Key], sections: &KeyIndexSections) -> Bytes {
    let columns: Vec<usize> = (0..keys[0].len()).collect();
    let options = TupleFileOptions {
        block_rows: BLOCK_ROWS as u32,
        ..TupleFileOptions::default()
    };
    let file = TupleFileWriter::new(columns.len() as u16, options).expect("a writer");
    let mut file = file.with_key(&columns);
    for key in keys {
        let mut row = (key.len() as u16).to_be_bytes().to_vec();
        for value in key {
            row.extend((value.len() as u32).to_be_bytes());
            row.extend(value);
        }
        file.push(&row).expect("a row");
    }
    let mut index = KeyIndexWriter::new(columns);
    index.add_file(sections.last_file, file.take_keys().expect("keys"));
    index.finish(sections).expect("an index")
}

fn open_index(file: &Bytes, sections: &KeyIndexSections) -> Result<KeyIndex, Fault> {
    let directory = KeyIndex::locate_directory(file, file.len() as u64)?;
    let stored = file.slice(directory.start as usize..directory.end as usize);
    KeyIndex::parse(sections.clone(), directory.start, stored)
}

fn find_blocks(
    file: &Bytes,
    sections: &KeyIndexSections,
    key: &Key,
) -> Result<BTreeSet<usize>, Fault> {
    let index = open_index(file, sections)?;
    let probes = KeyProbes::new(
        (0..key.len()).collect(),
        Vec::new(),
        std::slice::from_ref(key),
    );
    let pages = index.select_pages(&probes).into_iter();
    let pages = pages.map(|page| file.slice(page.start as usize..page.end as usize));
    index.find_blocks(&probes, pages.collect())
}

fn assert_finds_all(file: &Bytes, sections: &KeyIndexSections, keys: &[Key]) {
    let mut named = 0;
    for (row, key) in keys.iter().enumerate() {
        let blocks = find_blocks(file, sections, key).expect("a sound index");
        assert!(blocks.contains(&(row / BLOCK_ROWS)), "row {row}");
        named += blocks.len();
    }
    assert!(named < keys.len() * 3 / 2, "{named} blocks");
}

#[test]
fn every_key_is_found_and_only_unordered_keys_take_space() {
    let serial = (0..ROWS).map(|row| encode_numbers(&[row]));
    let series = (0..ROWS).map(|row| encode_numbers(&[row % 7, row / 7]));
    let texts =
        (0..ROWS).map(|row| vec![format!("{}{row}", Digest::of(&row.to_le_bytes())).into()]);
    let cases: [(Vec<Key>, usize); 4] = [
        (serial.collect(), 400),
        (series.collect(), 400),
        (make_moved_keys(), 1500),
        (texts.collect(), 10_000),
    ];
    let key = DataKey::from_slice(&[7; 32]).expect("a key");
    for envelope in [Envelope::Clear, Envelope::Sealed(key)] {
        let sections = make_sections(envelope);
        for (keys, limit) in &cases {
            let file = write_index(keys, &sections);
            assert!(file.len() < *limit, "{} bytes", file.len());
            assert_finds_all(&file, &sections, keys);
        }
    }
}

#[test]
fn a_changed_or_cut_index_is_an_error() {
    let sections = make_sections(Envelope::Clear);
    let keys = make_moved_keys();
    let file = write_index(&keys, &sections);
    for place in 0..file.len() {
        let mut changed = file.to_vec();
        changed[place] ^= 1;
        assert!(find_blocks(&changed.into(), &sections, &keys[0]).is_err());
        assert!(find_blocks(&file.slice(..place), &sections, &keys[0]).is_err());
    }
}

#[test]
fn an_index_serves_only_its_own_kind_of_key() {
    let sections = make_sections(Envelope::Clear);
    let file = write_index(&[vec![Bytes::from_static(b"a\0b")]], &sections);
    let index = open_index(&file, &sections).expect("an index");
    assert!(index.can_find(&KeyProbes::new(vec![0], Vec::new(), &[])));
    assert!(!index.can_find(&KeyProbes::new(vec![1], Vec::new(), &[])));
    assert!(!index.can_find(&KeyProbes::new(vec![0], vec![0], &[])));
}

#[test]
#[expect(clippy::disallowed_methods, reason = "fixtures are files")]
fn version_1_is_still_read() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/compat/key-index-v1.hfs"
    );
    if !std::path::Path::new(path).exists() {
        std::fs::write(
            path,
            write_index(&make_moved_keys(), &make_sections(Envelope::Clear)),
        )
        .unwrap();
    }
    let file = std::fs::read(path).expect("the fixture").into();
    assert_finds_all(&file, &make_sections(Envelope::Clear), &make_moved_keys());
}
#[allow(dead_code)]
mod c {
    //! Finds the equalities in a scan's filter, as `EXPLAIN` prints it: with parentheses around each
    //! operation, and with the type of each constant but an `integer`.

    use super::sql_tokens::{split_tokens, unquote};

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
            terms => (terms.iter().copied())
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
                describe(
                    "(t.ok AND ((t.\"A\")::text = ')'::text) AND (t.b = ANY ('{1}'::bigint[])))"
                ),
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
}
#[allow(dead_code, unreachable_pub)]
#[path = "/work/main/sources/postgres/server/src/sql_tokens.rs"]
mod sql_tokens;
