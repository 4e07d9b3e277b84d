//! Turns the text of a value into the bytes that its type's send function gives.
//!
//! The common types are converted here, as they print under the pinned settings. The server converts
//! the other base types, and unusual values such as dates before Christ. Arrays, records and ranges
//! are always taken apart here, so the server never runs the check of a domain for us.

mod containers;
mod display;
mod scalars;

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_types::Fault;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::layout::Oid;
use crate::session::Session;
use crate::tuple::take;

pub use display::{show_bytes, show_value};
pub use scalars::{Scalar, parse_timestamp};

/// Converts the array `$1` of the type `$2`. Text in the result stays in the database's encoding.
const CONVERT: &str = "SELECT pg_catalog.anyarray_send(pg_catalog.array_in(
    pg_catalog.textout(pg_catalog.convert_from($1, pg_catalog.getdatabaseencoding())), $2, -1))
  FROM pg_catalog.set_config('client_encoding', pg_catalog.getdatabaseencoding()::pg_catalog.text, true)";

/// The number of rejected statements after which the rest of a type's values are not tried.
const MAX_REJECTIONS: u32 = 32;

/// The bytes before the elements in the binary form of an array with one dimension.
const ARRAY_HEADER: usize = 20;

/// A type, as far as its values are converted.
#[derive(Debug)]
pub struct ValueType {
    pub oid: Oid,
    /// The character between its values in an array.
    pub delimiter: u8,
    pub form: Form,
}

/// How a type's values are built. A domain has the form of its base type.
#[derive(Debug, Clone)]
pub enum Form {
    /// A base type or an enum, with its OID.
    Scalar(Oid, Scalar),
    Array(Arc<ValueType>),
    Record(Vec<Arc<ValueType>>),
    Range(Arc<ValueType>),
    /// With the type of its ranges.
    Multirange(Arc<ValueType>),
    /// The type has no send function, so its values stay text.
    Text,
}

impl ValueType {
    /// Appends a value's length and its binary form. Returns `None` if the text is not of this type.
    /// The bytes only count if `server` has no new [misses](ServerValues::misses) afterwards.
    pub fn put_value(
        &self,
        text: &[u8],
        out: &mut BytesMut,
        server: &mut ServerValues,
    ) -> Option<()> {
        let start = out.len();
        out.put_u32(0);
        match &self.form {
            Form::Scalar(base, scalar) => {
                if scalar.put(text, out).is_none() {
                    out.truncate(start + 4);
                    server.put((*base, self.delimiter), text, out)?;
                }
            }
            Form::Array(element) => containers::put_array(element, text, out, server)?,
            Form::Record(fields) => containers::put_record(fields, text, out, server)?,
            Form::Range(bound) => containers::put_range(bound, text, out, server)?,
            Form::Multirange(range) => containers::put_multirange(range, text, out, server)?,
            Form::Text => out.put_slice(text),
        }
        let length = u32::try_from(out.len() - start - 4).ok()?;
        out[start..start + 4].copy_from_slice(&length.to_be_bytes());
        Some(())
    }
}

/// The values that the server converts, grouped by type and array delimiter. A first pass over some
/// rows registers the values, and a second pass looks up the results.
#[derive(Debug, Default)]
pub struct ServerValues {
    types: BTreeMap<(Oid, u8), BTreeMap<Vec<u8>, Option<Bytes>>>,
    is_fetched: bool,
    /// The number of times that a value was not there yet.
    pub misses: usize,
}

impl ServerValues {
    fn put(&mut self, base: (Oid, u8), text: &[u8], out: &mut BytesMut) -> Option<()> {
        let values = self.types.entry(base).or_default();
        if self.is_fetched {
            out.put_slice(values.get(text)?.as_ref()?);
        } else {
            values.insert(text.to_vec(), None);
            self.misses += 1;
        }
        Some(())
    }

    /// Lets the server convert the values, with one statement for each type. Rejected values stay
    /// unknown, as do all values of a type that was dropped.
    ///
    /// # Errors
    /// A transient error of the server.
    pub async fn fetch(&mut self, session: &Session) -> Result<(), Fault> {
        for ((base, delimiter), values) in &mut self.types {
            let mut values: Vec<_> = values.iter_mut().collect();
            let mut batches = vec![values.as_mut_slice()];
            let mut rejections = 0;
            while let Some(batch) = batches.pop() {
                if rejections >= MAX_REJECTIONS {
                    break;
                }
                let array =
                    containers::array_literal(batch.iter().map(|(text, _)| *text), *delimiter);
                let row = match session.query_one(CONVERT, &[&array, &base.0]).await {
                    Ok(row) => row,
                    Err(fault) if fault.is_retryable() || session.is_spoilt() => return Err(fault),
                    Err(_) => {
                        rejections += 1;
                        // The batch is halved to isolate the rejected value, because the other
                        // values may belong to other tables.
                        if batch.len() > 1 {
                            let (first, second) = batch.split_at_mut(batch.len() / 2);
                            batches.extend([first, second]);
                        }
                        continue;
                    }
                };
                let mut rest = row
                    .get::<_, &[u8]>(0)
                    .get(ARRAY_HEADER..)
                    .unwrap_or_default();
                for (_, value) in batch {
                    let length = take::<4>(&mut rest).map(u32::from_be_bytes);
                    let bytes = length.and_then(|length| rest.split_off(..length as usize));
                    **value = bytes.map(Bytes::copy_from_slice);
                }
            }
        }
        self.is_fetched = true;
        Ok(())
    }
}
