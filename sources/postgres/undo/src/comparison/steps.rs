//! Compares a table by adding up the changes that the undone transactions made to it.

use holdfast_postgres_history::availability::Availability::{Available, Unavailable};
use holdfast_postgres_history::labels::LabelChanges;
use holdfast_postgres_history::same_values::SameValues;
use holdfast_postgres_history::stretches::TableStretch;
use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_server::layout::Oid;
use holdfast_types::{Fault, count_of};
use std::sync::Arc;

use super::{ComparedRows, Obstacle, UndoComparison};
use crate::UndoTable;
use crate::columns::ColumnMatch;
use crate::deleted_parents::{DeletedParents, list_references};
use crate::live_constraints::read_foreign_keys;
use crate::live_tables::LiveTable;
use crate::net_steps::NetSteps;
use crate::planner::count_rules::explains_steps;
use crate::planner::merge_rules::{MergeRule, RowMerger};
use crate::shortfalls::ShortfallKind;
use crate::transaction_set::TableSteps;
use crate::unnamed_deletions::KeylessTable;

/// What adding up the changes of one table needs.
struct StepTarget<'a> {
    history: &'a DatabaseHistory<'a>,
    table: Oid,
    live: &'a LiveTable,
    columns: ColumnMatch,
    scratch: ScratchDir,
}

impl UndoComparison<'_> {
    /// `earlier` has the tables whose deleted rows may be the parents of this table's.
    pub(super) async fn compare_steps(
        &self,
        steps: &TableSteps<'_>,
        live: &LiveTable,
        labels: &LabelChanges,
        earlier: &[UndoTable],
    ) -> Result<ComparedRows, Obstacle> {
        let history = steps.stretches.0[0].history;
        let may_lack_rows =
            !steps.layout().is_tracked() && history.has_all_lines(&self.commits.range);
        match (
            Box::pin(self.add_up_lines(steps, live, labels)).await,
            &steps.ends,
        ) {
            (Err(Obstacle::Refusal(_)), Some(ends)) if may_lack_rows => {
                let table =
                    KeylessTable::find(history, steps.layout().oid, ends, self.commits).await?;
                Box::pin(self.add_up_unnamed(&table, live, labels, earlier)).await
            }
            (compared, _) => compared,
        }
    }

    async fn add_up_lines(
        &self,
        steps: &TableSteps<'_>,
        live: &LiveTable,
        labels: &LabelChanges,
    ) -> Result<ComparedRows, Obstacle> {
        let stretches = &steps.stretches.0;
        let first = &stretches[0];
        let last = &stretches[stretches.len() - 1];
        let layouts = [first, last].map(TableStretch::layout);
        let mut columns = self.match_columns(layouts, live, steps.expected).await?;
        columns.follow_labels(self.session, labels).await?;
        let has_key = first.layout().is_tracked();
        if !has_key {
            columns.forget_key();
        }
        let target = StepTarget {
            history: last.history,
            table: first.layout().oid,
            live,
            columns,
            scratch: first.history.chain.scratch_dirs.take().await?,
        };
        let mut net = self.begin_steps(&target, has_key).await?;
        for stretch in stretches {
            let projection = target.columns.project_between(layouts, stretch.layout());
            let projection = projection
                .ok_or_else(|| "its key or its types were changed in that time".to_owned())?;
            let commits = self.commits.clone();
            let trails = stretch
                .read(Arc::new(move |commit| commits.has(commit)))
                .await?
                .require()?;
            let adding = move |_| net.add(&trails, &projection).map(|()| net);
            net = target.scratch.blocking(adding).await?;
        }
        if let Some(logged) = steps.expected
            && !explains_steps(logged, net.counts, has_key)
        {
            let why =
                "its stored rows do not match the numbers that the log has for the transactions";
            return Err(why.to_owned().into());
        }
        Ok(self.finish_steps(target, net).await?)
    }

    /// Like [`Self::add_up_lines`], for a table whose deletions do not name their rows.
    async fn add_up_unnamed(
        &self,
        table: &KeylessTable<'_>,
        live: &LiveTable,
        labels: &LabelChanges,
        earlier: &[UndoTable],
    ) -> Result<ComparedRows, Obstacle> {
        let rows = Box::pin(table.sort_rows(live)).await?;
        let has_key = rows.layout.is_tracked();
        let mut columns = ColumnMatch::find([&rows.layout; 2], live, None)?;
        columns.follow_labels(self.session, labels).await?;
        if !has_key {
            columns.forget_key();
        }
        let foreign_keys = read_foreign_keys(self.session, &live.ancestors).await?;
        let references = list_references(&rows.layout, live, &foreign_keys, earlier);
        let projection = columns.projection.clone();
        let target = StepTarget {
            history: table.history,
            table: rows.layout.oid,
            live,
            columns,
            scratch: table.history.chain.scratch_dirs.take().await?,
        };
        let mut net = self.begin_steps(&target, has_key).await?;
        let adding = move |_| {
            let parents = DeletedParents::read(references)?;
            let own = match rows.find_own_removals(&parents)? {
                Available(own) => own,
                Unavailable(why) => return Ok(Unavailable(why)),
            };
            rows.pass_steps(own, &parents, &mut |step| net.add_step(step, &projection))?;
            Ok(Available((net, own)))
        };
        let (net, own) = target.scratch.blocking(adding).await?.require()?;
        let surplus = count_of(own.surplus, "row");
        let mut compared = self.finish_steps(target, net).await?;
        if own.surplus > 0 {
            let what = format!(
                "{} has no key, so the rows that come back there include {surplus} that others had removed at about that time",
                live.name
            );
            let remedy =
                "remove those again afterwards; with a REPLICA IDENTITY, the next undo is exact";
            compared.doubt = Some(ShortfallKind::Rows.of(&live.name, what, remedy));
        }
        Ok(compared)
    }

    async fn begin_steps(&self, target: &StepTarget<'_>, has_key: bool) -> Result<NetSteps, Fault> {
        let columns = &target.columns.columns;
        let values = SameValues::of(columns, target.history.newest());
        let rules = columns.iter().map(|stored| {
            if stored.as_text {
                MergeRule::Whole
            } else {
                target.live.find_merge_rule(&stored.name)
            }
        });
        let merger = RowMerger::new(rules.collect(), self.period);
        let creating = move |scratch| NetSteps::new(&scratch, has_key, values, merger);
        target.scratch.blocking(creating).await
    }

    async fn finish_steps(
        &self,
        target: StepTarget<'_>,
        net: NetSteps,
    ) -> Result<ComparedRows, Fault> {
        let beginning = self.begin_difference(target.history, target.live, &target.columns);
        let builder = beginning.await?;
        let moves = Arc::clone(&self.moves);
        let departures = Arc::clone(&self.departures);
        let repairs = Arc::clone(&self.repairs);
        let on_conflict = self.on_conflict;
        let table = target.table;
        let stored = target.columns.columns.clone();
        let finishing = target.scratch.blocking(move |_| {
            net.finish(
                on_conflict,
                table,
                &moves,
                &departures,
                |key, before, marks| repairs.mark((table, key), &stored, before, marks),
                builder,
            )
        });
        let difference = finishing.await?;
        Ok(ComparedRows::new(target.columns, difference))
    }
}
