//! The changes that an alert rule does not allow.

use holdfast_proto::v1;
use holdfast_types::{Millis, Timestamp, printable};
use std::collections::BTreeSet;

use super::{Health, Level, Problems, time};

impl Health {
    /// How long a large change counts as a problem.
    pub const LARGE_CHANGE_SHOWN: Millis = Millis(3_600_000);

    /// Reports the recent large changes, each with the command that shows it.
    pub(super) fn check_large_changes(&self, found: &mut Problems, now: Timestamp) {
        // A new chain has a new follower, so those that have ended count too. Both may have read a change.
        let mut reported = BTreeSet::new();
        for job in self.jobs.iter().flatten() {
            for database in &job.followed {
                for change in &database.large_changes {
                    let Some(at) =
                        time(&change.time).filter(|at| now.since(*at) < Self::LARGE_CHANGE_SHOWN)
                    else {
                        continue;
                    };
                    if !reported.insert((&job.source, &database.database, at, &change.what)) {
                        continue;
                    }
                    let what = format!(
                        "{} {} in database {} of source {}",
                        change.name_author(),
                        printable(&change.what),
                        printable(&database.database),
                        job.source
                    );
                    let selection = write_selection(change, &database.database);
                    let remedy = format!("holdfast changes {} {selection}", job.source);
                    let since = match change.since.as_str() {
                        "" => change.time.as_str(),
                        start => start,
                    };
                    found.add(Level::Warning, what, since, remedy);
                    found.alert_large_change(&job.source, at);
                }
            }
        }
    }
}

/// Writes the options that select a change. A burst has no end, because it may go on after its alert.
fn write_selection(change: &v1::LargeChange, database: &str) -> String {
    if !change.transaction.is_empty() {
        return format!("--transaction {}", change.transaction);
    }
    if change.since.is_empty() {
        return format!("--until {} --largest", change.time);
    }
    let parts = std::iter::once(database).chain(change.table.splitn(2, '.'));
    let pattern = parts.map(quote_part).collect::<Vec<_>>().join(".");
    // This fails only on a zero byte, which no name contains.
    let pattern = shlex::try_quote(&pattern).unwrap_or_default();
    format!(
        "--table {} --kind delete --since {}",
        printable(&pattern),
        change.since
    )
}

/// Returns the part of a pattern that matches only this name.
fn quote_part(name: &str) -> String {
    let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_');
    if name.bytes().all(is_plain) {
        name.to_owned()
    } else {
        format!("\"{}\"", name.replace('"', "\"\""))
    }
}
