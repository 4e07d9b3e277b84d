//! Prepares the trial of a mask: temporary tables with one constraint each, and the masked sample for them.

use bytes::BufMut;
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::tuple::{Field, fields_of};
use holdfast_postgres_state::RowBlock;
use holdfast_types::{Fault, printable};

use crate::plan::MaskPlan;
use crate::rows::ColumnMask;
use crate::tables::{MaskedColumn, TableConstraint};

/// A constraint that masked values may violate.
#[derive(Debug)]
pub struct Trial {
    /// The constraint and its table, for a message.
    pub name: String,
    /// Its masked columns.
    pub masked: Vec<String>,
    /// Creates [`Self::TABLE`].
    pub sql: String,
    /// The indexes of that table's columns in the relation.
    places: Vec<usize>,
}

impl MaskPlan {
    /// Lists the constraints of a relation that its masks may violate.
    pub fn list_trials(&self, layout: &Layout) -> Vec<Trial> {
        let table = self.tables.find_top(layout.qualified_name());
        let (Some(own), Some(masks)) = (self.tables.by_name.get(&table), self.masks.get(&table))
        else {
            return Vec::new();
        };
        let prepare = |constraint: &TableConstraint| {
            let is_unique = constraint
                .clause
                .as_ref()
                .is_some_and(|clause| clause.starts_with("UNIQUE"));
            let may_violate = |name: &&String| match masks.get(*name).map(|own| &own.mask) {
                None => false,
                Some(mask) if mask.is_keeping() => false,
                Some(ColumnMask::Set(_) | ColumnMask::Empty(_)) => true,
                Some(_) => !is_unique,
            };
            let masked: Vec<_> = constraint
                .columns
                .iter()
                .filter(may_violate)
                .map(|name| printable(name))
                .collect();
            let names = || constraint.columns.iter();
            let columns: Vec<_> = names()
                .map(|name| self.tables.find_column(&table, name))
                .collect::<Option<_>>()?;
            let places = names().map(|name| {
                layout
                    .columns
                    .iter()
                    .position(|stored| stored.name == *name)
            });
            (!masked.is_empty()).then_some(Trial {
                name: printable(&format!("{} of {table}", constraint.name)),
                masked,
                sql: write_table(&columns, constraint),
                places: places.collect::<Option<_>>()?,
            })
        };
        own.constraints.iter().filter_map(prepare).collect()
    }
}

fn write_table(columns: &[&MaskedColumn], constraint: &TableConstraint) -> String {
    let mut domains = String::new();
    let mut items = Vec::new();
    for (number, column) in columns.iter().enumerate() {
        let mut type_name = column.type_name.clone();
        if let Some(body) = &column.domain {
            type_name = format!("{}_{number}", Trial::TABLE);
            domains += &format!("CREATE DOMAIN {type_name} AS {body};\n");
            type_name += if column.type_name.ends_with("[]") {
                "[]"
            } else {
                ""
            };
        }
        items.push(format!("{} {type_name}", quote(&column.name)));
    }
    items.extend(constraint.clause.clone());
    format!(
        "{domains}CREATE TABLE {} ({})",
        Trial::TABLE,
        items.join(", ")
    )
}

impl Trial {
    pub const TABLE: &str = "pg_temp.holdfast_trial";

    /// Returns the rows for [`Self::TABLE`], from masked rows of the relation.
    ///
    /// # Errors
    /// `Corrupted` if the block is malformed.
    pub fn pick_columns(&self, layout: &Layout, block: &RowBlock) -> Result<Vec<u8>, Fault> {
        let mut out = Vec::new();
        for row in rows_of(&block.bytes, layout.columns.len()) {
            let fields: Vec<_> = fields_of(row?).collect();
            out.put_int(self.places.len() as i64, 2);
            for place in &self.places {
                match fields[*place] {
                    Field::Value(value) => {
                        out.put_int(value.len() as i64, 4);
                        out.extend(value);
                    }
                    Field::Null | Field::Unchanged => out.put_i32(-1),
                }
            }
        }
        Ok(out)
    }
}
