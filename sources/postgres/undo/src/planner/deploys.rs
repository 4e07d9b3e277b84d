//! Tells which of an ORM's migrations may have concerned rows.
//!
//! The log shows what a statement has changed, and not what it would have changed. If an accident has deleted all rows
//! that a data migration was meant for, only its record is left. So every data migration counts, whatever it wrote.

/// A transaction that changed definitions or an ORM's record.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct DeployStep {
    pub(crate) has_ddl: bool,
    /// Whether it wrote rows of any other table than the record.
    pub(crate) has_rows: bool,
    pub(crate) record: RecordChange,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum RecordChange {
    #[default]
    None,
    Added,
    /// Some ORMs keep only the last version, and others mark a migration as finished.
    Updated,
    Removed,
}

/// What is known of a recorded migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MigrationKind {
    /// It changed only definitions, in the transaction of its record.
    Schema,
    /// It changed definitions in transactions of their own, and may have written rows in others.
    Loose,
    /// It wrote rows, or nothing else explains its record.
    Data,
}

/// Returns the place and the kind of each record that was not removed again.
pub(crate) fn classify_migrations(steps: &[DeployStep]) -> Vec<(usize, MigrationKind)> {
    let is_loose = |step: &&DeployStep| step.has_ddl && step.record == RecordChange::None;
    let mut recorded = Vec::new();
    for (place, step) in steps.iter().enumerate() {
        let near = match step.record {
            RecordChange::None => continue,
            RecordChange::Removed => {
                recorded.pop();
                continue;
            }
            RecordChange::Added => &steps[place.saturating_sub(1)..steps.len().min(place + 2)],
            RecordChange::Updated => steps,
        };
        let mut loose = near.iter().filter(is_loose).peekable();
        let kind = if step.has_rows {
            MigrationKind::Data
        } else if step.has_ddl {
            MigrationKind::Schema
        } else if loose.peek().is_none() || loose.any(|step| step.has_rows) {
            MigrationKind::Data
        } else {
            MigrationKind::Loose
        };
        recorded.push((place, kind));
    }
    recorded
}

#[cfg(test)]
mod tests {
    use super::*;
    use MigrationKind::{Data, Loose, Schema};

    /// A word is a transaction: `d` is DDL, `w` writes rows, and `+`, `~` and `-` change the record.
    fn classify(deploy: &str) -> Vec<MigrationKind> {
        let parse = |word: &str| DeployStep {
            has_ddl: word.contains('d'),
            has_rows: word.contains('w'),
            record: match word.chars().last() {
                Some('+') => RecordChange::Added,
                Some('~') => RecordChange::Updated,
                Some('-') => RecordChange::Removed,
                _ => RecordChange::None,
            },
        };
        let steps: Vec<_> = deploy.split(' ').map(parse).collect();
        let kinds = classify_migrations(&steps).into_iter();
        kinds.map(|(_, kind)| kind).collect()
    }

    #[test]
    fn a_record_without_ddl_is_a_data_migration() {
        assert_eq!(classify("d+ + dw+"), [Schema, Data, Data]);
        assert_eq!(classify("d + d+ dw +"), [Loose, Schema, Data]);
        assert_eq!(classify("+ d ~ ~"), [Loose; 3]);
        assert_eq!(classify("d~ ~"), [Schema, Data]);
        assert_eq!(classify("d+ w+ w- d"), [Schema]);
    }
}
