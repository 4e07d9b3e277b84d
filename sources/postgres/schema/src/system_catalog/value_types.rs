//! Reads the properties of types that are needed to convert values from text to binary.

use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_form::{Form, Scalar, ValueType};
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio_postgres::Row;

use super::types::{MAX_TYPE_DEPTH, USED_TYPES};

/// Selects from [`USED_TYPES`]. The functions' names are those of the server's own code, which types
/// such as `citext` share.
const VALUE_TYPES: &str = include_str!("value_types/value_types.sql");

/// Reads the given types, each with its name as `test_decoding` prints it. Types that do not exist
/// are omitted.
///
/// # Errors
/// The query fails.
pub async fn read_value_types(
    session: &Session,
    oids: &BTreeSet<Oid>,
) -> Result<Vec<(String, Arc<ValueType>)>, Fault> {
    let numbers: Vec<_> = oids.iter().map(|oid| oid.0).collect();
    let sql = format!("{USED_TYPES} {VALUE_TYPES}");
    let rows = session.query(&sql, &[&numbers]).await?;
    let mut builder = TypeBuilder {
        rows: rows.iter().map(|row| (row.get("oid"), row)).collect(),
        built: BTreeMap::new(),
    };
    let named = numbers.into_iter().filter_map(|oid| {
        let name = builder.rows.get(&oid)?.get("name");
        Some((name, builder.build(oid, MAX_TYPE_DEPTH)?))
    });
    Ok(named.collect())
}

struct TypeBuilder<'a> {
    rows: BTreeMap<u32, &'a Row>,
    built: BTreeMap<u32, Arc<ValueType>>,
}

impl TypeBuilder<'_> {
    fn build(&mut self, oid: u32, depth_left: usize) -> Option<Arc<ValueType>> {
        if let Some(built) = self.built.get(&oid) {
            return Some(Arc::clone(built));
        }
        let row = *self.rows.get(&oid)?;
        let depth_left = depth_left.checked_sub(1)?;
        let letter = |column: &str| row.get::<_, i8>(column).cast_unsigned();
        let parts = row.get::<_, Vec<u32>>("parts").into_iter();
        let mut parts = parts.map(|part| self.build(part, depth_left));
        let form = match (letter("kind"), row.get("output_function")) {
            _ if !row.get::<_, bool>("has_send_function") => Form::Text,
            (b'd', _) => parts.next()??.form.clone(),
            (b'r', _) => Form::Range(parts.next()??),
            (b'm', _) => Form::Multirange(parts.next()??),
            (b'c', _) => Form::Record(parts.collect::<Option<_>>()?),
            (_, "array_out") => Form::Array(parts.next()??),
            (_, output) => Form::Scalar(
                Oid(oid),
                Scalar::of_functions(output, row.get("send_function")),
            ),
        };
        let built = Arc::new(ValueType {
            oid: Oid(oid),
            delimiter: letter("delimiter"),
            form,
        });
        self.built.insert(oid, Arc::clone(&built));
        Some(built)
    }
}
