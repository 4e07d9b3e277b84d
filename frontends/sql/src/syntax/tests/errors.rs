//! Tests the parser's errors and limits.

use crate::error::SqlError;
use crate::syntax::parse;

fn error(sql: &str) -> SqlError {
    parse(sql).expect_err(sql)
}

#[test]
fn errors_point_at_the_token_and_say_what_was_expected() {
    for (sql, position, message, detail, hint) in [
        (
            "BACKPU INTO 'x'",
            1,
            "at or near \"BACKPU\"",
            "expected",
            "did you mean BACKUP?",
        ),
        (
            "BACKUP foo INOT 'x'",
            12,
            "at or near \"INOT\"",
            "expected OF, INTO",
            "did you mean INTO?",
        ),
        ("BACKUP INTO", 12, "at end of input", "expected a URI", ""),
        (
            "BACKUP INTO 'x' WITH revision_histroy",
            22,
            "\"revision_histroy\"",
            "expected an option",
            "did you mean revision_history?",
        ),
        (
            "BACKUP INTO 'x' WITH detached = $1",
            33,
            "\"$1\"",
            "expected TRUE, FALSE",
            "",
        ),
        (
            "BACKUP INTO 'x' WITH detached = false, detached",
            40,
            "detached is given more than once: keep one",
            "",
            "",
        ),
        ("BACKUP INTO 'x' extra", 17, "at or near \"extra\"", "", ""),
        ("BACKUP ROLE x INTO 'y'", 13, "at or near \"x\"", "", ""),
        (
            "RESTORE ROLE x FROM LATEST IN 'y'",
            14,
            "at or near \"x\"",
            "",
            "",
        ),
        (
            "SHOW JBOS",
            6,
            "at or near \"JBOS\"",
            "",
            "did you mean JOBS?",
        ),
        (
            "SHOW BACKUPS FROM 'x'",
            14,
            "at or near \"FROM\"",
            "expected IN",
            "",
        ),
        (
            "SHOW BACKUPS IN 'x' NEWER THAN '-1h' NEWER THAN '-2h'",
            38,
            "NEWER THAN is given more than once: keep one",
            "",
            "",
        ),
        (
            "CREATE SCHEDULE IF NOT EXISTS FOR BACKUP INTO 'x' RECURRING '@daily'",
            17,
            "needs a label",
            "",
            "",
        ),
        (
            "ALTER BACKUP SCHEDULE 1 SET WITH detached revision_history",
            43,
            "\"revision_history\"",
            "",
            "",
        ),
        (
            "PAUSE JOBS",
            11,
            "at end of input",
            "expected FOR, VALUES, WITH, SELECT",
            "",
        ),
        (
            "SELECT * FROM jobs JOIN x",
            20,
            "not supported yet: JOIN",
            "",
            "",
        ),
        (
            "SELECT * FROM [BACKUP INTO 'x']",
            16,
            "only a SHOW statement can be used",
            "",
            "",
        ),
        ("ä BACKUP", 1, "\"ä\"", "", ""),
        ("SHOW JOBS; BACKUP 'x'", 19, "at or near a string", "", ""),
    ] {
        let error = error(sql);
        assert_eq!(error.position, Some(position), "{sql}: {error:?}");
        assert!(error.message.contains(message), "{sql}: {error:?}");
        assert!(error.detail.unwrap_or_default().contains(detail), "{sql}");
        assert_eq!(error.hint.unwrap_or_default(), hint, "{sql}");
    }
}

#[test]
fn old_forms_are_answered_with_the_new_ones() {
    for (sql, what, instead) in [
        ("BACKUP TO 'x'", "BACKUP … TO was removed", "INTO"),
        (
            "BACKUP TABLE a TO 'x' INCREMENTAL FROM 'y'",
            "BACKUP … TO was removed",
            "INTO LATEST IN",
        ),
        (
            "BACKUP INTO 'x' INCREMENTAL FROM 'y'",
            "INCREMENTAL FROM was removed",
            "INTO LATEST IN",
        ),
        (
            "RESTORE FROM 's3://x'",
            "RESTORE … FROM 'uri' was removed",
            "FROM LATEST IN",
        ),
        (
            "RESTORE TABLE a.b FROM ('s3://x', 's3://y')",
            "RESTORE … FROM 'uri' was removed",
            "FROM LATEST IN",
        ),
        (
            "SHOW BACKUP 's3://x'",
            "SHOW BACKUP 'uri' was removed",
            "SHOW BACKUP FROM LATEST IN",
        ),
        (
            "SHOW BACKUP SCHEMAS 's3://x'",
            "SHOW BACKUP … without IN was removed",
            "SHOW BACKUP FROM",
        ),
        (
            "SHOW BACKUP CONNECTION 's3://x'",
            "SHOW BACKUP CONNECTION was removed",
            "CHECK EXTERNAL CONNECTION",
        ),
        ("BACKUP TENANT 5 INTO 'x'", "virtual clusters", "source"),
    ] {
        let error = error(sql);
        assert_eq!(error.state, "0A000", "{sql}");
        assert!(error.message.contains(what), "{sql}: {error:?}");
        assert!(error.hint.unwrap_or_default().contains(instead), "{sql}");
        assert!(error.position.is_some(), "{sql}");
    }
    for option in [
        "incremental_location = 'x'",
        "include_all_virtual_clusters",
        "revision stream",
    ] {
        let error = error(&format!("BACKUP INTO 'x' WITH {option}"));
        assert_eq!(
            (error.state, error.position),
            ("0A000", Some(22)),
            "{option}"
        );
    }
    for kind in ["IMPORT", "CHANGEFEED"] {
        assert_eq!(error(&format!("PAUSE ALL {kind} JOBS")).state, "0A000");
    }
}

#[test]
fn nesting_is_bounded() {
    for sql in [
        format!("SELECT {}1{}", "(".repeat(10_000), ")".repeat(10_000)),
        format!("SELECT {}1", "- ".repeat(10_000)),
        format!("SELECT {}true", "NOT ".repeat(10_000)),
        format!("{}SHOW JOBS", "EXPLAIN ".repeat(10_000)),
        format!(
            "{}SELECT 1{}",
            "SELECT * FROM (".repeat(10_000),
            ")".repeat(10_000)
        ),
        format!("SHOW JOBS {}SELECT 1", "(".repeat(10_000)),
    ] {
        let error = parse(&sql).expect_err("too deep");
        assert_eq!(error.state, "54001", "{error:?}");
    }
}
