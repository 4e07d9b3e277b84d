//! The first rows of each table, which the guesses judge by.

use bytes::Buf;
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::tuple::{Field, fields_of};
use holdfast_postgres_state::RowBlock;
use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::column_type::{ColumnType, ValueType};
use crate::tables::MaskedColumn;
use crate::values::{Decimal, MICROS_PER_DAY, decode};

/// Some rows of each table.
#[derive(Debug, Default)]
pub struct Samples {
    /// By the table whose rules count for them.
    pub by_table: BTreeMap<QualifiedName, Vec<RelationSample>>,
    /// The highest value of any sequence. A higher number is no key of this database.
    pub highest_counter: i64,
    pub is_utf8: bool,
}

/// Some rows of a table, or of one of its partitions.
#[derive(Debug)]
pub struct RelationSample {
    pub layout: Layout,
    pub block: RowBlock,
}

/// A value that is not null, as far as a guess cares.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum SampledValue<'a> {
    Text(Cow<'a, str>),
    Integer(i64),
    /// A number that is not whole, as it is stored.
    Fraction(Cow<'a, [u8]>),
    Time {
        has_clock: bool,
    },
    Other,
}

impl Samples {
    /// Lists a column's values. An array gives its elements.
    pub(crate) fn list_values(
        &self,
        table: &QualifiedName,
        column: &MaskedColumn,
    ) -> Vec<SampledValue<'_>> {
        let own = &column.column_type;
        let mut values = Vec::new();
        for RelationSample { layout, block } in self.by_table.get(table).into_iter().flatten() {
            let Some(place) = layout
                .columns
                .iter()
                .position(|stored| stored.name == column.name)
            else {
                continue;
            };
            for row in rows_of(&block.bytes, layout.columns.len()).flatten() {
                match fields_of(row).nth(place) {
                    Some(Field::Value(array)) if own.is_array => {
                        let elements = split_array(array).unwrap_or_default().into_iter();
                        values.extend(elements.map(|value| self.read_value(own, value)));
                    }
                    Some(Field::Value(value)) => values.push(self.read_value(own, value)),
                    _ => {}
                }
            }
        }
        values
    }

    fn read_value<'a>(&self, own: &ColumnType, mut value: &'a [u8]) -> SampledValue<'a> {
        let read_whole = |printed: Option<String>, value: &'a [u8]| {
            let whole = printed.and_then(|text| {
                let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
                fraction
                    .bytes()
                    .all(|digit| digit == b'0')
                    .then(|| whole.parse().ok())?
            });
            whole.map_or(SampledValue::Fraction(value.into()), SampledValue::Integer)
        };
        match (&own.value, value.len()) {
            (ValueType::Text | ValueType::Json, _) => {
                SampledValue::Text(decode(value, self.is_utf8))
            }
            (ValueType::PaddedText, _) => {
                SampledValue::Text(decode(value.trim_ascii_end(), self.is_utf8))
            }
            (ValueType::Jsonb, 1..) => SampledValue::Text(decode(&value[1..], self.is_utf8)),
            (ValueType::Integer(_), size @ 1..=8) => SampledValue::Integer(value.get_int(size)),
            (ValueType::Numeric, _) => {
                read_whole(Decimal::decode(value).map(|number| number.print()), value)
            }
            (ValueType::Real, 4) => read_whole(Some(value.chunk().get_f32().to_string()), value),
            (ValueType::Double, 8) => read_whole(Some(value.chunk().get_f64().to_string()), value),
            (ValueType::Date, _) => SampledValue::Time { has_clock: false },
            (ValueType::Timestamp, 8) => SampledValue::Time {
                // Midnight in some zone is a day.
                has_clock: value.get_i64() % (MICROS_PER_DAY / 48) != 0,
            },
            _ => SampledValue::Other,
        }
    }
}

fn split_array(value: &[u8]) -> Option<Vec<&[u8]>> {
    let dimensions = usize::try_from(value.get(..4)?.get_i32()).ok()?;
    let mut rest = value.get(12 + 8 * dimensions..)?;
    let mut elements = Vec::new();
    while let Ok(length) = rest.try_get_i32() {
        elements.extend(
            usize::try_from(length)
                .ok()
                .and_then(|length| rest.split_off(..length)),
        );
    }
    Some(elements)
}
