//! The materialised views of a database.

use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;
use serde::{Deserialize, Serialize};

/// A materialised view at the source.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MaterializedView {
    /// The view's schema.
    pub schema: String,
    /// The view's name.
    pub name: String,
    /// Whether the view is populated. If not, it is also restored unpopulated.
    pub is_filled: bool,
}

impl MaterializedView {
    /// Lists a database's materialised views, except those of extensions.
    ///
    /// # Errors
    /// The query fails.
    pub async fn capture(session: &Session) -> Result<Vec<Self>, Fault> {
        let rows = query_rows(
            session,
            "cannot list materialized views",
            "SELECT n.nspname, c.relname, c.relispopulated FROM pg_catalog.pg_class AS c \
             JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace WHERE c.relkind = 'm' \
             AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend AS e WHERE e.deptype = 'e' \
               AND e.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND e.objid = c.oid) ORDER BY 1, 2",
        )
        .await?;
        Ok(rows
            .into_iter()
            .map(|row| Self {
                schema: row.text(0),
                name: row.text(1),
                is_filled: row.flag(2),
            })
            .collect())
    }
}
