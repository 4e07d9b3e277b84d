//! The census of a layer: which servers and databases it is of, and about how many rows those had.
//!
//! The next backup compares itself with it, and has no key to an older chain. So the record has no names,
//! only tags that are too short to reveal one.

use holdfast_types::{Digest, Fault, LayerPath};
use std::fmt::Write;

use crate::layout;
use crate::store::CollectionStore;

/// The first line of a record.
const HEAD: &str = "holdfast-census 1";

/// The members of a layer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Census {
    /// Each member that has a database.
    pub members: Vec<MemberCensus>,
}

/// One server in one layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberCensus {
    /// The tag of its source, its name and the backup's target. Only equal ones are compared.
    pub coverage: String,
    /// The tag of the chain's exclusions. Rows are only compared between equal ones.
    pub exclusions: String,
    /// A digest of the server's system identifier.
    pub server: Digest,
    /// The server's major version, or 0.
    pub major: u32,
    /// Its databases.
    pub databases: Vec<DatabaseCensus>,
}

/// One database in one layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatabaseCensus {
    /// The tag of its name.
    pub tag: String,
    /// Its id, which changes if it is dropped and created again.
    pub id: u64,
    /// About how many rows it had, if that is known.
    pub rows: Option<u64>,
}

impl Census {
    /// Returns the tag of a text: four hexadecimal digits of its digest.
    #[must_use]
    pub fn tag(text: &str) -> String {
        Digest::of(text.as_bytes())
            .to_string()
            .chars()
            .take(4)
            .collect()
    }

    fn encode(&self) -> String {
        let mut text = format!("{HEAD}\n");
        // Writing to a string cannot fail.
        for member in &self.members {
            let _ = writeln!(
                text,
                "member {} {} {} {}",
                member.coverage, member.exclusions, member.server, member.major
            );
            for database in &member.databases {
                let rows = database
                    .rows
                    .map_or("-".to_owned(), |rows| rows.to_string());
                let _ = writeln!(text, "database {} {} {rows}", database.tag, database.id);
            }
        }
        text
    }

    fn decode(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        (lines.next()? == HEAD).then_some(())?;
        let mut census = Self::default();
        for line in lines {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["member", coverage, exclusions, server, major] => {
                    census.members.push(MemberCensus {
                        coverage: coverage.to_owned(),
                        exclusions: exclusions.to_owned(),
                        server: server.parse().ok()?,
                        major: major.parse().ok()?,
                        databases: Vec::new(),
                    })
                }
                ["database", tag, id, rows] => {
                    census.members.last_mut()?.databases.push(DatabaseCensus {
                        tag: tag.to_owned(),
                        id: id.parse().ok()?,
                        rows: rows.parse().ok(),
                    })
                }
                _ => return None,
            }
        }
        Some(census)
    }
}

impl CollectionStore {
    /// Records the census of a committed layer.
    ///
    /// # Errors
    /// The store's error.
    pub async fn put_census(&self, path: &LayerPath, census: &Census) -> Result<(), Fault> {
        self.put_signed(&layout::census(path), &census.encode())
            .await
    }

    /// Reads the census of a layer. Returns `None` if its record is missing or damaged. Releases up to 0.4.0
    /// wrote none.
    ///
    /// # Errors
    /// The store's error.
    pub async fn read_census(&self, path: &LayerPath) -> Result<Option<Census>, Fault> {
        let text = self.read_signed(&layout::census(path)).await?;
        Ok(text.as_deref().and_then(Census::decode))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_of_version_1_stays_readable() {
        let stored = include_str!("../../../tests/compat/census/1.txt");
        let census = Census::decode(stored).expect("a census");
        let rows: Vec<_> = census.members[0]
            .databases
            .iter()
            .map(|database| database.rows)
            .collect();
        assert_eq!(rows, [Some(1200), None]);
        assert_eq!(census.encode(), stored);
    }
}
