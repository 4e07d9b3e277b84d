//! Tells which clauses a definition has.

use super::parser::split_at_words;
use crate::{Entry, Kind};

/// A part of a definition that changes how its object is treated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Clause {
    HashPartitions,
    Inheritance,
    ForcedRowSecurity,
    PrimaryKey,
    /// Of a constraint that rows may violate.
    NotValid,
    /// Of a publication.
    AllTables,
    LanguageC,
    Immutable,
    /// Of a function that an event trigger calls.
    EventTriggerResult,
    /// Of a base type.
    InputFunction,
    IcuProvider,
    LibcProvider,
    /// Of a collation under which different texts are equal.
    Nondeterministic,
    /// Of a foreign key.
    NullOnDelete,
    /// Of a unique index.
    NullsNotDistinct,
    Check,
}

impl Clause {
    fn spell(self) -> &'static str {
        match self {
            Self::HashPartitions => "PARTITION BY HASH ",
            Self::Inheritance => "INHERITS (",
            Self::ForcedRowSecurity => " FORCE ROW LEVEL SECURITY;",
            Self::PrimaryKey => " PRIMARY KEY ",
            Self::NotValid => " NOT VALID;",
            Self::AllTables => " FOR ALL TABLES",
            Self::LanguageC => "LANGUAGE \"c\"",
            Self::Immutable => "IMMUTABLE",
            Self::EventTriggerResult => " RETURNS \"event_trigger\"",
            Self::InputFunction => "INPUT = ",
            Self::IcuProvider => "provider = icu",
            Self::LibcProvider => "provider = libc",
            Self::Nondeterministic => "deterministic = false",
            Self::NullOnDelete => " ON DELETE SET NULL",
            Self::NullsNotDistinct => " NULLS NOT DISTINCT",
            Self::Check => " CHECK (",
        }
    }
}

impl Entry {
    /// Whether the definition has a clause. Names, literals and the bodies of functions do not count.
    #[must_use]
    pub fn has_clause(&self, clause: Clause) -> bool {
        split_at_words(&self.definition, clause.spell()).is_some()
    }

    /// Whether the entry makes a backslash an escape character in every string literal.
    #[must_use]
    pub fn turns_on_escapes(&self) -> bool {
        self.label == "STDSTRINGS" && self.definition.contains("'off'")
    }

    /// Whether the definition is only a comment, as that of the schema `public` is.
    #[must_use]
    pub fn creates_nothing(&self) -> bool {
        self.definition.starts_with("--")
    }

    /// Whether the entry is the comment that the schema `public` has in a new database.
    #[must_use]
    pub fn is_default_comment(&self) -> bool {
        let words = "\"public\" IS 'standard public schema'";
        self.label == "COMMENT" && split_at_words(&self.definition, words).is_some()
    }

    /// Lists the extensions whose operator classes a GiST constraint may use. pg_dump records no such dependency.
    pub(crate) fn list_gist_extensions(&self) -> Vec<&'static str> {
        const SIGNS: [(&str, &str); 5] = [
            ("btree_gist", " WITH ="),
            ("btree_gist", " WITH <>"),
            ("btree_gist", " WITHOUT OVERLAPS"),
            ("pg_trgm", "gist_trgm_ops"),
            ("intarray", "gist__int"),
        ];
        let has = |words: &str| self.definition.contains(words);
        let uses_gist = has("EXCLUDE USING \"gist\"") || has(" WITHOUT OVERLAPS");
        if self.kind() != Kind::Constraint || !uses_gist {
            return Vec::new();
        }
        let used = SIGNS.into_iter().filter(|(_, sign)| has(sign));
        used.map(|(extension, _)| extension).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::make_entry;

    #[test]
    fn the_words_of_a_literal_or_a_name_are_no_clause() {
        let inherits = |sql| make_entry("TABLE", sql).has_clause(Clause::Inheritance);
        assert!(inherits(
            "CREATE TABLE \"s\".\"t\" (\n)\nINHERITS (\"s\".\"u\");"
        ));
        assert!(!inherits(
            "CREATE TABLE \"s\".\"\nINHERITS (\" (\"a\" \"text\" DEFAULT '\nINHERITS (');"
        ));
    }
}
