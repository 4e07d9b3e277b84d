//! Reads a file of rules.
//!
//! The file is TOML, except that a table may have several sections. So missing lines can simply be appended.

use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::{Fault, printable};
use std::collections::BTreeMap;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

const EXAMPLE: &str = "below a line such as [public.users], write keep, codes, null, scramble or email = [\"column\"], or \
    set = { column = \"value\" }";

pub(crate) const KEEP_ROWS: &str = "keep_rows";

/// What becomes of a column's values.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule {
    Keep,
    /// Keeps what [looks like a code](crate::shapes::CodeStyle::has), and scrambles any other text.
    Codes,
    Scramble,
    Email,
    Null,
    /// The constant, as PostgreSQL would print it.
    Set(String),
}

impl Rule {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Keep => "keep",
            Self::Codes => "codes",
            Self::Scramble => "scramble",
            Self::Email => "email",
            Self::Null => "null",
            Self::Set(_) => "set",
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct WrittenRule {
    pub(crate) rule: Rule,
    pub(crate) line: usize,
}

/// The rules below all headers of one name.
#[derive(Debug, Default)]
pub(crate) struct TableRules {
    /// By the name of a column, or of a path in one.
    pub(crate) columns: BTreeMap<String, WrittenRule>,
    pub(crate) kept_rows: Vec<KeptValue>,
}

/// The rows with this value stay as they are.
#[derive(Debug)]
pub(crate) struct KeptValue {
    pub(crate) column: String,
    pub(crate) constant: String,
    pub(crate) line: usize,
}

/// A table's name in a header. Without a schema, it stands for that table in every schema.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TableHeader {
    pub(crate) schema: Option<String>,
    pub(crate) name: String,
}

/// The content of a file of rules.
#[derive(Debug, Default)]
pub struct MaskRules {
    pub(crate) tables: BTreeMap<TableHeader, TableRules>,
    /// Whether columns without a rule are masked, and stop nothing.
    pub(crate) scrambles_others: bool,
}

/// Some lines of the file: a header and its rules, or what precedes the first header.
struct Section<'a> {
    text: &'a str,
    first_line: usize,
}

pub(crate) fn refuse_line(line: usize, what: &str) -> Fault {
    Fault::invalid(format!("line {line} of the mask: {}", printable(what)))
}

impl MaskRules {
    /// Parses the text of a file.
    ///
    /// # Errors
    /// `InvalidArgument`, with the line of the first mistake.
    pub fn parse(text: &str) -> Result<Self, Fault> {
        let mut rules = Self::default();
        for section in split_sections(text.trim_start_matches('\u{feff}')) {
            let document = section.parse()?;
            rules.add_level(&section, document.get_ref(), &[])?;
        }
        for (header, section) in &rules.tables {
            let general = TableHeader {
                schema: None,
                name: header.name.clone(),
            };
            for (column, rule) in rules
                .tables
                .get(&general)
                .iter()
                .flat_map(|own| &own.columns)
            {
                section.check_agreement(column, rule)?;
            }
        }
        Ok(rules)
    }

    /// Returns the rule that the file has for a column.
    pub(crate) fn find(&self, table: &QualifiedName, column: &str) -> Option<&WrittenRule> {
        self.list_sections(table)
            .find_map(|section| section.columns.get(column))
    }

    /// Lists the columns that the file names for a table.
    pub(crate) fn list_columns(&self, table: &QualifiedName) -> impl Iterator<Item = &String> {
        self.list_sections(table)
            .flat_map(|section| section.columns.keys())
    }

    /// Lists the rules for paths in a column, such as `profile.name`, each with the steps after the column.
    pub(crate) fn list_paths(
        &self,
        table: &QualifiedName,
        column: &str,
    ) -> Vec<(&str, &WrittenRule)> {
        let written = self
            .list_sections(table)
            .flat_map(|section| &section.columns);
        written
            .filter_map(|(name, rule)| Some((name.strip_prefix(column)?.strip_prefix('.')?, rule)))
            .collect()
    }

    pub(crate) fn list_kept_rows(
        &self,
        table: &QualifiedName,
    ) -> impl Iterator<Item = &KeptValue> + use<'_> {
        self.list_sections(table)
            .flat_map(|section| &section.kept_rows)
    }

    fn list_sections(&self, table: &QualifiedName) -> impl Iterator<Item = &TableRules> + use<'_> {
        let headers = [Some(table.schema.clone()), None].map(|schema| TableHeader {
            schema,
            name: table.name.clone(),
        });
        headers
            .into_iter()
            .filter_map(|header| self.tables.get(&header))
    }

    /// Reads the keys below `path`, which has the names of a header so far.
    fn add_level(
        &mut self,
        section: &Section<'_>,
        keys: &DeTable<'_>,
        path: &[&str],
    ) -> Result<(), Fault> {
        for (key, value) in keys {
            let line = section.find_line(key.span().start);
            let key: &str = key.get_ref();
            match (value.get_ref(), path) {
                (DeValue::Table(inner), _) if path.len() < 2 && !is_rule(key, inner, path) => {
                    self.add_level(section, inner, &[path, &[key]].concat())?;
                }
                (DeValue::String(rule), []) if key == "otherwise" && rule == "scramble" => {
                    self.scrambles_others = true;
                }
                _ if key == "otherwise" => {
                    let hint = "write otherwise = \"scramble\" above the first table";
                    return Err(
                        refuse_line(line, "otherwise has another value or place").hint(hint)
                    );
                }
                (_, []) => {
                    return Err(
                        refuse_line(line, &format!("{key} is not below a table")).hint(EXAMPLE)
                    );
                }
                (value, _) => {
                    let table = self.tables.entry(read_header(path)).or_default();
                    if key == KEEP_ROWS {
                        table.kept_rows.extend(read_kept_rows(value, line)?);
                        continue;
                    }
                    for (column, rule) in read_columns(section, key, value, line)? {
                        table.check_agreement(&column, &rule)?;
                        table.columns.insert(column, rule);
                    }
                }
            }
        }
        Ok(())
    }
}

impl TableRules {
    fn check_agreement(&self, column: &str, new: &WrittenRule) -> Result<(), Fault> {
        let Some(old) = self.columns.get(column).filter(|old| old.rule != new.rule) else {
            return Ok(());
        };
        let what = format!(
            "column {column} has another rule in line {}",
            old.line.min(new.line)
        );
        Err(refuse_line(old.line.max(new.line), &what).hint("remove one of the two"))
    }
}

/// Tells the rule `set` of `[users]` from the table `[public.set]`, which has lists.
fn is_rule(key: &str, inner: &DeTable<'_>, path: &[&str]) -> bool {
    let is_list = |value: &Spanned<DeValue<'_>>| {
        value
            .get_ref()
            .as_array()
            .is_some_and(|list| !list.is_empty())
    };
    !path.is_empty() && (key == KEEP_ROWS || key == "set" && !inner.values().any(is_list))
}

fn read_header(path: &[&str]) -> TableHeader {
    let (schema, name) = match path {
        [schema, name] => (Some(*schema), *name),
        _ => {
            let only = path.first().copied().unwrap_or_default();
            only.split_once('.')
                .map_or((None, only), |(schema, name)| (Some(schema), name))
        }
    };
    TableHeader {
        schema: schema.map(str::to_owned),
        name: name.to_owned(),
    }
}

/// Reads one line of rules, such as `keep = ["id", "name"]`.
fn read_columns(
    section: &Section<'_>,
    key: &str,
    value: &DeValue<'_>,
    line: usize,
) -> Result<Vec<(String, WrittenRule)>, Fault> {
    let refuse = |what: String| refuse_line(line, &what).hint(EXAMPLE);
    let mut columns = Vec::new();
    let mut add =
        |column: &str, rule, line| columns.push((column.to_owned(), WrittenRule { rule, line }));
    let listed = [
        Rule::Keep,
        Rule::Codes,
        Rule::Scramble,
        Rule::Email,
        Rule::Null,
    ];
    match (listed.into_iter().find(|rule| rule.name() == key), value) {
        (Some(rule), DeValue::String(column)) => add(column, rule, line),
        (Some(rule), DeValue::Array(list)) => {
            for item in list {
                let column = item.get_ref().as_str();
                let column =
                    column.ok_or_else(|| refuse(format!("{key} takes names in quotes")))?;
                add(column, rule.clone(), section.find_line(item.span().start));
            }
        }
        (None, DeValue::Table(constants)) if key == "set" => {
            for (column, constant) in constants {
                let name: &str = column.get_ref();
                let constant = read_constant(constant.get_ref());
                let constant = constant
                    .ok_or_else(|| refuse(format!("the value of {name} is not one constant")))?;
                add(
                    name,
                    Rule::Set(constant),
                    section.find_line(column.span().start),
                );
            }
        }
        (Some(_), _) => return Err(refuse(format!("{key} takes a list of columns"))),
        (None, _) if key == "set" => {
            return Err(refuse("set takes columns with values".to_owned()));
        }
        (None, _) => return Err(refuse(format!("there is no rule {key}"))),
    }
    Ok(columns)
}

/// Reads `keep_rows = { is_staff = true, id = [1, 2] }`.
fn read_kept_rows(value: &DeValue<'_>, line: usize) -> Result<Vec<KeptValue>, Fault> {
    let refuse = || {
        refuse_line(line, "keep_rows takes columns with values")
            .hint("write keep_rows = { is_staff = true }, or keep_rows = { id = [1, 2] }")
    };
    let mut kept = Vec::new();
    for (column, values) in value.as_table().ok_or_else(refuse)? {
        let values = match values.get_ref() {
            DeValue::Array(list) => list.iter().collect(),
            _ => vec![values],
        };
        for value in values {
            kept.push(KeptValue {
                column: column.get_ref().to_string(),
                constant: read_constant(value.get_ref()).ok_or_else(refuse)?,
                line,
            });
        }
    }
    Ok(kept)
}

fn read_constant(value: &DeValue<'_>) -> Option<String> {
    Some(match value {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
            .ok()?
            .to_string(),
        DeValue::Float(number) => number.as_str().to_owned(),
        DeValue::Boolean(truth) => truth.to_string(),
        DeValue::Datetime(time) => time.to_string(),
        DeValue::Array(list) if list.is_empty() => "[]".to_owned(),
        DeValue::Table(keys) if keys.is_empty() => "{}".to_owned(),
        DeValue::Array(_) | DeValue::Table(_) => return None,
    })
}

fn split_sections(text: &str) -> Vec<Section<'_>> {
    let mut sections = Vec::new();
    let mut start = 0;
    let mut end = 0;
    let mut first_line = 1;
    let mut is_in_long_string = false;
    for (line, number) in text.split_inclusive('\n').zip(1..) {
        if line.trim_start().starts_with('[') && !is_in_long_string {
            sections.push(Section {
                text: &text[start..end],
                first_line,
            });
            start = end;
            first_line = number;
        }
        let quotes = line.matches("\"\"\"").count() + line.matches("'''").count();
        is_in_long_string ^= quotes % 2 == 1 && !line.trim_start().starts_with('#');
        end += line.len();
    }
    sections.push(Section {
        text: &text[start..],
        first_line,
    });
    sections
}

impl<'a> Section<'a> {
    fn find_line(&self, offset: usize) -> usize {
        let before = self.text.bytes().take(offset);
        self.first_line + before.filter(|byte| *byte == b'\n').count()
    }

    fn parse(&self) -> Result<Spanned<DeTable<'a>>, Fault> {
        DeTable::parse(self.text).map_err(|error| {
            let line = self.find_line(error.span().map_or(0, |span| span.start));
            let text = self
                .text
                .lines()
                .nth(line - self.first_line)
                .unwrap_or_default();
            let hint = if text.contains(['“', '”', '„', '‘', '’']) {
                "replace its typographic quotation marks with \""
            } else if text.contains(['\u{a0}', '\u{200b}', '\u{feff}']) {
                "it has an invisible character, such as a no-break space; type the line again"
            } else {
                EXAMPLE
            };
            refuse_line(line, error.message()).hint(hint)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_table_may_have_several_sections_and_spellings() {
        let text = "\u{feff}otherwise = 'scramble'\r\n[users]\r\nkeep = 'id'\r\nset = { age = 0x10, tags = [] }\r\n\
            [public.users] # new\r\nnull = [\r\n  'key',\r\n]\r\n[\"public.users\"]\r\nemail = ['mail']\r\n\
            [public.users.set]\r\nborn = 1990-01-01";
        let rules = MaskRules::parse(text).expect("rules");
        let find = |schema, column| {
            let found = rules.find(&QualifiedName::new(schema, "users"), column)?;
            Some((found.rule.clone(), found.line))
        };
        assert!(rules.scrambles_others);
        assert_eq!(find("public", "key"), Some((Rule::Null, 7)));
        assert_eq!(find("tenant", "id"), Some((Rule::Keep, 3)));
        assert_eq!(find("public", "age"), Some((Rule::Set("16".to_owned()), 4)));
        assert_eq!(find("public", "mail"), Some((Rule::Email, 10)));
        assert_eq!(
            find("public", "born"),
            Some((Rule::Set("1990-01-01".to_owned()), 12))
        );
        assert_eq!(find("tenant", "mail"), None);
    }

    #[test]
    fn a_mistake_is_named_with_its_line() {
        for (text, line, words) in [
            ("[a]\nkeep = ['x']\n[b]\nhash = ['y']", 4, "no rule hash"),
            (
                "[a]\nkeep = ['x']\n[a]\nnull = ['x']",
                4,
                "another rule in line 2",
            ),
            (
                "[s.a]\nkeep = ['x']\n[a]\nnull = ['x']",
                4,
                "another rule in line 2",
            ),
            ("[a]\nkeep_rows = ['x']", 2, "columns with values"),
            ("\nkeep = ['x']", 2, "not below a table"),
            ("[a]\notherwise = 'scramble'", 2, "above the first table"),
            ("otherwise = 'keep'", 1, "above the first table"),
            ("[a]\n\n[b]\nkeep = [“x”]", 4, "typographic"),
            ("[a]\nkeep = [1]", 2, "names in quotes"),
            ("[a]\nset = ['x']", 2, "columns with values"),
        ] {
            let fault = MaskRules::parse(text).expect_err(text);
            let all = format!("{} {}", fault.message, fault.hint.unwrap_or_default());
            assert!(
                all.starts_with(&format!("line {line} ")) && all.contains(words),
                "{all}"
            );
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(text in r#"(\[|\]|\.|=|"|'''|\n|\{|\}|set|keep|é| ){0,30}"#) {
            drop(MaskRules::parse(&text));
        }
    }
}
