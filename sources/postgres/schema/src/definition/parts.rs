//! Takes single parts out of definitions.

use holdfast_postgres_server::sql_tokens::{split_tokens, unquote};

use super::parser::split_at_words;
use crate::{Entry, Kind};

/// The beginning of a function's setting. pg_dump gives each a line, and quotes its whole name.
const SET_CLAUSE: &str = "\n    SET ";

impl Entry {
    /// Returns a function's definition without its arguments, its result and its language.
    pub(crate) fn find_function_body(&self) -> &str {
        let options = self.definition.split_once("\n    LANGUAGE ");
        let body = options.and_then(|(_, rest)| rest.split_once('\n'));
        body.map_or(&self.definition, |(_, body)| body)
    }

    /// Returns a table's definition from its first generated column on.
    #[must_use]
    pub fn find_generations(&self) -> Option<&str> {
        Some(split_at_words(&self.definition, " GENERATED ALWAYS AS (")?.1)
    }

    /// Returns an extension's definition from the quoted name of its schema on.
    #[must_use]
    pub fn find_extension_schema(&self) -> Option<&str> {
        Some(split_at_words(&self.definition, " WITH SCHEMA ")?.1)
    }

    /// Returns the clause after `PARTITION BY`, if the entry is a partitioned table.
    #[must_use]
    pub fn find_partition_key(&self) -> Option<&str> {
        let (_, rest) = split_at_words(&self.definition, "PARTITION BY ")?;
        Some(split_at_words(rest, ";").map_or(rest, |(key, _)| key))
    }

    /// Removes all options of a foreign server, if one of them seems to be a secret. Returns whether it did.
    pub fn remove_secret_options(&mut self) -> bool {
        let split =
            split_at_words(&self.definition, " OPTIONS (").filter(|_| self.label == "SERVER");
        let Some((server, options)) = split else {
            return false;
        };
        let options = options.to_lowercase();
        let words = [
            "credential",
            "key",
            "password",
            "pwd",
            "secret",
            "token",
            "://",
        ];
        let has_secret = words.iter().any(|word| options.contains(word));
        if has_secret {
            self.definition = format!("{server};\n");
        }
        has_secret
    }

    /// Removes the settings of applications and extensions from a function's `SET` clauses. Returns their names.
    pub fn remove_custom_settings(&mut self) -> Vec<String> {
        let mut names = Vec::new();
        if self.kind() != Kind::Function {
            return names;
        }
        let mut kept = String::new();
        let mut rest = self.definition.as_str();
        while let Some((before, clause)) = split_at_words(rest, SET_CLAUSE) {
            let (name, _) = split_at_words(clause, " TO ").unwrap_or_default();
            // A line break in a value is inside its literal.
            let end = split_at_words(clause, "\n").map_or(clause.len(), |(line, _)| line.len());
            let (clause, after) = clause.split_at(end);
            kept.push_str(before);
            match unquote(name).filter(|name| name.contains('.')) {
                Some(name) => names.push(name),
                None => kept.extend([SET_CLAUSE, clause]),
            }
            rest = after;
        }
        self.definition = kept + rest;
        names
    }

    /// Splits a subscription's definition before and after the literal that names its replication slot.
    fn split_at_slot(&self) -> Option<(&str, &str, &str)> {
        if self.label != "SUBSCRIPTION" {
            return None;
        }
        let (before, rest) = split_at_words(&self.definition, "slot_name = ")?;
        let slot = split_tokens(rest).next().filter(|token| *token != "NONE")?;
        Some((before, slot, rest.get(slot.len()..)?))
    }

    /// Returns the literal that names a subscription's replication slot, if it has one.
    #[must_use]
    pub fn find_slot(&self) -> Option<&str> {
        Some(self.split_at_slot()?.1)
    }

    /// Takes a subscription's replication slot out of its definition.
    pub fn remove_slot(&mut self) {
        if let Some((before, _, after)) = self.split_at_slot() {
            self.definition = format!("{before}slot_name = NONE{after}");
        }
    }

    /// Whether the definition alters only the table with this quoted name.
    #[must_use]
    pub fn alters_table(&self, table: &str) -> bool {
        self.definition
            .starts_with(&format!("ALTER TABLE ONLY {table} "))
    }

    /// Returns the quoted table and column that own a sequence, if the entry says so.
    #[must_use]
    pub fn read_owning_column(&self) -> Option<(&str, &str)> {
        let sql = self.definition.trim();
        if let Some(rest) = sql.strip_prefix("ALTER SEQUENCE ") {
            let owner = split_at_words(rest, " OWNED BY ")?.1.strip_suffix(';')?;
            let dot = owner.rfind("\".\"")? + 1;
            return Some((&owner[..dot], &owner[dot + 1..]));
        }
        let (column, _) = split_at_words(sql.strip_prefix("ALTER TABLE ")?, " ADD GENERATED ")?;
        split_at_words(column, " ALTER COLUMN ")
    }

    /// Returns the statement that gives an existing function or view this definition.
    #[must_use]
    pub fn write_replacement(&self) -> String {
        self.definition.replacen("CREATE ", "CREATE OR REPLACE ", 1)
    }

    /// Returns the statement that undoes an entry for which pg_dump has none. `name` is its quoted name.
    #[must_use]
    pub fn write_release(&self, name: &str) -> Option<String> {
        let find_start = |words| Some(split_at_words(&self.definition, words)?.0);
        Some(match self.label.as_str() {
            "SEQUENCE OWNED BY" => format!("ALTER SEQUENCE {name} OWNED BY NONE"),
            "SEQUENCE" => format!("{} DROP IDENTITY", find_start(" ADD GENERATED ")?),
            "TABLE ATTACH" => format!(
                "{} DETACH PARTITION {name}",
                find_start(" ATTACH PARTITION ")?
            ),
            _ => return None,
        })
    }
}
