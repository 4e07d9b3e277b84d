//! Which encodings and file versions a writer chooses.

use bytes::Bytes;
use holdfast_format::{DataKey, Envelope, TupleFileOptions, TupleFileReader, TupleFileWriter};
use holdfast_types::{Digest, ErrorCode};

use super::{Row, agent_rows, copy_rows, footer_of, read, recoded_rows, reseal, small, write};

#[test]
fn numbers_decimals_and_few_values_are_recoded_and_only_in_version_2() {
    let rows = copy_rows(&recoded_rows());
    let options = TupleFileOptions::default();
    let (file, _) = write(6, &rows, options);
    let (plain, _) = write(
        6,
        &rows,
        TupleFileOptions {
            level: None,
            ..options
        },
    );
    assert_eq!((plain[8], file[8]), (1, 2));
    assert_eq!(read(&file).expect("sound"), rows);
    // The first column has eight-byte numbers, packed into two bytes each, in steps of a thousand.
    let step = 1000u64.to_le_bytes();
    assert_eq!((file[16], file[17], file[18]), (1 << 5, 8, 2));
    assert_eq!(file[27..35], step);
    let recoded = |of: &Bytes| of.len() - (of.len() - footer_of(of)) - 16;
    assert!(recoded(&file) * 3 < recoded(&plain), "{}", recoded(&file));
    // Version 1 does not allow recoding.
    let mut older = file.to_vec();
    older[8] = 1;
    let trailer = older.len() - 56;
    older[trailer + 12] = 1;
    reseal(&mut older);
    let fault = read(&older.into()).expect_err("unknown to version 1");
    assert_eq!(fault.code, ErrorCode::Corrupted);
    let mut newer = file.to_vec();
    newer[8] = 4;
    newer[trailer + 12] = 4;
    reseal(&mut newer);
    let fault = read(&newer.into()).expect_err("unknown version");
    assert_eq!(fault.code, ErrorCode::Unsupported);
}

#[test]
fn repeated_values_get_a_large_dictionary_and_only_in_version_3() {
    let rows = copy_rows(&agent_rows(60_000, 1000));
    let (file, _) = write(1, &rows, TupleFileOptions::default());
    assert_eq!(read(&file).expect("sound"), rows);
    assert_eq!(file[8], 3);
    // An index has ten bits, and an entry about fourteen bytes.
    assert!(file.len() < 60_000 * 11 / 8 + 1000 * 16, "{}", file.len());
    let mut older = file.to_vec();
    let trailer = older.len() - 56;
    (older[8], older[trailer + 12]) = (2, 2);
    reseal(&mut older);
    let fault = read(&older.into()).expect_err("unknown to version 2");
    assert_eq!(fault.code, ErrorCode::Corrupted);
}

#[test]
fn the_first_block_decides_the_version() {
    let repeated = agent_rows(4000, 300);
    let distinct = agent_rows(4000, 60_000);
    let options = TupleFileOptions {
        block_rows: 4000,
        ..TupleFileOptions::default()
    };
    for (blocks, version) in [
        ([&repeated, &distinct, &repeated], 3),
        ([&distinct, &repeated, &repeated], 2),
    ] {
        let rows = blocks.map(|rows| copy_rows(rows)).concat();
        let (file, summary) = write(1, &rows, options);
        assert_eq!(file[8], version);
        assert_eq!(TupleFileReader::check(&file), Ok(summary));
        assert_eq!(read(&file).expect("sound"), rows);
    }
}

#[test]
fn long_byte_planes_come_back() {
    let row = |number: u32| {
        let random = Digest::of(&number.to_le_bytes()).0;
        let small = [0, 0, random[0] % 4, random[1]];
        let varied = vec![b'x'; usize::from(random[2]) * 3 / 2];
        [&small[..], &random[..16], &varied].map(|field| Some(field.to_vec()))
    };
    let rows: Vec<Row> = (0..15_000).map(|number| row(number).to_vec()).collect();
    let options = TupleFileOptions {
        block_rows: 5000,
        ..TupleFileOptions::default()
    };
    for level in [Some(1), Some(3)] {
        let (file, _) = write(3, &copy_rows(&rows), TupleFileOptions { level, ..options });
        assert_eq!(read(&file).expect("sound"), copy_rows(&rows));
    }
}

/// The digest decides the key of an encrypted object, so two contents must never share one.
#[test]
fn a_file_for_encryption_has_the_same_bytes_and_a_digest_of_its_content() {
    let envelope = Envelope::Sealed(DataKey::from_slice(&[7; 32]).expect("32 bytes"));
    let written = |rows: &[u8], envelope| {
        let writer = TupleFileWriter::new(1, small(None, 2)).expect("a level");
        let mut writer = writer.for_envelope(envelope);
        assert_eq!(writer.push(rows), Ok(rows.len()));
        writer.finish().expect("closes")
    };
    let rows = copy_rows(&vec![vec![Some(vec![0; 3])]; 5]);
    let ((plain, of_plain), (file, summary)) =
        (written(&rows, &Envelope::Clear), written(&rows, &envelope));
    assert_eq!(file, plain);
    assert!(summary.needs_encryption && !of_plain.needs_encryption);
    assert_eq!(of_plain.digest, Digest::of(&plain));
    for row in 1..=5 {
        let mut other = rows.clone();
        other[row * rows.len() / 5 - 1] = 1;
        assert_ne!(written(&other, &envelope).1.digest, summary.digest);
    }
}
