//! Chooses rules for the columns that the file does not list: to suggest them, or for `otherwise`.

use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::{Fault, count_of};
use std::collections::BTreeMap;

use crate::column_type::ValueType;
use crate::plan::{make_mask, show_column};
use crate::rules::{MaskRules, Rule};
use crate::tables::{ColumnPurpose, MaskedColumn, MaskedTables};

/// The longest chain of foreign keys that is followed. It also ends a cycle.
const MAX_PARENTS: usize = 16;

/// The number of columns that an error names.
const NAMED_COLUMNS: usize = 5;

/// The last words of the names of texts that an application compares with constants.
const CODE_WORDS: &str = "app_label backend codename currency format kind language locale model provider role state status timezone type version \
    visibility zone";

/// Words in the names of columns that are often personal, whatever they end in.
const PERSONAL_WORDS: &str = "birth birthdate birthday blood born card credential dob health iban lat latitude licence license lng lon \
    longitude marital mobile national passport phone pin salary session social ssn tax vat zip";

/// The last words of the names of tables and primary keys that hold secrets.
const SECRET_WORDS: [&str; 3] = ["secret", "session", "token"];

/// The first lines of a new file.
const LEGEND: &str = "\
# Each column needs one of five rules. These are guesses, so read them all:
#   keep = [...]      the real value; also choose it for texts and JSON that your code compares with constants
#   scramble = [...]  another value of the same form; JSON keeps its keys, and a date moves by up to a year
#   email = [...]     an address at example.invalid
#   null = [...]
#   set = { password_hash = \"a constant\" }
";

/// Who relies on a guess.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Guess {
    /// A person will read it, so it may go by the column's name.
    Draft,
    /// Nobody will, so only what cannot be personal is kept.
    Otherwise,
}

/// The columns that need a rule.
#[derive(Debug)]
pub struct MissingRules {
    columns: Vec<String>,
    /// The columns of the same tables that have a rule but do not exist, as after a rename.
    gone: Vec<String>,
    /// The lines to add, with suggestions.
    pub draft: String,
}

impl MissingRules {
    /// Returns `None` if every column has a rule.
    pub fn find(rules: &MaskRules, tables: &MaskedTables) -> Option<Self> {
        let mut columns = Vec::new();
        let mut gone = Vec::new();
        let mut sections = Vec::new();
        if rules.tables.is_empty() {
            sections.push(LEGEND.to_owned());
        }
        for (name, table) in &tables.by_name {
            let guess = |column, guess| guess_rule(rules, tables, name, column, guess);
            let mut missing = Vec::new();
            for column in &table.columns {
                let is_listed = rules.find(name, &column.name).is_some();
                let is_covered = is_listed
                    || rules.scrambles_others && guess(column, Guess::Otherwise).is_some();
                if !is_covered {
                    columns.push(show_column(name, &column.name));
                    missing.push((column, guess(column, Guess::Draft)));
                }
            }
            if !missing.is_empty() {
                sections.push(write_section(name, missing));
                let is_unknown = |column: &&String| {
                    tables.find_column(name, column).is_none() && !table.generated.contains(column)
                };
                let unknown = rules.list_columns(name).filter(is_unknown);
                gone.extend(unknown.map(|column| show_column(name, column)));
            }
        }
        let draft = sections.concat();
        (!columns.is_empty()).then_some(Self {
            columns,
            gone,
            draft,
        })
    }

    /// Returns the error, without the draft.
    pub fn refuse(&self) -> Fault {
        let count = count_of(self.columns.len(), "column");
        let mut message = format!(
            "the mask has no rule for {count}: {}",
            list_first(&self.columns)
        );
        if !self.gone.is_empty() {
            message += "; also remove the rules for these, which do not exist: ";
            message += &list_first(&self.gone);
        }
        Fault::precondition(message)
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

/// Returns a column's rule in the file, or else a guess. Returns `None` if only a person can decide.
pub(crate) fn guess_rule<'a>(
    rules: &MaskRules,
    tables: &'a MaskedTables,
    mut table: &'a QualifiedName,
    own: &'a MaskedColumn,
    guess: Guess,
) -> Option<Rule> {
    if let Some(written) = rules.find(table, &own.name) {
        return Some(written.rule.clone());
    }
    // A foreign key needs the rule of the column that it refers to.
    let mut column = own;
    for _ in 0..MAX_PARENTS {
        let mut parents = column.parents.iter();
        let Some(parent) =
            parents.find_map(|(table, name)| Some((table, tables.find_column(table, name)?)))
        else {
            break;
        };
        (table, column) = parent;
        if let Some(written) = rules.find(table, &column.name) {
            return Some(written.rule.clone()).filter(|rule| make_mask(own, rule).is_ok());
        }
    }
    let is_of_tool = tables
        .by_name
        .get(table)
        .is_some_and(|table| table.is_of_tool);
    let is_kept =
        is_harmless(column) || guess == Guess::Draft && (is_of_tool || looks_harmless(column));
    if is_kept && !is_secret_key(table, column) {
        return Some(Rule::Keep);
    }
    let is_address = matches!(
        split_words(&column.name).last().map(String::as_str),
        Some("email" | "mail" | "emails")
    ) || column
        .name
        .to_lowercase()
        .replace('_', "")
        .ends_with("emailaddress");
    let masks = [
        Rule::Scramble,
        Rule::Null,
        Rule::Set(String::new()),
        Rule::Set("{}".to_owned()),
    ];
    let mut candidates = is_address.then_some(Rule::Email).into_iter().chain(masks);
    candidates.find(|rule| make_mask(column, rule).is_ok() && make_mask(own, rule).is_ok())
}

/// Whether a column's values come from the schema, or only tell rows apart.
fn is_harmless(column: &MaskedColumn) -> bool {
    let is_uuid_key =
        column.purpose == ColumnPurpose::Key && column.column_type.value == ValueType::Uuid;
    column.column_type.is_choice()
        || matches!(
            column.purpose,
            ColumnPurpose::Counter | ColumnPurpose::Listed
        )
        || is_uuid_key
}

/// Whether a primary key may let its holder in, as that of a session or an invitation does.
fn is_secret_key(table: &QualifiedName, column: &MaskedColumn) -> bool {
    let is_secret = |name: &str| {
        let last = split_words(name).pop().unwrap_or_default();
        SECRET_WORDS.contains(&last.trim_end_matches('s'))
    };
    column.purpose == ColumnPurpose::Key
        && matches!(column.column_type.value, ValueType::Uuid | ValueType::Text)
        && (is_secret(&column.name) || is_secret(&table.name))
}

fn looks_harmless(column: &MaskedColumn) -> bool {
    let words = split_words(&column.name);
    let last = words.last().map_or("", String::as_str);
    let is_id = ["id", "ids", "uuid"].contains(&last);
    let has = |list: &str, word: &str| list.split(' ').any(|own| own == word);
    let is_personal = words.iter().any(|word| has(PERSONAL_WORDS, word));
    match column.column_type.value {
        ValueType::Text | ValueType::PaddedText => {
            !is_personal && (is_id || has(CODE_WORDS, last) || has(CODE_WORDS, &column.name))
        }
        ValueType::Uuid => {
            is_id
                || !words
                    .iter()
                    .any(|word| ["token", "secret", "key"].contains(&word.as_str()))
        }
        ValueType::Integer(_) | ValueType::Numeric | ValueType::Real | ValueType::Double => {
            !is_personal || is_id && column.purpose != ColumnPurpose::Unique
        }
        ValueType::Date | ValueType::Time | ValueType::Timestamp => !is_personal,
        _ => ["interval", "time with time zone"].contains(&column.type_name.as_str()),
    }
}

/// Splits `owner_id` or `ownerId` into its words, in lower case.
fn split_words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut follows_lower = false;
    for letter in name.chars() {
        if letter.is_uppercase() && follows_lower {
            spaced.push('_');
        }
        follows_lower = letter.is_lowercase();
        spaced.extend(letter.to_lowercase());
    }
    spaced.split('_').map(str::to_owned).collect()
}

fn write_section(table: &QualifiedName, columns: Vec<(&MaskedColumn, Option<Rule>)>) -> String {
    let mut text = format!(
        "\n[{}.{}]\n",
        write_key(&table.schema),
        write_key(&table.name)
    );
    let mut lists: BTreeMap<Rule, Vec<String>> = BTreeMap::new();
    let mut constants = Vec::new();
    for (column, rule) in columns {
        let name = write_string(&column.name);
        match rule {
            Some(Rule::Set(value)) => constants.push(format!(
                "{} = {}",
                write_key(&column.name),
                write_string(&value)
            )),
            Some(rule) => lists.entry(rule).or_default().push(name),
            None => {
                text += &format!(
                    "# {name} can only be kept, unless you leave this table's rows out.\n"
                );
                lists.entry(Rule::Keep).or_default().push(name);
            }
        }
    }
    for (rule, names) in lists {
        text += &format!("{} = [{}]\n", rule.name(), names.join(", "));
    }
    if !constants.is_empty() {
        text += &format!("set = {{ {} }}\n", constants.join(", "));
    }
    text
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
