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
            include_str!("matviews/matviews.sql"),
        )
        .await?;
        Ok(rows
            .into_iter()
            .map(|row| Self {
                schema: row.text("schema"),
                name: row.text("name"),
                is_filled: row.flag("is_populated"),
            })
            .collect())
    }
}
