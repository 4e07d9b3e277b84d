//! Tells whether two binary forms are the same value.
//!
//! A row from a backup and one from the log may spell a value differently, as with the null flag of an
//! array or the sign of a NaN. That is no change.

use bytes::Bytes;
use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_server::layout::Column;
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_postgres_server::value_shape::{ValueForm, ValueShape, convert_row};
use holdfast_types::Fault;

/// The shapes of the columns of some rows.
#[derive(Debug, Clone, Default)]
pub struct SameValues {
    /// Empty if each value has only one form.
    shapes: Vec<ValueShape>,
}

impl SameValues {
    pub fn of(columns: &[Column], catalog: &DatabaseCatalog) -> Self {
        let find_shape = |column| ValueShape::of_column(column, catalog.shapes.as_ref());
        let mut shapes: Vec<_> = columns.iter().map(find_shape).collect();
        if shapes.iter().all(|shape| *shape == ValueShape::Plain) {
            shapes.clear();
        }
        Self { shapes }
    }

    /// Returns a row in the form that all rows with its values share.
    pub fn make_canonical(&self, row: &Tuple) -> Result<Tuple, Fault> {
        if self.shapes.is_empty() {
            return Ok(row.clone());
        }
        let mut buffer = Vec::new();
        match convert_row(row.bytes(), &self.shapes, ValueForm::Canonical, &mut buffer) {
            Some(bytes) if bytes != &row.bytes()[..] => {
                Tuple::parse(Bytes::copy_from_slice(bytes), self.shapes.len())
            }
            _ => Ok(row.clone()),
        }
    }

    /// Rewrites each value of `row` that equals the value in `model`, so that their bytes are equal too.
    pub fn spell_like(&self, row: Tuple, model: &Tuple) -> Result<Tuple, Fault> {
        let pairs = || row.fields().zip(model.fields()).zip(&self.shapes);
        if !pairs().any(|((own, other), shape)| is_respelt(shape, own, other)) {
            return Ok(row);
        }
        let fields = pairs().map(|((own, other), shape)| {
            if is_respelt(shape, own, other) {
                other
            } else {
                own
            }
        });
        Tuple::build(fields.collect::<Vec<_>>().into_iter())
    }
}

/// Whether two fields have the same value in different forms.
fn is_respelt(shape: &ValueShape, one: Field<'_>, other: Field<'_>) -> bool {
    let (Field::Value(one), Field::Value(other)) = (one, other) else {
        return false;
    };
    if *shape == ValueShape::Plain || one == other {
        return false;
    }
    let make_canonical = |value| {
        let mut canonical = Vec::new();
        shape.convert(value, ValueForm::Canonical, &mut canonical)?;
        Some(canonical)
    };
    make_canonical(one).is_some_and(|one| Some(one) == make_canonical(other))
}
