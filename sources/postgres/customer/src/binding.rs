//! Reads the keys and the references of stored rows.

use holdfast_postgres_server::layout::{Column, Layout};
use holdfast_postgres_server::tuple::{Field, fields_of};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::key_form::{KeyBytes, KeyForm};
use crate::link_map::{
    LinkId, LinkMap, LinkOrigin, LinkParent, RowKey, TableId, TargetId, TypeColumn,
};

/// The number of a type column's values whose meaning is remembered.
const MAX_CACHED_TYPES: usize = 1000;

/// What applications store for "none" in a column without a foreign key.
pub(crate) const PLACEHOLDERS: [&[u8]; 3] = [b"", b"0", b"-1"];

/// The values of one row. Every row of a backup becomes one, so the usual row needs no allocation.
pub struct RowValues<'a>(SmallVec<Field<'a>, 24>);

/// What a value of a type column stands for.
#[derive(Debug, Clone, Copy)]
enum TypeMeaning {
    Parent(TargetId),
    Nothing,
    Unknown,
}

/// Says where rows of one layout have the columns of a table.
#[derive(Debug, Clone)]
pub struct TableBinding {
    pub(crate) map: Arc<LinkMap>,
    pub(crate) table: TableId,
    /// For each of the table's columns, its index in the rows and its form there.
    places: Vec<Option<(usize, KeyForm)>>,
    meanings: BTreeMap<LinkId, BTreeMap<Vec<u8>, TypeMeaning>>,
}

impl<'a> RowValues<'a> {
    /// Splits a row in the format of `COPY`.
    #[must_use]
    pub fn of(row: &'a [u8]) -> Self {
        Self(fields_of(row).collect())
    }
}

impl TableBinding {
    /// Binds the rows of a relation. Returns `None` if the map lacks its table.
    #[must_use]
    pub fn of(map: &Arc<LinkMap>, layout: &Layout) -> Option<Self> {
        Self::with_columns(map, layout, &layout.columns)
    }

    /// Like [`Self::of`], for rows that have the relation's columns of another time.
    #[must_use]
    pub fn with_columns(map: &Arc<LinkMap>, layout: &Layout, columns: &[Column]) -> Option<Self> {
        let table = map.find_table(layout)?;
        let known = map.tables.parts.get(&layout.oid).map(|(_, known)| known);
        let find_renamed = |name: &String| {
            let attnum = known?
                .columns
                .iter()
                .find(|column| column.name == *name)?
                .attnum;
            columns.iter().position(|column| column.attnum == attnum)
        };
        let places = map.tables.all[table].columns.iter().map(|own| {
            let place = columns.iter().position(|column| column.name == own.name);
            let place = place.or_else(|| find_renamed(&own.name))?;
            Some((
                place,
                KeyForm::of_built_in(&columns[place]).unwrap_or(own.form),
            ))
        });
        Some(Self {
            places: places.collect(),
            map: Arc::clone(map),
            table,
            meanings: BTreeMap::new(),
        })
    }

    /// Returns the table of the rows.
    #[must_use]
    pub fn table(&self) -> TableId {
        self.table
    }

    /// Returns the index of one of the table's columns in the rows.
    pub(crate) fn find_place(&self, column: usize) -> Option<usize> {
        self.places[column].map(|(place, _)| place)
    }

    pub(crate) fn read_text(&self, row: &RowValues<'_>, column: usize) -> Option<String> {
        self.read_value(row, column)
            .map(|(value, form)| to_text(value, form))
    }

    pub(crate) fn read_value<'a>(
        &self,
        row: &RowValues<'a>,
        column: usize,
    ) -> Option<(&'a [u8], KeyForm)> {
        let (place, form) = self.places[column]?;
        match row.0.get(place)? {
            Field::Value(value) => Some((value, form)),
            Field::Null | Field::Unchanged => None,
        }
    }

    /// Returns the key that some columns have. Returns `None` if one is null.
    fn read_columns(
        &self,
        row: &RowValues<'_>,
        columns: &[usize],
        target: TargetId,
    ) -> Option<RowKey> {
        let mut key = RowKey::new(target);
        for (column, parent) in columns.iter().zip(self.map.list_forms(target)) {
            let (value, form) = self.read_value(row, *column)?;
            key.push(|bytes| form.write(value, parent, bytes));
        }
        (!columns.is_empty()).then_some(key)
    }

    /// Returns the row's own key for one of its table's targets.
    pub(crate) fn read_key(&self, row: &RowValues<'_>, target: TargetId) -> Option<RowKey> {
        self.read_columns(row, &self.map.targets[target].columns, target)
    }

    /// Lists the keys by which other rows may refer to the row.
    pub(crate) fn list_keys(&self, row: &RowValues<'_>) -> Vec<RowKey> {
        let targets = self.map.roles[self.table].targets.iter();
        targets
            .filter_map(|target| self.read_key(row, *target))
            .collect()
    }

    /// Whether the row is one that the user has named.
    pub(crate) fn is_named(&self, row: &RowValues<'_>) -> bool {
        let map = &self.map;
        map.is_root(self.table)
            && self
                .read_key(row, map.root)
                .is_some_and(|key| map.root_keys.contains_key(&key))
    }

    /// Lists the row's references: all, or only those of deciding links.
    pub(crate) fn list_references(
        &mut self,
        row: &RowValues<'_>,
        are_all_wanted: bool,
    ) -> SmallVec<(LinkId, RowKey), 4> {
        let mut references = SmallVec::new();
        for place in 0..self.map.roles[self.table].links.len() {
            let id = self.map.roles[self.table].links[place];
            if are_all_wanted || self.map.links[id].decides() {
                references.extend(self.read_reference(row, id).map(|key| (id, key)));
            }
        }
        references
    }

    fn read_reference(&mut self, row: &RowValues<'_>, id: LinkId) -> Option<RowKey> {
        let target = match self.map.links[id].parent {
            LinkParent::Target(target) => target,
            LinkParent::ByType(_) => match self.find_meaning(row, id)? {
                TypeMeaning::Parent(target) => target,
                TypeMeaning::Nothing | TypeMeaning::Unknown => return None,
            },
        };
        let link = &self.map.links[id];
        let key = self.read_columns(row, &link.columns, target)?;
        // A row for everybody has no type that names a customer.
        let is_placeholder = link.origin == LinkOrigin::Guess
            && matches!(link.parent, LinkParent::Target(_))
            && target == self.map.root
            && key.list_values().all(|value| PLACEHOLDERS.contains(&value))
            && !self.map.root_keys.contains_key(&key)
            && !self.map.taken_placeholders.contains(&key);
        (!is_placeholder).then_some(key)
    }

    /// Returns `None` if the link has no type column, or the row has no value in it.
    fn find_meaning(&mut self, row: &RowValues<'_>, id: LinkId) -> Option<TypeMeaning> {
        let LinkParent::ByType(type_column) = &self.map.links[id].parent else {
            return None;
        };
        let (value, form) = self.read_value(row, type_column.column)?;
        if let Some(meaning) = self.meanings.get(&id).and_then(|known| known.get(value)) {
            return Some(*meaning);
        }
        let meaning = self.explain_type(id, type_column, &to_text(value, form));
        let known = self.meanings.entry(id).or_default();
        if known.len() < MAX_CACHED_TYPES {
            known.insert(value.to_vec(), meaning);
        }
        Some(meaning)
    }

    fn explain_type(&self, id: LinkId, type_column: &TypeColumn, value: &str) -> TypeMeaning {
        let map = &self.map;
        if let Some(given) = type_column.given.get(value) {
            return given.map_or(TypeMeaning::Nothing, TypeMeaning::Parent);
        }
        let own = &map.tables.all[self.table];
        let form = own.columns[map.links[id].columns[0]].form;
        let can_be_named = |table: &TableId| matches!(map.list_forms(*table).collect::<Vec<_>>()[..], [key] if form.can_name(key));
        let named = map.tables.nouns.find_for_class(value, &own.name);
        match named.filter(can_be_named) {
            _ if type_column.doubted.contains_key(value) => TypeMeaning::Unknown,
            Some(target) => TypeMeaning::Parent(target),
            None if value.is_empty() => TypeMeaning::Nothing,
            None => TypeMeaning::Unknown,
        }
    }

    /// Returns the table of a deciding parent that gets a path only when a doubt about its links is settled.
    pub fn find_doubted_parent(&mut self, row: &RowValues<'_>) -> Option<TableId> {
        let references = self.list_references(row, false).into_iter();
        let mut parents = references.map(|(_, key)| self.map.targets[key.target].table);
        parents.find(|parent| self.map.lacks_path_in_doubt(*parent))
    }

    /// Returns a deciding link whose type column has a value that names no table, and that value.
    pub fn find_unknown_type(&mut self, row: &RowValues<'_>) -> Option<(LinkId, String)> {
        if self.map.roles[self.table].is_always_owned {
            return None;
        }
        let map = Arc::clone(&self.map);
        let mut links = map.list_deciding(self.table);
        links.find_map(|(id, link)| {
            let LinkParent::ByType(type_column) = &link.parent else {
                return None;
            };
            matches!(self.find_meaning(row, id)?, TypeMeaning::Unknown).then_some(())?;
            self.read_value(row, link.columns[0])?;
            let (value, form) = self.read_value(row, type_column.column)?;
            Some((id, to_text(value, form)))
        })
    }
}

fn to_text(value: &[u8], form: KeyForm) -> String {
    let mut text = KeyBytes::new();
    form.write(value, KeyForm::Text, &mut text);
    String::from_utf8_lossy(&text).into_owned()
}
