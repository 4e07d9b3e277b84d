//! Says which transaction has changed which definition.
//!
//! A row of the system catalogs names its writer. A row that was deleted names nobody, so a drop is
//! only given to a transaction if no other looks like a migration. The remaining changes go into a
//! *stand-in*: a summary with a range of time instead of a transaction.

use holdfast_postgres_layer::revisions::LogMoment;
use holdfast_postgres_layer::schema_changes::{ChangedObject, name_changes};
use holdfast_postgres_log::changes::Transaction;
use holdfast_postgres_log::summary::{Migration, Summary, has_orm_record};
use holdfast_postgres_schema::definition_marks::ObjectKey;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_types::Timestamp;
use holdfast_types::changes::{Alteration, SchemaChange, TransactionSummary};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The number of alterations that a summary has for one look at the database.
const MAX_ALTERATIONS: usize = 1000;

/// What the log shows of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    Nothing,
    /// Rows, among them an ORM's record of a migration.
    Record,
    Rows,
}

#[derive(Debug, Clone, Copy)]
struct LoggedCommit {
    xid: u32,
    commit: WalPosition,
    /// Zero for a replicated transaction.
    time: Timestamp,
    content: Content,
}

impl LoggedCommit {
    fn moment_before(self) -> LogMoment {
        LogMoment {
            end: self.commit,
            time: Timestamp::from_micros(self.time.as_micros().saturating_sub(1)),
        }
    }
}

/// The transactions of one round.
#[derive(Debug, Default)]
pub(in crate::follow) struct RoundCommits {
    commits: Vec<LoggedCommit>,
    /// The end of the last commit that changed each table.
    pub(super) last_changes: BTreeMap<String, LogMoment>,
    /// The tables that each transaction has truncated.
    truncations: BTreeMap<u32, BTreeSet<String>>,
}

impl RoundCommits {
    pub(in crate::follow) fn add(&mut self, transaction: &TransactionSummary) {
        let commit = WalPosition(transaction.commit.unwrap_or_default());
        self.commits.push(LoggedCommit {
            xid: transaction.number.unwrap_or_default(),
            commit,
            time: transaction.time,
            content: if has_orm_record(transaction) {
                Content::Record
            } else {
                Content::Rows
            },
        });
        let moment = LogMoment {
            end: commit.plus(1),
            time: transaction.time,
        };
        for (table, counts) in &transaction.tables {
            if counts.truncations > 0 {
                let xid = transaction.number.unwrap_or_default();
                self.truncations
                    .entry(xid)
                    .or_default()
                    .insert(table.clone());
            }
            match self.last_changes.get_mut(table) {
                Some(last) => *last = moment,
                None => {
                    self.last_changes.insert(table.clone(), moment);
                }
            }
        }
    }

    pub(in crate::follow) fn add_empty(&mut self, transaction: Transaction) {
        self.commits.push(LoggedCommit {
            xid: transaction.xid,
            commit: transaction.commit,
            time: transaction.time.unwrap_or_default(),
            content: Content::Nothing,
        });
    }

    pub(super) fn has_truncated(&self, xid: u32, table: &str) -> bool {
        self.truncations
            .get(&xid)
            .is_some_and(|tables| tables.contains(table))
    }

    pub(super) fn sort(&mut self) {
        self.commits.sort_by_key(|logged| logged.commit);
    }

    /// Returns the moment after the last commit of the round.
    pub(super) fn last_moment(&self) -> Option<LogMoment> {
        Some(LogMoment {
            end: self.commits.last()?.commit.plus(1),
            time: self.commits.iter().map(|logged| logged.time).max()?,
        })
    }
}

/// A changed object, and the transactions that wrote it.
struct WrittenObject {
    object: ChangedObject,
    writers: BTreeSet<u32>,
}

/// An alteration of a table, which the first of its writers has made.
struct WrittenAlteration {
    table: String,
    alteration: Alteration,
    writers: Vec<u32>,
}

/// The DDL between two descriptions.
pub(super) struct SeenDdl {
    /// The DDL committed somewhere in these ranges of positions and of times.
    pub(super) commits: Range<WalPosition>,
    times: Range<Timestamp>,
    objects: Vec<WrittenObject>,
    /// The alterations for which no transaction was found yet.
    alterations: Vec<WrittenAlteration>,
    /// The writers, each with its commit once the log has shown that.
    writers: BTreeMap<u32, Option<LoggedCommit>>,
    /// The first and the last transaction that look like a migration.
    first: Option<LoggedCommit>,
    last: Option<LoggedCommit>,
    /// Whether an earlier round had a part of its range.
    has_earlier_rounds: bool,
    has_found_drops: bool,
    /// For each dropped table that was rewritten, the last moment before that.
    pub(super) rewrites: BTreeMap<String, LogMoment>,
}

impl SeenDdl {
    pub(super) fn new(
        commits: Range<WalPosition>,
        times: Range<Timestamp>,
        objects: Vec<ChangedObject>,
        writers: &BTreeMap<ObjectKey, BTreeSet<u32>>,
    ) -> Self {
        let add_writers = |object: ChangedObject| WrittenObject {
            writers: writers.get(&object.key).cloned().unwrap_or_default(),
            object,
        };
        Self {
            commits,
            times,
            objects: objects.into_iter().map(add_writers).collect(),
            alterations: Vec::new(),
            writers: writers.values().flatten().map(|xid| (*xid, None)).collect(),
            first: None,
            last: None,
            has_earlier_rounds: false,
            has_found_drops: false,
            rewrites: BTreeMap::new(),
        }
    }

    pub(super) fn add_alterations(&mut self, table: &str, found: Vec<(Alteration, Vec<u32>)>) {
        for (alteration, writers) in found {
            self.alterations.push(WrittenAlteration {
                table: table.to_owned(),
                alteration,
                writers,
            });
        }
        self.alterations.truncate(MAX_ALTERATIONS);
    }

    /// Lists the commits of a round that look like a migration.
    fn list_suspects(&self, round: &RoundCommits) -> impl Iterator<Item = LoggedCommit> {
        round.commits.iter().copied().filter(|logged| {
            self.commits.contains(&logged.commit)
                && (logged.content != Content::Rows || self.writers.contains_key(&logged.xid))
        })
    }

    /// Lists the dropped tables if another migration of the round may have come before their drop.
    pub(super) fn list_late_drops(&self, round: &RoundCommits) -> BTreeSet<ObjectKey> {
        if self.list_suspects(round).count() < 2 {
            return BTreeSet::new();
        }
        let objects = self.objects.iter().map(|written| &written.object);
        let dropped = objects.filter(|object| object.change == SchemaChange::DroppedTable);
        dropped.map(|object| object.key.clone()).collect()
    }

    /// Adds that a transaction has rewritten a dropped table, unless it is the last one that can have dropped it.
    pub(super) fn add_rewrite(&mut self, round: &RoundCommits, xid: u32, table: &ObjectKey) {
        let last = self.list_suspects(round).map(|logged| logged.commit).max();
        let rewriter = round.commits.iter().find(|logged| {
            logged.xid == xid && self.commits.contains(&logged.commit) && Some(logged.commit) < last
        });
        let dropped = self
            .objects
            .iter()
            .find(|written| written.object.key == *table);
        let Some((rewriter, dropped)) = rewriter.zip(dropped) else {
            return;
        };
        let object = ChangedObject {
            change: SchemaChange::Altered,
            ..dropped.object.clone()
        };
        let name = object.display_name().to_owned();
        self.objects.push(WrittenObject {
            object,
            writers: [xid].into(),
        });
        self.writers.entry(xid).or_default();
        self.add_alterations(&name, vec![(Alteration::Rewritten, vec![xid])]);
        let moment = rewriter.moment_before();
        let first = self.rewrites.entry(name).or_insert(moment);
        *first = moment.min(*first);
    }

    /// Names the objects that are no relations.
    pub(super) fn add_names(&mut self, names: &BTreeMap<ObjectKey, String>) {
        for WrittenObject { object, .. } in &mut self.objects {
            if object.name.is_none() {
                object.name = names.get(&object.key).cloned();
            }
        }
    }

    pub(super) fn find_commit(&self, xid: u32) -> Option<WalPosition> {
        self.writers.get(&xid)?.map(|logged| logged.commit)
    }

    /// Whether the transaction was found that made the changes without a writer.
    pub(super) fn has_found_drops(&self) -> bool {
        self.has_found_drops
    }

    /// Returns the last moment before any transaction that looks like a migration.
    pub(super) fn last_moment_before(&self) -> Option<LogMoment> {
        self.first.map(LoggedCommit::moment_before)
    }

    /// Returns the moment after a dropped table's last change, or the one before if that transaction may have
    /// dropped it too. Such a transaction may also have rewritten the table.
    pub(super) fn leave_out_dropper(&self, change: LogMoment) -> LogMoment {
        if self.last.is_some_and(|last| change.end <= last.commit) {
            return change;
        }
        LogMoment {
            end: WalPosition(change.end.0.saturating_sub(1)),
            time: Timestamp::from_micros(change.time.as_micros().saturating_sub(1)),
        }
    }

    /// Returns the first moment that is known to follow all of this DDL. The log must have been
    /// read past the DDL.
    pub(super) fn first_moment_after(&self) -> LogMoment {
        let is_traced = self.writers.values().all(Option::is_some);
        self.moment_after(if is_traced { self.last } else { None })
    }

    /// Like [`Self::first_moment_after`], for the part that some transactions have written.
    pub(super) fn first_moment_after_writers(
        &self,
        writers: impl Iterator<Item = u32>,
    ) -> LogMoment {
        let commits: Option<Vec<LoggedCommit>> =
            writers.map(|xid| *self.writers.get(&xid)?).collect();
        let commits = commits.into_iter().flatten();
        self.moment_after(commits.max_by_key(|logged| logged.commit))
    }

    /// Returns the moment after a commit, or else the end of the whole range.
    fn moment_after(&self, last: Option<LoggedCommit>) -> LogMoment {
        match last {
            Some(last) if last.time != Timestamp::default() => LogMoment {
                end: last.commit.plus(1),
                time: last.time,
            },
            _ => LogMoment {
                end: self.commits.end,
                time: self.times.end,
            },
        }
    }

    /// Adds its migrations among a round's commits to a summary, and its stand-in once the log has passed
    /// it at `end`. `has_empty` says whether the log shows the transactions without rows.
    pub(super) fn attribute(
        &mut self,
        round: &RoundCommits,
        end: WalPosition,
        has_empty: bool,
        summary: &mut Summary,
    ) {
        let suspects: Vec<LoggedCommit> = self.list_suspects(round).collect();
        self.first = self.first.or(suspects.first().copied());
        self.last = suspects.last().copied().or(self.last);
        let is_passed = self.commits.end <= end;
        if let [only] = suspects.as_slice()
            && is_passed
            && has_empty
            && !self.has_earlier_rounds
        {
            self.give_drops_to(only.xid);
        }
        self.has_earlier_rounds = true;
        for logged in suspects {
            if let Some(commit) = self.writers.get_mut(&logged.xid) {
                *commit = Some(logged);
                self.add_migration(logged, round, summary);
            }
        }
        if is_passed {
            summary.stand_ins.extend(self.make_stand_in());
        }
    }

    fn give_drops_to(&mut self, xid: u32) {
        self.has_found_drops = true;
        for written in &mut self.objects {
            if written.writers.is_empty() {
                written.writers.insert(xid);
                self.writers.entry(xid).or_default();
            }
        }
    }

    fn add_migration(&mut self, logged: LoggedCommit, round: &RoundCommits, summary: &mut Summary) {
        let xid = logged.xid;
        let made = self
            .alterations
            .extract_if(.., |written| written.writers.contains(&xid));
        let alterations = group_by_table(made);
        let mut own = Vec::new();
        for WrittenObject { object, writers } in &self.objects {
            let name = object.display_name();
            let is_creator =
                object.change == SchemaChange::Created && writers.first() == Some(&xid);
            // A truncation writes the table's row too, and changes no definition.
            let has_only_truncated = writers.len() > 1
                && !is_creator
                && round.has_truncated(xid, name)
                && !alterations.contains_key(name);
            if !writers.contains(&xid) || has_only_truncated {
                continue;
            }
            let mut object = object.clone();
            if object.change == SchemaChange::Created && !is_creator {
                object.change = SchemaChange::Altered;
            }
            own.push(object);
        }
        let schema = name_changes(own.iter());
        if schema.is_empty() {
            return;
        }
        let transaction = TransactionSummary {
            commit: Some(logged.commit.0),
            number: Some(logged.xid),
            time: logged.time,
            schema,
            alterations,
            ..TransactionSummary::default()
        };
        summary.migrations.push(Migration {
            transaction,
            has_rows: logged.content != Content::Nothing,
        });
    }

    /// Describes what no transaction of the log is known to have done.
    fn make_stand_in(&mut self) -> Option<TransactionSummary> {
        let alterations = group_by_table(self.alterations.drain(..));
        let is_unknown = |written: &&WrittenObject| {
            let mut writers = written.writers.iter();
            written.writers.is_empty()
                || writers.any(|xid| self.find_commit(*xid).is_none())
                || alterations.contains_key(written.object.display_name())
        };
        let unknown = self.objects.iter().filter(is_unknown);
        let schema = name_changes(unknown.map(|written| &written.object));
        (!schema.is_empty()).then(|| TransactionSummary {
            time: self.times.end,
            since: Some(self.times.start),
            schema,
            alterations,
            ..TransactionSummary::default()
        })
    }
}

fn group_by_table(
    alterations: impl Iterator<Item = WrittenAlteration>,
) -> BTreeMap<String, Vec<Alteration>> {
    let mut tables: BTreeMap<String, Vec<Alteration>> = BTreeMap::new();
    for written in alterations {
        let own = tables.entry(written.table).or_default();
        own.push(written.alteration);
    }
    tables
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_postgres_schema::PG_CLASS;
    use holdfast_postgres_server::layout::Oid;
    use holdfast_types::changes::RowCounts;

    /// Transaction 7 has altered `public.orders`, and somebody has dropped `public.old`.
    fn see_ddl() -> SeenDdl {
        let object = |oid, name: &str, change| ChangedObject {
            key: ObjectKey::new(PG_CLASS, Oid(oid)),
            name: Some(name.to_owned()),
            change,
        };
        let objects = vec![
            object(1, "public.old", SchemaChange::DroppedTable),
            object(2, "public.orders", SchemaChange::Altered),
        ];
        let writers = [(objects[1].key.clone(), [7].into())].into();
        let times = Timestamp::from_micros(1)..Timestamp::from_micros(9);
        SeenDdl::new(WalPosition(100)..WalPosition(200), times, objects, &writers)
    }

    /// Each transaction has its number times 20 as its commit.
    fn make_round(transactions: &[(u32, &str)]) -> RoundCommits {
        let mut round = RoundCommits::default();
        for (xid, table) in transactions {
            round.add(&TransactionSummary {
                commit: Some(u64::from(*xid) * 20),
                number: Some(*xid),
                tables: [((*table).to_owned(), RowCounts::default())].into(),
                ..TransactionSummary::default()
            });
        }
        round
    }

    fn attribute(ddl: &mut SeenDdl, transactions: &[(u32, &str)], end: u64) -> Summary {
        let mut summary = Summary::default();
        ddl.attribute(
            &make_round(transactions),
            WalPosition(end),
            true,
            &mut summary,
        );
        summary
    }

    #[test]
    fn the_only_migration_has_also_made_the_drop() {
        let summary = attribute(&mut see_ddl(), &[(6, "public.a"), (7, "public.a")], 200);
        assert_eq!(summary.migrations[0].transaction.number, Some(7));
        assert_eq!(summary.migrations[0].transaction.schema.len(), 2);
        assert_eq!(summary.stand_ins, []);
    }

    #[test]
    fn a_drop_that_two_migrations_may_have_made_is_a_stand_in() {
        let transactions = [(7, "public.a"), (8, "public.schema_migrations")];
        let summary = attribute(&mut see_ddl(), &transactions, 200);
        assert_eq!(summary.migrations.len(), 1);
        assert_eq!(summary.migrations[0].transaction.schema.len(), 1);
        assert!(summary.stand_ins[0].schema.contains_key("public.old"));
    }

    #[test]
    fn a_truncation_has_not_created_its_table() {
        let mut ddl = see_ddl();
        ddl.objects[1].object.change = SchemaChange::Created;
        ddl.objects[1].writers.insert(8);
        ddl.writers.insert(8, None);
        let mut round = make_round(&[(7, "public.a"), (8, "public.orders")]);
        round
            .truncations
            .insert(8, ["public.orders".to_owned()].into());
        let mut summary = Summary::default();
        ddl.attribute(&round, WalPosition(200), true, &mut summary);
        let [only] = summary.migrations.as_slice() else {
            panic!("{summary:?}");
        };
        assert_eq!(only.transaction.number, Some(7));
        assert_eq!(
            only.transaction.schema["public.orders"],
            SchemaChange::Created
        );
    }

    #[test]
    fn a_writer_is_awaited_until_the_log_has_passed_the_description() {
        let mut ddl = see_ddl();
        assert_eq!(
            attribute(&mut ddl, &[(6, "public.a")], 130),
            Summary::default()
        );
        let summary = attribute(&mut ddl, &[(8, "public.a")], 200);
        assert_eq!(summary.migrations, []);
        assert_eq!(summary.stand_ins[0].schema.len(), 2);
    }
}
