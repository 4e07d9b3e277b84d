//! Matches the columns of two stored states with those of the live table.
//!
//! A renamed column is followed by its number. A dropped one is left out, and an added one keeps its
//! values or gets its default. A changed type must hold every old value unchanged. A column that only
//! the later state has starts with the value that it was added with.

use bytes::Bytes;
use holdfast_env::Env;
use holdfast_postgres_history::labels::LabelChanges;
use holdfast_postgres_history::same_values::SameValues;
use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_log::carry::{AddedValue, find_value};
use holdfast_postgres_log::fold::Op;
use holdfast_postgres_server::layout::{Column, Layout};
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use tokio_postgres::types::Type;

use super::live_constraints::Operator;
use super::live_tables::{LiveColumn, LiveTable};
use crate::difference::{
    DifferenceBuilder, EarlierValue, LEADING_COLUMNS, ProjectedColumn, Projection, Side,
    TableDifference,
};

/// The columns that an undo compares and writes.
#[derive(Clone, Default)]
pub(crate) struct ColumnMatch {
    pub(crate) projection: Projection,
    /// The live columns, in the order of the projection.
    pub(crate) columns: Vec<Column>,
    /// The equality operator for each column of the key.
    pub(crate) operators: Vec<Operator>,
    /// The names of the columns whose values cannot come back.
    pub(crate) dropped: Vec<String>,
    /// The names of the columns that were added between the states, and whose first values are unknown.
    pub(crate) unknown: Vec<String>,
}

impl ColumnMatch {
    /// Fails with the reason if the table has changed too much. `added` has the values that new columns
    /// began with, if they are known.
    pub(crate) fn find(
        [before, after]: [&Layout; 2],
        live: &LiveTable,
        added: Option<&[AddedValue]>,
    ) -> Result<Self, String> {
        let mut own = Self::default();
        let mut places = Vec::new();
        for (earlier, old) in before.columns.iter().enumerate() {
            let later = after.column(old.attnum);
            let now = later.and_then(|(_, new)| live.find_column(new));
            let (Some((later, new)), Some(now)) = (later, now) else {
                own.dropped.push(old.name.clone());
                continue;
            };
            own.add([(earlier, old), (later, new)], now, live)?;
            places.push(earlier);
        }
        if own.columns.is_empty() {
            return Err("it has no column that it had then".to_owned());
        }
        own.add_new_columns([before, after], live, added);
        if before
            .key_columns()
            .map(|column| column.attnum)
            .eq(after.key_columns().map(|column| column.attnum))
        {
            let key = before
                .key
                .iter()
                .map(|column| places.iter().position(|place| place == column));
            own.projection.key = key
                .collect::<Option<_>>()
                .ok_or("a column of its key was dropped")?;
            own.operators = own.find_operators(live).ok_or("it no longer has its key")?;
        }
        Ok(own)
    }

    /// Matches the key of a stored table, and then some dropped columns with those that have their names.
    pub(crate) fn of_dropped(
        stored: &Layout,
        dropped: &[Column],
        live: &LiveTable,
    ) -> Result<Self, String> {
        let mut own = Self::default();
        let keys = stored
            .key_columns()
            .map(|column| (column, live.find_column(column)));
        let find_namesake = |old: &Column| {
            live.columns
                .iter()
                .find(|candidate| candidate.column.name == old.name)
        };
        for (old, now) in keys.chain(dropped.iter().map(|column| (column, find_namesake(column)))) {
            let (Some(now), Some((place, old))) = (now, stored.column(old.attnum)) else {
                return Err("a column of its key was dropped".to_owned());
            };
            own.add([(place, old); 2], now, live)?;
        }
        own.projection.key = (0..stored.key.len()).collect();
        own.operators = own.find_operators(live).ok_or("it no longer has its key")?;
        Ok(own)
    }

    /// For [dropped columns](Self::of_dropped), returns the projection that gives them the values with
    /// which the live ones were added.
    pub(crate) fn project_added(&self, added: &[AddedValue]) -> Projection {
        let mut projection = self.projection.clone();
        let columns = projection.columns.iter_mut().zip(&self.columns);
        for (projected, column) in columns.skip(self.projection.key.len()) {
            projected.earlier = EarlierValue::Added(find_value(added, column.attnum));
        }
        projection
    }

    /// Returns the projection for the rows of `layout`, which the table had between `first` and `last`.
    /// Returns `None` if `layout` has another key, or a column type that neither end has.
    pub(crate) fn project_between(
        &self,
        [first, last]: [&Layout; 2],
        layout: &Layout,
    ) -> Option<Projection> {
        let list_key = |layout: &Layout| {
            layout
                .key_columns()
                .map(|column| (column.attnum, column.type_oid))
                .collect::<Vec<_>>()
        };
        let has_same_keys = if self.has_key() {
            layout.is_tracked() && list_key(layout) == list_key(first)
        } else {
            layout.is_multiset() && layout.same_form(first)
        };
        let mut projection = self.projection.clone();
        for projected in &mut projection.columns {
            let attnum = last.columns[projected.later].attnum;
            let Some((place, own)) = layout.column(attnum) else {
                continue;
            };
            let has_type = |end: &&Layout| {
                end.column(attnum)
                    .is_some_and(|(_, column)| column.type_oid == own.type_oid)
            };
            if ![first, last].iter().any(has_type) {
                return None;
            }
            projected.earlier = EarlierValue::Column(place);
        }
        has_same_keys.then_some(projection)
    }

    /// Keeps only the key, and the columns that pass a test.
    pub(crate) fn retain(&mut self, is_wanted: impl Fn(&Column) -> bool) {
        let key = &self.projection.key;
        let others = (0..self.columns.len())
            .filter(|place| !key.contains(place) && is_wanted(&self.columns[*place]));
        let places: Vec<usize> = key.iter().copied().chain(others).collect();
        self.projection = Projection {
            columns: places
                .iter()
                .map(|place| self.projection.columns[*place].clone())
                .collect(),
            key: (0..key.len()).collect(),
        };
        self.columns = places
            .iter()
            .map(|place| self.columns[*place].clone())
            .collect();
    }

    /// Identifies rows by all their values, as the log does in a table without a key.
    pub(crate) fn forget_key(&mut self) {
        self.projection.key.clear();
        self.operators.clear();
    }

    /// Adds a column, given its indexes and definitions in both states.
    fn add(
        &mut self,
        [(earlier, old), (later, new)]: [(usize, &Column); 2],
        now: &LiveColumn,
        live: &LiveTable,
    ) -> Result<(), String> {
        let has_fitting_type = [old, new]
            .iter()
            .all(|stored| fits(stored, &now.column, live.is_original));
        if now.is_generated || old.as_text != new.as_text || !has_fitting_type {
            let present = if now.is_generated {
                "generated"
            } else {
                &now.column.type_name
            };
            return Err(format!(
                "its column {} was {}, and is now {present}",
                now.column.name, old.type_name
            ));
        }
        self.projection.columns.push(ProjectedColumn {
            earlier: EarlierValue::Column(earlier),
            later,
            width: integer_bytes(&now.column).unwrap_or_default(),
            labels: None,
        });
        self.columns.push(Column {
            as_text: old.as_text,
            ..now.column.clone()
        });
        Ok(())
    }

    fn add_new_columns(
        &mut self,
        [before, after]: [&Layout; 2],
        live: &LiveTable,
        added: Option<&[AddedValue]>,
    ) {
        let columns = after.columns.iter().enumerate();
        for (later, new) in columns.filter(|(_, new)| before.column(new.attnum).is_none()) {
            let Some(now) = live.find_column(new) else {
                self.dropped.push(new.name.clone());
                continue;
            };
            // An added value is binary, so a column that is stored as text can only begin with nulls.
            let first_value = added
                .map(|added| find_value(added, new.attnum))
                .filter(|value| !new.as_text || value.is_none());
            match first_value {
                Some(value) if now.is_like(new) && !before.generated.contains(&new.name) => {
                    self.add_new((later, new), now, value);
                }
                _ => self.unknown.push(now.column.name.clone()),
            }
        }
    }

    /// Adds the columns whose first values are unknown, for changes that have only inserted rows. The rows of the
    /// earlier state get nulls, which may not be their values.
    pub(crate) fn add_unknown_columns(&mut self, after: &Layout, live: &LiveTable) {
        for (later, new) in after.columns.iter().enumerate() {
            if let Some(now) = live.find_column(new)
                && now.is_like(new)
                && self.unknown.contains(&now.column.name)
            {
                self.unknown.retain(|name| *name != now.column.name);
                self.add_new((later, new), now, None);
            }
        }
    }

    /// Adds a column that only the later state has.
    fn add_new(
        &mut self,
        (later, new): (usize, &Column),
        now: &LiveColumn,
        first_value: Option<Bytes>,
    ) {
        self.projection.columns.push(ProjectedColumn {
            earlier: EarlierValue::Added(first_value),
            later,
            width: 0,
            labels: None,
        });
        self.columns.push(Column {
            as_text: new.as_text,
            ..now.column.clone()
        });
    }

    /// Finds the operators of a unique index on exactly the key.
    fn find_operators(&self, live: &LiveTable) -> Option<Vec<Operator>> {
        let key = &self.projection.key;
        let mut indexes = live
            .indexes
            .iter()
            .filter(|index| index.identifies_rows() && index.parts.len() == key.len());
        let found = indexes.find_map(|index| {
            let part_of = |place: &usize| {
                index
                    .parts
                    .iter()
                    .find(|part| part.attnum == self.columns[*place].attnum)
            };
            key.iter()
                .map(|place| Some(part_of(place)?.operator.clone()))
                .collect()
        });
        found.or_else(|| key.is_empty().then(Vec::new))
    }

    /// Makes the projection rename the labels in the columns of enum types and their arrays.
    pub(crate) async fn follow_labels(
        &mut self,
        session: &Session,
        labels: &LabelChanges,
    ) -> Result<(), Fault> {
        for (column, projected) in self.columns.iter().zip(&mut self.projection.columns) {
            projected.labels = labels.find_map(session, column).await?;
        }
        Ok(())
    }

    /// Returns whether a column that is not followed may have a text that another label has taken.
    pub(crate) async fn has_taken_label(
        &self,
        env: &Env,
        labels: LabelChanges,
        difference: &TableDifference,
    ) -> Result<bool, Fault> {
        let all = self.columns.iter().zip(&self.projection.columns);
        let is_searched: Vec<_> = all
            .map(|(column, projected)| labels.may_affect(column) && projected.labels.is_none())
            .collect();
        if !is_searched.contains(&true) {
            return Ok(false);
        }
        let sides = Side::BOTH.map(|side| difference.rows_of(side));
        let searching = move || {
            for (mut entries, rows) in sides {
                for _ in 0..rows {
                    let Some(Op::Put { row, .. }) = entries.next_entry()?.map(|entry| entry.op)
                    else {
                        break;
                    };
                    let mut fields = row.fields().skip(LEADING_COLUMNS.len()).zip(&is_searched);
                    if fields.any(|(field, is_searched)| *is_searched && labels.is_taken(field)) {
                        return Ok(true);
                    }
                }
            }
            Ok(false)
        };
        env.blocking(searching).await
    }

    /// Begins the difference between two states, whose rows have these columns.
    pub(crate) async fn begin_difference(
        &self,
        history: &DatabaseHistory<'_>,
    ) -> Result<DifferenceBuilder, Fault> {
        let values = SameValues::of(&self.columns, history.newest());
        DifferenceBuilder::new(history.chain, &self.projection, values).await
    }

    pub(crate) fn has_key(&self) -> bool {
        !self.projection.key.is_empty()
    }

    /// Whether the order of the key can depend on a collation or an extension.
    pub(crate) fn may_misorder_keys(&self) -> bool {
        let mut key = self
            .projection
            .key
            .iter()
            .map(|place| &self.columns[*place]);
        key.any(|column| integer_bytes(column).is_none() && column.type_oid.0 != Type::UUID.oid())
    }

    /// Returns the index of a live column, if the undo has its values.
    pub(crate) fn place_of(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name)
    }
}

pub(crate) fn integer_bytes(column: &Column) -> Option<usize> {
    match Type::from_oid(column.type_oid.0)? {
        Type::INT2 => Some(2),
        Type::INT4 => Some(4),
        Type::INT8 => Some(8),
        _ => None,
    }
}

/// Whether a `numeric` has only got a higher precision. Its modifier has the scale in the low 16 bits.
fn has_more_digits(stored: &Column, live: &Column) -> bool {
    let is_numeric = [stored, live]
        .iter()
        .all(|column| column.type_oid.0 == Type::NUMERIC.oid());
    let growth = live.typmod - stored.typmod;
    is_numeric && stored.typmod >= 0 && growth >= 0 && growth % (1 << 16) == 0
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
            && (0..=live.typmod).contains(&stored.typmod)
        || has_more_digits(stored, live);
    let is_same_type = has_same_types && stored.type_oid == live.type_oid;
    stored.type_name == live.type_name
        || is_same_type && stored.typmod == live.typmod
        || is_wider && (is_same_type || is_text(stored) && is_text(live))
        || integer_bytes(stored)
            .zip(integer_bytes(live))
            .is_some_and(|(stored, live)| stored <= live)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_postgres_history::values::number_column;
    use holdfast_postgres_server::layout::Oid;

    fn make_column((column_type, typmod): (Type, i32)) -> Column {
        Column {
            type_oid: Oid(column_type.oid()),
            typmod,
            type_name: format!("{column_type}({typmod})"),
            ..number_column("value")
        }
    }

    #[test]
    fn a_live_type_must_hold_every_stored_value_unchanged() {
        for (stored, live, expected) in [
            ((Type::INT4, -1), (Type::INT8, -1), true),
            ((Type::INT8, -1), (Type::INT4, -1), false),
            ((Type::INT4, -1), (Type::TEXT, -1), false),
            ((Type::VARCHAR, 10), (Type::VARCHAR, 20), true),
            ((Type::VARCHAR, 20), (Type::VARCHAR, 10), false),
            ((Type::VARCHAR, -1), (Type::VARCHAR, 10), false),
            ((Type::VARCHAR, 10), (Type::TEXT, -1), true),
            ((Type::NUMERIC, 10), (Type::NUMERIC, -1), true),
            ((Type::NUMERIC, 10), (Type::NUMERIC, 20), false),
            ((Type::NUMERIC, 0xa_0006), (Type::NUMERIC, 0xe_0006), true),
            ((Type::NUMERIC, 0xe_0006), (Type::NUMERIC, 0xa_0006), false),
        ] {
            let [stored, live] = [stored, live].map(make_column);
            assert_eq!(
                fits(&stored, &live, true),
                expected,
                "{stored:?} in {live:?}"
            );
        }
    }
}
