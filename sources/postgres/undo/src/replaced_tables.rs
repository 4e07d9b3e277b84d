//! Notices a table that a later migration has rebuilt.
//!
//! `CREATE TABLE new …; INSERT INTO new SELECT id, amount * 100 FROM orders`, followed by a swap of the names, converts
//! rows without a trace in the old table. Rows that come back would miss the conversion, or go into the old table.

use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_types::{Fault, Shortfall};

use super::comparison::UndoComparison;
use super::live_tables::LiveTable;
use super::shortfalls::ShortfallKind;

/// Selects the table named `$1`.`$2`, unless it is among `$3`.
const NAMESAKE: &str = "SELECT FROM pg_catalog.pg_class AS c
    JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'p') AND n.nspname = $1 AND c.relname = $2 AND c.oid <> ALL ($3)";

impl UndoComparison<'_> {
    /// Returns a shortfall if another table has taken the name of `stored`, which is the table after the changes.
    pub(crate) async fn find_replacement(
        &self,
        stored: &Layout,
        live: &LiveTable,
    ) -> Result<Option<Shortfall>, Fault> {
        let name = QualifiedName::new(&stored.schema, &stored.name);
        // In another database, every table is another one.
        if !self.is_same || live.is_original && live.name == name {
            return Ok(None);
        }
        let what = if live.is_original {
            let namesakes = self
                .session
                .query(NAMESAKE, &[&stored.schema, &stored.name, &live.ancestors])
                .await?;
            if namesakes.is_empty() {
                return Ok(None);
            }
            format!(
                "another table has taken the name {name}, so the undo would only change {}",
                live.name
            )
        } else {
            format!(
                "{name} was replaced by another table of that name, whose rows may be converted"
            )
        };
        let remedy = "restore the table beside the live one, and convert the rows as you copy them";
        Ok(Some(
            ShortfallKind::Unconverted.of(&live.name, what, remedy),
        ))
    }
}
