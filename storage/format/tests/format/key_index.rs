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
fn a_file_keeps_large_blocks_if_many_long_values_repeat() {
    for (distinct, blocks) in [(50, 3), (5000, 1), (u32::MAX, 3)] {
        let file = TupleFileWriter::new(1, TupleFileOptions::default()).expect("a writer");
        let mut file = file.with_key(&[0]);
        for row in 0..60_000 {
            let value = Digest::of(&u32::to_le_bytes(row % distinct));
            file.push(&[&[0, 1, 0, 0, 0, 32][..], &value.0[..]].concat())
                .expect("a row");
        }
        assert_eq!(file.take_keys().expect("keys").len(), blocks);
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "fixtures are files")]
fn version_1_is_still_read() {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/compat/key-index-v1.hfs"
    );
    let file = std::fs::read(path).expect("the fixture").into();
    assert_finds_all(&file, &make_sections(Envelope::Clear), &make_moved_keys());
}
