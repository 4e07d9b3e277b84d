//! Matches the columns of two stored states with those of the live table.
//!
//! A renamed column is followed by its number. A dropped one is left out, and an added one keeps its
//! values or gets its default. A changed type must hold every old value unchanged.

use tokio_postgres::types::Type;

use super::live_tables::{Equality, LiveColumn, LiveTable};
use crate::history::difference::{ProjectedColumn, Projection};
use crate::server::layout::{Column, Layout};

/// The columns that an undo compares and writes.
pub(super) struct ColumnMatch {
    pub(super) projection: Projection,
    /// The live columns, in the order of the projection.
    pub(super) columns: Vec<Column>,
    /// For each column of the key.
    pub(super) equalities: Vec<Equality>,
    /// The names of the columns whose values cannot come back.
    pub(super) dropped: Vec<String>,
}

impl ColumnMatch {
    /// Fails with the reason if the table has changed too much.
    pub(super) fn find([before, after]: [&Layout; 2], live: &LiveTable) -> Result<Self, String> {
        let mut own = Self {
            projection: Projection::default(),
            columns: Vec::new(),
            equalities: Vec::new(),
            dropped: Vec::new(),
        };
        let mut places = Vec::new();
        for (earlier, old) in before.columns.iter().enumerate() {
            let later = after.column(old.attnum);
            let is_own = |it: &&LiveColumn| {
                if live.is_original {
                    it.column.attnum == old.attnum
                } else {
                    it.column.name == later.map_or(old, |it| it.1).name
                }
            };
            let (Some((later, new)), Some(now)) = (later, live.columns.iter().find(is_own)) else {
                own.dropped.push(old.name.clone());
                continue;
            };
            if now.is_generated
                || old.as_text != new.as_text
                || ![old, new]
                    .iter()
                    .all(|it| fits(it, &now.column, live.is_original))
            {
                return Err(format!(
                    "its column {} was {}, and is now {}",
                    now.column.name,
                    old.type_name,
                    if now.is_generated {
                        "generated"
                    } else {
                        &now.column.type_name
                    }
                ));
            }
            places.push(earlier);
            own.projection.columns.push(ProjectedColumn {
                places: [earlier, later],
                width: integer_bytes(&now.column).unwrap_or_default(),
            });
            own.columns.push(Column {
                as_text: old.as_text,
                ..now.column.clone()
            });
        }
        if own.columns.is_empty() {
            return Err("it has none of its columns any more".to_owned());
        }
        if before
            .key_columns()
            .map(|it| it.attnum)
            .eq(after.key_columns().map(|it| it.attnum))
        {
            let key = before
                .key
                .iter()
                .map(|column| places.iter().position(|it| it == column));
            own.projection.key = key
                .collect::<Option<_>>()
                .ok_or("a column of its key was dropped")?;
            own.equalities = own
                .find_equalities(live)
                .ok_or("it no longer has its key")?;
        }
        Ok(own)
    }

    /// Finds the operators of a unique index on exactly the key.
    fn find_equalities(&self, live: &LiveTable) -> Option<Vec<Equality>> {
        let key = &self.projection.key;
        let mut indexes = live
            .unique_indexes
            .iter()
            .filter(|it| it.predicate.is_none() && it.parts.len() == key.len());
        let found = indexes.find_map(|index| {
            let part_of = |place: &usize| {
                index
                    .parts
                    .iter()
                    .find(|(_, attnum, _)| *attnum == self.columns[*place].attnum)
            };
            key.iter()
                .map(|place| Some(part_of(place)?.2.clone()))
                .collect()
        });
        found.or_else(|| key.is_empty().then(Vec::new))
    }

    pub(super) fn has_key(&self) -> bool {
        !self.projection.key.is_empty()
    }

    /// Returns the index of a live column, if the undo has its values.
    pub(super) fn place_of(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name)
    }
}

fn integer_bytes(column: &Column) -> Option<usize> {
    match Type::from_oid(column.type_oid.0)? {
        Type::INT2 => Some(2),
        Type::INT4 => Some(4),
        Type::INT8 => Some(8),
        _ => None,
    }
}

/// Whether the live column takes the stored one's values as they are.
fn fits(stored: &Column, live: &Column, has_same_types: bool) -> bool {
    let is_text = |column: &Column| {
        matches!(
            Type::from_oid(column.type_oid.0),
            Some(Type::TEXT | Type::VARCHAR)
        )
    };
    let is_wider = live.typmod < 0
        || stored.type_oid == live.type_oid
            && is_text(live)
            && (0..=live.typmod).contains(&stored.typmod);
    let is_same_type = has_same_types && stored.type_oid == live.type_oid;
    stored.type_name == live.type_name
        || is_same_type && stored.typmod == live.typmod
        || is_wider && (is_same_type || is_text(stored) && is_text(live))
        || integer_bytes(stored)
            .zip(integer_bytes(live))
            .is_some_and(|(stored, live)| stored <= live)
}
