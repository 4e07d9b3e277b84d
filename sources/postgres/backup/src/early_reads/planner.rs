//! Plans the early reads of one database.

use holdfast_postgres_layer::catalog::RelationStamp;
use holdfast_postgres_log::hold::{self, WaitReporter};
use holdfast_postgres_log::snapshot::{clock, log_end};
use holdfast_postgres_schema::coverage::covered_relations;
use holdfast_postgres_schema::{definition_marks, system_catalog};
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::session::Session;
use holdfast_source::{LoggedBackup, LoggedRelation};
use holdfast_types::{Fault, Timestamp};
use std::collections::BTreeSet;
use std::sync::Arc;

use super::choice::{can_read_early, predict_read};
use super::find_snapshot_limit;
use crate::PostgresMember;
use crate::omissions::OmittedObjects;
use crate::plan::{DatabasePlan, LogPlan, ReadPurpose, RelationPlan};
use crate::settle::turns::{ComparableTable, choose_turn};
use crate::settle::window::WindowStart;
use crate::spans::{RelationSize, SpanCutter, keep_largest};
use crate::stamps::StampedRelation;

/// The size of all files of the database. Unlike the size of a table, it needs no lock.
const DATABASE_SIZE: &str = "SELECT pg_catalog.pg_database_size(pg_catalog.current_database())";

/// Whether a table has hardly ever lost a row.
const ONLY_GROWS: &str = "
SELECT (n_tup_upd + n_tup_del) * 10000 <= n_tup_ins FROM pg_catalog.pg_stat_all_tables WHERE relid = $1";

/// A table whose page ranges the log can correct.
struct CurrentTable {
    size: RelationSize,
    stamp: StampedRelation,
}

/// Plans the early reads of one database.
pub(crate) struct EarlyReadPlanner<'a> {
    pub(crate) member: &'a PostgresMember,
    pub(crate) backup: &'a LoggedBackup,
    /// A control session in the database.
    pub(crate) session: &'a Session,
    pub(crate) plan: &'a DatabasePlan,
    pub(crate) log: &'a LogPlan,
    pub(crate) window: &'a WindowStart,
}

impl EarlyReadPlanner<'_> {
    /// Plans the spans of an incremental: for new and altered tables, and for those whose turn it is.
    pub(crate) async fn plan_spans(&self) -> Result<Vec<LoggedRelation>, Fault> {
        let tables = self.read_tables().await?;
        let mut reads = Vec::new();
        let mut continued = Vec::new();
        for table in &tables {
            match self.predict(table) {
                Some(purpose) => reads.push((table, purpose)),
                None => continued.push(table),
            }
        }
        let planned_at = clock(self.session).await?;
        let compared = self.choose_comparisons(&continued, planned_at);
        continued.retain(|table| compared.contains(&table.size.layout.oid));
        let purpose = ReadPurpose::Comparison {
            planned_at,
            plugin: self.log.plugin(),
        };
        reads.extend(continued.into_iter().map(|table| (table, purpose)));
        self.cut_reads(reads).await
    }

    /// Plans the copies and scans that the last step needs beyond those that are `done`.
    pub(crate) async fn plan_missing(
        &self,
        done: &[&RelationPlan],
        must_copy: &BTreeSet<Oid>,
    ) -> Result<Vec<LoggedRelation>, Fault> {
        let tables = self.read_tables().await?;
        let find_missing = |table: &CurrentTable| {
            let layout = &table.size.layout;
            let mut purpose = ReadPurpose::Copy;
            if !must_copy.contains(&layout.oid) {
                purpose = self.predict(table)?;
            }
            let is_done = done.iter().any(|read| {
                read.purpose == purpose && read.still_fits(layout, &table.stamp.standing)
            });
            (!is_done).then_some(purpose)
        };
        let reads = tables
            .iter()
            .filter_map(|table| Some((table, find_missing(table)?)));
        let reads = reads.collect();
        self.cut_reads(reads).await
    }

    /// Lists the tables without a key that seem to get only insertions, unless they are small together.
    pub(crate) async fn list_growing(&self) -> Result<Vec<(RelationSize, RelationStamp)>, Fault> {
        let mut growing = Vec::new();
        for CurrentTable { size, stamp } in self.read_tables().await? {
            if !size.layout.is_multiset() || size.total_bytes <= self.member.limits.small_relation {
                continue;
            }
            let rows = self
                .session
                .query(ONLY_GROWS, &[&size.layout.oid.0])
                .await?;
            if rows.first().is_some_and(|row| row.get(0)) {
                growing.push((size, stamp.standing));
            }
        }
        let bytes: u64 = growing.iter().map(|(size, _)| size.total_bytes).sum();
        if bytes <= find_snapshot_limit(self.member) {
            growing.clear();
        }
        Ok(growing)
    }

    fn predict(&self, table: &CurrentTable) -> Option<ReadPurpose> {
        let layout = &table.size.layout;
        let snapshot = self
            .window
            .parent
            .as_ref()
            .and_then(|parent| parent.snapshot.as_ref());
        let recent_from = snapshot.map(|snapshot| snapshot.xmin);
        predict_read(
            self.window.planned.get(&layout.oid),
            layout,
            &table.stamp,
            recent_from,
        )
    }

    fn choose_comparisons(&self, tables: &[&CurrentTable], now: Timestamp) -> BTreeSet<Oid> {
        let options = &self.backup.options;
        let Some(parent) = &self.window.parent else {
            return BTreeSet::new();
        };
        if self.backup.has_next_full && !options.compare {
            return BTreeSet::new();
        }
        let candidates = tables.iter().map(|table| {
            let oid = table.size.layout.oid;
            let then = self.window.planned.get(&oid);
            let is_truncated =
                then.is_some_and(|then| then.layout.file_node != table.size.layout.file_node);
            ComparableTable {
                oid,
                bytes: table.size.total_bytes,
                equal: parent.tables.get(&oid).and_then(|known| known.equal),
                is_urgent: options.compare || is_truncated,
            }
        });
        let turn = choose_turn(
            candidates.collect(),
            parent.allowance,
            now.since(parent.end.time),
        );
        turn.tables.into_iter().collect()
    }

    /// Reads the covered tables under one snapshot. Returns none if the whole database is small.
    async fn read_tables(&self) -> Result<Vec<CurrentTable>, Fault> {
        let session = self.session;
        let database_bytes: i64 = session.query_one(DATABASE_SIZE, &[]).await?.get(0);
        if database_bytes.cast_unsigned() <= find_snapshot_limit(self.member) {
            return Ok(Vec::new());
        }
        let names = &self.log.names;
        let plugin = self.log.plugin();
        session
            .execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
            .await?;
        let relations = system_catalog::read(session, plugin).await?;
        let digest = definition_marks::digest(session).await?;
        let catalogs = &self.member.catalogs;
        let reading =
            catalogs.read_stamps(session, &digest, names.publication_for(plugin), &names.slot);
        let mut stamps = reading.await?;
        session.execute("COMMIT").await?;
        let database = &self.plan.name;
        let covered = covered_relations(
            &self.backup.target,
            database,
            &self.window.by_number,
            &relations,
        );
        let omitted = OmittedObjects::of_backup(session, self.backup, database).await?;
        let mut tables = Vec::new();
        for relation in relations {
            let oid = relation.layout.oid;
            // A copy under the final snapshot starts at the bad page, and so fails at once.
            let is_wanted = covered.contains(&oid)
                && !omitted.has(oid)
                && !self.window.bad_pages.contains_key(&oid);
            if let Some(stamp) = stamps.relations.remove(&oid)
                && is_wanted
                && can_read_early(&relation.layout, &stamp.standing)
            {
                let size = RelationSize::from(relation);
                tables.push(CurrentTable { size, stamp });
            }
        }
        Ok(tables)
    }

    async fn cut_reads(
        &self,
        mut reads: Vec<(&CurrentTable, ReadPurpose)>,
    ) -> Result<Vec<LoggedRelation>, Fault> {
        // Without a key, the log cannot say which rows of a range are outdated. A comparison does not
        // need to know, because it leaves out all rows that look like a late one.
        reads.retain(|(table, purpose)| {
            table.size.total_bytes > self.member.limits.small_relation
                && (table.size.layout.is_tracked() || purpose.is_comparison())
        });
        let bytes = reads.iter().map(|(table, _)| table.size.total_bytes).sum();
        if bytes <= find_snapshot_limit(self.member) {
            return Ok(Vec::new());
        }
        let start = self.fix_start().await?;
        let cutter = SpanCutter::new(
            self.member,
            self.backup,
            self.session,
            self.plan.database,
            start,
            bytes,
        )
        .await?;
        let mut cuts = Vec::new();
        for (table, purpose) in reads {
            let stamp = table.stamp.standing.clone();
            cuts.push((&table.size, cutter.cut(&table.size, stamp, purpose)?));
        }
        keep_largest(&mut cuts, 0);
        Ok(cuts.into_iter().map(|(_, relation)| relation).collect())
    }

    /// Returns a position from which the log's lines fit the tables as they were read, and before which
    /// all commits are visible.
    async fn fix_start(&self) -> Result<WalPosition, Fault> {
        let backup = self.backup;
        let reporter = WaitReporter::new(
            Arc::clone(&self.member.env.clock),
            &backup.notes,
            &backup.steps,
        );
        let show = |waiting: &_| reporter.report(waiting);
        let deadline = self.member.limits.hold_deadline;
        // An open transaction may have written rows under an earlier name of a schema or a label.
        hold::wait_for_writers(self.session, deadline, &show).await?;
        let start = log_end(self.session).await?;
        hold::wait_for_writers(self.session, deadline, &show).await?;
        Ok(start)
    }
}
