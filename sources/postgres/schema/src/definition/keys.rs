//! Reads the columns of primary and foreign keys.

use holdfast_postgres_server::qualified_name::QualifiedName;

use super::parser::{PrefixParser, split_at_words};
use crate::{Entry, Kind};

/// A foreign key, as pg_dump defines it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DumpedForeignKey {
    pub table: QualifiedName,
    pub columns: Vec<String>,
    pub parent: QualifiedName,
    pub parent_columns: Vec<String>,
}

impl Entry {
    /// Returns the table of a constraint, and a parser for what follows the constraint's name.
    fn begin_constraint(&self) -> Option<(QualifiedName, PrefixParser<'_>)> {
        let mut parser = PrefixParser::new(&self.definition);
        let (table, _) = parser.add_constraint()?;
        Some((PrefixParser::new(&table).qualified_name()?, parser))
    }

    /// Returns the table and the columns, if the entry is a primary key.
    #[must_use]
    pub fn read_primary_key(&self) -> Option<(QualifiedName, Vec<String>)> {
        if self.kind() != Kind::Constraint {
            return None;
        }
        let (table, mut parser) = self.begin_constraint()?;
        parser.words("PRIMARY KEY").then_some(())?;
        Some((table, parser.columns()?))
    }

    /// Returns the table and the columns, if the entry is a unique constraint, or such an index of all rows.
    #[must_use]
    pub fn read_unique_key(&self) -> Option<(QualifiedName, Vec<String>)> {
        if self.kind() == Kind::Constraint {
            let (table, mut parser) = self.begin_constraint()?;
            parser.words("UNIQUE").then_some(())?;
            return Some((table, parser.columns()?));
        }
        let (table, mut parser) = self.begin_unique_index()?;
        let columns = parser.columns()?;
        (!parser.words("WHERE")).then_some((table, columns))
    }

    /// Returns the table of a unique index, and a parser for what follows the index's method.
    fn begin_unique_index(&self) -> Option<(QualifiedName, PrefixParser<'_>)> {
        let mut parser = PrefixParser::new(&self.definition);
        parser.words("CREATE UNIQUE INDEX").then_some(())?;
        parser.identifier()?;
        parser.words("ON").then_some(())?;
        parser.words("ONLY");
        let table = parser.qualified_name()?;
        parser.words("USING").then_some(())?;
        parser.identifier()?;
        Some((table, parser))
    }

    /// Returns the table, if the entry is a unique index, or a constraint other than a foreign key.
    #[must_use]
    pub fn read_constrained_table(&self) -> Option<QualifiedName> {
        if self.kind() == Kind::ForeignKey {
            return None;
        }
        let (table, _) = self
            .begin_constraint()
            .or_else(|| self.begin_unique_index())?;
        Some(table)
    }

    /// Returns the first table from which the entry's table inherits.
    #[must_use]
    pub fn read_ancestor(&self) -> Option<QualifiedName> {
        let (_, ancestors) = split_at_words(&self.definition, "INHERITS (")?;
        PrefixParser::new(ancestors).qualified_name()
    }

    /// Returns `None` if the entry is no foreign key.
    #[must_use]
    pub fn read_foreign_key(&self) -> Option<DumpedForeignKey> {
        if self.kind() != Kind::ForeignKey {
            return None;
        }
        let (table, mut parser) = self.begin_constraint()?;
        parser.words("FOREIGN KEY").then_some(())?;
        let columns = parser.columns()?;
        parser.words("REFERENCES").then_some(())?;
        Some(DumpedForeignKey {
            table,
            columns,
            parent: parser.qualified_name()?,
            parent_columns: parser.columns()?,
        })
    }

    /// Returns the partitioned table and the partition, if the entry attaches one to the other.
    #[must_use]
    pub fn read_attachment(&self) -> Option<(QualifiedName, QualifiedName)> {
        let mut parser = PrefixParser::new(&self.definition);
        (self.label == "TABLE ATTACH" && parser.words("ALTER TABLE")).then_some(())?;
        parser.words("ONLY");
        let parent = parser.qualified_name()?;
        parser.words("ATTACH PARTITION").then_some(())?;
        Some((parent, parser.qualified_name()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::make_entry;

    #[test]
    fn a_foreign_key_has_its_names_without_quotes_and_no_period() {
        let sql = "ALTER TABLE ONLY \"s\".\"t \"\"(\"\n    ADD CONSTRAINT \"f\" FOREIGN KEY (\"a,\", \"b\", PERIOD \"p\") \
            REFERENCES \"o\".\"u\"(\"x\", \"y\", PERIOD \"q\") ON DELETE CASCADE NOT VALID;\n";
        let expected = DumpedForeignKey {
            table: QualifiedName::new("s", "t \"("),
            columns: vec!["a,".to_owned(), "b".to_owned()],
            parent: QualifiedName::new("o", "u"),
            parent_columns: vec!["x".to_owned(), "y".to_owned()],
        };
        assert_eq!(
            make_entry("FK CONSTRAINT", sql).read_foreign_key(),
            Some(expected)
        );
    }
}
