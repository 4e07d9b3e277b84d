//! Tells whether a row of a table without a key refers to a row that the undone transactions deleted.
//!
//! A foreign key says which columns refer to which table. Rails often has none, so a column such as
//! `post_id` also counts as a reference to a table such as `posts`.

use holdfast_postgres_customer::names::is_named_after;
use holdfast_postgres_log::fold::{FoldedRows, Op};
use holdfast_postgres_server::layout::{Column, Layout};
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_types::Fault;
use std::collections::BTreeSet;
use twox_hash::XxHash3_64;

use super::UndoTable;
use super::columns::integer_bytes;
use super::live_constraints::ForeignKey;
use super::live_tables::LiveTable;
use crate::difference::{LEADING_COLUMNS, Side};

/// A column in some rows.
#[derive(Debug, Clone, Copy)]
struct ValuePlace {
    place: usize,
    is_integer: bool,
}

/// Columns that refer to a table with deleted rows.
pub(crate) struct Reference {
    child: Vec<ValuePlace>,
    parent: Vec<ValuePlace>,
    /// The parent's rows before and after the changes, each with their number.
    sides: [(FoldedRows, u64); 2],
}

/// For each reference, its columns and the hashes of the deleted rows' values.
#[derive(Debug, Default)]
pub(crate) struct DeletedParents(Vec<(Vec<ValuePlace>, BTreeSet<u64>)>);

impl ValuePlace {
    fn of(place: usize, column: &Column) -> Self {
        Self {
            place,
            is_integer: integer_bytes(column).is_some(),
        }
    }
}

/// Finds the references from a table to those of `parents` that have lost rows.
pub(crate) fn list_references(
    layout: &Layout,
    live: &LiveTable,
    foreign_keys: &[ForeignKey],
    parents: &[UndoTable],
) -> Vec<Reference> {
    let find_child = |name: &String| {
        let mut columns = layout.columns.iter().enumerate();
        let (place, column) = columns.find(|(_, stored)| {
            live.find_column(stored)
                .is_some_and(|own| own.column.name == *name)
        })?;
        Some(ValuePlace::of(place, column))
    };
    let own_keys: Vec<&ForeignKey> = foreign_keys
        .iter()
        .filter(|key| live.ancestors.contains(&key.child.oid))
        .collect();
    let mut references = Vec::new();
    for parent in parents {
        if parent.difference.counts.deleted == 0 {
            continue;
        }
        let find_parent = |name: &String| {
            let place = parent.columns.place_of(name)?;
            let column = &parent.columns.columns[place];
            Some(ValuePlace::of(LEADING_COLUMNS.len() + place, column))
        };
        let mut add = |children: &[String], keys: &[String]| {
            let child: Option<_> = children.iter().map(find_child).collect();
            let own: Option<_> = keys.iter().map(find_parent).collect();
            if let Some((child, own)) = child.zip(own) {
                references.push(Reference {
                    child,
                    parent: own,
                    sides: Side::BOTH.map(|side| parent.difference.rows_of(side)),
                });
            }
        };
        for key in own_keys.iter().filter(|key| parent.is_at(&key.parent)) {
            add(&key.child.columns, &key.parent.columns);
        }
        let parent_key: Vec<String> = parent.key_names().cloned().collect();
        for name in live.columns.iter().map(|own| &own.column.name) {
            let is_declared = own_keys.iter().any(|key| key.child.columns.contains(name));
            if !is_declared && parent_key.len() == 1 && is_named_after(name, &parent.live.name.name)
            {
                add(std::slice::from_ref(name), &parent_key);
            }
        }
    }
    references
}

/// Hashes some values of a row. Integers of all widths are alike. Returns `None` if a value is null.
fn hash_values(row: &Tuple, places: &[ValuePlace]) -> Option<u64> {
    let fields: Vec<Field<'_>> = row.fields().collect();
    let mut bytes = Vec::new();
    for own in places {
        let Field::Value(value) = *fields.get(own.place)? else {
            return None;
        };
        if own.is_integer {
            let sign = if *value.first()? < 0x80 { 0 } else { 0xff };
            bytes.resize(bytes.len() + 8_usize.saturating_sub(value.len()), sign);
        } else {
            bytes.extend(value.len().to_be_bytes());
        }
        bytes.extend(value);
    }
    Some(XxHash3_64::oneshot(&bytes))
}

/// Reads the next of some rows of a difference.
fn read_row((rows, left): &mut (FoldedRows, u64)) -> Result<Option<Tuple>, Fault> {
    if *left == 0 {
        return Ok(None);
    }
    *left -= 1;
    Ok(rows.next_entry()?.and_then(|entry| match entry.op {
        Op::Put { row, .. } => Some(row),
        Op::Delete => None,
    }))
}

impl DeletedParents {
    /// Collects the values that each parent table has before the changes and lacks afterwards. Blocking.
    pub(crate) fn read(references: Vec<Reference>) -> Result<Self, Fault> {
        let mut all = Self::default();
        for mut reference in references {
            let [before, after] = &mut reference.sides;
            let mut deleted = BTreeSet::new();
            while let Some(row) = read_row(before)? {
                deleted.extend(hash_values(&row, &reference.parent));
            }
            while let Some(row) = read_row(after)? {
                if let Some(hash) = hash_values(&row, &reference.parent) {
                    deleted.remove(&hash);
                }
            }
            all.0.push((reference.child, deleted));
        }
        Ok(all)
    }

    pub(crate) fn have_child(&self, row: &Tuple) -> bool {
        self.0.iter().any(|(places, deleted)| {
            hash_values(row, places).is_some_and(|hash| deleted.contains(&hash))
        })
    }
}
