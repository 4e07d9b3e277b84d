//! Compares a table whose columns were dropped or rewritten.

use holdfast_postgres_history::labels::LabelChanges;
use holdfast_postgres_history::same_values::SameValues;
use holdfast_postgres_history::states::WholeTable;
use holdfast_postgres_server::layout::{Column, Layout, WalPosition};
use holdfast_types::Fault;
use std::sync::Arc;

use super::{ComparedRows, Obstacle, UndoComparison};
use crate::column_repair::{ColumnRepair, NextValues};
use crate::columns::ColumnMatch;
use crate::difference::{DifferenceBuilder, EarlierValue, ProjectedColumn, Projection, Side};
use crate::dropped_columns::DroppedColumns;
use crate::live_tables::LiveTable;
use crate::lost_columns::LostColumns;
use crate::planner::row_marks::RowMarks;
use crate::reversal::ReverseStep;
use crate::revived_rows::RevivedRows;
use crate::shortfalls::ShortfallKind;

impl UndoComparison<'_> {
    pub(super) async fn read_dropped(
        &self,
        dropped: &DroppedColumns<'_>,
        live: &LiveTable,
        labels: &LabelChanges,
    ) -> Result<ComparedRows, Obstacle> {
        let layout = dropped.layout();
        if layout.key.is_empty() || layout.is_multiset() {
            return Err("it has no key by which its rows could be found"
                .to_owned()
                .into());
        }
        let mut additions = Vec::new();
        for column in &dropped.columns {
            if live.is_original
                && live
                    .columns
                    .iter()
                    .any(|present| present.column.attnum == column.attnum)
            {
                return Err(Obstacle::NotDropped(column.name.clone()));
            }
            if live
                .columns
                .iter()
                .all(|present| present.column.name != column.name)
            {
                additions
                    .push(DroppedColumns::write_addition(self.session, live.oid, column).await?);
            }
        }
        if !additions.is_empty() {
            return Err(Obstacle::MissingColumns(additions));
        }
        let mut columns = ColumnMatch::of_dropped(layout, &dropped.columns, live)?;
        columns.follow_labels(self.session, labels).await?;
        let with_columns = |columns| Layout {
            oid: live.oid,
            columns,
            ..layout.clone()
        };
        let mut new = columns.columns[layout.key.len()..].to_vec();
        new.retain(|column| !column.as_text);
        let added = self
            .read_added_values(&with_columns(Vec::new()), &with_columns(new))
            .await?;
        let sides = [
            columns.projection.clone(),
            columns.project_added(&added.unwrap_or_default()),
        ];
        let mut builder = columns.begin_difference(dropped.history).await?;
        let trails = dropped.read().await?.require()?;
        let table = layout.oid;
        let moves = Arc::clone(&self.moves);
        let departures = Arc::clone(&self.departures);
        let last = WalPosition(dropped.end().0.saturating_sub(1));
        let comparing = move || {
            let mut lost = 0;
            trails.pass_rows(&mut |keyed| {
                // A row without the values was inserted after the drop, or moved here from another partition
                // after the drop.
                if !sides[0].has_values(&keyed.row) {
                    lost += u64::from(moves.find_group(table, &keyed.key) > 0);
                    return Ok(());
                }
                let departure = departures.find_last(table, &keyed.key)?;
                let marks = RowMarks {
                    other_change: departure.judge(last, last),
                    ..RowMarks::default()
                };
                for (side, projection) in Side::BOTH.into_iter().zip(&sides) {
                    builder.add(side, projection.apply(Side::Before, &keyed.row)?, marks)?;
                }
                Ok(())
            })?;
            Ok::<_, Fault>((builder.finish()?, lost))
        };
        let env = dropped.history.chain.scratch_dirs.env();
        let (difference, lost) = env.blocking(comparing).await?;
        let mut rows = ComparedRows::new(columns, difference);
        if lost > 0 {
            let what = format!(
                "{lost} of the rows in {} came from another partition just after the drop, and get no values",
                dropped.name
            );
            let remedy = "restore the table beside the live one to see them";
            rows.doubt = Some(ShortfallKind::Values.of(&dropped.name, what, remedy));
        }
        Ok(rows)
    }

    /// Changes `live` to what the statements of the repair will make of it.
    pub(super) async fn compare_lost(
        &self,
        lost: &LostColumns<'_>,
        live: &mut LiveTable,
        labels: &LabelChanges,
        reversal: &mut Vec<ReverseStep>,
    ) -> Result<ComparedRows, Obstacle> {
        let mut next = None;
        if lost
            .list_lost()
            .any(|old| live.find_successor(old).is_some())
        {
            next = lost.find_next_state().await?;
        }
        let next_layout = next.as_ref().map(|table| &table.entry.layout);
        let mut repair =
            ColumnRepair::plan(self.session, lost, next_layout, live, reversal).await?;
        let mut columns = ColumnMatch::find([&lost.layout; 2], live, None)?;
        columns.follow_labels(self.session, labels).await?;
        let mut builder = columns.begin_difference(lost.history).await?;
        builder.lost_columns = repair
            .list_names()
            .filter_map(|name| columns.place_of(name))
            .collect();
        let mut marker = self.make_marker(lost.layout.oid, &columns, None);
        let mut absent = Vec::new();
        if live.is_original {
            let finding = RevivedRows::find(self.history, lost, live, &self.departures);
            let mut revived = Box::pin(finding).await?;
            repair.has_earlier_deletions = revived.has_earlier_deletions();
            absent = Box::pin(revived.read_absent(self.history, lost)).await?;
            let departures = Arc::clone(&self.departures);
            marker = marker.map(|marker| revived.correct_marker(marker, &lost.layout, departures));
        }
        let comparing =
            lost.compare_rows(live, columns.projection.clone(), marker, absent, builder);
        let difference = Box::pin(comparing).await?;
        let rewritten: Vec<Column> = repair.list_rewritten().collect();
        if let Some(next) = &next
            && !rewritten.is_empty()
        {
            let reading = read_next_values(lost, next, &columns, rewritten);
            repair.next_values = Some(Box::pin(reading).await?);
        }
        Ok(ComparedRows {
            repair,
            ..ComparedRows::new(columns, difference)
        })
    }
}

/// Reads what a migration has left in its `rewritten` columns.
async fn read_next_values(
    lost: &LostColumns<'_>,
    next: &WholeTable,
    matched: &ColumnMatch,
    rewritten: Vec<Column>,
) -> Result<NextValues, Obstacle> {
    let find_place = |stored: &Column| {
        let found = next.entry.layout.column(stored.attnum);
        found
            .map(|(place, _)| place)
            .ok_or_else(|| "a column of its key was dropped".to_owned())
    };
    let mut columns = Vec::new();
    let mut projection = Projection::default();
    for (stored, place) in lost.layout.key_columns().zip(&matched.projection.key) {
        projection.key.push(columns.len());
        let later = find_place(stored)?;
        projection.columns.push(ProjectedColumn {
            earlier: EarlierValue::Column(later),
            later,
            ..matched.projection.columns[*place].clone()
        });
        columns.push(matched.columns[*place].clone());
    }
    let mut has_constants = true;
    for column in rewritten {
        let later = find_place(&column)?;
        let constant = lost.find_constant(column.attnum);
        has_constants &= constant.is_some();
        projection.columns.push(ProjectedColumn {
            earlier: EarlierValue::Added(constant),
            later,
            width: 0,
            labels: None,
        });
        columns.push(column);
    }
    let values = SameValues::of(&columns, lost.history.newest());
    let builder = DifferenceBuilder::new(lost.history.chain, &projection, values).await?;
    let rows = lost
        .read_untouched(next, projection, has_constants, builder)
        .await?;
    Ok(NextValues {
        columns,
        rows,
        has_constants,
    })
}
