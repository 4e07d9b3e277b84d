//! The refusals that are right, although `pg_dump` and `pg_restore` succeed.
//!
//! Keep the list short. A wrong result never belongs on it, and neither does a fault that is merely
//! known: that is an open finding.

use std::collections::BTreeSet;

use crate::finding::Finding;
use crate::group::Group;
use crate::play::mark::Mark;
use crate::script::{Address, Event, Job, Reader, Script, Step};

/// Follows a table's name in the shortfall of an undo that could repair only the other tables.
pub(super) const NOT_UNDONE: &str = " is not undone: ";

/// Ends the shortfall of an undo that knows a table without a key only at its complete points.
pub(super) const SURPLUS_ROWS: &str = "that others had removed at about that time";

struct Acceptance {
    reason: &'static str,
    /// The message has one of these.
    texts: &'static [&'static str],
    applies: fn(&Circumstances, Option<Group>) -> bool,
}

const ACCEPTED: [Acceptance; 14] = [
    Acceptance {
        reason: "the log lacks the rows of some kinds of table",
        texts: &[
            "not in the change log",
            "copied whole",
            "the log lacks its rows",
            SURPLUS_ROWS,
            "… [cut:",
        ],
        applies: |check, group| check.needs_log && !check.is_logged(group),
    },
    Acceptance {
        reason: "the log lacks DDL",
        texts: &[
            "does not record the state",
            "which do not record its state",
            "is in the chain, but not as of",
            "has no table ",
            "was added at about that time",
        ],
        applies: |check, group| check.needs_log && check.has_ddl(group),
    },
    Acceptance {
        reason: "the server cannot read a circle of negative radius from the log's text",
        texts: &["does not record the state"],
        applies: |check, group| {
            check.needs_log && group.is_some_and(|own| check.circle_groups.contains(&own))
        },
    },
    Acceptance {
        reason: "the log does not say when a sequence was set back",
        texts: &["set back at about that time"],
        applies: |check, group| {
            check.needs_log && group.is_some_and(|own| check.reseeded_groups.contains(&own))
        },
    },
    Acceptance {
        reason: "a server that ends before the follower's first round leaves no log",
        texts: &["so only its end is restorable"],
        applies: |check, _| check.needs_log && check.has_general_change,
    },
    Acceptance {
        reason: "DDL may leave a table in doubt, and an undo names it",
        texts: &[NOT_UNDONE, "whose values in between are unknown"],
        applies: |circumstances, group| {
            circumstances.reader == Reader::Undo && circumstances.has_ddl(group)
        },
    },
    Acceptance {
        reason: "the log does not say who has dropped a table, or where its rows went",
        texts: &[
            "was dropped in the same seconds",
            "what the undo would remove from",
        ],
        applies: |check, _| check.reader == Reader::Undo && check.has_ddl(None),
    },
    Acceptance {
        reason: "the log does not say whose partition a short-lived table was",
        texts: &["may have had another partition"],
        applies: |check, _| check.needs_log && check.has_ddl(None),
    },
    Acceptance {
        reason: "a transaction is in no log if none of its tables is",
        texts: &["has no transaction"],
        applies: |check, _| check.needs_log && !check.has_logged_write(),
    },
    Acceptance {
        reason: "an undo needs rows that the server can read back and compare",
        texts: &[
            "one of its own values: SQLSTATE 22009",
            "one of its own values: SQLSTATE 22021",
            "one of its own values: SQLSTATE 22023",
            "one of its own values: SQLSTATE 42883",
            "the server cannot compare the values of its ",
            "the server does not find some rows of",
            "it has no column that it had then",
            "changed none of the chosen tables",
        ],
        applies: |check, _| check.reader == Reader::Undo,
    },
    Acceptance {
        reason: "an undo cannot know whether a number came from a sequence, or named a large object",
        texts: &[
            "stays behind the rows that come back",
            "names a large object that does not exist",
        ],
        applies: |check, _| check.reader == Reader::Undo,
    },
    Acceptance {
        reason: "a constraint that was never validated keeps an older row from coming back",
        texts: &[
            "a later write: it would break",
            "a later write: its parent in",
            "may not be null: ",
        ],
        applies: |check, group| group.is_some_and(|own| check.unvalidated_groups.contains(&own)),
    },
    Acceptance {
        reason: "a table that DDL has named may need the next backup",
        texts: &["has no table ", "is in the chain, but not as of"],
        applies: |check, group| check.reader == Reader::Tables && check.has_ddl(group),
    },
    Acceptance {
        reason: "a restore of tables takes nothing from schemas without tables",
        texts: &["nothing is restored into schema"],
        applies: |check, _| check.reader == Reader::Tables,
    },
];

/// What a script did around the moment that a reader is asked for.
#[derive(Debug)]
pub(super) struct Circumstances {
    pub(super) reader: Reader,
    /// Whether the moment lies between backups and points.
    needs_log: bool,
    /// Whether the reader is asked for `latest`.
    is_latest: bool,
    /// The groups whose tables are all of a kind that the log must have.
    logged_groups: BTreeSet<Group>,
    /// The groups that the transaction before the moment has written to, if that is known.
    written_groups: Option<BTreeSet<Group>>,
    /// The groups that have DDL between the backup before the moment, and the backup or point after it.
    changed_groups: BTreeSet<Group>,
    /// The groups that have got a constraint as `NOT VALID`.
    unvalidated_groups: BTreeSet<Group>,
    /// The groups that call `setval` between the backup before the moment, and the backup or point after it.
    reseeded_groups: BTreeSet<Group>,
    /// The groups that have computed a circle, whose radius no input function has checked.
    circle_groups: BTreeSet<Group>,
    /// Whether something in that time concerns all groups: such DDL, or a server's or follower's end.
    has_general_change: bool,
}

impl Circumstances {
    pub(super) fn of(script: &Script, reader: Reader, mark: &Mark) -> Self {
        let is_backup = |step: &Step| matches!(step, Step::Run(job, _) if *job != Job::Compaction);
        let is_point =
            |step: &Step| matches!(step, Step::Mark(_, Address::Point | Address::Latest));
        let (earlier, later) = script.steps.split_at(mark.step);
        let mut start = earlier.iter().rposition(is_backup).unwrap_or(0);
        // That backup's snapshot is not ready at its end, so the log continues the one before.
        if matches!(later.first(), Some(Step::Mark(_, Address::AfterBackup))) {
            start = earlier[..start].iter().rposition(is_backup).unwrap_or(0);
        }
        let length = later
            .iter()
            .position(|step| is_backup(step) || is_point(step));
        let end = length.map_or(script.steps.len(), |length| mark.step + length);
        let find_groups = |steps: &[Step], words: &str| {
            let has_words = |step: &&Step| {
                step.statement()
                    .is_some_and(|statement| statement.sql.contains(words))
            };
            steps
                .iter()
                .filter(has_words)
                .filter_map(Step::group)
                .collect()
        };
        let mut circumstances = Self {
            reader,
            needs_log: mark.needs_log(),
            is_latest: mark.address == Some(Address::Latest),
            logged_groups: mark.truths[0].logged_groups.clone(),
            written_groups: mark.transaction.as_ref().and_then(|transaction| {
                let tables = transaction.writes.keys();
                tables.map(|table| Group::named_in(table)).collect()
            }),
            changed_groups: BTreeSet::new(),
            unvalidated_groups: find_groups(earlier, "NOT VALID"),
            reseeded_groups: find_groups(&script.steps[start..end], "SETVAL"),
            circle_groups: find_groups(earlier, "circle("),
            has_general_change: false,
        };
        // A role can publish only the tables that it owns.
        if script.setup.role.is_some() && script.setup.has_publication() {
            circumstances.logged_groups.clear();
        }
        for step in &script.steps[start..end] {
            let is_ddl = step.statement().is_some_and(|statement| statement.is_ddl());
            let is_end = matches!(
                step,
                Step::Event(Event::Kill | Event::Crash | Event::Failover)
            );
            match step.group() {
                Some(group) if is_ddl => circumstances.changed_groups.extend([group]),
                _ => circumstances.has_general_change |= is_ddl || is_end,
            }
        }
        // These take no lock on tables, so an open transaction carries their effects past a backup.
        let previous = earlier[..start].iter().rposition(is_backup).unwrap_or(0);
        for step in &script.steps[previous..start] {
            let sql = step.statement().map_or("", |statement| &statement.sql);
            if ["ALTER SCHEMA", "ALTER TYPE"]
                .iter()
                .any(|prefix| sql.starts_with(prefix))
            {
                circumstances.changed_groups.extend(step.group());
            }
        }
        circumstances
    }

    /// Whether the log must have all changes to a group's rows.
    pub(super) fn is_logged(&self, group: Option<Group>) -> bool {
        group.is_some_and(|group| self.logged_groups.contains(&group)) && !self.has_ddl(group)
    }

    /// Whether the transaction may have written to a group that the log must have.
    fn has_logged_write(&self) -> bool {
        let written = self.written_groups.as_ref();
        !written
            .unwrap_or(&self.logged_groups)
            .is_disjoint(&self.logged_groups)
    }

    /// Whether a group had DDL. Without a group, whether any had.
    fn has_ddl(&self, group: Option<Group>) -> bool {
        self.has_general_change
            || group.map_or(!self.changed_groups.is_empty(), |group| {
                self.changed_groups.contains(&group)
            })
    }

    /// Returns the reason for which a reader that gave a state was right to report a problem. The state
    /// must still be exact.
    ///
    /// The log goes on while a point is stored. On a busy machine, the mark's own point can therefore be
    /// older than the recovery point allows, and Holdfast cannot know that nothing has changed since.
    pub(super) fn find_reason_for_problem(&self, problem: &Finding) -> Option<&'static str> {
        let is_old_point = problem
            .message
            .contains("is missing: restoring the complete point of");
        if self.is_latest && is_old_point {
            Some("a point may take longer than the recovery point")
        } else if problem
            .message
            .contains("(23505); to fix it: REFRESH MATERIALIZED VIEW")
        {
            // With a hash of labels, pg_restore may send the duplicates to another partition.
            Some("the source could not refresh the view either")
        } else {
            None
        }
    }

    /// Returns the reason for which a refusal is right, if there is one.
    pub(super) fn find_reason_for_refusal(&self, refusal: &Finding) -> Option<&'static str> {
        let covers = |acceptance: &&Acceptance| {
            acceptance
                .texts
                .iter()
                .any(|text| refusal.message.contains(text))
                && (acceptance.applies)(self, refusal.group)
        };
        ACCEPTED
            .iter()
            .find(covers)
            .map(|acceptance| acceptance.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::FindingKind;

    fn is_accepted(problem: &str, is_latest: bool) -> bool {
        let circumstances = Circumstances {
            reader: Reader::Restore,
            needs_log: false,
            is_latest,
            logged_groups: BTreeSet::new(),
            written_groups: None,
            changed_groups: BTreeSet::new(),
            unvalidated_groups: BTreeSet::new(),
            reseeded_groups: BTreeSet::new(),
            circle_groups: BTreeSet::new(),
            has_general_change: false,
        };
        let problem = Finding::new(FindingKind::Complaint, problem);
        circumstances.find_reason_for_problem(&problem).is_some()
    }

    #[test]
    fn only_latest_may_fall_back_and_only_to_a_point() {
        let point =
            "what was committed until 12:08 is missing: restoring the complete point of 12:00";
        let backup = "what was committed until 12:08 is missing: restoring the end of the backup";
        assert!(is_accepted(point, true));
        assert!(!is_accepted(point, false));
        assert!(!is_accepted(backup, true));
    }
}
