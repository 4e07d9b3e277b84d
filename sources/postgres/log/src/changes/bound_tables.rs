//! Translates the lines of the tables that have a [`LineBinding`].

use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::pgoutput::{Cell, OldRow, Relation};
use holdfast_postgres_server::test_decoding::LineAction;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::cell_map::{CellMap, CellSource};
use super::event::{ChangePosition, Event};
use super::line_binding::{ColumnSpan, LineBinding, Ownership};
use super::row_changes::{multiset_change, row_change};
use crate::carry::keeps_form;

/// The values that a reader needs from each line. If a line lacks these values, the reader gets
/// [`Event::Reshaped`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NeededValues {
    /// All values that stay in the table. The layout must have a column for each.
    All,
    /// The values of the layout's columns.
    OfLayout,
    /// The key. Other values count as unchanged if they have another type.
    Key,
}

/// A table whose lines are read as rows of a layout, whatever DDL did to it.
#[derive(Debug, Clone)]
pub struct BoundTable {
    pub layout: Arc<Layout>,
    pub binding: Arc<LineBinding>,
    pub needs: NeededValues,
}

/// One line, without its description.
#[derive(Clone, Copy)]
pub(super) struct RowLine<'a> {
    pub(super) action: LineAction,
    pub(super) position: ChangePosition,
    pub(super) old: Option<&'a OldRow>,
    pub(super) new: Option<&'a [Cell]>,
}

/// How some lines with one description are read.
#[derive(Debug, Default)]
struct Reading {
    /// The index of the table that the lines belong to, and the places of the table's columns if
    /// these are known.
    owner: Option<(usize, Option<CellMap>)>,
    /// The tables that the lines may or may not belong to.
    unclear: Vec<Oid>,
}

/// A description, and its readings so far.
#[derive(Debug)]
struct DescribedLines {
    relation: Relation,
    /// The key is the number of limits before a line's commit, and whether the line is an update.
    readings: BTreeMap<(usize, bool), Reading>,
}

/// The bound tables of one stream.
#[derive(Debug, Default)]
pub(super) struct BoundTables {
    tables: Vec<BoundTable>,
    /// The sorted commits at which a reading may change.
    limits: Vec<WalPosition>,
    described: BTreeMap<Oid, DescribedLines>,
    /// One line may give several events.
    pub(super) events: VecDeque<Event>,
}

impl BoundTables {
    pub(super) fn new(tables: Vec<BoundTable>) -> Self {
        let limits = tables.iter().flat_map(|table| table.binding.list_limits());
        let limits: BTreeSet<WalPosition> = limits.collect();
        Self {
            limits: limits.into_iter().collect(),
            tables,
            ..Self::default()
        }
    }

    pub(super) fn describe(&mut self, relation: &Relation) {
        if self.tables.is_empty() || !relation.is_named() {
            return;
        }
        let lines = DescribedLines {
            relation: relation.clone(),
            readings: BTreeMap::new(),
        };
        self.described.insert(relation.oid, lines);
    }

    /// Adds the events of a line. Returns whether it belongs to a bound table.
    pub(super) fn add_row(&mut self, description: Oid, line: RowLine<'_>) -> bool {
        let position = line.position;
        let Some(lines) = self.described.get_mut(&description) else {
            return false;
        };
        let reading = lines.read(&self.tables, &self.limits, position.commit, line.action);
        let doubts = reading.unclear.iter().map(|relation| Event::Reshaped {
            relation: *relation,
            position,
        });
        self.events.extend(doubts);
        let Some((index, map)) = &reading.owner else {
            return false;
        };
        let layout = &self.tables[*index].layout;
        let doubt = Event::Reshaped {
            relation: layout.oid,
            position,
        };
        let mut line = line;
        // Without old rows, the log does not say which row an update removes. So the table is
        // reported as reshaped, and the new row counts as an insertion.
        if layout.is_multiset() && !layout.logs_old_rows() && line.action == LineAction::Update {
            self.events.push_back(doubt.clone());
            line.action = LineAction::Insert;
        }
        let change = map.as_ref().map(|map| translate_row(layout, map, line));
        self.events
            .push_back(change.and_then(Result::ok).unwrap_or(doubt));
        true
    }

    /// Returns the bound table that a truncation empties.
    pub(super) fn find_truncated(
        &mut self,
        description: Oid,
        position: ChangePosition,
    ) -> Option<Oid> {
        let lines = self.described.get_mut(&description)?;
        let action = LineAction::Delete;
        let reading = lines.read(&self.tables, &self.limits, position.commit, action);
        let doubts = reading.unclear.iter().map(|relation| Event::Reshaped {
            relation: *relation,
            position,
        });
        self.events.extend(doubts);
        let (index, _) = reading.owner.as_ref()?;
        Some(self.tables[*index].layout.oid)
    }
}

impl DescribedLines {
    fn read(
        &mut self,
        tables: &[BoundTable],
        limits: &[WalPosition],
        commit: WalPosition,
        action: LineAction,
    ) -> &Reading {
        let period = limits.partition_point(|limit| *limit <= commit);
        let is_update = action == LineAction::Update;
        self.readings.entry((period, is_update)).or_insert_with(|| {
            let mut reading = Reading::default();
            for (index, table) in tables.iter().enumerate() {
                match table.binding.find_owner(&self.relation, commit) {
                    Ownership::Own => {
                        let map = table.map_cells(&self.relation, commit, action);
                        reading.owner = Some((index, map));
                    }
                    Ownership::Unclear => reading.unclear.push(table.layout.oid),
                    Ownership::Other => {}
                }
            }
            reading
        })
    }
}

impl BoundTable {
    /// Finds the layout's columns in some lines.
    fn map_cells(
        &self,
        line: &Relation,
        commit: WalPosition,
        action: LineAction,
    ) -> Option<CellMap> {
        if line.identity == Relation::NAMED_EMPTY {
            return None;
        }
        let found = self.binding.find_columns(line, commit)?;
        let is_left_out =
            |span: &ColumnSpan| self.layout.column(span.attnum).is_none() && !span.is_dropped();
        if self.needs == NeededValues::All && found.iter().any(|(span, _)| is_left_out(span)) {
            return None;
        }
        let places: BTreeMap<i16, (&ColumnSpan, usize)> = found
            .into_iter()
            .map(|(span, place)| (span.attnum, (span, place)))
            .collect();
        let mut sources = Vec::with_capacity(self.layout.columns.len());
        for (index, column) in self.layout.columns.iter().enumerate() {
            let is_key = self.layout.key.contains(&index);
            let has_form = |span: &ColumnSpan, place: usize| {
                let logged = line.columns[place].type_oid;
                keeps_form(logged, column.type_oid) || span.other_type == Some(logged)
            };
            let source = match places.get(&column.attnum) {
                Some((span, place)) if has_form(span, *place) => CellSource::At(*place),
                _ if is_key => return None,
                Some(_) if self.needs == NeededValues::Key => CellSource::Fixed(Cell::Unchanged),
                Some(_) => return None,
                None => CellSource::Fixed(self.fill_cell(column.attnum, commit, action)?),
            };
            sources.push(source);
        }
        Some(CellMap::new(sources))
    }

    /// Returns the value of a column that a line lacks, if that is known.
    fn fill_cell(&self, attnum: i16, commit: WalPosition, action: LineAction) -> Option<Cell> {
        let mut spans = self.binding.columns.iter();
        let Some(span) = spans.find(|span| span.attnum == attnum) else {
            return Some(Cell::Unchanged);
        };
        let first_value = span.first_value.clone().map_or(Cell::Null, Cell::Binary);
        let may_be_older = commit < span.certain.start;
        match action {
            LineAction::Delete if self.layout.is_tracked() => Some(Cell::Unchanged),
            // A deleted row is printed without its nulls.
            LineAction::Delete if commit < span.possible.start => Some(first_value),
            LineAction::Delete if may_be_older && first_value != Cell::Null => None,
            LineAction::Delete => Some(Cell::Null),
            LineAction::Insert | LineAction::Update if may_be_older => Some(first_value),
            // The column was dropped, so the row keeps the last value that it had.
            LineAction::Update => Some(Cell::Unchanged),
            LineAction::Insert if self.needs == NeededValues::Key => Some(Cell::Unchanged),
            LineAction::Insert => Some(Cell::Null),
        }
    }
}

fn translate_row(layout: &Layout, map: &CellMap, line: RowLine<'_>) -> Result<Event, Fault> {
    let old = line.old.map(|old| map.map_old(old)).transpose()?;
    let new = line.new.map(|cells| map.map_cells(cells)).transpose()?;
    if layout.is_multiset() {
        multiset_change(
            layout,
            line.action,
            line.position,
            old.as_ref(),
            new.as_deref(),
        )
    } else {
        row_change(layout, line.position, old.as_ref(), new.as_deref())
    }
}
