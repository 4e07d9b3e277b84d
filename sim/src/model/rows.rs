//! The model's rows and tables, in the types of production code.

use holdfast_postgres::log::key::Key;
use holdfast_postgres::server::layout::{Column, FileNode, Handling, Layout, Oid, WholeReason};
use holdfast_postgres::server::tuple::{Field, Tuple};
use holdfast_types::Fault;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A row, including a large value that updates need not log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ModelRow {
    /// The account balance.
    pub(crate) balance: u64,
    /// The large value.
    pub(crate) ballast: Vec<u8>,
    /// The values of added columns, in column order.
    pub(crate) extra: Vec<u64>,
}

/// Rows of the tables, by table and key.
pub(crate) type ModelRows = BTreeMap<Oid, BTreeMap<u64, ModelRow>>;

fn column(attnum: i16, name: &str, type_oid: u32, type_name: &str) -> Column {
    Column {
        attnum,
        name: name.to_owned(),
        type_oid: Oid(type_oid),
        typmod: -1,
        type_name: type_name.to_owned(),
        collation: None,
        not_null: true,
        as_text: false,
    }
}

/// The table that the server reports as having no key. The model still identifies its rows
/// internally.
pub(crate) const NOTES: Oid = Oid(16_403);

/// The OID of the database that contains all tables.
pub(crate) const DATABASE_OID: Oid = Oid(16_384);

/// Encodes a row's key.
pub(crate) fn key(number: u64) -> Result<Key, Fault> {
    Key::join(&[Some(&number.to_be_bytes())])
}

/// Encodes a row as it appears in the log or on a page.
pub(crate) fn tuple(
    number: u64,
    balance: u64,
    ballast: Option<&[u8]>,
    extra: &[u64],
) -> Result<Tuple, Fault> {
    let number = number.to_be_bytes();
    let balance = balance.to_be_bytes();
    let extra: Vec<_> = extra.iter().map(|value| value.to_be_bytes()).collect();
    let mut fields = vec![
        Field::Value(&number),
        Field::Value(&balance),
        ballast.map_or(Field::Unchanged, Field::Value),
    ];
    fields.extend(extra.iter().map(|value| Field::Value(value)));
    Tuple::build(fields.into_iter())
}

/// Decodes a complete tuple into its key and row.
pub(crate) fn row(tuple: &Tuple) -> Result<(u64, ModelRow), Fault> {
    let fields: Vec<_> = tuple.fields().collect();
    let number = |bytes: &[u8]| bytes.first_chunk().map(|bytes| u64::from_be_bytes(*bytes));
    match fields.as_slice() {
        [
            Field::Value(key),
            Field::Value(balance),
            Field::Value(ballast),
            extra @ ..,
        ] => {
            let value = |field: &Field<'_>| match field {
                Field::Value(bytes) => number(bytes),
                _ => None,
            };
            let extra: Option<Vec<u64>> = extra.iter().map(value).collect();
            match (number(key), number(balance), extra) {
                (Some(key), Some(balance), Some(extra)) => {
                    let ballast = ballast.to_vec();
                    let row = ModelRow {
                        balance,
                        ballast,
                        extra,
                    };
                    Ok((key, row))
                }
                _ => Err(malformed()),
            }
        }
        _ => Err(malformed()),
    }
}

fn malformed() -> Fault {
    Fault::corrupted("a row does not have the model's format")
}

/// The number of permanent columns in every table.
pub(super) const COLUMNS: usize = 3;

/// Builds an added column.
pub(super) fn extra_column(attnum: i16) -> Column {
    column(attnum, &format!("extra_{attnum}"), 20, "bigint")
}

/// Builds a table's initial layout. The log identifies rows by key, so it omits a table without
/// one.
pub(super) fn layout(oid: Oid, name: &str) -> Layout {
    let handling = match oid {
        NOTES => Handling::Whole(WholeReason::NoKey),
        _ => Handling::Keyed,
    };
    Layout {
        oid,
        schema: "public".to_owned(),
        name: name.to_owned(),
        file_node: FileNode(oid.0),
        columns: vec![
            column(1, "id", 20, "bigint"),
            column(2, "balance", 20, "bigint"),
            column(3, "ballast", 17, "bytea"),
        ],
        key: vec![0],
        generated: Vec::new(),
        filter: None,
        handling,
    }
}

/// Returns the number of the row that has a key.
pub(super) fn number_of(key: &Key) -> u64 {
    let bytes = key.parts().next().and_then(|part| part.first_chunk());
    bytes.map_or(0, |bytes| u64::from_be_bytes(*bytes))
}
