//! Writes the lines that a file of rules lacks.

use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::{Fault, count_of};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use crate::column_type::ValueType;
use crate::guesses::{Guess, Guesser};
use crate::plan::show_column;
use crate::rules::{KEEP_ROWS, MaskRules, Rule};
use crate::samples::Samples;
use crate::tables::{MaskedColumn, MaskedTable, MaskedTables};
use crate::words::{ends_with, is_login_column, is_password_column, is_people_table};

/// The number of columns that an error names.
const NAMED_COLUMNS: usize = 5;

/// The first lines of a new file.
const LEGEND: &str = "\
# Each column needs one of six rules. These come from a sample of the values, and mask in doubt:
#   keep = [...]      the real value; also choose it for texts that your code compares with constants
#   codes = [...]     the real value if it is a word such as past_due, and else a scramble
#   scramble = [...]  another value of the same form; equal values stay equal, so keys still join
#   email = [...]     an address at example.invalid
#   null = [...]
#   set = { password_hash = \"a constant\" }
";

/// The columns that need a rule.
#[derive(Debug, Serialize, Deserialize)]
pub struct MissingRules {
    columns: Vec<String>,
    /// The lines to add, with suggestions.
    pub draft: String,
}

impl MissingRules {
    /// Returns `None` if every column has a rule. Blocking.
    pub fn find(rules: &MaskRules, tables: &MaskedTables, samples: &Samples) -> Option<Self> {
        Self::collect(&Guesser::new(rules, tables, samples))
    }

    pub(crate) fn collect(guesser: &Guesser<'_>) -> Option<Self> {
        let Guesser { rules, tables, .. } = *guesser;
        let mut columns = Vec::new();
        let mut draft = if rules.tables.is_empty() { LEGEND } else { "" }.to_owned();
        for (name, table) in &tables.by_name {
            let mut section = DraftSection::default();
            let count = columns.len();
            for column in table
                .columns
                .iter()
                .filter(|own| rules.find(name, &own.name).is_none())
            {
                let guess = guesser.choose(name, column);
                if !rules.scrambles_others || guess.rule.is_none() {
                    columns.push(show_column(name, &column.name));
                    section.add(guesser, name, column, guess);
                }
            }
            if columns.len() == count {
                continue;
            }
            draft += &section.write(name);
            if rules.list_columns(name).next().is_none() {
                draft.extend(suggest_kept_rows(guesser, name, table));
            }
        }
        (!columns.is_empty()).then_some(Self { columns, draft })
    }

    /// Returns the error, without the draft.
    pub fn refuse(&self) -> Fault {
        let count = count_of(self.columns.len(), "column");
        let first = list_first(&self.columns);
        Fault::precondition(format!("the mask has no rule for {count}: {first}"))
    }
}

fn list_first(columns: &[String]) -> String {
    let mut named: Vec<&str> = columns
        .iter()
        .take(NAMED_COLUMNS)
        .map(String::as_str)
        .collect();
    named.extend((columns.len() > NAMED_COLUMNS).then_some("…"));
    named.join(", ")
}

/// The lines below one header.
#[derive(Default)]
struct DraftSection {
    /// The quoted names for each rule, by their reason.
    lists: BTreeMap<Rule, BTreeMap<&'static str, Vec<String>>>,
    /// The lines of constants, and of the columns for which only a person can choose.
    others: String,
}

impl DraftSection {
    fn add(
        &mut self,
        guesser: &Guesser<'_>,
        table: &QualifiedName,
        column: &MaskedColumn,
        guess: Guess,
    ) {
        let Guess { rule, reason } = guess;
        if rule == Some(Rule::Scramble) {
            for (path, rule, reason) in guesser.list_kept_paths(table, column) {
                self.add_name(rule, reason, &format!("{}.{path}", column.name));
            }
        }
        match rule {
            Some(Rule::Set(value)) => {
                let key = write_key(&column.name);
                self.others += &format!("set.{key} = {}  # {reason}\n", write_string(&value));
            }
            Some(rule) => self.add_name(rule, reason, &column.name),
            None => {
                let name = write_string(&column.name);
                self.others += &format!(
                    "# {name} is {reason}, and no mask fits it: keep it, or leave this table's rows out.\n"
                );
            }
        }
    }

    fn add_name(&mut self, rule: Rule, reason: &'static str, name: &str) {
        let names = self
            .lists
            .entry(rule)
            .or_default()
            .entry(reason)
            .or_default();
        names.push(write_string(name));
    }

    fn write(&self, table: &QualifiedName) -> String {
        let mut text = format!(
            "\n[{}.{}]\n",
            write_key(&table.schema),
            write_key(&table.name)
        );
        for (rule, by_reason) in &self.lists {
            let lines: Vec<_> = by_reason
                .iter()
                .map(|(reason, names)| (names.join(", "), reason))
                .collect();
            if let [(names, reason)] = &lines[..] {
                text += &format!("{} = [{names}]  # {reason}\n", rule.name());
                continue;
            }
            text += &format!("{} = [\n", rule.name());
            text.extend(
                lines
                    .iter()
                    .map(|(names, reason)| format!("  {names},  # {reason}\n")),
            );
            text += "]\n";
        }
        text + &self.others
    }
}

/// Returns a comment with the line that lets the staff log in, if a table has the logins.
fn suggest_kept_rows(
    guesser: &Guesser<'_>,
    name: &QualifiedName,
    table: &MaskedTable,
) -> Option<String> {
    let columns = || table.columns.iter();
    if !is_people_table(&name.name) || !columns().any(|column| is_password_column(&column.name)) {
        return None;
    }
    let flag = columns().find(|column| {
        column.column_type.value == ValueType::Boolean
            && ends_with(&column.name, "admin staff superuser")
    });
    let by_role = || {
        let mut roles = columns().filter(|column| ends_with(&column.name, "role"));
        roles.find_map(|column| {
            Some((
                column,
                write_string(&guesser.find_admin_role(name, column)?),
            ))
        })
    };
    let by_login = || {
        let login = columns().find(|column| is_login_column(&column.name))?;
        Some((login, "[\"YOUR LOGIN\"]".to_owned()))
    };
    let by_flag = flag.map(|flag| (flag, true.to_string()));
    let (column, value) = by_flag.or_else(by_role).or_else(by_login)?;
    let choice = format!("{} = {value}", write_key(&column.name));
    Some(format!(
        "# Nobody can log in. To leave your staff's rows as they are: {KEEP_ROWS} = {{ {choice} }}\n"
    ))
}

/// Quotes a text for TOML, and escapes what a terminal would act on.
fn write_string(text: &str) -> String {
    let escape = |letter: char| match letter {
        '"' | '\\' => format!("\\{letter}"),
        _ if letter.is_control() => format!("\\u{:04x}", u32::from(letter)),
        _ => letter.to_string(),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}

fn write_key(name: &str) -> String {
    if name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    {
        name.to_owned()
    } else {
        write_string(name)
    }
}
