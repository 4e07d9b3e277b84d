//! Reads the changes that a relation had while its columns were not those of its layout.
//!
//! The log names columns but does not number them, and a name can pass from one column to another.
//! So each function that matches columns states what the caller must know for the match to be
//! right.

use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::pgoutput::{Cell, Column, OldRow, Relation};
use holdfast_types::Fault;

use crate::carry::{AddedValue, find_value, keeps_form};

/// What a table was like before DDL added, renamed or dropped columns.
#[derive(Debug, Clone)]
pub struct CarriedColumns {
    /// The number of present columns that the table already had. These columns come first.
    kept: usize,
    /// Whether the table also had columns that are now dropped.
    has_dropped: bool,
    added: Vec<AddedValue>,
}

impl CarriedColumns {
    pub fn new(then: &Layout, now: &Layout, added: Vec<AddedValue>) -> Self {
        let columns = now.columns.iter();
        let kept = columns
            .filter(|column| then.column(column.attnum).is_some())
            .count();
        Self {
            kept,
            has_dropped: kept < then.columns.len(),
            added,
        }
    }

    /// Whether the columns of every change between two layouts can be told apart. `written` has the
    /// numbers of all columns whose definitions were written in between, with the dropped ones.
    pub fn are_distinct(then: &Layout, now: &Layout, written: &[i16]) -> bool {
        let is_lasting = |attnum: &i16| then.column(*attnum).or(now.column(*attnum)).is_some();
        let (kept, dropped): (Vec<_>, Vec<_>) = then
            .columns
            .iter()
            .partition(|column| now.column(column.attnum).is_some());
        // Names are in the database's encoding in the log, and in UTF-8 here.
        let have_names = kept
            .iter()
            .all(|column| column.name.is_ascii() && !written.contains(&column.attnum));
        let ends_alike = then.columns.last() == kept.last().copied();
        written.iter().all(is_lasting)
            && (dropped.is_empty() || have_names && (ends_alike || kept.len() == now.columns.len()))
    }
}

/// Where each of a layout's columns is in the changes that follow one description of its relation.
#[derive(Debug)]
pub(super) struct CellMap(Vec<CellSource>);

#[derive(Debug)]
pub(super) enum CellSource {
    At(usize),
    Fixed(Cell),
}

impl CellMap {
    pub(super) fn new(sources: Vec<CellSource>) -> Self {
        Self(sources)
    }

    /// Finds only the key, and marks all other values as unknown. The relation must have had the
    /// same key throughout. With replica identity `FULL`, its columns must have kept their names.
    pub(super) fn of_key(layout: &Layout, relation: &Relation) -> Option<Self> {
        let mut flagged = relation
            .columns
            .iter()
            .enumerate()
            .filter(|(_, column)| column.is_key);
        let mut sources = Vec::with_capacity(layout.columns.len());
        for (index, planned) in layout.columns.iter().enumerate() {
            if !layout.key.contains(&index) {
                sources.push(CellSource::Fixed(Cell::Unchanged));
                continue;
            }
            let is_named = |(_, column): &(usize, &Column)| column.name == planned.name.as_bytes();
            let (place, column) = match relation.identity {
                b'd' => flagged.next(),
                b'i' => flagged.next().filter(is_named),
                b'f' => flagged.find(is_named),
                _ => None,
            }?;
            keeps_form(planned.type_oid, column.type_oid).then_some(())?;
            sources.push(CellSource::At(place));
        }
        (relation.identity == b'f' || flagged.next().is_none()).then_some(Self(sources))
    }

    /// Like [`Self::of_key`], and also finds each other column that still has its name and type. No
    /// other column may have taken that name.
    pub(super) fn of_names(layout: &Layout, relation: &Relation) -> Option<Self> {
        let Self(mut sources) = Self::of_key(layout, relation)?;
        for (source, planned) in sources.iter_mut().zip(&layout.columns) {
            let is_own = |column: &Column| {
                column.name == planned.name.as_bytes()
                    && keeps_form(planned.type_oid, column.type_oid)
            };
            if let (CellSource::Fixed(_), Some(place)) =
                (&source, relation.columns.iter().position(is_own))
            {
                *source = CellSource::At(place);
            }
        }
        Some(Self(sources))
    }

    /// Finds the columns of a deleted row by their names. The log omits those that were null.
    pub(super) fn of_old_row(layout: &Layout, relation: &Relation) -> Option<Self> {
        let mut logged = relation.columns.iter().enumerate().peekable();
        let sources = layout.columns.iter().map(|planned| {
            let is_own = |(_, column): &(usize, &Column)| {
                column.name == planned.name.as_bytes() && column.type_oid == planned.type_oid
            };
            logged
                .next_if(is_own)
                .map_or(CellSource::Fixed(Cell::Null), |(place, _)| {
                    CellSource::At(place)
                })
        });
        let sources = sources.collect();
        logged.peek().is_none().then_some(Self(sources))
    }

    /// Finds all columns, which must be [distinct](CarriedColumns::are_distinct). Added columns
    /// come last and in order. So columns are matched by position if none was dropped, and
    /// otherwise by name.
    pub(super) fn of_all(
        layout: &Layout,
        carried: &CarriedColumns,
        relation: &Relation,
    ) -> Option<Self> {
        let mut logged = relation.columns.iter().enumerate();
        let mut sources = Vec::with_capacity(layout.columns.len());
        let mut keys = 0;
        for (index, now) in layout.columns.iter().enumerate() {
            let found = if index < carried.kept && carried.has_dropped {
                logged.find(|(_, column)| column.name == now.name.as_bytes())
            } else {
                logged.next()
            };
            sources.push(match found {
                Some((place, column)) if keeps_form(column.type_oid, now.type_oid) => {
                    keys += usize::from(column.is_key && layout.key.contains(&index));
                    CellSource::At(place)
                }
                None if index >= carried.kept => {
                    let value = find_value(&carried.added, now.attnum);
                    CellSource::Fixed(value.map_or(Cell::Null, Cell::Binary))
                }
                _ => return None,
            });
        }
        // The old values of these are all that an update or a deletion has.
        (keys == layout.key.len()).then_some(Self(sources))
    }

    pub(super) fn map_cells(&self, cells: &[Cell]) -> Result<Vec<Cell>, Fault> {
        let cell = |source: &CellSource| match source {
            CellSource::At(place) => cells.get(*place).cloned(),
            CellSource::Fixed(cell) => Some(cell.clone()),
        };
        let mapped: Option<_> = self.0.iter().map(cell).collect();
        mapped.ok_or_else(|| Fault::corrupted("a change has fewer columns than its relation"))
    }

    pub(super) fn map_old(&self, old: &OldRow) -> Result<OldRow, Fault> {
        Ok(match old {
            OldRow::Key(cells) => OldRow::Key(self.map_cells(cells)?),
            OldRow::Row(cells) => OldRow::Row(self.map_cells(cells)?),
        })
    }
}
