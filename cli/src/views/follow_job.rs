//! The databases of a follow job, and the windows of a collected log.

use holdfast_client::{point_row, v1, window_rows};
use holdfast_types::printable;

use crate::output::{Table, large_change_lines};

/// Returns a table of the databases, followed by their errors and gaps. Empty if there are none.
pub(super) fn followed_text(databases: &[v1::FollowedDatabase]) -> String {
    if databases.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&["server", "database", "restorable until", "lag", "position"]);
    let mut lines = Vec::new();
    for database in databases {
        let name = printable(&database.database);
        table.row([
            database.member.clone(),
            name.clone(),
            database.restorable_until.clone(),
            format!("{:.1} s", database.lag_seconds),
            database.position.clone(),
        ]);
        if !database.error.is_empty() {
            lines.push(format!("error: {name}: {}", printable(&database.error)));
        }
        if database.gaps_total > 0 && !database.complete_until.is_empty() {
            let until = &database.complete_until;
            lines.push(format!(
                "complete point: {name}: {until}, also for the objects with a gap"
            ));
        }
        if !database.hindrance.is_empty() {
            lines.push(format!(
                "no recent complete point: {name}: {}",
                printable(&database.hindrance)
            ));
        }
        lines.extend(large_change_lines(database));
        for gap in &database.gaps {
            let object = printable(&gap.object);
            let until = &gap.restorable_until;
            lines.push(format!(
                "gap: {name}: {object} after {until} ({})",
                printable(&gap.reason)
            ));
        }
        if let more @ 1.. = database
            .gaps_total
            .saturating_sub(database.gaps.len() as u64)
        {
            lines.push(format!("gap: {name}: {more} more objects"));
        }
    }
    let lines: String = lines.iter().map(|line| format!("{line}\n")).collect();
    format!("\n{table}\n{lines}")
}

/// Returns a table of the windows, each followed by the objects that differ. Empty if there are
/// none.
pub(super) fn windows_text(windows: &[v1::LogWindow]) -> String {
    if windows.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&[
        "log after",
        "server",
        "database",
        "object",
        "restorable until",
        "reason",
    ]);
    for window in windows {
        for row in window_rows(window).into_iter().chain(point_row(window)) {
            table.row([
                window.start.clone(),
                window.member.clone(),
                printable(&window.database),
                match row.object {
                    Some(object) => printable(&object),
                    None if window.gaps_total > 0 => "all others".to_owned(),
                    None => "all".to_owned(),
                },
                row.until.to_owned(),
                printable(row.reason),
            ]);
        }
    }
    format!("\n{table}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_is_followed_by_the_objects_that_differ() {
        let text = windows_text(&[v1::LogWindow {
            complete_until: String::new(),
            member: "m".to_owned(),
            database: "shop".to_owned(),
            start: "T1".to_owned(),
            end: "T3".to_owned(),
            gaps: vec![v1::LogGap {
                object: "s.t".to_owned(),
                reason: "altered".to_owned(),
                restorable_until: "T2".to_owned(),
            }],
            gaps_total: 1,
        }]);
        let expected = "
LOG AFTER  SERVER  DATABASE  OBJECT      RESTORABLE UNTIL  REASON
T1         m       shop      all others  T3                -
T1         m       shop      s.t         T2                altered
";
        assert_eq!(text, expected);
        assert_eq!(windows_text(&[]), "");
    }

    #[test]
    fn gaps_follow_the_table_and_the_rest_is_counted() {
        let text = followed_text(&[v1::FollowedDatabase {
            database: "shop".to_owned(),
            lag_seconds: 1.26,
            gaps: vec![v1::LogGap {
                object: "public.a\nb".to_owned(),
                reason: "no key".to_owned(),
                restorable_until: "T".to_owned(),
            }],
            gaps_total: 3,
            ..v1::FollowedDatabase::default()
        }]);
        assert!(text.contains("1.3 s"), "{text}");
        let gaps: Vec<&str> = text
            .lines()
            .filter(|line| line.starts_with("gap"))
            .collect();
        assert!(gaps[0].ends_with("after T (no key)"), "{text}");
        assert_eq!(gaps[1..], ["gap: shop: 2 more objects"]);
        assert_eq!(followed_text(&[]), "");
    }
}
