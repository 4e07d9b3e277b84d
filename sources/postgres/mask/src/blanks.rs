//! Blanks single columns without any rules, for the copy of one customer.
//!
//! The row of another customer's user becomes `(7, 'kqzv…@example.invalid', 'removed', NULL)`. It still meets the
//! table's constraints.

use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::mask::MaskSecret;

use crate::column_type::ValueType;
use crate::constants::choose_constant;
use crate::plan::make_mask;
use crate::rows::{ColumnMask, KeptRows, TableMask};
use crate::rules::Rule;
use crate::tables::{ColumnPurpose, MaskedColumn, MaskedTables};

/// What becomes of a column's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Blank {
    Keep,
    Null,
    /// A value that tells nothing about the real one.
    Harmless,
    /// A null, or else a value that nobody can guess. A constant in the place of a token would be a login.
    Unusable,
    /// Like `Unusable`, and equal values stay equal.
    Scrambled,
}

/// Makes the masks that blank columns of one database.
#[derive(Debug)]
pub struct Blanks {
    pub tables: MaskedTables,
    pub secret: MaskSecret,
    pub is_utf8: bool,
}

impl MaskedTables {
    /// Whether no constraint forbids a null in a column.
    #[must_use]
    pub fn allows_null(&self, table: &QualifiedName, column: &str) -> bool {
        self.find_column(table, column)
            .is_some_and(MaskedColumn::allows_null)
    }
}

impl Blanks {
    /// Returns the mask of a relation's rows, and the columns that it keeps because their types have no blank.
    pub fn make_mask<'a>(
        &self,
        layout: &'a Layout,
        choose: impl Fn(&str) -> Blank,
    ) -> (TableMask, Vec<&'a str>) {
        let table = self.tables.find_top(layout.qualified_name());
        let mut columns = Vec::new();
        let mut unblanked = Vec::new();
        for name in layout.columns.iter().map(|column| column.name.as_str()) {
            let mask = self
                .tables
                .find_column(&table, name)
                .and_then(|own| own.blank(choose(name)));
            unblanked.extend(mask.is_none().then_some(name));
            columns.push(mask.unwrap_or(ColumnMask::Keep));
        }
        let mask = TableMask {
            columns,
            kept_rows: KeptRows::default(),
            secret: self.secret,
            is_utf8: self.is_utf8,
        };
        (mask, unblanked)
    }
}

impl MaskedColumn {
    pub(crate) fn allows_null(&self) -> bool {
        !self.not_null && !self.is_checked && self.purpose != ColumnPurpose::PartitionKey
    }

    fn blank(&self, blank: Blank) -> Option<ColumnMask> {
        let rules = match blank {
            Blank::Keep => vec![Rule::Keep],
            Blank::Null => vec![Rule::Null],
            Blank::Harmless | Blank::Unusable if self.allows_null() => vec![Rule::Null],
            Blank::Harmless => self.list_harmless_rules(),
            Blank::Unusable | Blank::Scrambled if self.is_from_list() => vec![Rule::Keep],
            Blank::Unusable | Blank::Scrambled => vec![Rule::Scramble, Rule::Set(String::new())],
        };
        rules.iter().find_map(|rule| make_mask(self, rule).ok())
    }

    /// Whether the definition itself lists all values.
    fn is_from_list(&self) -> bool {
        self.column_type.is_choice() || self.purpose == ColumnPurpose::Listed
    }

    /// Lists the rules for a required column, the best first.
    fn list_harmless_rules(&self) -> Vec<Rule> {
        let own = &self.column_type;
        let is_number = matches!(own.value, ValueType::Integer(_)) && self.is_distinct;
        let is_constrained = self.is_checked || self.is_distinct;
        if self.purpose == ColumnPurpose::PartitionKey && !own.is_text()
            || is_number
            || is_constrained && self.is_from_list()
        {
            return vec![Rule::Keep];
        }
        let address = self
            .name
            .to_lowercase()
            .contains("mail")
            .then_some(Rule::Email);
        if is_constrained {
            return address.into_iter().chain([Rule::Scramble]).collect();
        }
        if own.value == ValueType::Interval {
            // A length of time says nothing about a person.
            return vec![Rule::Keep];
        }
        let word = own.is_text().then(|| Rule::Set("removed".to_owned()));
        let constants = word.into_iter().chain(choose_constant(own).map(Rule::Set));
        address.into_iter().chain(constants).collect()
    }
}
