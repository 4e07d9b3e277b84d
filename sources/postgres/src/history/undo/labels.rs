//! Follows the labels of enum types that were renamed since rows were stored.
//!
//! A stored value is the text of its label. A table's stamp has the OIDs of its labels, and a layer's
//! schema has their texts in the same order. Where that does not suffice, and another label has taken
//! a text, the table is refused: the server would accept the value as that other one.

use holdfast_env::Env;
use holdfast_types::Fault;
use memchr::memmem;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::columns::ColumnMatch;
use crate::history::difference::{LEADING_COLUMNS, Side, TableDifference};
use crate::history::label_map::LabelMap;
use crate::history::windows::DatabaseHistory;
use crate::log::fold::{Entry, Op};
use crate::schema::Archive;
use crate::server::layout::{FIRST_USER_OID, Oid};
use crate::server::session::Session;
use crate::server::tuple::Field;

/// All labels of the types that have one of some labels, in their order.
const LABELS: &str = "SELECT oid::text, xmin::text, convert_to(enumlabel::text, getdatabaseencoding()), enumtypid FROM pg_enum
    WHERE enumtypid IN (SELECT enumtypid FROM pg_enum WHERE oid::text = ANY ($1)) ORDER BY enumtypid, enumsortorder";

const ENCODED: &str = "SELECT convert_to(it, getdatabaseencoding()) FROM unnest($1::text[]) WITH ORDINALITY t (it, n) ORDER BY n";

/// The enum type that a type is, or is an array of, through any domains.
const ENUM_TYPE: &str = "WITH RECURSIVE parts(oid, depth) AS (SELECT $1::oid, 0
    UNION ALL SELECT CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END, depth + (typtype <> 'd')::int
    FROM parts JOIN pg_type USING (oid) WHERE typtype = 'd' OR typcategory = 'A'
) SELECT oid, depth = 1 FROM parts JOIN pg_type USING (oid) WHERE typtype = 'e' AND depth <= 1";

/// [`crate::layer::catalog::RelationStamp::labels`].
pub(super) type StampedLabels = BTreeMap<String, String>;

type Texts = BTreeMap<Vec<u8>, Vec<u8>>;

/// What has happened to the labels of a table.
#[derive(Default)]
pub(super) struct LabelChanges {
    /// For the enum types whose former texts are known, the present text of each.
    renames: BTreeMap<Oid, Texts>,
    /// The present texts of the labels that were added or renamed, if any was renamed.
    written: Vec<Vec<u8>>,
}

impl LabelChanges {
    /// `stamped` is from a layer before the stored rows. If `is_exact`, it is also true of all of them.
    pub(super) async fn find(
        session: &Session,
        history: &DatabaseHistory<'_>,
        table: Oid,
        stamped: &StampedLabels,
        is_exact: bool,
    ) -> Result<Self, Fault> {
        if stamped.is_empty() {
            return Ok(Self::default());
        }
        let labels = session
            .query(LABELS, &[&Vec::from_iter(stamped.keys())])
            .await?;
        let find_xid =
            |row: &tokio_postgres::Row| stamped.get(row.get::<_, &str>(0)).map(String::as_str);
        let written = Vec::from_iter(
            labels
                .iter()
                .filter(|row| find_xid(row) != Some(row.get(1))),
        );
        if written.iter().all(|row| find_xid(row).is_none()) {
            return Ok(Self::default());
        }
        let mut own = Self {
            renames: BTreeMap::new(),
            written: written.iter().map(|row| row.get(2)).collect(),
        };
        let mut layers = history.layers.iter().filter(|_| is_exact);
        let Some(layer) = layers.rfind(|it| {
            it.relation(table)
                .is_some_and(|it| it.standing.labels == *stamped)
        }) else {
            return Ok(own);
        };
        let schema = history
            .chain
            .layer_reader
            .blob(layer.layer, &layer.catalog.schema)
            .await?;
        let archive = Archive::parse(&schema)?;
        for rows in labels.chunk_by(|one, next| one.get::<_, u32>(3) == next.get::<_, u32>(3)) {
            let oid = Oid(rows[0].get(3));
            let entry = archive
                .entries
                .iter()
                .find(|it| it.oid == oid && it.label == "TYPE");
            let former = entry
                .and_then(|it| parse_labels(&it.definition))
                .unwrap_or_default();
            let former = session.query(ENCODED, &[&former]).await?;
            let present = Vec::from_iter(rows.iter().filter(|row| find_xid(row).is_some()));
            if former.len() == present.len() {
                let texts = former
                    .iter()
                    .zip(present)
                    .map(|(former, present)| (former.get(0), present.get(2)));
                own.renames.insert(oid, texts.collect());
            }
        }
        Ok(own)
    }

    /// Makes a projection rename the labels in the columns of enum types and their arrays.
    pub(super) async fn follow(
        &self,
        session: &Session,
        columns: &mut ColumnMatch,
    ) -> Result<(), Fault> {
        for (column, projected) in columns.columns.iter().zip(&mut columns.projection.columns) {
            if self.renames.is_empty() || column.type_oid < FIRST_USER_OID || column.as_text {
                continue;
            }
            let found = session.query(ENUM_TYPE, &[&column.type_oid.0]).await?.pop();
            projected.labels = found.and_then(|row| {
                Some(Arc::new(LabelMap {
                    texts: self.renames.get(&Oid(row.get(0)))?.clone(),
                    is_array: row.get(1),
                }))
            });
        }
        Ok(())
    }

    /// Returns whether a column that is not followed may have a text that another label has taken.
    pub(super) async fn find_taken(
        self,
        env: &Env,
        columns: &ColumnMatch,
        difference: &TableDifference,
    ) -> Result<bool, Fault> {
        let labels = self.written;
        if labels.is_empty() {
            return Ok(false);
        }
        let all = columns.columns.iter().zip(&columns.projection.columns);
        let may_have_labels =
            Vec::from_iter(all.map(|(it, projected)| {
                it.type_oid >= FIRST_USER_OID && projected.labels.is_none()
            }));
        let sides = Side::BOTH.map(|side| difference.rows_of(side));
        let searching = move || {
            let has_label = |field: Field<'_>| match field {
                Field::Value(value) => labels.iter().any(|it| memmem::find(value, it).is_some()),
                Field::Null | Field::Unchanged => false,
            };
            for (mut entries, rows) in sides {
                for _ in 0..rows {
                    let Some(Entry {
                        op: Op::Put { row, .. },
                        ..
                    }) = entries.next_entry()?
                    else {
                        break;
                    };
                    let mut fields = row
                        .fields()
                        .skip(LEADING_COLUMNS.len())
                        .zip(&may_have_labels);
                    if fields.any(|(field, may)| *may && has_label(field)) {
                        return Ok(true);
                    }
                }
            }
            Ok(false)
        };
        env.blocking(searching).await
    }
}

/// Reads the labels in `CREATE TYPE … AS ENUM (…)`, as `pg_dump` writes it.
fn parse_labels(definition: &str) -> Option<Vec<String>> {
    let (_, mut rest) = definition.split_once(" AS ENUM (\n")?;
    let mut labels = Vec::new();
    while let Some(quoted) = rest.trim_start_matches([' ', '\n', ',']).strip_prefix('\'') {
        let (label, tail) = quoted.split_once('\'')?;
        match labels.last_mut().filter(|_| rest.starts_with('\'')) {
            Some(last) => *last = format!("{last}'{label}"),
            None => labels.push(label.to_owned()),
        }
        rest = tail;
    }
    Some(labels)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_read_with_their_quotes() {
        let definition = "CREATE TYPE s.t AS ENUM (\n    'it''s',\n    '',\n    'a,\n)'\n);\n";
        assert_eq!(
            parse_labels(definition).expect("labels"),
            ["it's", "", "a,\n)"]
        );
    }
}
