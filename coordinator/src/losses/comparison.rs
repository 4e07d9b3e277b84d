//! Decides from two censuses of a member whether it has been emptied or replaced.

use holdfast_collection::{DatabaseCensus, MemberCensus};
use holdfast_types::{LostCommits, Timestamp, count_of, has_lost_most_rows};

/// A change that somebody must confirm.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Loss {
    /// The tags of the affected databases. Empty if the whole server is affected.
    pub(super) databases: Vec<String>,
    /// Whether the server or database has been replaced.
    pub(super) is_replacement: bool,
    /// Whether the databases were dropped. The rows are then those of the whole server.
    pub(super) is_drop: bool,
    rows_before: Option<u64>,
    rows_after: Option<u64>,
}

impl Loss {
    /// Whether the replacement has nine tenths of the rows. It is then the application's database, and no empty one.
    pub(super) fn keeps_rows(&self) -> bool {
        let rows = self.rows_before.zip(self.rows_after);
        self.is_replacement && rows.is_some_and(|(before, after)| after >= before - before / 10)
    }

    pub(super) fn describe_before(&self, database: Option<&str>) -> String {
        let subject = match (database, self.databases.len()) {
            (Some(name), _) => format!("database {name}"),
            (None, 0) => "the server".to_owned(),
            (None, 1) => "a database".to_owned(),
            (None, count) => count_of(count, "database"),
        };
        let rows = describe_rows(self.rows_before);
        if self.is_drop {
            return format!(
                "the backups no longer have {subject}, as after DROP DATABASE; the server had {rows}"
            );
        }
        format!("{subject} had {rows}")
    }

    pub(super) fn describe_after(&self) -> String {
        let rows = describe_rows(self.rows_after);
        if self.is_replacement {
            format!("another one is in its place with {rows}")
        } else {
            format!("has {rows}")
        }
    }
}

fn describe_rows(rows: Option<u64>) -> String {
    match rows {
        Some(0) => "no rows".to_owned(),
        Some(rows) => format!("about {}", count_of(rows, "row")),
        None => "its rows".to_owned(),
    }
}

fn sum_rows<'a>(databases: impl IntoIterator<Item = &'a DatabaseCensus>) -> Option<u64> {
    databases.into_iter().map(|database| database.rows).sum()
}

/// Finds the loss between two backups of a member.
///
/// A failover keeps the server's identity. An upgrade is recognised by its higher version, as long as the
/// rows are still there. A database that is merely dropped counts only if it had most of the server's rows.
/// A replacement that brings most rows back is a repair.
pub(super) fn find_loss(before: &MemberCensus, after: &MemberCensus) -> Option<Loss> {
    let rows_before = sum_rows(&before.databases);
    let rows_after = sum_rows(&after.databases);
    let has_shrunk = |rows_before: Option<u64>, rows_after: Option<u64>| {
        let both = rows_before.zip(rows_after);
        before.exclusions == after.exclusions
            && both.is_some_and(|(before, after)| has_lost_most_rows(before, after))
    };
    let is_repair = |rows_before, rows_after| has_shrunk(rows_after, rows_before);
    let is_other_server = before.server != after.server;
    let keeps_half = rows_after
        .is_some_and(|after| after > 0 && rows_before.is_none_or(|before| after >= before / 2));
    let is_upgrade =
        after.major > before.major && keeps_half && (before.major > 0 || rows_before.is_some());
    if is_other_server
        && !is_upgrade
        && rows_before != Some(0)
        && !is_repair(rows_before, rows_after)
    {
        let databases = match before.databases.as_slice() {
            [only] => vec![only.tag.clone()],
            _ => Vec::new(),
        };
        return Some(Loss {
            databases,
            is_replacement: true,
            is_drop: false,
            rows_before,
            rows_after,
        });
    }

    let mut pairs = Vec::new();
    let mut is_replacement = false;
    for old in before.databases.iter().filter(|old| old.rows != Some(0)) {
        let Some(new) = after
            .databases
            .iter()
            .find(|new| new.tag == old.tag && (new.id == old.id || !has_id(after, old.id)))
        else {
            continue;
        };
        let is_other = new.id != old.id && !is_other_server && !is_repair(old.rows, new.rows);
        if is_other || has_shrunk(old.rows, new.rows) {
            pairs.push((old, new));
            is_replacement |= is_other;
        }
    }
    if pairs.is_empty() {
        let dropped = before.databases.iter().filter(|old| !has_id(after, old.id));
        let databases: Vec<_> = dropped.map(|database| database.tag.clone()).collect();
        return has_shrunk(rows_before, rows_after).then_some(Loss {
            is_drop: !databases.is_empty(),
            databases,
            is_replacement: false,
            rows_before,
            rows_after,
        });
    }
    Some(Loss {
        databases: pairs.iter().map(|(old, _)| old.tag.clone()).collect(),
        is_replacement,
        is_drop: false,
        rows_before: sum_rows(pairs.iter().map(|(old, _)| *old)),
        rows_after: sum_rows(pairs.iter().map(|(_, new)| *new)),
    })
}

/// Returns whether a server has lost commits that a backup of that time has. Rows may then be gone
/// although no transaction has deleted them.
pub(super) fn went_back_before(lost: &LostCommits, backup_end: Timestamp) -> bool {
    lost.precedes_chain || lost.first <= backup_end
}

fn has_id(member: &MemberCensus, id: u64) -> bool {
    member.databases.iter().any(|database| database.id == id)
}

/// Keeps the last known rows of a database that a backup could not count, for the next comparison.
pub(super) fn carry_rows(before: &MemberCensus, after: &mut MemberCensus) {
    if before.server != after.server {
        return;
    }
    for database in after
        .databases
        .iter_mut()
        .filter(|database| database.rows.is_none())
    {
        let earlier = before
            .databases
            .iter()
            .find(|earlier| earlier.id == database.id);
        database.rows = earlier.and_then(|earlier| earlier.rows);
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::Digest;

    use super::*;

    /// Builds a census from each database's tag, id and rows.
    fn census(server: &str, major: u32, databases: &[(&str, u64, u64)]) -> MemberCensus {
        let database = |&(tag, id, rows): &(&str, u64, u64)| DatabaseCensus {
            tag: tag.to_owned(),
            id,
            rows: Some(rows),
        };
        MemberCensus {
            coverage: String::new(),
            exclusions: String::new(),
            server: Digest::of(server.as_bytes()),
            major,
            databases: databases.iter().map(database).collect(),
        }
    }

    fn find(after: &MemberCensus) -> Option<(String, bool)> {
        let before = census("a", 16, &[("shop", 1, 50_000), ("wiki", 2, 3000)]);
        find_loss(&before, after).map(|loss| (loss.databases.concat(), loss.is_replacement))
    }

    #[test]
    fn ordinary_changes_are_no_loss() {
        assert_eq!(
            find(&census("a", 16, &[("shop", 1, 30_000), ("wiki", 2, 9000)])),
            None
        );
        assert_eq!(
            find(&census("a", 16, &[("shop", 1, 50_000)])),
            None,
            "a small database is dropped"
        );
        assert_eq!(
            find(&census("a", 16, &[("store", 1, 50_000), ("wiki", 2, 3000)])),
            None,
            "a rename"
        );
        assert_eq!(
            find(&census("b", 17, &[("shop", 7, 50_000), ("wiki", 8, 3000)])),
            None,
            "an upgrade"
        );
    }

    #[test]
    fn a_dropped_database_is_called_so() {
        let before = census("a", 16, &[("shop", 1, 50_000), ("wiki", 2, 3000)]);
        let loss = find_loss(&before, &census("a", 16, &[("wiki", 2, 3000)])).expect("a loss");
        let text = loss.describe_before(None);
        assert!(
            text.starts_with("the backups no longer have a database"),
            "{text}"
        );
    }

    #[test]
    fn an_emptied_or_replaced_source_is_a_loss() {
        let loss = |tags: &str, is_replacement| Some((tags.to_owned(), is_replacement));
        assert_eq!(
            find(&census("a", 16, &[("shop", 1, 50_000), ("wiki", 2, 10)])),
            loss("wiki", false)
        );
        assert_eq!(
            find(&census("a", 16, &[("shop", 9, 50_000), ("wiki", 2, 3000)])),
            loss("shop", true)
        );
        assert_eq!(
            find(&census("a", 16, &[("wiki", 2, 3000)])),
            loss("shop", false)
        );
        assert_eq!(
            find(&census("b", 16, &[("shop", 1, 50_000), ("wiki", 2, 3000)])),
            loss("", true)
        );
        assert_eq!(
            find(&census("b", 17, &[("shop", 1, 0)])),
            loss("", true),
            "a new image on an empty volume"
        );
    }

    #[test]
    fn only_a_replacement_with_nearly_all_rows_keeps_them() {
        let before = census("a", 16, &[("shop", 1, 1000)]);
        for (rows, expected) in [(1100, true), (900, true), (899, false), (0, false)] {
            let loss = find_loss(&before, &census("a", 16, &[("shop", 2, rows)]));
            assert_eq!(loss.expect("a replacement").keeps_rows(), expected);
        }
    }

    #[test]
    fn a_restore_that_brings_the_rows_back_is_no_loss() {
        let emptied = census("a", 16, &[("shop", 1, 300)]);
        for server in ["a", "b"] {
            assert_eq!(
                find_loss(&emptied, &census(server, 16, &[("shop", 2, 5000)])),
                None
            );
        }
    }

    #[test]
    fn a_source_without_rows_has_nothing_to_lose() {
        let empty = census("a", 16, &[("shop", 1, 0)]);
        assert_eq!(
            find_loss(&empty, &census("b", 16, &[("shop", 2, 500)])),
            None
        );
    }
}
