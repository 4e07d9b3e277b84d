//! Knows how ORMs name the columns and the values that refer to a table.

pub(crate) use holdfast_postgres_mask::words::split_words;
use holdfast_postgres_server::qualified_name::QualifiedName;
use std::collections::{BTreeMap, BTreeSet};

use crate::TableId;

/// The last words of columns that hold another row's key.
const KEY_WORDS: [&str; 3] = ["id", "uuid", "guid"];

/// Words with which a column may also end if it refers to other rows.
const REFERENCE_WORDS: [&str; 5] = ["ids", "uuids", "ref", "fk", "key"];

/// Words that say at which end of a relation a row is, as in `issue_from_id`.
const END_WORDS: [&str; 6] = ["a", "b", "from", "left", "right", "to"];

const TYPE_WORDS: [&str; 5] = ["class", "kind", "model", "table", "type"];

/// What applications call a customer, whatever its table is called.
const CUSTOMER_WORDS: [&str; 4] = ["tenant", "customer", "owner", "account"];

/// Words that mark a column as a setting or a memory, as in `default_project_id`.
const POINTER_WORDS: [&str; 12] = [
    "active",
    "current",
    "default",
    "favorite",
    "favourite",
    "last",
    "latest",
    "main",
    "preferred",
    "primary",
    "recent",
    "selected",
];

const ABBREVIATIONS: [(&str, &str); 9] = [
    ("acct", "account"),
    ("app", "application"),
    ("cust", "customer"),
    ("dept", "department"),
    ("env", "environment"),
    ("org", "organisation"),
    ("org", "organization"),
    ("proj", "project"),
    ("repo", "repository"),
];

/// The endings of a noun, and of its plural.
const PLURALS: [(&str, &str); 11] = [
    ("", ""),
    ("", "s"),
    ("", "es"),
    ("y", "ies"),
    ("f", "ves"),
    ("is", "es"),
    ("um", "a"),
    ("ex", "ices"),
    ("person", "people"),
    ("child", "children"),
    ("z", "zzes"),
];

/// Returns the words before the `_id` of a column, or `None` if it has no such ending.
pub(crate) fn find_stem(column: &str) -> Option<Vec<String>> {
    let mut words = split_words(column);
    let last = words.pop()?;
    if !KEY_WORDS.contains(&last.as_str()) {
        // `userid`
        let stem = last.strip_suffix("id").filter(|_| words.is_empty())?;
        words.push(stem.to_owned());
    }
    (!words.is_empty()).then_some(words)
}

/// Whether a column ends like a reference.
pub(crate) fn has_reference_ending(column: &str) -> bool {
    let is_ending = |word: &str| KEY_WORDS.contains(&word) || REFERENCE_WORDS.contains(&word);
    matches!(&split_words(column)[..], [_, .., last] if is_ending(last))
}

/// Returns the words of a column up to the noun that it may refer to: `default issue query` of `default_issue_query_id`.
pub(crate) fn strip_endings(column: &str) -> Vec<String> {
    let mut words = split_words(column);
    let is_ending = |word: &str| {
        [&KEY_WORDS[..], &REFERENCE_WORDS, &END_WORDS]
            .concat()
            .contains(&word)
    };
    while words.len() > 1 && words.pop_if(|word| is_ending(word)).is_some() {}
    words
}

/// Whether a column is named after a customer.
pub(crate) fn has_customer_word(column: &str) -> bool {
    matches!(&split_words(column)[..], [word] if CUSTOMER_WORDS.contains(&word.as_str()))
}

/// Whether a column remembers a choice among rows, and so does not say whose its own row is.
pub(crate) fn is_pointer(column: &str) -> bool {
    let words = split_words(column);
    words
        .iter()
        .any(|word| POINTER_WORDS.contains(&word.as_str()))
}

/// Lists the names that the table of a noun may have, in lower case and without underscores.
fn list_table_names(noun: &str) -> impl Iterator<Item = String> {
    PLURALS.iter().filter_map(move |(singular, plural)| {
        Some(format!("{}{plural}", noun.strip_suffix(singular)?))
    })
}

/// Whether a column is named like a reference to a table, as `category_id` is to `blog_categories`.
#[must_use]
pub fn is_named_after(column: &str, table: &str) -> bool {
    let table = split_words(table).concat();
    let is_ending =
        |stem: Vec<String>| list_table_names(&stem.concat()).any(|name| table.ends_with(&name));
    find_stem(column).is_some_and(is_ending)
}

/// Splits the name of a class into its modules and its own name, each in lower case and without underscores.
pub(crate) fn split_class(class: &str) -> Vec<String> {
    let parts = class.split([':', '\\', '.', '/']);
    parts.map(|part| split_words(part).concat()).collect()
}

/// Whether a column says to which table the column with some stem refers, as `owner_type` does for `owner_id`.
pub(crate) fn is_type_column(column: &str, stem: &[String]) -> bool {
    let words = split_words(column);
    matches!(words.strip_prefix(stem), Some([word]) if TYPE_WORDS.contains(&word.as_str()))
}

/// Finds tables by the nouns that they are named after.
#[derive(Debug, Clone, Default)]
pub(crate) struct TableNouns {
    /// Each table with its schema.
    by_name: BTreeMap<String, Vec<(String, TableId)>>,
    /// The tables by the last words of their names: `oauth_clients` is under `clients`.
    by_ending: BTreeMap<String, Vec<TableId>>,
}

impl TableNouns {
    pub(crate) fn add(&mut self, name: &QualifiedName, table: TableId) {
        let words = split_words(&name.name);
        let tables = self.by_name.entry(words.concat()).or_default();
        tables.push((name.schema.clone(), table));
        for first in 1..words.len() {
            self.by_ending
                .entry(words[first..].concat())
                .or_default()
                .push(table);
        }
    }

    /// Lists the tables whose names have further words before a noun.
    pub(crate) fn list_ending_with(&self, noun: &str) -> BTreeSet<TableId> {
        let tables = list_table_names(noun).filter_map(|name| self.by_ending.get(&name));
        tables.flatten().copied().collect()
    }

    /// Finds the table of a noun: the one in `schema`, or else the only one.
    pub(crate) fn find(&self, noun: &str, schema: &str) -> Option<TableId> {
        let mut names: Vec<String> = list_table_names(noun).collect();
        names.dedup();
        let tables = names.iter().filter_map(|name| self.by_name.get(name));
        let tables: Vec<_> = tables.flatten().collect();
        let near = tables.iter().find(|(own, _)| own == schema);
        match (near, &tables[..]) {
            (Some((_, table)), _) | (None, [(_, table)]) => Some(*table),
            (None, _) => None,
        }
    }

    /// Finds the table that some words of a column in `child` stand for.
    pub(crate) fn find_for_column(
        &self,
        stem: &[String],
        child: &QualifiedName,
    ) -> Option<TableId> {
        let stem = stem.concat();
        let own = split_words(&child.name);
        let mut nouns = vec![stem.clone()];
        let short = ABBREVIATIONS.iter().filter(|(short, _)| *short == stem);
        nouns.extend(short.map(|(_, long)| (*long).to_owned()));
        // `issues.status_id` for `issue_statuses`
        if let Some(singular) = own.concat().strip_suffix('s') {
            nouns.push(format!("{singular}{stem}"));
        }
        // `shop_order.customer_id` for `shop_customer`
        if let [prefix, _, ..] = &own[..] {
            nouns.push(format!("{prefix}{stem}"));
        }
        nouns.iter().find_map(|noun| self.find(noun, &child.schema))
    }

    /// Finds the table of a class, such as `Shop::Order` or `App\Models\Order`.
    pub(crate) fn find_for_class(&self, class: &str, child: &QualifiedName) -> Option<TableId> {
        let parts = split_class(class);
        let mut nouns = (0..parts.len()).map(|first| parts[first..].concat());
        nouns.find_map(|noun| self.find(&noun, &child.schema))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_is_named_after_its_table_in_the_singular() {
        for (column, table) in [
            ("post_id", "posts"),
            ("category_id", "blog_categories"),
            ("addressId", "Addresses"),
            ("user_id", "auth_user"),
            ("personid", "people"),
        ] {
            assert!(is_named_after(column, table), "{column}");
        }
        for (column, table) in [
            ("id", "posts"),
            ("tag_id", "posts"),
            ("post_id", "post_tags"),
        ] {
            assert!(!is_named_after(column, table), "{column}");
        }
    }

    #[test]
    fn columns_and_classes_find_their_tables() {
        let tables = [
            "organizations",
            "issue_statuses",
            "shop_customer",
            "PullRequest",
            "orders",
        ];
        let mut nouns = TableNouns::default();
        for (table, name) in tables.iter().enumerate() {
            nouns.add(&QualifiedName::new("public", name), table);
        }
        for (child, column, expected) in [
            ("events", "org_id", Some("organizations")),
            ("issues", "status_id", Some("issue_statuses")),
            ("orders", "status_id", None),
            ("shop_cart", "customer_id", Some("shop_customer")),
            ("Review", "pullRequestId", Some("PullRequest")),
        ] {
            let stem = find_stem(column).expect(column);
            let found = nouns.find_for_column(&stem, &QualifiedName::new("public", child));
            assert_eq!(found.map(|table| tables[table]), expected, "{column}");
        }
        for (class, expected) in [
            ("Issue::Status", Some("issue_statuses")),
            ("App\\Models\\Order", Some("orders")),
            ("Principal", None),
        ] {
            let found = nouns.find_for_class(class, &QualifiedName::new("other", "notes"));
            assert_eq!(found.map(|table| tables[table]), expected, "{class}");
        }
    }
}
