//! Tests that cover every declared option.

use std::fmt::Debug;

use super::value::{MAX_TEXT, read_duration};
use super::*;
use crate::{ErrorCode, printable};

fn with<T: Options>(name: &str, values: &[&str]) -> Result<T, Fault> {
    let values: Vec<String> = values.iter().map(|value| (*value).to_owned()).collect();
    let mut options = T::default();
    options.set(name, &values).map(|()| options)
}

/// Returns each option by itself, with a value that is not its default.
pub(crate) fn list_samples<T: Options>() -> Vec<(JobOption, T)> {
    let sample = |option: JobOption| {
        let texts = [
            "true",
            "false",
            "2h",
            "20%",
            "512",
            "shops.id=users",
            "a secret of some length",
        ];
        let mut samples = texts.into_iter().filter_map(|text| {
            let options = with::<T>(option.name, &[text]).ok()?;
            let values = options
                .values()
                .into_iter()
                .map(|(own, values)| (own.name, values));
            values
                .eq([(option.name, vec![text.to_owned()])])
                .then_some(options)
        });
        (option, samples.next().expect(option.name))
    };
    T::list().into_iter().map(sample).collect()
}

#[test]
fn an_empty_value_resets_an_option_unless_that_would_give_more_away() {
    fn check<T: Options + PartialEq + Debug>() {
        for (option, mut options) in list_samples::<T>() {
            let reset = match option.kind {
                ValueKind::Bool { default } => default.to_string(),
                _ => String::new(),
            };
            let outcome = options.set(option.name, &[reset]);
            match option.name {
                "where" | "for" | "links" | "mask_secret" => {
                    assert!(outcome.is_err(), "{}", option.name)
                }
                "mask" => assert_eq!(options.given().len(), 1),
                name => assert_eq!(options, T::default(), "{name}"),
            }
        }
    }
    check::<BackupOptions>();
    check::<RestoreOptions>();
}

#[test]
fn illegal_values_and_unknown_names_are_refused() {
    let cases: [(&str, &[&str]); 7] = [
        ("recovery_point", &["999ms"]),
        ("strict", &["yes"]),
        ("strict", &[]),
        ("give_up_after", &["-2h"]),
        ("give_up_after", &["soon"]),
        ("give_up_after", &["1h", "2h"]),
        ("exclude_databases", &["a.b"]),
    ];
    for (name, values) in cases {
        let fault = with::<BackupOptions>(name, values).expect_err(name);
        assert_eq!(fault.code, ErrorCode::InvalidArgument);
        assert!(fault.message.contains(name), "{fault}");
    }
    for name in ["colour", "globals_only"] {
        let unknown = with::<BackupOptions>(name, &["true"]).expect_err(name);
        assert_eq!(unknown.code, ErrorCode::Unsupported);
    }
}

#[test]
fn options_are_shown_as_sql() {
    let mut options: BackupOptions = with("exclude_tables", &["it's.*", "t"]).expect("legal");
    options.strict = true;
    options.globals = false;
    options.recovery_point = Some(Millis(10_000));
    let expected =
        "strict, exclude_tables = ('it''s.*', 't'), globals = false, recovery_point = '10s'";
    assert_eq!(options.given().join(", "), expected);
}

#[test]
fn a_description_is_one_short_line_and_is_recorded() {
    let longest = "é".repeat(MAX_TEXT);
    let mut options: BackupOptions = with("description", &[&longest]).expect("at the limit");
    options.strict = true;
    let expected = [("description".to_owned(), longest.clone())];
    assert_eq!(options.recorded(), expected.into());
    for text in [
        &format!("{longest}e"),
        "a\nb",
        "\u{1b}[2J",
        "a\0",
        "\u{202e}",
    ] {
        let fault = with::<BackupOptions>("description", &[text]).expect_err(text);
        assert_eq!(fault.code, ErrorCode::InvalidArgument);
        assert_eq!(printable(&fault.message), fault.message);
    }
}

#[test]
fn durations_are_read_as_they_are_shown() {
    for millis in [0, 1_500, 30_000, 5_400_000, 7_200_000, 259_200_000].map(Millis) {
        assert_eq!(read_duration(&millis.in_words()), Ok(Some(millis)));
    }
}

#[test]
fn options_that_a_source_lacks_are_refused() {
    let check = |name, value, source| {
        let options: BackupOptions = with(name, &[value]).expect("legal");
        options.check(source).map_err(|fault| fault.code)
    };
    assert_eq!(check("strict", "true", SourceKind::Mvcc), Ok(()));
    assert_eq!(check("exclude_tables", "t", SourceKind::Postgres), Ok(()));
    assert_eq!(
        check("exclude_tables", "t", SourceKind::Mvcc),
        Err(ErrorCode::Unsupported)
    );
}

/// With `HOLDFAST_WRITE_DOCS`, it writes the page's tables.
#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the page is a file, and only this test looks for the switch"
)]
fn the_manual_lists_every_option() {
    let mut page = String::new();
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/reference/OPTIONS.md"
    );
    let manual = std::fs::read_to_string(path).expect("the page");
    page.extend(manual.split("\n## ").next());
    for (title, options) in [
        ("Backups and schedules", BackupOptions::list()),
        ("Restores", RestoreOptions::list()),
    ] {
        page += &format!("\n## {title}\n\n| flag | in SQL | effect |\n|---|---|---|\n");
        for option in options {
            let sql = option.write_sql(&["…".to_owned()]);
            page += &format!("| `--{}` | `{sql}` | {} |\n", option.flag(), option.help);
        }
    }
    if std::env::var_os("HOLDFAST_WRITE_DOCS").is_some() {
        std::fs::write(path, &page).expect("the page");
    } else {
        assert!(
            manual == page,
            "OPTIONS.md is outdated: run this test with HOLDFAST_WRITE_DOCS=1"
        );
    }
}
