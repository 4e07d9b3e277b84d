//! Gives each column its mask, or refuses the rules.

use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::mask::MaskSecret;
use holdfast_types::{Fault, printable};
use std::collections::BTreeMap;

use crate::column_type::ValueType;
use crate::constants::encode_constant;
use crate::draft::MissingRules;
use crate::guesses::Guesser;
use crate::rows::{ColumnMask, KeptRows, TableMask};
use crate::rule_names::check_names;
use crate::rules::{KEEP_ROWS, KeptValue, MaskRules, Rule, refuse_line};
use crate::samples::Samples;
use crate::tables::{ColumnPurpose, MaskedColumn, MaskedTables};
use crate::values::{ADDRESS_LENGTH, JsonMask};

/// The masks of one database, in one job.
#[derive(Debug)]
pub struct MaskPlan {
    pub(crate) tables: MaskedTables,
    pub(crate) masks: BTreeMap<QualifiedName, BTreeMap<String, ColumnPlan>>,
    secret: MaskSecret,
    is_utf8: bool,
    /// The columns that have their rule from `otherwise`, each with that rule.
    pub unlisted: Vec<String>,
    /// The tables and columns that have rules and do not exist.
    pub stale: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct ColumnPlan {
    pub(crate) mask: ColumnMask,
    /// Its values in the rows that stay as they are.
    kept_values: Vec<Vec<u8>>,
    /// Whether other rows may name a row by it.
    is_key: bool,
}

pub(crate) fn show_column(table: &QualifiedName, column: &str) -> String {
    printable(&format!("{table}.{column}"))
}

impl MaskPlan {
    /// `known` has the names of all relations, also of those whose rows are left out. Blocking.
    ///
    /// # Errors
    /// `InvalidArgument` if a rule does not fit its column, and `FailedPrecondition` if a column has none.
    pub fn new(
        rules: &MaskRules,
        tables: MaskedTables,
        samples: &Samples,
        known: &[QualifiedName],
        secret: MaskSecret,
    ) -> Result<Self, Fault> {
        let stale = check_names(rules, &tables, known)?;
        let guesser = Guesser::new(rules, &tables, samples);
        if let Some(missing) = MissingRules::collect(&guesser) {
            return Err(missing
                .refuse()
                .hint(format!("add their rules to the mask\n{}", missing.draft)));
        }
        let mut masks: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        let mut unlisted = Vec::new();
        for (table, column) in tables.list_columns() {
            let name = show_column(table, &column.name);
            let rule = guesser.choose(table, column).rule;
            let rule = rule.ok_or_else(|| Fault::internal(format!("{name} has lost its rule")))?;
            let written = rules.find(table, &column.name);
            let checked =
                check_parents(&guesser, column, &rule).and_then(|()| make_mask(column, &rule));
            let mask = checked.map_err(|why| {
                let what = format!("cannot use {} for {name}: {}", rule.name(), why.message);
                let fault = written
                    .map_or_else(|| Fault::invalid(&what), |own| refuse_line(own.line, &what));
                Fault {
                    hint: why.hint,
                    ..fault
                }
            })?;
            if written.is_none() {
                unlisted.push(format!("{name} ({})", rule.name()));
            }
            let kept = rules
                .list_kept_rows(table)
                .filter(|kept| kept.column == column.name);
            let plan = ColumnPlan {
                mask: add_paths(&guesser, table, column, mask)?,
                kept_values: kept
                    .map(|kept| encode_kept(column, kept))
                    .collect::<Result<_, _>>()?,
                is_key: column.purpose == ColumnPurpose::Key
                    || column.is_referenced
                    || !column.parents.is_empty()
                    || column.column_type.value == ValueType::Uuid,
            };
            masks
                .entry(table.clone())
                .or_default()
                .insert(column.name.clone(), plan);
        }
        Ok(Self {
            tables,
            masks,
            secret,
            is_utf8: samples.is_utf8,
            unlisted,
            stale,
        })
    }

    /// Returns the number of masked columns, and that of all columns.
    pub fn count_columns(&self) -> (usize, usize) {
        let all = || self.masks.values().flat_map(BTreeMap::values);
        (
            all().filter(|own| !own.mask.is_keeping()).count(),
            all().count(),
        )
    }

    /// Lists the columns by whose values some rows stay as they are.
    pub fn list_kept_rows(&self) -> impl Iterator<Item = String> {
        self.masks.iter().flat_map(|(table, columns)| {
            let choosing = columns
                .iter()
                .filter(|(_, own)| !own.kept_values.is_empty());
            choosing.map(|(column, _)| show_column(table, column))
        })
    }

    /// Returns `None` if all columns of a relation are kept.
    ///
    /// # Errors
    /// `Internal` if the plan lacks a column. Its rows must not be sent then.
    pub fn find_mask(&self, layout: &Layout) -> Result<Option<TableMask>, Fault> {
        let table = self.tables.find_top(layout.qualified_name());
        let mut columns = Vec::new();
        let mut kept_rows = KeptRows::default();
        for (place, column) in layout.columns.iter().enumerate() {
            let own = self
                .masks
                .get(&table)
                .and_then(|masks| masks.get(&column.name));
            let unplanned =
                || Fault::internal(format!("{} has no mask", show_column(&table, &column.name)));
            let own = own.ok_or_else(unplanned)?;
            columns.push(own.mask.clone());
            kept_rows.columns.push(if own.is_key {
                own.mask.clone()
            } else {
                ColumnMask::Keep
            });
            kept_rows
                .values
                .extend(own.kept_values.iter().map(|value| (place, value.clone())));
        }
        let is_kept = columns.iter().all(|mask| *mask == ColumnMask::Keep);
        Ok((!is_kept).then_some(TableMask {
            columns,
            kept_rows,
            secret: self.secret,
            is_utf8: self.is_utf8,
        }))
    }
}

fn encode_kept(column: &MaskedColumn, kept: &KeptValue) -> Result<Vec<u8>, Fault> {
    encode_constant(&column.column_type, &kept.constant).map_err(|expected| {
        let what = format!("in {KEEP_ROWS}, column {} takes {expected}", column.name);
        refuse_line(kept.line, &what).hint("correct the value")
    })
}

/// Adds what the file and the sample say about the places in a column's JSON.
fn add_paths(
    guesser: &Guesser<'_>,
    table: &QualifiedName,
    column: &MaskedColumn,
    mask: ColumnMask,
) -> Result<ColumnMask, Fault> {
    let mut written = guesser.rules.list_paths(table, &column.name);
    written.retain(|(path, _)| {
        guesser
            .tables
            .find_column(table, &format!("{}.{path}", column.name))
            .is_none()
    });
    let own = &column.column_type;
    let mut paths = match (&mask, written.first()) {
        (ColumnMask::Scramble(_, paths), _) if paths.rule.is_none() && own.may_have_json() => {
            guesser.make_json_mask(table, column)
        }
        (ColumnMask::Keep, Some(_)) if own.may_have_json() => JsonMask::of(Rule::Keep),
        // Both ends of a foreign key must keep the same values.
        (ColumnMask::Scramble(_, paths), None)
            if paths.rule == Some(Rule::Codes)
                && !column.is_referenced
                && column.parents.is_empty() =>
        {
            let mut paths = paths.clone();
            paths.style = guesser.find_style(table, column);
            paths
        }
        (_, None) => return Ok(mask),
        (_, Some((_, rule))) => {
            let what = format!(
                "{} takes no rules for paths",
                show_column(table, &column.name)
            );
            let hint = "a path is in a column of JSON or text that has the rule keep or scramble";
            return Err(refuse_line(rule.line, &what).hint(hint));
        }
    };
    for (path, rule) in written {
        paths.add_path(path.split('.')).rule = Some(rule.rule.clone());
    }
    paths.spread_wildcards();
    Ok(ColumnMask::Scramble(own.clone(), paths))
}

/// Checks that a column's foreign keys still hold.
fn check_parents(guesser: &Guesser<'_>, column: &MaskedColumn, rule: &Rule) -> Result<(), Fault> {
    for (table, name) in &column.parents {
        let parent = guesser.tables.find_column(table, name);
        let Some(theirs) = parent.and_then(|parent| guesser.choose(table, parent).rule) else {
            continue;
        };
        let holds = match rule {
            Rule::Null => true,
            Rule::Set(_) => theirs == Rule::Keep || theirs == *rule,
            Rule::Keep | Rule::Codes | Rule::Scramble | Rule::Email => theirs == *rule,
        };
        if !holds {
            let why = format!(
                "it refers to {}, which has {}",
                show_column(table, name),
                theirs.name()
            );
            return Err(Fault::invalid(why).hint("give both ends of the foreign key the same rule"));
        }
    }
    Ok(())
}

/// # Errors
/// The reason that the rule does not fit the column.
pub(crate) fn make_mask(column: &MaskedColumn, rule: &Rule) -> Result<ColumnMask, Fault> {
    let refuse = |why: &str, hint: &str| Err(Fault::invalid(why).hint(hint));
    let own = &column.column_type;
    let type_name = printable(&column.type_name);
    match (rule, column.purpose) {
        (Rule::Keep, _) => Ok(ColumnMask::Keep),
        (_, ColumnPurpose::PartitionKey) => refuse(
            "its rows are partitioned by it",
            "keep it, or leave the rows out with --exclude-table-data",
        ),
        (Rule::Scramble, ColumnPurpose::Counter) => refuse(
            "its sequence would hand out the same numbers again",
            "keep it",
        ),
        (Rule::Codes | Rule::Scramble | Rule::Email, ColumnPurpose::Listed) => {
            refuse("a check constraint lists its values", "use keep or set")
        }
        (Rule::Set(_), ColumnPurpose::Key | ColumnPurpose::Unique) => refuse(
            "its values must be unique",
            "use scramble, which keeps values apart",
        ),
        (Rule::Null, _) if column.not_null => refuse("it is NOT NULL", "use set or scramble"),
        (Rule::Null, _) => Ok(ColumnMask::Null),
        (Rule::Codes, _) if own.is_text() => {
            Ok(ColumnMask::Scramble(own.clone(), JsonMask::of(Rule::Codes)))
        }
        (Rule::Codes, _) => refuse(&format!("type {type_name} is no text"), "use keep"),
        (Rule::Scramble, _) if own.has_scramble() => {
            Ok(ColumnMask::Scramble(own.clone(), JsonMask::default()))
        }
        (Rule::Scramble, _) => refuse(
            &format!("type {type_name} has no scramble"),
            "use null, set or keep",
        ),
        (Rule::Email, _) if own.is_text() && own.has_room(ADDRESS_LENGTH) => {
            Ok(ColumnMask::Email(own.clone()))
        }
        (Rule::Email, _) => refuse(
            &format!("type {type_name} cannot hold an address of {ADDRESS_LENGTH} characters"),
            "use scramble",
        ),
        (Rule::Set(text), _) if own.is_array && ["[]", "{}"].contains(&text.as_str()) => {
            Ok(ColumnMask::Empty(own.clone()))
        }
        (Rule::Set(text), _) if text.is_empty() && own.is_emptied_by_value() => {
            Ok(ColumnMask::Empty(own.clone()))
        }
        (Rule::Set(text), _) => match encode_constant(own, text) {
            Ok(value) => Ok(ColumnMask::Set(value)),
            Err(expected) => refuse(
                &format!("type {type_name} takes {expected}"),
                "correct the value, or use another rule",
            ),
        },
    }
}
