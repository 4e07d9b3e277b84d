//! Gives each column its mask, or refuses the rules.

use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::mask::MaskSecret;
use holdfast_types::{Fault, printable};
use std::collections::BTreeMap;

use crate::constants::encode_constant;
use crate::draft::{Guess, MissingRules, guess_rule};
use crate::rows::{ColumnMask, TableMask};
use crate::rules::{MaskRules, Rule, TableRules, refuse_line};
use crate::tables::{ColumnPurpose, MaskedColumn, MaskedTables};
use crate::values::ADDRESS_LENGTH;

/// The masks of one database, in one job.
#[derive(Debug)]
pub struct MaskPlan {
    tables: MaskedTables,
    masks: BTreeMap<QualifiedName, BTreeMap<String, ColumnMask>>,
    secret: MaskSecret,
    is_utf8: bool,
    /// The columns that have their rule from `otherwise`, each with that rule.
    pub unlisted: Vec<String>,
}

pub(crate) fn show_column(table: &QualifiedName, column: &str) -> String {
    printable(&format!("{table}.{column}"))
}

impl MaskPlan {
    /// `known` has the names of all relations, also of those whose rows are left out.
    ///
    /// # Errors
    /// `InvalidArgument` if a rule does not fit its column, and `FailedPrecondition` if a column has none.
    pub fn new(
        rules: &MaskRules,
        tables: MaskedTables,
        known: &[QualifiedName],
        (secret, encoding): (MaskSecret, &str),
    ) -> Result<Self, Fault> {
        // With `otherwise`, a mistyped name leaks nothing, and a dropped column must not stop the copy.
        if !rules.scrambles_others {
            check_names(rules, &tables, known)?;
        }
        if let Some(missing) = MissingRules::find(rules, &tables) {
            return Err(missing
                .refuse()
                .hint(format!("add these lines to the mask:\n{}", missing.draft)));
        }
        let mut masks: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        let mut unlisted = Vec::new();
        for (table, column) in tables.list_columns() {
            let name = show_column(table, &column.name);
            let written = rules.find(table, &column.name);
            let rule = guess_rule(rules, &tables, table, column, Guess::Otherwise);
            let rule = rule.ok_or_else(|| Fault::internal(format!("{name} has lost its rule")))?;
            let checked = check_parents(rules, &tables, column, &rule)
                .and_then(|()| make_mask(column, &rule));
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
            masks
                .entry(table.clone())
                .or_default()
                .insert(column.name.clone(), mask);
        }
        Ok(Self {
            tables,
            masks,
            secret,
            is_utf8: encoding == "UTF8",
            unlisted,
        })
    }

    /// Returns the number of masked columns, and that of all columns.
    pub fn count_columns(&self) -> (usize, usize) {
        let all = || self.masks.values().flat_map(BTreeMap::values);
        (
            all().filter(|mask| **mask != ColumnMask::Keep).count(),
            all().count(),
        )
    }

    /// Returns `None` if all columns of a relation are kept.
    ///
    /// # Errors
    /// `Internal` if the plan lacks a column. Its rows must not be sent then.
    pub fn find_mask(&self, layout: &Layout) -> Result<Option<TableMask>, Fault> {
        let table = self.tables.find_top(layout.qualified_name());
        let mut columns = Vec::new();
        for column in &layout.columns {
            let mask = self
                .masks
                .get(&table)
                .and_then(|masks| masks.get(&column.name));
            let unplanned =
                || Fault::internal(format!("{} has no mask", show_column(&table, &column.name)));
            columns.push(mask.ok_or_else(unplanned)?.clone());
        }
        let is_kept = columns.iter().all(|mask| *mask == ColumnMask::Keep);
        Ok((!is_kept).then_some(TableMask {
            columns,
            secret: self.secret,
            is_utf8: self.is_utf8,
        }))
    }
}

/// Refuses rules for tables and columns that do not exist. The user may have meant one that does.
fn check_names(
    rules: &MaskRules,
    tables: &MaskedTables,
    known: &[QualifiedName],
) -> Result<(), Fault> {
    let mut by_name: BTreeMap<&str, Vec<&QualifiedName>> = BTreeMap::new();
    for table in known {
        by_name.entry(&table.name).or_default().push(table);
    }
    for (header, section) in &rules.tables {
        let mut meant = by_name
            .get(header.name.as_str())
            .cloned()
            .unwrap_or_default();
        meant.retain(|table| {
            header
                .schema
                .as_ref()
                .is_none_or(|schema| *schema == table.schema)
        });
        if meant.is_empty() {
            let what = format!("the backup has no table {}", header.name);
            return Err(refuse_line(section.line, &what)
                .hint("correct its schema, name or case, or remove its lines"));
        }
        check_columns(rules, tables, &meant, section)?;
    }
    Ok(())
}

/// Checks that each column of a section is in one of the tables that its header means.
fn check_columns(
    rules: &MaskRules,
    tables: &MaskedTables,
    meant: &[&QualifiedName],
    section: &TableRules,
) -> Result<(), Fault> {
    for (column, written) in &section.columns {
        let mut refusal = None;
        for table in meant {
            let top = tables.find_top((*table).clone());
            let is_generated = tables
                .by_name
                .get(&top)
                .map(|own| own.generated.contains(column));
            let inherited = rules.find(&top, column).filter(|_| top != **table);
            if inherited.is_some_and(|own| own.rule != written.rule) {
                let what = format!("{table} is a partition, and takes the rules of {top}");
                return Err(refuse_line(written.line, &what).hint("remove its lines"));
            }
            refusal = match is_generated {
                Some(true) if written.rule != Rule::Keep => Some((
                    format!("{table}.{column} is generated"),
                    "remove its rule: it is computed from the masked columns",
                )),
                Some(false) if tables.find_column(&top, column).is_none() => Some((
                    format!("table {table} has no column {column}"),
                    "correct its name or case, or remove it",
                )),
                _ => None,
            };
            if refusal.is_none() {
                break;
            }
        }
        if let Some((what, hint)) = refusal {
            return Err(refuse_line(written.line, &what).hint(hint));
        }
    }
    Ok(())
}

/// Checks that a column's foreign keys still hold.
fn check_parents(
    rules: &MaskRules,
    tables: &MaskedTables,
    column: &MaskedColumn,
    rule: &Rule,
) -> Result<(), Fault> {
    for (table, name) in &column.parents {
        let parent = tables.find_column(table, name);
        let Some(theirs) =
            parent.and_then(|parent| guess_rule(rules, tables, table, parent, Guess::Otherwise))
        else {
            continue;
        };
        let holds = match rule {
            Rule::Null => true,
            Rule::Set(_) => theirs == Rule::Keep || theirs == *rule,
            Rule::Keep | Rule::Scramble | Rule::Email => theirs == *rule,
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
        (Rule::Scramble | Rule::Email, ColumnPurpose::Listed) => {
            refuse("a check constraint lists its values", "use keep or set")
        }
        (Rule::Set(_), ColumnPurpose::Key | ColumnPurpose::Unique) => refuse(
            "its values must be unique",
            "use scramble, which keeps values apart",
        ),
        (Rule::Null, _) if column.not_null => refuse("it is NOT NULL", "use set or scramble"),
        (Rule::Null, _) => Ok(ColumnMask::Null),
        (Rule::Scramble, _) if own.has_scramble() => Ok(ColumnMask::Scramble(own.clone())),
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
            Ok(ColumnMask::EmptyArray)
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
