//! Chooses the tables whose values a follower keeps from `test_decoding`, which prints those of all.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_log::changes::TextDecoder;
use holdfast_postgres_schema::coverage::covered_relations;
use holdfast_postgres_schema::system_catalog;
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::session::Session;
use holdfast_types::{Fault, Target};
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::omissions::OmittedObjects;

/// The tables that a layer may track: those of the newest one, and those that the next one would.
#[derive(Debug, Default)]
pub(super) struct KeptTables {
    /// The digest of the system catalogs from which `current` was read.
    digest: String,
    current: Vec<Arc<Layout>>,
}

impl KeptTables {
    /// Makes the next update read the tables again.
    pub(super) fn forget_digest(&mut self) {
        self.digest.clear();
    }

    /// Prepares the decoder for a window whose end is already chosen, and ends the session's transaction. `digest` is
    /// that of its snapshot.
    pub(super) async fn update(
        &mut self,
        session: &Session,
        digest: &str,
        scope: KeptScope<'_>,
        decoder: &mut TextDecoder,
    ) -> Result<(), Fault> {
        if digest == self.digest {
            return session.execute("COMMIT").await;
        }
        let tables = scope.read_tables(session).await?;
        session.execute("COMMIT").await?;
        let current: Vec<Arc<Layout>> = tables.kept.into_iter().map(Arc::new).collect();
        // A table may have been renamed or dropped since its last change in the window.
        let earlier = std::mem::replace(&mut self.current, current.clone());
        let layouts = scope.base.relations.iter().map(|entry| &entry.layout);
        let of_layer = layouts.filter(|layout| is_kept(layout)).cloned();
        let kept: Vec<Arc<Layout>> = of_layer
            .map(Arc::new)
            .chain(earlier)
            .chain(current)
            .collect();
        digest.clone_into(&mut self.digest);
        if scope.has_all_tables() {
            decoder.keep_unknown_tables(tables.names);
        }
        decoder.keep_tables(session, &kept).await
    }
}

fn is_kept(layout: &Layout) -> bool {
    layout.is_tracked() || layout.is_multiset()
}

/// What decides which tables a chain has.
#[derive(Clone, Copy)]
pub(super) struct KeptScope<'a> {
    pub(super) target: &'a Target,
    pub(super) base: &'a DatabaseCatalog,
}

/// The tables of a database.
pub(super) struct PresentTables {
    pub(super) kept: Vec<Layout>,
    /// The names of all, kept or not.
    names: BTreeSet<QualifiedName>,
}

impl KeptScope<'_> {
    /// Whether no name can be that of a table which the user has left out.
    fn has_all_tables(self) -> bool {
        !matches!(self.target, Target::Tables(_)) && !self.base.left_out.exclude.affects_tables()
    }

    /// Reads the tables under the session's snapshot.
    pub(super) async fn read_tables(self, session: &Session) -> Result<PresentTables, Fault> {
        let Self { target, base } = self;
        let database = &base.facts.name;
        let relations =
            system_catalog::read_measuring(session, Plugin::TestDecoding, |_| false).await?;
        let omitted =
            OmittedObjects::find(session, target, &base.left_out.exclude, database).await?;
        let covered = covered_relations(target, database, &base.covered_by_number(), &relations);
        let mut layouts: Vec<Layout> = relations.into_iter().map(|facts| facts.layout).collect();
        let names = layouts.iter().map(Layout::qualified_name).collect();
        layouts.retain(|layout| {
            is_kept(layout) && covered.contains(&layout.oid) && !omitted.has(layout.oid)
        });
        Ok(PresentTables {
            kept: layouts,
            names,
        })
    }
}
