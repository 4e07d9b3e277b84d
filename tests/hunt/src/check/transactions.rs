//! Checks `changes` and `undo` on the last transactions of a script.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

use super::accepted::{Circumstances, NOT_UNDONE, SURPLUS_ROWS};
use super::{Checker, Reading};
use crate::Result;
use crate::coverage::Tally;
use crate::finding::{Finding, FindingKind};
use crate::group::Group;
use crate::play::application::{BugTransaction, Transaction};
use crate::play::mark::{Mark, Truth};
use crate::program;
use crate::script::Reader;
use crate::servers::DATABASE;
use crate::session::Session;
use crate::state::{ObjectName, Part, State, UNREADABLE};

/// The number of rows whose history is checked.
const ROW_HISTORIES: usize = 3;

/// The refusal of an undo whose transactions have changed only other tables.
const NO_MATCH: &str = "no transaction that changed the chosen tables";

/// The tables of all groups: the name in SQL, the name in a list of changes, and the column that is the
/// primary key.
const TABLES: &str = "
    SELECT c.oid::regclass, nspname || '.' || relname,
        (SELECT attname FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[0]
            WHERE indrelid = c.oid AND indisprimary AND indnkeyatts = 1)
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind = 'r' AND nspname ~ '^g[0-9]+_' ORDER BY nspname, relname";

impl Checker<'_> {
    /// Checks a reader on the one transaction between two marks, after which nothing has committed.
    pub(crate) fn check_transaction(
        &mut self,
        reader: Reader,
        before: &Mark,
        after: &Mark,
    ) -> Result<Vec<Finding>> {
        self.start_target()?;
        let transaction = after
            .transaction
            .as_ref()
            .ok_or("the mark has no transaction")?;
        if reader == Reader::Undo {
            let undo =
                |checker: &mut Self, excluded: &_| checker.undo(&transaction.number, excluded);
            return self.check_reader(reader, after, before, undo);
        }
        self.check_list(transaction, before, after)
    }

    /// Undoes the transactions of a bug. Its groups must then be as before it, and the others stay.
    pub(crate) fn check_bug(
        &mut self,
        bug: &[BugTransaction],
        before: &Mark,
        after: &Mark,
    ) -> Result<Vec<Finding>> {
        self.start_target()?;
        let is_hit = |object: &ObjectName| {
            object.group().is_some_and(|group| {
                bug.iter()
                    .any(|transaction| transaction.groups.contains(&group))
            })
        };
        let [earlier, later] = [before, after].map(|mark| &mark.truths[0]);
        let hit = earlier.state.0.iter().filter(|(object, _)| is_hit(object));
        let others = later.state.0.iter().filter(|(object, _)| !is_hit(object));
        let twin = Truth {
            state: State(
                hit.chain(others)
                    .map(|(object, lines)| (object.clone(), lines.clone()))
                    .collect(),
                later.state.1.clone(),
            ),
            logged_groups: earlier.logged_groups.clone(),
            dump: earlier.dump.clone(),
            queries: BTreeMap::new(),
        };
        let expected = Mark {
            truths: vec![twin],
            options: Vec::new(),
            transaction: None,
            time: before.time.clone(),
            ..*before
        };
        let numbers = bug
            .iter()
            .map(|transaction| transaction.number.as_str())
            .collect::<Vec<_>>()
            .join(",");
        self.check_reader(Reader::Undo, after, &expected, |checker, excluded| {
            checker.undo(&numbers, excluded)
        })
    }

    fn undo(&self, transaction: &str, excluded: &BTreeSet<Group>) -> Result<Reading> {
        let mut command = self.holdfast("undo", &self.collection);
        command.args([
            "--to",
            &self.source.dsn(DATABASE),
            "--transaction",
            transaction,
        ]);
        command.args(
            excluded
                .iter()
                .map(|group| format!("--exclude-table={group}*.*")),
        );
        let output = program::run(command.arg("--yes"))?;
        let plan = output.document();
        let conflicts = plan["conflicts"].as_array().into_iter().flatten();
        let conflicts = conflicts.map(|conflict| {
            format!(
                "a conflict without a later write: {}: {}",
                conflict["reason"], conflict["table"]
            )
        });
        let mut conflicts: Vec<_> = conflicts
            .map(|conflict| conflict.replace('"', ""))
            .collect();
        let shortfalls = plan["shortfalls"].as_array().into_iter().flatten();
        let is_conflict = |shortfall: &&Value| {
            shortfall["names"][0]
                .as_str()
                .is_some_and(|name| name.starts_with("conflicts:"))
        };
        let doubts = shortfalls
            .filter(|shortfall| !is_conflict(shortfall))
            .filter_map(|shortfall| shortfall["what"].as_str());
        let doubts: Vec<String> = doubts.map(str::to_owned).collect();
        // A table that is not undone may keep rows of its group from coming back.
        let refused = doubts
            .iter()
            .filter(|doubt| doubt.contains(NOT_UNDONE) || doubt.contains(SURPLUS_ROWS));
        let doubtful_groups: BTreeSet<Group> = refused
            .flat_map(|doubt| Group::all_named_in(doubt))
            .collect();
        // A transaction that is left out looks like a later write.
        if doubts
            .iter()
            .any(|doubt| doubt.contains("was altered at about the time of"))
        {
            conflicts.clear();
        }
        let has_blockers = plan["blockers"]
            .as_array()
            .is_some_and(|blockers| !blockers.is_empty());
        if !(conflicts.is_empty() && doubts.is_empty() || has_blockers) {
            conflicts
                .retain(|conflict| Group::all_named_in(conflict).is_disjoint(&doubtful_groups));
            return Ok(Reading {
                state: None,
                complaints: [doubts, conflicts].concat(),
            });
        }
        // The exclusions may leave nothing to undo. The comparison then shows whether that is true.
        let has_no_match = |complaint: &String| complaint.contains(NO_MATCH);
        let is_all_excluded = !excluded.is_empty() && output.complaints().iter().any(has_no_match);
        if !output.is_ok() && !is_all_excluded {
            return Ok(Reading::refused(&output));
        }
        Ok(Reading {
            state: Some(State::read(&Session::open(self.source, DATABASE)?)?),
            complaints: Vec::new(),
        })
    }

    /// Compares the list of a transaction with the rows around it, and with the server's counts.
    fn check_list(
        &mut self,
        transaction: &Transaction,
        before: &Mark,
        after: &Mark,
    ) -> Result<Vec<Finding>> {
        let circumstances = Circumstances::of(self.script, Reader::Changes, after);
        let mut command = self.holdfast("changes", &self.collection);
        let output = program::run(command.args(["--transaction", &transaction.number]))?;
        let document = output.document();
        if !output.is_ok() {
            let mut refusal = Reading::refused(&output);
            if document["transactions"]
                .as_array()
                .is_some_and(Vec::is_empty)
            {
                refusal.complaints = vec!["the list has no transaction".to_owned()];
            }
            return Ok(self.judge(&refusal, &circumstances));
        }
        let listed = &document["transactions"][0];
        let session = Session::open(self.source, DATABASE)?;
        let mut findings = Vec::new();
        let mut histories = 0;
        let has_truncation = self
            .script
            .statements()
            .any(|statement| statement.sql.starts_with("TRUNCATE"));
        let tables = session.rows(TABLES)?;
        for entry in listed["tables"].as_array().into_iter().flatten() {
            if tables.iter().all(|[_, name, _]| entry["table"] != *name) {
                let finding = Finding::new(
                    FindingKind::Difference,
                    "a transaction has a table that does not exist",
                );
                findings.push(finding.with_detail(&entry.to_string()));
            }
        }
        for [name, listed_name, key] in tables {
            let mut entries = listed["tables"].as_array().into_iter().flatten();
            let entry = entries.find(|entry| entry["table"] == *listed_name);
            let is_logged = circumstances.is_logged(Group::named_in(&name));
            let object = ObjectName {
                part: Part::Rows,
                name,
            };
            let rows = [before, after].map(|mark| mark.truths[0].state.0.get(&object));
            // The rows of a hash partition count for its parent.
            let [Some(then), Some(now)] = rows else {
                continue;
            };
            if then
                .iter()
                .chain(now)
                .any(|row| row.starts_with(UNREADABLE))
            {
                continue;
            }
            let name = &object.name;
            let symptom = match entry {
                Some(entry) => {
                    let writes = transaction.writes.get(name).copied();
                    find_wrong_count(entry, then, now, writes, has_truncation)
                }
                None if is_logged && then != now => Some("the list of a transaction lacks a table"),
                None => None,
            };
            if let Some(symptom) = symptom {
                let entry = entry.unwrap_or(&Value::Null);
                let detail = format!(
                    "{name} went from {} to {} rows; listed: {entry}",
                    then.len(),
                    now.len()
                );
                findings.push(Finding::new(FindingKind::Difference, symptom).with_detail(&detail));
            }
            self.coverage
                .count(Tally::Comparisons, "changes of a transaction", 1);
            if entry.is_some() && is_logged && !key.is_empty() && histories < ROW_HISTORIES {
                histories += 1;
                findings.extend(self.check_row(
                    &session,
                    &transaction.number,
                    &listed["commit"],
                    name,
                    &key,
                )?);
            }
        }
        Ok(findings)
    }

    /// A row that the transaction wrote must have its commit in its history.
    fn check_row(
        &mut self,
        session: &Session,
        transaction: &str,
        commit: &Value,
        table: &str,
        key: &str,
    ) -> Result<Vec<Finding>> {
        let column = key.replace('"', "\"\"");
        let written = format!(
            "SELECT key FROM ONLY {table}, format('%s', \"{column}\") AS printed (key)
             WHERE xmin = '{transaction}' AND key ~ '^[ -~]{{1,80}}$' LIMIT 1"
        );
        let Some(value) = session.column(&written).unwrap_or_default().pop() else {
            return Ok(Vec::new());
        };
        let mut command = self.holdfast("changes", &self.collection);
        command.args(["--table", table, "--server", &self.source.dsn(DATABASE)]);
        let output = program::run(command.arg(format!("--key={key}={value}")))?;
        self.coverage
            .count(Tally::Comparisons, "changes of a row", 1);
        let document = output.document();
        let mut versions = document["versions"].as_array().into_iter().flatten();
        let finding = match output.complaints().first() {
            Some(complaint) => Finding::new(FindingKind::Complaint, complaint),
            None if versions.any(|version| version["transaction"]["commit"] == *commit) => {
                return Ok(Vec::new());
            }
            None => Finding::new(
                FindingKind::Difference,
                "the history of a row lacks a transaction",
            ),
        };
        Ok(vec![
            finding.with_detail(&format!("{table}, where {key} is {value}")),
        ])
    }
}

/// Returns what is wrong with a table's entry in a list. The server has counted at most `writes` rows.
fn find_wrong_count(
    entry: &Value,
    then: &[String],
    now: &[String],
    writes: Option<usize>,
    has_truncation: bool,
) -> Option<&'static str> {
    if entry["truncated"] == true {
        return (!has_truncation).then_some("a transaction has a truncation that it did not make");
    }
    let [inserted, updated, deleted] =
        ["inserted", "updated", "deleted"].map(|field| read_count(entry, field));
    let new_rows = now
        .iter()
        .filter(|row| then.binary_search(row).is_err())
        .count();
    if then.len() + inserted != now.len() + deleted || inserted + updated < new_rows {
        Some("the counts of a transaction do not explain a table's rows")
    } else if inserted.max(deleted) + updated > writes.unwrap_or(0) {
        // An update of a key may count as a deletion and an insertion.
        Some("a transaction has more changes than the server has counted")
    } else {
        None
    }
}

fn read_count(entry: &Value, name: &str) -> usize {
    let count = entry[name]
        .as_u64()
        .and_then(|count| usize::try_from(count).ok());
    count.unwrap_or(0)
}
