//! Chooses rules for the columns that the file does not list: for a draft, and for `otherwise`.
//!
//! A column is kept only if its definition or its values show that it is structure. Its name can always forbid that.
//! A key that is no number is scrambled: it still joins, also from a text or from JSON, and it may be a secret.

mod json_paths;
mod names;
mod sampled_values;

use holdfast_postgres_server::qualified_name::QualifiedName;
use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashSet};

use self::sampled_values::{Treatment, ValueSite};
use crate::column_type::ValueType;
use crate::constants::choose_constant;
use crate::plan::make_mask;
use crate::rules::{MaskRules, Rule};
use crate::samples::{SampledValue, Samples};
use crate::shapes::{self, CodeStyle};
use crate::tables::{ColumnPurpose, MaskedColumn, MaskedTables};
use crate::words::{
    contains, has, is_credential_table, is_credential_value, is_people_table, split_words,
};

/// The longest chain of foreign keys that is followed. It also ends a cycle.
const MAX_PARENTS: usize = 16;

#[derive(Debug, Clone)]
pub(crate) struct Guess {
    /// `None` if only a person can decide.
    pub(crate) rule: Option<Rule>,
    /// It has no value of a row.
    pub(crate) reason: &'static str,
}

type ColumnName<'a> = (&'a QualifiedName, &'a str);

/// Judges the columns of one database.
pub(crate) struct Guesser<'a> {
    pub(crate) rules: &'a MaskRules,
    pub(crate) tables: &'a MaskedTables,
    samples: &'a Samples,
    /// The columns to which partition keys refer.
    partitioning: BTreeSet<ColumnName<'a>>,
    /// The names of people and of their things, in lower case. Wherever else they stand, they are no codes.
    private_names: OnceCell<HashSet<String>>,
    highest_key: OnceCell<i64>,
    /// Many foreign keys may ask for the same one.
    treatments: RefCell<BTreeMap<(QualifiedName, String), Treatment>>,
}

impl<'a> Guesser<'a> {
    pub(crate) fn new(
        rules: &'a MaskRules,
        tables: &'a MaskedTables,
        samples: &'a Samples,
    ) -> Self {
        let mut guesser = Self {
            rules,
            tables,
            samples,
            partitioning: BTreeSet::new(),
            private_names: OnceCell::new(),
            highest_key: OnceCell::new(),
            treatments: RefCell::default(),
        };
        let keys = tables
            .list_columns()
            .filter(|(_, own)| own.purpose == ColumnPurpose::PartitionKey);
        let ancestors = keys.flat_map(|(table, own)| guesser.list_lineage(table, own));
        guesser.partitioning = ancestors
            .map(|(table, own)| (table, own.name.as_str()))
            .collect();
        guesser
    }

    /// Lists a column, the one that its foreign key refers to, and so on.
    fn list_lineage(
        &self,
        table: &'a QualifiedName,
        own: &'a MaskedColumn,
    ) -> Vec<(&'a QualifiedName, &'a MaskedColumn)> {
        let find_parent = |(_, child): &(_, &'a MaskedColumn)| {
            let mut parents = child.parents.iter();
            parents.find_map(|(table, name)| Some((table, self.tables.find_column(table, name)?)))
        };
        std::iter::successors(Some((table, own)), find_parent)
            .take(MAX_PARENTS)
            .collect()
    }

    /// Returns a column's rule in the file, or else a guess. A foreign key takes the rule of what it refers to.
    pub(crate) fn choose(&self, table: &'a QualifiedName, own: &'a MaskedColumn) -> Guess {
        let lineage = self.list_lineage(table, own);
        let (top_table, top) = lineage[lineage.len() - 1];
        let fits = |rule: &Rule| make_mask(own, rule).is_ok();
        let reference = "a foreign key, like the column that it refers to";
        if let Some(written) = self.rules.find(table, &own.name) {
            let rule = Some(written.rule.clone());
            return Guess { rule, reason: "" };
        }
        if let Some(written) = lineage
            .iter()
            .find_map(|(table, own)| self.rules.find(table, &own.name))
        {
            let rule = Some(written.rule.clone()).filter(fits);
            return Guess {
                rule,
                reason: reference,
            };
        }
        let is_partitioning = self.partitioning.contains(&(top_table, top.name.as_str()));
        let (rule, reason) = match self.judge(top_table, top) {
            Treatment::Keep(reason) => {
                // What only the sample has shown may not hold for later rows.
                let is_open = !is_partitioning
                    && top.column_type.is_text()
                    && self.judge_definition(top_table, top).is_none();
                let sampled = || self.samples.list_values(top_table, top);
                let rule = is_open.then(|| sampled_values::choose_keeping(&sampled()));
                (rule.filter(fits).or(Some(Rule::Keep)), reason)
            }
            Treatment::Mask(_) if is_partitioning && !names::is_private(&top.name) => {
                (Some(Rule::Keep), "rows are partitioned by it")
            }
            Treatment::Mask(reason) => {
                let mut masks = self.list_masks(top_table, top).into_iter();
                (
                    masks.find(|rule| make_mask(top, rule).is_ok() && fits(rule)),
                    reason,
                )
            }
        };
        let reason = if lineage.len() > 1 && rule.is_some() {
            reference
        } else {
            reason
        };
        Guess { rule, reason }
    }

    /// Lists the rules that hide a column's values, the best first.
    fn list_masks(&self, table: &QualifiedName, column: &MaskedColumn) -> Vec<Rule> {
        let own = &column.column_type;
        let mut masks = Vec::new();
        let values = self.samples.list_values(table, column);
        if own.is_text() {
            let mut texts = sampled_values::list_texts(&values).peekable();
            let has_addresses = match texts.peek() {
                Some(_) => texts.all(shapes::is_address),
                None => names::is_address(&column.name),
            };
            masks.extend(has_addresses.then_some(Rule::Email));
        }
        let constant = choose_constant(own).map(Rule::Set);
        let null = column.allows_null().then_some(Rule::Null);
        // A scrambled cipher raises an error where it is read, and a scrambled latitude may be none.
        if contains(&column.name, "cipher ciphertext encrypted")
            && !contains(&column.name, "password")
        {
            masks.extend(null.clone());
        } else if names::is_coordinate(&column.name) && !own.is_text() && !column.is_distinct {
            masks.extend(constant.clone());
        }
        // A scramble of few values would still tell them apart, and the application would know none of its results.
        if names::is_sensitive(&column.name)
            && !column.is_distinct
            && sampled_values::are_codes(&values)
        {
            masks.extend(null.clone().or_else(|| constant.clone()));
        }
        masks.push(Rule::Scramble);
        masks.extend(null.into_iter().chain(constant).chain([Rule::Null]));
        masks
    }

    fn judge(&self, table: &'a QualifiedName, column: &'a MaskedColumn) -> Treatment {
        let name = (table.clone(), column.name.clone());
        if let Some(known) = self.treatments.borrow().get(&name) {
            return *known;
        }
        let treatment = self.judge_definition(table, column).unwrap_or_else(|| {
            let place = ValueSite {
                table: &table.name,
                name: &column.name,
                column: Some(column),
                is_in_catalog: self.is_catalog(table),
            };
            self.judge_values(&place, &self.samples.list_values(table, column))
        });
        self.treatments.borrow_mut().insert(name, treatment);
        treatment
    }

    /// Returns `None` if the values decide.
    fn judge_definition(&self, table: &QualifiedName, column: &MaskedColumn) -> Option<Treatment> {
        let own = &column.column_type;
        let columns = self.tables.list_columns_of(table);
        let has_credentials =
            is_credential_table(&table.name, columns.map(|own| own.name.as_str()));
        let is_number = matches!(own.value, ValueType::Integer(_));
        let is_number_key =
            is_number && (column.purpose == ColumnPurpose::Key || column.is_referenced);
        let is_time = matches!(own.value, ValueType::Date | ValueType::Timestamp);
        Some(match column.purpose {
            _ if self.tables.is_of_tool(table) && !has_credentials => {
                Treatment::Keep("the ORM or an extension owns the table")
            }
            _ if names::is_looked_up(&table.name, &column.name) => {
                Treatment::Keep("a framework looks it up")
            }
            ColumnPurpose::Counter => Treatment::Keep("a counter"),
            _ if names::is_sensitive(&column.name) => Treatment::Mask("named like personal data"),
            _ if own.value == ValueType::Boolean => Treatment::Keep("a flag"),
            purpose if own.is_choice() || purpose == ColumnPurpose::Listed => {
                Treatment::Keep("the schema lists its values")
            }
            _ if is_number_key && names::is_reference(&column.name) => {
                Treatment::Keep("a numbered key")
            }
            _ if has_credentials && !is_time && is_credential_value(&column.name) => {
                Treatment::Mask("a secret")
            }
            _ if names::is_value(&column.name) && self.has_private_label(table) => {
                Treatment::Mask("some rows name it like a secret, or like personal data")
            }
            _ if own.value == ValueType::Uuid => Treatment::Mask("a UUID, which may be a secret"),
            _ if own.value == ValueType::Interval => Treatment::Keep("a length of time"),
            _ if matches!(own.value, ValueType::Time | ValueType::ZonedTime) => {
                Treatment::Keep("a time of day")
            }
            _ if matches!(own.value, ValueType::Json | ValueType::Jsonb) => Treatment::Mask("JSON"),
            _ => return None,
        })
    }

    /// Whether a row of a table of keys and values has a key such as `DB_PASSWORD` or `religion`.
    fn has_private_label(&self, table: &QualifiedName) -> bool {
        let columns = self.tables.list_columns_of(table);
        let mut labels = columns.filter(|column| names::is_label(&column.name));
        labels.any(|column| {
            let values = self.samples.list_values(table, column);
            sampled_values::list_texts(&values).any(names::is_private)
        })
    }

    /// Returns how a column spells its codes.
    pub(crate) fn find_style(&self, table: &QualifiedName, column: &MaskedColumn) -> CodeStyle {
        CodeStyle::of(sampled_values::list_texts(
            &self.samples.list_values(table, column),
        ))
    }

    /// Returns a value of a column of roles that means an admin.
    pub(crate) fn find_admin_role(
        &self,
        table: &QualifiedName,
        column: &MaskedColumn,
    ) -> Option<String> {
        let is_admin = |role: &&str| {
            has(
                "admin administrator staff superadmin",
                &split_words(role).concat(),
            )
        };
        let values = self.samples.list_values(table, column);
        let found = match &column.column_type.value {
            ValueType::Enum(labels) => labels.iter().map(String::as_str).find(is_admin),
            _ => sampled_values::list_texts(&values).find(is_admin),
        };
        found.map(str::to_owned)
    }

    /// Whether a table lists the application's own roles, settings or kinds, and not those that customers have made.
    fn is_catalog(&self, table: &QualifiedName) -> bool {
        let mut columns = self.tables.list_columns_of(table);
        let has_owner = |column: &MaskedColumn| {
            column
                .parents
                .iter()
                .any(|(parent, _)| !names::is_catalog(&parent.name))
                || names::is_owner(&column.name)
        };
        names::is_of_settings(&table.name)
            || names::is_catalog(&table.name) && !columns.any(has_owner)
    }

    fn list_private_names(&self) -> &HashSet<String> {
        self.private_names.get_or_init(|| {
            let mut all = HashSet::new();
            for (table, column) in self.tables.list_columns() {
                let is_of_person = is_people_table(&table.name) && names::is_title(&column.name);
                let is_of_thing =
                    names::is_title(&column.name) && column.is_distinct && !self.is_catalog(table);
                let is_telling = is_of_person || is_of_thing || names::is_identifying(&column.name);
                if is_telling && column.column_type.is_text() && !self.tables.is_of_tool(table) {
                    let values = self.samples.list_values(table, column);
                    all.extend(sampled_values::list_texts(&values).map(str::to_lowercase));
                }
            }
            all
        })
    }

    fn find_highest_key(&self) -> i64 {
        *self.highest_key.get_or_init(|| {
            let is_id =
                |column: &MaskedColumn| column.purpose == ColumnPurpose::Key && column.name == "id";
            let keys = self
                .tables
                .list_columns()
                .filter(|(_, column)| is_id(column));
            let values = keys.flat_map(|(table, column)| self.samples.list_values(table, column));
            values.fold(self.samples.highest_counter, |highest, value| match value {
                SampledValue::Integer(key) => highest.max(key),
                _ => highest,
            })
        })
    }
}
