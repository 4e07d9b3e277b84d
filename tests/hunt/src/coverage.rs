//! What a hunt has reached, and what it has not.

use std::collections::BTreeMap;
use std::fmt;

use crate::script::Script;

/// Things of which the server has a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    BuiltInTypes,
    ExtensionTypes,
    AlterTable,
    OtherForms,
    Commands,
}

/// Things that are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tally {
    Releases,
    Edges,
    Comparisons,
    AcceptedRefusals,
    ExcusedStatements,
    SkippedChecks,
}

#[derive(Debug, Default)]
pub(crate) struct Coverage {
    /// Whether each thing was used.
    topics: BTreeMap<Topic, BTreeMap<String, bool>>,
    tallies: BTreeMap<Tally, BTreeMap<String, usize>>,
    /// The number of tables that were restored and compared, each counted once.
    pub(crate) histories: usize,
}

impl Coverage {
    pub(crate) fn note(&mut self, topic: Topic, name: &str, is_used: bool) {
        *self
            .topics
            .entry(topic)
            .or_default()
            .entry(name.to_owned())
            .or_default() |= is_used;
    }

    pub(crate) fn count(&mut self, tally: Tally, name: &str, count: usize) {
        if count > 0 {
            *self
                .tallies
                .entry(tally)
                .or_default()
                .entry(name.to_owned())
                .or_default() += count;
        }
    }

    /// Notes a script's release, and which of the server's commands it uses.
    pub(crate) fn note_script(&mut self, script: &Script, commands: &[String]) {
        self.count(
            Tally::Releases,
            script.setup.release.as_deref().unwrap_or("local"),
            1,
        );
        for command in commands {
            let is_used = script
                .statements()
                .any(|statement| is_command(&statement.sql, command));
            self.note(Topic::Commands, command, is_used);
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        for (topic, things) in other.topics {
            things
                .into_iter()
                .for_each(|(name, is_used)| self.note(topic, &name, is_used));
        }
        for (tally, counts) in other.tallies {
            counts
                .into_iter()
                .for_each(|(name, count)| self.count(tally, &name, count));
        }
        self.histories += other.histories;
    }

    pub(crate) fn total(&self, tally: Tally) -> usize {
        self.tallies
            .get(&tally)
            .map_or(0, |counts| counts.values().sum())
    }
}

/// Whether a statement begins with the words of a command, apart from words such as `UNIQUE`.
fn is_command(sql: &str, command: &str) -> bool {
    let is_name = |word: &&str| !["UNIQUE", "UNLOGGED", "TEMPORARY"].contains(word);
    let mut words = sql.split(' ').filter(is_name);
    match command {
        "CREATE TABLE AS" => is_command(sql, "CREATE TABLE") && sql.contains(" AS TABLE "),
        "RELEASE SAVEPOINT" => sql.starts_with("RELEASE"),
        "ROLLBACK TO SAVEPOINT" => sql.starts_with("ROLLBACK TO"),
        _ => command.split(' ').all(|word| words.next() == Some(word)),
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (topic, things) in &self.topics {
            let title = match topic {
                Topic::BuiltInTypes => "built-in types",
                Topic::ExtensionTypes => "types of extensions",
                Topic::AlterTable => "forms of ALTER TABLE",
                Topic::OtherForms => "other forms of DDL",
                Topic::Commands => "commands",
            };
            let unused = things.iter().filter(|(_, is_used)| !**is_used);
            let unused: Vec<_> = unused.map(|(name, _)| name.as_str()).collect();
            writeln!(
                f,
                "{title}: {} of {}",
                things.len() - unused.len(),
                things.len()
            )?;
            if !unused.is_empty() {
                let is_long = matches!(topic, Topic::AlterTable | Topic::OtherForms);
                writeln!(
                    f,
                    "  not reached:\n    {}",
                    unused.join(if is_long { "\n    " } else { ", " })
                )?;
            }
        }
        for (tally, counts) in &self.tallies {
            let title = match tally {
                Tally::Releases => "seeds, by release",
                Tally::Edges => "edges that steps were placed at",
                Tally::Comparisons => "tables compared",
                Tally::AcceptedRefusals => "refusals and differences with a reason",
                Tally::ExcusedStatements => "statements that failed, and not because of Holdfast",
                Tally::SkippedChecks => "checks left out, because their state was not known",
            };
            writeln!(f, "{title}:")?;
            for (name, count) in counts {
                writeln!(f, "  {count:>7}  {name}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thing_is_reached_if_any_seed_used_it() {
        let mut coverage = Coverage::default();
        let script = "CREATE UNIQUE INDEX ON t (a)".parse().expect("a script");
        let commands = ["CREATE INDEX", "CREATE TABLE", "DROP INDEX"].map(str::to_owned);
        coverage.note_script(&script, &commands);
        let mut later = Coverage::default();
        later.note_script(&"DROP INDEX i".parse().expect("a script"), &commands);
        coverage.merge(later);
        let text = coverage.to_string();
        assert!(
            text.starts_with("commands: 2 of 3\n  not reached:\n    CREATE TABLE\n"),
            "{text}"
        );
    }
}
