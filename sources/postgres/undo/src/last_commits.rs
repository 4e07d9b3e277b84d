//! Gives a dropped table the commits that its restore lacks.
//!
//! If the table was altered since the last backup, a restore ends at the last complete point before the drop.
//! The log has the later lines. So the undo takes the table from that point to the moment before the drop.

use holdfast_postgres_history::availability::Availability::Available;
use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::same_values::SameValues;
use holdfast_postgres_history::states::{Cut, WholeState};
use holdfast_postgres_history::stretches::TableStretches;
use holdfast_postgres_history::trails::{KeyedRow, RowTrails};
use holdfast_postgres_history::transaction_test::TransactionTest;
use holdfast_postgres_history::windows::{CLOCK_SLACK, DatabaseHistory};
use holdfast_postgres_server::layout::{Layout, WalPosition};
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::changes::{ChangeFilter, ChangeScope, TransactionSummary};
use holdfast_types::{Fault, Timestamp};
use std::collections::BTreeSet;
use std::sync::Arc;

use super::columns::ColumnMatch;
use super::comparison::Obstacle;
use super::live_tables::LiveTable;
use super::moves::Commits;
use super::state_pairs::MAX_COMMIT_DELAY;
use crate::difference::{DifferenceBuilder, Projection, Side, TableDifference};
use crate::planner::row_marks::RowMarks;

/// A dropped table, and its commits after the state that a restore gives.
pub(crate) struct LastCommits<'a> {
    pub(crate) name: QualifiedName,
    pub(crate) history: &'a DatabaseHistory<'a>,
    pub(crate) layout: Layout,
    /// The time of that state.
    since: Timestamp,
    commits: Commits,
}

impl<'a> LastCommits<'a> {
    /// Lists the tables that a migration has dropped, and whose restore lacks commits.
    pub(crate) async fn find_all(
        history: &'a DatabaseHistory<'a>,
        migration: &TransactionSummary,
    ) -> Result<Vec<Self>, Fault> {
        let [Some(before), Some(after)] = history
            .find_whole_states(&|state| state.has(migration))
            .await?
        else {
            return Ok(Vec::new());
        };
        let earlier = history.read_catalog(&before).await?;
        let later = history.read_catalog(&after).await?;
        let mut found = Vec::new();
        for entry in &earlier.catalog.relations {
            let layout = &entry.layout;
            let name = layout.qualified_name();
            if !layout.handling.has_rows()
                || later.relation(layout.oid).is_some()
                || !migration.schema.contains_key(&name.to_string())
            {
                continue;
            }
            let commits = list_commits(history, &name, &before, migration).await?;
            if commits.is_empty() {
                continue;
            }
            let cut = Cut::Position(WalPosition(migration.commit.unwrap_or_default()));
            let is_wanted = |other: &Layout| other.oid == layout.oid;
            let is_restorable = history
                .select_at(cut, &is_wanted)
                .await?
                .is_some_and(|tables| {
                    tables.state.relation(layout.oid).is_some() && !tables.gaps.contains_key(&name)
                });
            if !is_restorable {
                found.push(Self {
                    name,
                    history,
                    layout: layout.clone(),
                    since: before.time,
                    commits: Commits::of(Arc::new(commits)),
                });
            }
        }
        Ok(found)
    }

    /// Says what the restored table lacks, if the undo cannot write that.
    pub(crate) fn describe_lack(&self) -> String {
        format!(
            "its restore may lack the commits after {1}, and the undo cannot write those: `holdfast changes` lists them with `--table {0} --since {1}`; repeat them, and undo again with `--exclude-table {0}`",
            self.name, self.since
        )
    }

    /// Compares the rows before the drop with those that a restore gives.
    pub(crate) async fn compare_rows(
        &self,
        live: &LiveTable,
    ) -> Result<(ColumnMatch, TableDifference), Obstacle> {
        let lack = || Obstacle::Advice(self.describe_lack());
        let range = &self.commits.range;
        let joined = JoinedHistory::of(self.history);
        let stretches = TableStretches::find(&joined, self.layout.oid, range).await?;
        let [stretch] = stretches.0.as_slice() else {
            return Err(lack());
        };
        let Ok(columns) = ColumnMatch::find([stretch.layout(); 2], live, None) else {
            return Err(lack());
        };
        if !stretches.cover(range) || !stretch.layout().is_tracked() || !columns.dropped.is_empty()
        {
            return Err(lack());
        }
        let commits = self.commits.clone();
        let Available(trails) = stretch
            .read(Arc::new(move |commit| commits.has(commit)))
            .await?
        else {
            return Err(lack());
        };
        let builder = columns.begin_difference(self.history).await?;
        let projection = columns.projection.clone();
        let comparing = move || compare_ends(&trails, &projection, builder);
        let env = self.history.chain.scratch_dirs.env();
        let difference = env.blocking(comparing).await?;
        Ok((columns, difference))
    }
}

/// Reads what some commits have done to a table with a key. The earlier side has the rows that they have left, and the
/// later side those that they have replaced. Returns `None` if the log does not tell.
pub(crate) async fn read_last_changes(
    history: &DatabaseHistory<'_>,
    layout: &Layout,
    commits: Commits,
) -> Result<Option<TableDifference>, Fault> {
    let joined = JoinedHistory::of(history);
    let stretches = TableStretches::find(&joined, layout.oid, &commits.range).await?;
    let [stretch] = stretches.0.as_slice() else {
        return Ok(None);
    };
    let is_known = stretches.cover(&commits.range)
        && layout.is_tracked()
        && stretch.layout().is_tracked()
        && stretch.layout().same_form(layout);
    if !is_known {
        return Ok(None);
    }
    let Available(trails) = stretch
        .read(Arc::new(move |commit| commits.has(commit)))
        .await?
    else {
        return Ok(None);
    };
    let projection = Projection::of_all(layout);
    let values = SameValues::of(&layout.columns, history.newest());
    let builder = DifferenceBuilder::new(history.chain, &projection, values).await?;
    let comparing = move || compare_ends(&trails, &projection, builder);
    history
        .chain
        .scratch_dirs
        .env()
        .blocking(comparing)
        .await
        .map(Some)
}

/// Lists the commits that changed a table between a whole state and a migration.
async fn list_commits(
    history: &DatabaseHistory<'_>,
    table: &QualifiedName,
    state: &WholeState,
    migration: &TransactionSummary,
) -> Result<BTreeSet<u64>, Fault> {
    let filter = ChangeFilter::of(ChangeScope {
        database: None,
        tables: Vec::new(),
        since: state.time.minus(MAX_COMMIT_DELAY),
        until: migration.time.plus(CLOCK_SLACK),
    });
    let name = table.to_string();
    let mut commits: BTreeSet<u64> = BTreeSet::new();
    let mut take = |other: TransactionSummary| {
        if other.commit < migration.commit && other.tables.contains_key(&name) && !state.has(&other)
        {
            commits.extend(other.commit);
        }
    };
    let joined = JoinedHistory::of(history);
    let test = TransactionTest::new(&joined, &filter)?;
    test.pass_all(&joined, &mut take).await?;
    Ok(commits)
}

/// Makes each row's last version the one to return to, and its first the one to replace. Blocking.
fn compare_ends(
    trails: &RowTrails,
    projection: &Projection,
    mut builder: DifferenceBuilder,
) -> Result<TableDifference, Fault> {
    let mut add = |side: Side, version: Option<KeyedRow>| match version {
        Some(keyed) => builder.add(
            side,
            projection.apply(side, &keyed.row)?,
            RowMarks::default(),
        ),
        None => Ok(()),
    };
    let mut last: Option<KeyedRow> = None;
    let mut reached = None;
    trails.pass_steps(&mut |step| {
        let has_same_key = last
            .as_ref()
            .zip(step.old.as_ref())
            .is_some_and(|(last, old)| last.key == old.key);
        // A step that goes back in time begins the trail of another row, which had the key earlier.
        if !has_same_key || Some(step.position) < reached {
            add(Side::Before, last.take())?;
            add(Side::After, step.old)?;
        }
        last = step.new;
        reached = Some(step.position);
        Ok(())
    })?;
    add(Side::Before, last)?;
    builder.finish()
}
