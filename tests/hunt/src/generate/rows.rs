//! Fills the placeholders for types, values and conditions.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};

use super::catalog::{Kind, Need, Object};
use super::picker::{Picker, find_verb, quote_name};
use super::types::{DataType, Oid, Shape, Subscript, Types};
use super::values::{Values, build_array};

pub(crate) const BYTEA: Oid = 17;
const BIGINT: Oid = 20;
const INTEGER: Oid = 23;
pub(crate) const TEXT: Oid = 25;

/// The number of rows that make a padded table larger than 1 MiB.
const MANY_ROWS: u32 = 140;

/// How deep a value is nested. Some servers let a composite type contain itself, through a multirange.
const MAX_DEPTH: u8 = 12;

/// The types of the server and of one group.
#[derive(Clone, Copy)]
struct KnownTypes<'a> {
    values: &'a Values,
    own: &'a Types,
    /// The number of values around the one that is drawn.
    depth: u8,
}

impl<'a> KnownTypes<'a> {
    fn get(self, oid: Oid) -> Option<&'a DataType> {
        self.own.get(&oid).or_else(|| self.values.types.get(&oid))
    }

    /// Returns the type under any domains.
    fn resolve(self, oid: Oid) -> Option<&'a DataType> {
        match self.get(oid)? {
            DataType {
                shape: Shape::Domain(base),
                ..
            } => self.resolve(*base),
            other => Some(other),
        }
    }

    fn draw(mut self, oid: Oid, random: &mut StdRng) -> Option<String> {
        if let Some(value) = self.values.draw(oid, random) {
            return Some(value);
        }
        if self.depth == MAX_DEPTH {
            return None;
        }
        self.depth += 1;
        let data_type = self.get(oid)?;
        let name = &data_type.name;
        Some(match &data_type.shape {
            Shape::Base if [INTEGER, BIGINT].contains(&oid) => {
                random.random_range(1..4).to_string()
            }
            Shape::Base | Shape::Pseudo => return None,
            Shape::Array(element) => {
                build_array(name, random, &mut |random| self.draw(*element, random))
            }
            Shape::Domain(base) | Shape::Multirange(base) => {
                format!("({})::{name}", self.draw(*base, random)?)
            }
            Shape::Range(bound) => {
                let bound = self.draw(*bound, random)?;
                match random.random_range(0..4) {
                    0 => format!("'empty'::{name}"),
                    1 => format!("{name}({bound}, NULL)"),
                    2 => format!("{name}(NULL, {bound})"),
                    _ => format!("{name}({bound}, {bound}, '[]')"),
                }
            }
            // The last label is usually the newest.
            Shape::Enum(labels) => format!(
                "{}::{name}",
                [labels.choose(random)?, labels.last()?].choose(random)?
            ),
            Shape::Composite(fields) => {
                let values = fields
                    .iter()
                    .map(|field| self.draw_or_null(field.data_type, random));
                format!("ROW({})::{name}", values.collect::<Vec<_>>().join(", "))
            }
        })
    }

    fn draw_or_null(self, oid: Oid, random: &mut StdRng) -> String {
        let value = self
            .draw(oid, random)
            .filter(|_| random.random_ratio(9, 10));
        value.unwrap_or_else(|| "NULL".to_owned())
    }
}

impl<'a> Picker<'a> {
    pub(super) fn pick_expression(&mut self, name: &str, before: &[String]) -> Option<String> {
        match name {
            "data_type" => self.pick_type(),
            "new_columns" => self.pick_new_columns(),
            "own_columns" => {
                let define = |column: &Object| {
                    Some(format!(
                        "{} {}",
                        column.name,
                        self.types().get(column.data_type)?.name
                    ))
                };
                let columns: Option<Vec<_>> = self.columns().into_iter().map(define).collect();
                Some(columns?.join(", "))
            }
            "number_column" => Some(self.find_number_column()?.name.clone()),
            "text_value" => self.draw(TEXT),
            "bytes_value" => self.draw(BYTEA),
            "column_value" => Some(self.types().draw_or_null(self.data_type?, self.random)),
            "default_expr" => self.draw(self.data_type?),
            "generation_expr" => self.pick_computed_value(),
            "row_filter" => self.pick_row_filter(),
            "predicate" | "using_expression" | "check_expression" => self.pick_condition(),
            "part_assignment" => self.pick_part_assignment(),
            "new_rows" => self.pick_new_rows(),
            "many_rows" => self.pick_many_rows(),
            "expression" => match find_verb(before) {
                "CHECK" => self.pick_condition(),
                "DEFAULT" => self.draw(self.data_type?),
                "USING" => self.pick_conversion(),
                "AS" => self.pick_computed_value(),
                _ => {
                    let column = self.columns().choose(self.random)?.name.clone();
                    Some(
                        self.choose(&["_::text", "_ IS NULL", "_ + 1"])
                            .replace('_', &column),
                    )
                }
            },
            _ => None,
        }
    }

    fn types(&self) -> KnownTypes<'a> {
        KnownTypes {
            values: &self.ingredients.values,
            own: &self.catalog.types,
            depth: 0,
        }
    }

    fn draw(&mut self, oid: Oid) -> Option<String> {
        self.types().draw(oid, self.random)
    }

    fn pick_type(&mut self) -> Option<String> {
        let own = self.catalog.objects.iter();
        let own = own.filter(|object| [Kind::Type, Kind::Domain].contains(&object.kind));
        let own = own.map(|object| object.oid).choose(self.random);
        let usual = *self.ingredients.column_types.choose(self.random)?;
        let mut oid = match self.random.random_range(0..20) {
            0 | 1 => TEXT,
            2 => *[INTEGER, BIGINT].choose(self.random)?,
            3..=6 => self.column.map_or(usual, |column| column.data_type),
            7..=13 => own.unwrap_or(usual),
            _ => usual,
        };
        let element = self.types().get(oid)?;
        let mut name = element.name.clone();
        if element.has_modifier && self.random.random_ratio(1, 4) {
            let modifier = self.choose(&["(2)", "(5)", "(5, 2)"]);
            // The modifier of `time with time zone` follows its first word.
            name.insert_str(name.find(" with").unwrap_or(name.len()), &modifier);
        }
        if let Some(array) = element.array
            && self.random.random_bool(self.ingredients.array_share)
        {
            oid = array;
            name.push_str("[]");
        }
        self.data_type = Some(oid);
        Some(name)
    }

    fn pick_new_columns(&mut self) -> Option<String> {
        let count = self.random.random_range(1..4);
        let names = self.ingredients.names[..count].iter();
        let define = |name: &&str| Some(format!("{} {}", quote_name(name), self.pick_type()?));
        Some(names.map(define).collect::<Option<Vec<_>>>()?.join(", "))
    }

    fn find_number_column(&self) -> Option<&'a Object> {
        let mut columns = self.columns().into_iter();
        columns.find(|column| [INTEGER, BIGINT].contains(&column.data_type))
    }

    fn pick_row_filter(&mut self) -> Option<String> {
        let Some(column) = self.find_number_column() else {
            return self.pick_condition();
        };
        let filter = self.choose(&["_ = 1", "_ = 2", "_ < 3", "_ % 2 = 0", "_ % 3 = 1", "_ > 4"]);
        Some(filter.replace('_', &column.name))
    }

    fn pick_condition(&mut self) -> Option<String> {
        let Some(column) = self.columns().choose(self.random).copied() else {
            return Some(self.choose(&["VALUE IS NOT NULL", "num_nulls(VALUE) < 2"]));
        };
        let name = &column.name;
        Some(
            match (self.random.random_range(0..3), self.draw(column.data_type)) {
                (0, Some(value)) => format!("{name} IS DISTINCT FROM {value}"),
                (1, _) => format!("{name} IS NOT NULL"),
                _ => format!("num_nulls({name}) < 2"),
            },
        )
    }

    fn pick_computed_value(&mut self) -> Option<String> {
        let number = &self.find_number_column()?.name;
        Some(match self.data_type? {
            INTEGER | BIGINT => format!("{number} * 3"),
            other => format!("CASE WHEN {number} > 1 THEN {} END", self.draw(other)?),
        })
    }

    fn pick_conversion(&mut self) -> Option<String> {
        let name = &self.types().get(self.data_type?)?.name;
        let column = &self.column?.name;
        Some(match self.random.random_range(0..4) {
            0 => self.draw(self.data_type?)?,
            1 => format!("({column} + 100)::text::{name}"),
            _ => format!("{column}::text::{name}"),
        })
    }

    fn pick_part_assignment(&mut self) -> Option<String> {
        let column = *self.columns().choose(self.random)?;
        let data_type = self.types().resolve(column.data_type)?;
        let index = self.random.random_range(0..4);
        let (part, part_type) = match (&data_type.shape, data_type.subscript) {
            (Shape::Array(_), _) if self.random.random_ratio(1, 4) => {
                (format!("[{index}:{}]", index + 1), column.data_type)
            }
            (Shape::Array(element), _) => (format!("[{index}]"), *element),
            (Shape::Composite(fields), _) => {
                let field = fields.choose(self.random)?;
                (format!(".{}", field.name), field.data_type)
            }
            (_, Some(Subscript::Element(element))) => (format!("[{}]", index % 2), element),
            (_, Some(Subscript::Key)) => (
                "['a']".to_owned(),
                *[TEXT, column.data_type].choose(self.random)?,
            ),
            _ => return None,
        };
        let value = self.draw(part_type).unwrap_or_else(|| "'1'".to_owned());
        let value = if self.random.random_ratio(1, 8) {
            "NULL"
        } else {
            &value
        };
        Some(format!("{}{part} = {value}", column.name))
    }

    /// Returns the columns of an `INSERT`, and the place of the one that numbers the rows.
    fn pick_inserted_columns(&mut self, share: f64) -> (Vec<&'a Object>, Option<usize>) {
        let number = self.find_number_column();
        let mut columns = self.columns();
        columns.retain(|column| match column.need {
            Need::Required => true,
            Need::Optional => {
                Some(*column) == number || column.name != "pad" && self.random.random_bool(share)
            }
            Need::Computed => false,
        });
        let place = columns.iter().position(|column| Some(*column) == number);
        (columns, place)
    }

    fn draw_row(&mut self, columns: &[&Object], numbered: Option<usize>, number: &str) -> String {
        let draw = |(place, column): (usize, &&Object)| match column.need {
            _ if Some(place) == numbered => number.to_owned(),
            Need::Required => self
                .draw(column.data_type)
                .unwrap_or_else(|| "NULL".to_owned()),
            _ => self.types().draw_or_null(column.data_type, self.random),
        };
        columns
            .iter()
            .enumerate()
            .map(draw)
            .collect::<Vec<_>>()
            .join(", ")
    }

    fn pick_new_rows(&mut self) -> Option<String> {
        let (columns, numbered) = self.pick_inserted_columns(0.85);
        if columns.is_empty() {
            return Some("DEFAULT VALUES".to_owned());
        }
        // A low number may be a duplicate, or have been deleted.
        let is_low = self.random.random_ratio(1, 4);
        let mut rows = Vec::new();
        for _ in 0..self.random.random_range(1..4) {
            let mut number = self.random.random_range(1..5);
            if !is_low {
                number = *self.next_number;
                *self.next_number += 1;
            }
            rows.push(format!(
                "({})",
                self.draw_row(&columns, numbered, &number.to_string())
            ));
        }
        Some(format!(
            "({}) VALUES {}",
            list_names(&columns),
            rows.join(", ")
        ))
    }

    fn pick_many_rows(&mut self) -> Option<String> {
        let (columns, numbered) = self.pick_inserted_columns(0.3);
        let first = *self.next_number;
        *self.next_number += MANY_ROWS;
        let row = self.draw_row(&columns, numbered, "n");
        let last = first + MANY_ROWS - 1;
        Some(format!(
            "({}) SELECT {row} FROM generate_series({first}, {last}) n",
            list_names(&columns)
        ))
    }
}

fn list_names(columns: &[&Object]) -> String {
    let names: Vec<_> = columns.iter().map(|column| column.name.as_str()).collect();
    names.join(", ")
}
