//! The value shapes of a table's columns in one database.

use super::shape::ValueShape;
use crate::log::key::key_into;

use crate::server::identifier::{Spelling, literal, qualified};
use crate::server::layout::Layout;
use crate::server::session::Session;
use crate::server::text_row::query_rows;
use crate::server::tuple::{Field, Tuple, fields_of};
use holdfast_types::{Fault, RowSum};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum nesting depth of types to follow. PostgreSQL does not allow a type to contain
/// itself.
const MAX_NESTING_DEPTH: u32 = 32;

/// A type's kind and component types, from PostgreSQL's catalog.
#[derive(Debug, Clone)]
struct TypeStructure {
    how: char,
    of: Vec<u32>,
}

/// Describes how to sum a table's rows: which columns embed type OIDs, and which form the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowForms {
    shapes: Vec<ValueShape>,
    key: Vec<usize>,
    /// Whether rows are only counted.
    only_counts: bool,
}

impl RowForms {
    /// Reads the forms of a table in the session's database. They also apply to rows from another
    /// database.
    ///
    /// # Errors
    /// `NotFound` if a column of the layout is missing, or a server error.
    pub async fn read(
        session: &Session,
        layout: &Layout,
        schema: &str,
        table: &str,
    ) -> Result<Self, Fault> {
        let context = "cannot read the formats of columns";
        let spelling = session.spelling();
        let names: Vec<String> = layout
            .columns
            .iter()
            .enumerate()
            .map(|(number, column)| format!("({number}, {})", text(spelling, &column.name)))
            .collect();
        if names.is_empty() {
            return Ok(Self::plain(layout));
        }
        let sql = format!(
            "SELECT c.number, a.atttypid FROM (VALUES {}) AS c(number, name) \
             JOIN pg_catalog.pg_attribute AS a ON a.attname = c.name::pg_catalog.name \
             WHERE a.attrelid = {}::pg_catalog.regclass AND a.attnum > 0 AND NOT a.attisdropped",
            names.join(", "),
            text(spelling, &qualified(schema, table))
        );
        let mut of_column: BTreeMap<usize, u32> = BTreeMap::new();
        for row in query_rows(session, context, &sql).await? {
            of_column.insert(row.number(0)?, row.oid(1)?.0);
        }
        let types = made_of(session, of_column.values().copied().collect()).await?;
        let mut shapes = Vec::new();
        for (number, column) in layout.columns.iter().enumerate() {
            let oid = of_column.get(&number);
            let oid = oid.ok_or_else(|| missing(schema, table, &column.name))?;
            shapes.push(if column.as_text {
                ValueShape::Plain
            } else {
                shape(*oid, &types, 0)
            });
        }
        Ok(Self {
            shapes,
            key: layout.key.clone(),
            only_counts: false,
        })
    }

    /// Like [`read`](Self::read), for several tables at once, each with its schema and name.
    ///
    /// # Errors
    /// The same as `read`.
    pub(crate) async fn read_all(
        session: &Session,
        tables: &[(&Layout, &str, &str)],
    ) -> Result<Vec<Self>, Fault> {
        let context = "cannot read the formats of columns";
        let spelling = session.spelling();
        let (mut places, mut columns) = (Vec::new(), Vec::new());
        for (place, (layout, schema, table)) in tables.iter().enumerate() {
            places.push(text(spelling, &qualified(schema, table)));
            for (number, column) in layout.columns.iter().enumerate() {
                columns.push(format!(
                    "({place}, {number}, {})",
                    text(spelling, &column.name)
                ));
            }
        }
        let mut of_column: BTreeMap<(usize, usize), u32> = BTreeMap::new();
        if !columns.is_empty() {
            let sql = format!(
                "SELECT c.place, c.number, a.atttypid FROM (VALUES {}) AS c(place, number, name) \
                 JOIN pg_catalog.unnest(ARRAY[{}]::pg_catalog.regclass[]) WITH ORDINALITY AS t(oid, next) ON t.next = c.place + 1 \
                 JOIN pg_catalog.pg_attribute AS a ON a.attrelid = t.oid AND a.attname = c.name::pg_catalog.name \
                 WHERE a.attnum > 0 AND NOT a.attisdropped",
                columns.join(", "),
                places.join(", ")
            );
            for row in query_rows(session, context, &sql).await? {
                of_column.insert((row.number(0)?, row.number(1)?), row.oid(2)?.0);
            }
        }
        let types = made_of(session, of_column.values().copied().collect()).await?;
        let forms = tables
            .iter()
            .enumerate()
            .map(|(place, (layout, schema, table))| {
                let shapes = layout.columns.iter().enumerate().map(|(number, column)| {
                    let oid = of_column.get(&(place, number));
                    let oid = oid.ok_or_else(|| missing(schema, table, &column.name))?;
                    Ok(if column.as_text {
                        ValueShape::Plain
                    } else {
                        shape(*oid, &types, 0)
                    })
                });
                Ok(Self {
                    shapes: shapes.collect::<Result<_, Fault>>()?,
                    key: layout.key.clone(),
                    only_counts: false,
                })
            });
        forms.collect()
    }

    /// Reads the forms of several tables whose layouts describe them exactly in the session's
    /// database.
    ///
    /// # Errors
    /// The query fails.
    pub(crate) async fn of_layouts(
        session: &Session,
        layouts: &[Arc<Layout>],
    ) -> Result<Vec<Self>, Fault> {
        let columns = layouts.iter().flat_map(|layout| &layout.columns);
        let sent = columns.filter(|column| !column.as_text);
        let sent: BTreeSet<u32> = sent.map(|column| column.type_oid.0).collect();
        let types = made_of(session, sent).await?;
        let forms = layouts.iter().map(|layout| Self {
            shapes: layout
                .columns
                .iter()
                .map(|column| {
                    if column.as_text {
                        ValueShape::Plain
                    } else {
                        shape(column.type_oid.0, &types, 0)
                    }
                })
                .collect(),
            key: layout.key.clone(),
            only_counts: false,
        });
        Ok(forms.collect())
    }

    /// Returns forms that only count rows. A digest needs a server that knows the types.
    pub(crate) fn counting() -> Self {
        Self {
            shapes: Vec::new(),
            key: Vec::new(),
            only_counts: true,
        }
    }

    fn plain(layout: &Layout) -> Self {
        Self {
            shapes: vec![ValueShape::Plain; layout.columns.len()],
            key: layout.key.clone(),
            only_counts: false,
        }
    }

    /// Adds a row's key and values to `sum`. The key is empty if the table has none.
    ///
    /// # Errors
    /// `Corrupted` if the row does not match these forms.
    pub fn add(&self, sum: &mut RowSum, row: &Tuple) -> Result<(), Fault> {
        self.add_checked(sum, row.bytes(), &mut Vec::new())
    }

    /// Like [`add`](Self::add), for the bytes of a validated tuple. `key` is a scratch buffer.
    ///
    /// # Errors
    /// `Corrupted` if the row does not match these forms.
    pub(crate) fn add_checked(
        &self,
        sum: &mut RowSum,
        row: &[u8],
        key: &mut Vec<u8>,
    ) -> Result<(), Fault> {
        if self.only_counts {
            sum.rows.0 += 1;
            return Ok(());
        }
        if self.shapes.iter().all(ValueShape::is_plain) {
            return self.add_plain(sum, row, key);
        }
        let malformed =
            || Fault::corrupted("a value does not match the format of its column's type");
        let mut values = Vec::with_capacity(self.shapes.len());
        for (field, shape) in fields_of(row).zip(&self.shapes) {
            values.push(match field {
                Field::Value(value) => Some(shape.neutral(value).ok_or_else(malformed)?),
                Field::Null => None,
                Field::Unchanged => return Err(malformed()),
            });
        }
        let fields = values.iter().map(|value| match value {
            Some(bytes) => Field::Value(bytes),
            None => Field::Null,
        });
        self.add_plain(sum, Tuple::build(fields)?.bytes(), key)
    }

    fn add_plain(&self, sum: &mut RowSum, row: &[u8], key: &mut Vec<u8>) -> Result<(), Fault> {
        key.clear();
        if !self.key.is_empty() {
            key_into(row, &self.key, key)?;
        }
        sum.add(key, row);
        Ok(())
    }
}

fn missing(schema: &str, table: &str, column: &str) -> Fault {
    Fault::not_found(format!(
        "{}.{} has no column {}",
        schema.escape_debug(),
        table.escape_debug(),
        column.escape_debug()
    ))
}

/// Quotes a string literal. This also works in sessions whose encoding is not UTF-8.
pub(super) fn text(spelling: Spelling, value: &str) -> String {
    if spelling == Spelling::Direct || value.is_ascii() {
        return literal(value);
    }
    let escaped: String = value
        .chars()
        .map(|letter| match letter {
            '\'' => "''".to_owned(),
            '\\' => "\\\\".to_owned(),
            _ if letter.is_ascii() => letter.to_string(),
            _ => format!("\\+{:06X}", u32::from(letter)),
        })
        .collect();
    format!("U&'{escaped}'")
}

/// Reads the structure of the given types and, recursively, of their components.
async fn made_of(
    session: &Session,
    start: BTreeSet<u32>,
) -> Result<BTreeMap<u32, TypeStructure>, Fault> {
    let mut known: BTreeMap<u32, TypeStructure> = BTreeMap::new();
    let mut open = start;
    while !open.is_empty() {
        let list: Vec<String> = open.iter().map(ToString::to_string).collect();
        let sql = format!(
            "SELECT t.oid, CASE WHEN t.typtype = 'b' AND t.typsend = 'pg_catalog.array_send'::pg_catalog.regproc THEN 'a' \
               ELSE t.typtype END, \
             CASE t.typtype WHEN 'd' THEN t.typbasetype::pg_catalog.text \
               WHEN 'r' THEN (SELECT rngsubtype::pg_catalog.text FROM pg_catalog.pg_range WHERE rngtypid = t.oid) \
               WHEN 'm' THEN (SELECT rngtypid::pg_catalog.text FROM pg_catalog.pg_range WHERE rngmultitypid = t.oid) \
               WHEN 'c' THEN (SELECT string_agg(a.atttypid::pg_catalog.text, ' ' ORDER BY a.attnum) FROM pg_catalog.pg_attribute AS a \
                 WHERE a.attrelid = t.typrelid AND a.attnum > 0 AND NOT a.attisdropped) \
               ELSE t.typelem::pg_catalog.text END \
             FROM pg_catalog.pg_type AS t WHERE t.oid IN ({})",
            list.join(", ")
        );
        let mut next = BTreeSet::new();
        for row in query_rows(session, "cannot read types", &sql).await? {
            let of: Vec<u32> = row
                .text(2)
                .split_whitespace()
                .filter_map(|oid| oid.parse().ok())
                .collect();
            let made = TypeStructure {
                how: row.text(1).chars().next().unwrap_or('b'),
                of,
            };
            if matches!(made.how, 'a' | 'c' | 'd' | 'm' | 'r') {
                next.extend(made.of.iter().copied());
            }
            known.insert(row.oid(0)?.0, made);
        }
        open = next
            .into_iter()
            .filter(|oid| !known.contains_key(oid))
            .collect();
    }
    Ok(known)
}

fn shape(oid: u32, types: &BTreeMap<u32, TypeStructure>, depth: u32) -> ValueShape {
    let Some(made) = types.get(&oid).filter(|_| depth < MAX_NESTING_DEPTH) else {
        return ValueShape::Plain;
    };
    let mut parts = made.of.iter().map(|oid| shape(*oid, types, depth + 1));
    let mut part = || parts.next().unwrap_or(ValueShape::Plain);
    match made.how {
        'a' => ValueShape::Array(Box::new(part())),
        'c' => ValueShape::Record(parts.collect()),
        'd' => part(),
        // A range embeds type OIDs only if its bounds do.
        'r' => match part() {
            ValueShape::Plain => ValueShape::Plain,
            bound => ValueShape::Range(Box::new(bound)),
        },
        'm' => match part() {
            ValueShape::Plain => ValueShape::Plain,
            range => ValueShape::Multirange(Box::new(range)),
        },
        _ => ValueShape::Plain,
    }
}
