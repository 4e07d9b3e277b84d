//! Follows the labels of enum types that were renamed since rows were stored.
//!
//! A stored enum value is the text of its label. A table's stamp has the OIDs of the labels, and a layer's
//! schema has their texts in the same order. Together they map each former text to the present one.
//!
//! If no such map can be built and another label has taken a stored text, the table is refused, because the
//! server would read the value as the wrong label.

use holdfast_postgres_schema::Archive;
use holdfast_postgres_server::layout::{Column, FIRST_USER_OID, Oid};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::sql_tokens::unquote;
use holdfast_postgres_server::tuple::Field;
use holdfast_types::Fault;
use memchr::memmem;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::label_map::LabelMap;
use crate::windows::DatabaseHistory;

/// Why the rows of a table cannot be used.
pub const UNFOLLOWED: &str =
    "a label of its enum type was renamed since, and cannot be followed in all its rows";

/// Selects all labels of the enum types to which the labels `$1` belong, in their order.
const LABELS: &str = include_str!("labels/labels.sql");

const ENCODED: &str = "SELECT convert_to(label, getdatabaseencoding())
    FROM unnest($1::text[]) WITH ORDINALITY t (label, n) ORDER BY n";

/// The enum type that a type is, or is an array of, through any domains.
const ENUM_TYPE: &str = include_str!("labels/enum_type.sql");

/// [`holdfast_postgres_layer::catalog::RelationStamp::labels`].
pub type StampedLabels = BTreeMap<String, String>;

type Texts = BTreeMap<Vec<u8>, Vec<u8>>;

/// What has happened to the labels of a table.
#[derive(Default)]
pub struct LabelChanges {
    /// For the enum types whose former texts are known, the present text of each.
    renames: BTreeMap<Oid, Texts>,
    /// The present texts of the labels that were added or renamed, if any was renamed.
    written: Vec<Vec<u8>>,
}

impl LabelChanges {
    /// Compares the live labels with `stamped`, which comes from a layer before the stored rows. `is_exact`
    /// says that no label changed while those rows were written.
    pub async fn find(
        session: &Session,
        history: &DatabaseHistory<'_>,
        table: Oid,
        stamped: &StampedLabels,
        is_exact: bool,
    ) -> Result<Self, Fault> {
        if stamped.is_empty() {
            return Ok(Self::default());
        }
        let oids: Vec<_> = stamped.keys().collect();
        let labels = session.query(LABELS, &[&oids]).await?;
        let find_xid = |row: &tokio_postgres::Row| {
            stamped
                .get(row.get::<_, &str>("label_oid"))
                .map(String::as_str)
        };
        let written: Vec<_> = labels
            .iter()
            .filter(|row| find_xid(row) != Some(row.get("writer_xid")))
            .collect();
        if written.iter().all(|row| find_xid(row).is_none()) {
            return Ok(Self::default());
        }
        let mut own = Self {
            renames: BTreeMap::new(),
            written: written.iter().map(|row| row.get("label")).collect(),
        };
        if !is_exact {
            return Ok(own);
        }
        let Some(layer) = history.layers.iter().rfind(|layer| {
            layer
                .relation(table)
                .is_some_and(|entry| entry.standing.labels == *stamped)
        }) else {
            return Ok(own);
        };
        let schema = history
            .chain
            .layer_reader
            .blob(layer.layer, &layer.catalog.schema)
            .await?;
        let archive = Archive::parse(&schema)?;
        for rows in labels
            .chunk_by(|one, next| one.get::<_, u32>("type_oid") == next.get::<_, u32>("type_oid"))
        {
            let oid = Oid(rows[0].get("type_oid"));
            let entry = archive
                .entries
                .iter()
                .find(|entry| entry.oid == oid && entry.label == "TYPE");
            let literals = entry.and_then(|entry| entry.list_labels());
            let former: Vec<String> = literals.into_iter().flatten().filter_map(unquote).collect();
            let former = session.query(ENCODED, &[&former]).await?;
            let present: Vec<_> = rows.iter().filter(|row| find_xid(row).is_some()).collect();
            if former.len() == present.len() {
                let texts = former
                    .iter()
                    .zip(present)
                    .map(|(former, present)| (former.get(0), present.get("label")));
                own.renames.insert(oid, texts.collect());
            }
        }
        Ok(own)
    }

    /// Returns the renamed labels of a column, if it has an enum type or an array of one.
    pub async fn find_map(
        &self,
        session: &Session,
        column: &Column,
    ) -> Result<Option<Arc<LabelMap>>, Fault> {
        if self.renames.is_empty() || column.type_oid < FIRST_USER_OID || column.as_text {
            return Ok(None);
        }
        let found = session.query(ENUM_TYPE, &[&column.type_oid.0]).await?.pop();
        Ok(found.and_then(|row| {
            Some(Arc::new(LabelMap {
                texts: self.renames.get(&Oid(row.get("type_oid")))?.clone(),
                is_array: row.get("is_array"),
            }))
        }))
    }

    /// Whether the values of a column without a [map](Self::find_map) must be [searched](Self::is_taken).
    pub fn may_affect(&self, column: &Column) -> bool {
        !self.written.is_empty() && column.type_oid >= FIRST_USER_OID
    }

    /// Whether a value may have a text that another label has taken.
    pub fn is_taken(&self, field: Field<'_>) -> bool {
        match field {
            Field::Value(value) => self
                .written
                .iter()
                .any(|label| memmem::find(value, label).is_some()),
            Field::Null | Field::Unchanged => false,
        }
    }
}
