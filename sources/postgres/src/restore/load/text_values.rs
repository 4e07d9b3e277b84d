//! Converts values to text, for types whose binary input rejects values that their text input
//! accepts.

use bytes::{Buf, Bytes, BytesMut};
use holdfast_types::Fault;

use super::copy::{LoadTarget, RowBlock};
use crate::server::identifier::{literal, qualified};
use crate::server::session::Session;
use crate::server::text_row::query_rows;
use crate::server::tuple::{Field, Tuple, fields_of};

/// The size of the header of an array with one dimension, in bytes.
const ARRAY_HEADER: usize = 20;

/// The binary formats that can be converted.
#[derive(Debug, Clone, Copy)]
pub(crate) enum BinaryFormat {
    /// PostGIS rejects open rings and lines of one point, unless the same bytes come in hex.
    Geometry,
    /// The server rejects an empty `int2vector`.
    Int2Vector,
    /// The server rejects an empty `oidvector`.
    OidVector,
}

impl BinaryFormat {
    /// Identifies a format by the C function that writes it, because any type may have any name.
    fn of_function(name: &str) -> Option<Self> {
        match name {
            "LWGEOM_send" | "geography_send" => Some(Self::Geometry),
            "int2vectorsend" => Some(Self::Int2Vector),
            "oidvectorsend" => Some(Self::OidVector),
            _ => None,
        }
    }

    fn text(self, value: &[u8]) -> Result<String, Fault> {
        let text = match self {
            Self::Geometry => Some(format!("{:x}", Bytes::copy_from_slice(value))),
            Self::Int2Vector => vector(value, |rest| rest.try_get_i16().ok().map(i64::from)),
            Self::OidVector => vector(value, |rest| rest.try_get_u32().ok().map(i64::from)),
        };
        text.ok_or_else(|| Fault::corrupted("a vector value is cut short"))
    }
}

fn vector(value: &[u8], element: impl Fn(&mut &[u8]) -> Option<i64>) -> Option<String> {
    // An array without dimensions has a shorter header, and no elements.
    let mut rest = value.get(ARRAY_HEADER..).unwrap_or_default();
    let mut numbers = Vec::new();
    while !rest.is_empty() {
        let _length = rest.try_get_i32().ok()?;
        numbers.push(element(&mut rest)?.to_string());
    }
    Some(numbers.join(" "))
}

/// The format of each column of a table that is converted.
#[derive(Debug)]
pub(crate) struct TextValues(pub(crate) Vec<Option<BinaryFormat>>);

impl TextValues {
    /// Finds the columns to convert, and marks them as text in `target`.
    pub(crate) async fn choose(session: &Session, target: &mut LoadTarget) -> Result<Self, Fault> {
        let sql = format!(
            "SELECT a.attname, p.prosrc FROM pg_catalog.pg_attribute AS a \
             JOIN pg_catalog.pg_type AS t ON t.oid = a.atttypid JOIN pg_catalog.pg_proc AS p ON p.oid = t.typsend \
             WHERE a.attrelid = {}::pg_catalog.regclass",
            literal(&qualified(&target.schema, &target.table))
        );
        let rows = query_rows(session, "cannot read the types of columns", &sql).await?;
        let mut formats = Vec::new();
        for column in &mut target.columns {
            let own = rows.iter().find(|row| row.maybe(0) == Some(&column.name));
            let own = own.filter(|_| !column.as_text);
            let format = own.and_then(|row| BinaryFormat::of_function(&row.text(1)));
            column.as_text |= format.is_some();
            formats.push(format);
        }
        Ok(Self(formats))
    }

    /// Joins validated rows into a block, with the chosen columns as text.
    pub(crate) fn block(&self, rows: &[&[u8]]) -> Result<RowBlock, Fault> {
        let mut bytes = BytesMut::new();
        for row in rows {
            let texts = fields_of(row).zip(&self.0).map(|pair| match pair {
                (Field::Value(value), Some(format)) => format.text(value).map(Some),
                _ => Ok(None),
            });
            let texts: Vec<Option<String>> = texts.collect::<Result<_, _>>()?;
            let fields = fields_of(row).zip(&texts).map(|(field, text)| match text {
                Some(text) => Field::Value(text.as_bytes()),
                None => field,
            });
            let fields: Vec<Field<'_>> = fields.collect();
            bytes.extend_from_slice(Tuple::build(fields.into_iter())?.bytes());
        }
        Ok(RowBlock {
            bytes: bytes.freeze(),
            rows: rows.len() as u64,
        })
    }
}
