//! What a transaction can find out about the definitions that it has changed. A step compares that with the model
//! before it commits.

use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;
use std::collections::BTreeSet;

use super::properties::Property;
use super::server_objects::ServerObjects;

/// Selects what dumps do not show: the operators that expressions mean, the keys of extensions, and `public`. Nor
/// does a twin have the order of columns in a table that inherited some until now.
///
/// It follows a definition of `foreign_extension`, and leaves out the [`ServerObjects`].
const HIDDEN_FACTS: &str = include_str!("hidden_facts.sql");

pub(super) struct CatalogFacts(BTreeSet<String>);

impl CatalogFacts {
    pub(super) async fn read(session: &Session, server: &ServerObjects) -> Result<Self, Fault> {
        let sql = format!(
            "SET LOCAL search_path = '';
             WITH foreign_extension AS (SELECT oid FROM pg_extension WHERE extname = ANY ({})), {HIDDEN_FACTS}",
            server.quote_extensions()
        );
        let rows = query_rows(session, "cannot read definitions", &sql).await?;
        let mut facts: BTreeSet<String> = rows.iter().map(|row| row.text("fact")).collect();
        for (statement, property) in Property::list(session).await? {
            if !property.is_tuning() {
                facts.insert(statement);
            }
        }
        Ok(Self(facts))
    }

    /// Fails with one fact that only one side has.
    pub(super) fn check_equal(&self, model: &Self) -> Result<(), Fault> {
        let missing = model.0.difference(&self.0).map(|fact| ("lack", fact));
        let surplus = self.0.difference(&model.0).map(|fact| ("have", fact));
        match missing.chain(surplus).next() {
            None => Ok(()),
            Some((verb, fact)) => Err(Fault::precondition(format!(
                "unlike a restore, it would {verb} {}",
                fact.escape_debug()
            ))),
        }
    }
}
