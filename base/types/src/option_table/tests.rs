//! Tests that cover every row of the table.

use super::*;
use crate::ErrorCode;
use crate::job_options::StoredOption;

fn with(name: &str, values: &[&str]) -> Result<JobOptions, Fault> {
    let values: Vec<String> = values.iter().map(|value| (*value).to_owned()).collect();
    let mut options = JobOptions::default();
    options.set(name, &values).map(|()| options)
}

/// A value that is not the default, and one that restores the default.
fn samples(option: &JobOption) -> (&'static str, &'static str) {
    match option.kind() {
        ValueKind::Bool { default: false } => ("true", "false"),
        ValueKind::Bool { default: true } => ("false", "true"),
        ValueKind::Patterns if ["for", "links"].contains(&option.name) => ("shops.id=users", ""),
        ValueKind::Patterns => ("log_*", ""),
        ValueKind::Duration => ("2h", ""),
        ValueKind::Text if ["point_budget", "alert_rows"].contains(&option.name) => ("20%", ""),
        ValueKind::Text if option.name == "prove_limit_mib" => ("512", ""),
        ValueKind::Text => ("before the migration", ""),
    }
}

#[test]
fn every_option_is_set_stored_and_reset_by_itself() {
    for option in JobOption::ALL {
        let (value, reset) = samples(option);
        let mut options = with(option.name, &[value]).expect(option.name);
        let values = options
            .values()
            .map(|(option, values)| (option.name, values));
        let expected = [(option.name, vec![value.to_owned()])];
        assert_eq!(values.collect::<Vec<_>>(), expected);
        assert_eq!(
            JobOptions::from(Vec::<StoredOption>::from(options.clone())),
            options
        );
        if option.name == "mask" {
            options
                .set(option.name, &[reset.to_owned()])
                .expect("legal");
            assert!(options.mask.is_some());
            continue;
        }
        if ["where", "for", "links"].contains(&option.name) {
            // An unset variable of the shell must not select every row.
            assert!(options.set(option.name, &[reset.to_owned()]).is_err());
            continue;
        }
        options
            .set(option.name, &[reset.to_owned()])
            .expect("legal");
        assert!(options.is_default(), "{}", option.name);
    }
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
        let fault = with(name, values).expect_err(name);
        assert_eq!(fault.code, ErrorCode::InvalidArgument);
        assert!(fault.message.contains(name), "{fault}");
    }
    let unknown = with("colour", &["red"]).expect_err("unknown");
    assert_eq!(unknown.code, ErrorCode::Unsupported);
    let mut without = with("globals", &["false"]).expect("legal");
    assert!(without.set("globals_only", &["true".to_owned()]).is_err());
}

#[test]
fn a_description_is_one_short_line_and_is_recorded() {
    let longest = "é".repeat(MAX_TEXT);
    let mut options = with("description", &[&longest]).expect("at the limit");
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
        let fault = with("description", &[text]).expect_err(text);
        assert_eq!(fault.code, ErrorCode::InvalidArgument);
        assert_eq!(printable(&fault.message), fault.message);
    }
}

#[test]
fn durations_are_read_as_they_are_shown() {
    for millis in [0, 1_500, 30_000, 5_400_000, 7_200_000, 259_200_000].map(Millis) {
        assert_eq!(duration(&millis.in_words()), Ok(Some(millis)));
    }
}

#[test]
fn options_that_do_not_apply_are_refused() {
    let check = |name, value, job, source| {
        let options = with(name, &[value]).expect("legal");
        options.check(job, source).map_err(|fault| fault.code)
    };
    let mvcc = SourceKind::Mvcc;
    let postgres = SourceKind::Postgres;
    let refused = Err(ErrorCode::Unsupported);
    assert_eq!(check("strict", "true", Backup, mvcc), Ok(()));
    assert_eq!(check("exclude_tables", "t", Backup, postgres), Ok(()));
    assert_eq!(check("exclude_tables", "t", Backup, mvcc), refused);
    assert_eq!(check("globals_only", "true", Restore, postgres), Ok(()));
    assert_eq!(check("globals_only", "true", Backup, postgres), refused);
}

#[test]
fn the_manual_lists_every_option() {
    let mut table = "| option | flag | jobs | effect |\n|---|---|---|---|\n".to_owned();
    for option in JobOption::ALL {
        let sql = option.sql(&["…".to_owned()]);
        let jobs: Vec<String> = option.jobs.iter().map(ToString::to_string).collect();
        let flag = option.flag;
        let jobs = jobs.join(", ");
        let help = option.help;
        table += &format!("| `{sql}` | `--{flag}` | {jobs} | {help} |\n");
    }
    let manual = include_str!("../../../../docs/reference/SQL.md");
    let is_there = manual.contains(&format!("{table}\n"));
    assert!(
        is_there,
        "docs/reference/SQL.md must have this table:\n\n{table}"
    );
}
