//! A window of the collected log, as the rows that front ends list.

use holdfast_proto::v1;

/// How far a window restores its database, or one of the database's objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WindowRow<'a> {
    /// `None` stands for the objects of the database that have no row of their own.
    pub object: Option<String>,
    /// The last time that is known to be restorable.
    pub until: &'a str,
    /// Why later times of the window are not. Empty if there are none.
    pub reason: &'a str,
}

/// Returns the row of a window's database, and then those of the objects with a gap.
#[must_use]
pub fn window_rows(window: &v1::LogWindow) -> Vec<WindowRow<'_>> {
    let mut rows = vec![WindowRow {
        object: None,
        until: &window.end,
        reason: if window.end == window.start {
            "no collected log"
        } else {
            ""
        },
    }];
    rows.extend(window.gaps.iter().map(|gap| WindowRow {
        object: Some(gap.object.clone()),
        until: &gap.restorable_until,
        reason: &gap.reason,
    }));
    if let more @ 1.. = window.gaps_total.saturating_sub(window.gaps.len() as u64) {
        rows.push(WindowRow {
            object: Some(format!("{more} more objects")),
            until: &window.start,
            reason: "too many gaps to list",
        });
    }
    rows
}

/// Returns the row of a window's last complete point, if that makes up for any gap.
#[must_use]
pub fn point_row(window: &v1::LogWindow) -> Option<WindowRow<'_>> {
    (window.gaps_total > 0 && !window.complete_until.is_empty()).then(|| WindowRow {
        object: Some("the whole database".to_owned()),
        until: &window.complete_until,
        reason: "its last complete point",
    })
}
