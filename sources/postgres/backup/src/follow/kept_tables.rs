//! Chooses the tables whose values a follower keeps from `test_decoding`, which prints those of all.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_log::changes::TextDecoder;
use holdfast_postgres_schema::coverage::covered_relations;
use holdfast_postgres_schema::{definition_marks, system_catalog};
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::session::Session;
use holdfast_source::LoggedFollow;
use holdfast_types::Fault;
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

    /// Prepares the decoder for a window whose end is already chosen.
    pub(super) async fn update(
        &mut self,
        session: &Session,
        request: &LoggedFollow,
        base: &DatabaseCatalog,
        decoder: &mut TextDecoder,
    ) -> Result<(), Fault> {
        decoder.check_origins(session).await?;
        let digest = definition_marks::digest(session).await?;
        if digest == self.digest {
            return Ok(());
        }
        let current = read_tracked(session, request, base).await?;
        // A table may have been renamed or dropped since its last change in the window.
        let earlier = std::mem::replace(&mut self.current, current.clone());
        let layouts = base.relations.iter().map(|entry| &entry.layout);
        let of_layer = layouts.filter(|it| is_kept(it)).cloned().map(Arc::new);
        let kept = Vec::from_iter(of_layer.chain(earlier).chain(current));
        self.digest = digest;
        decoder.keep_tables(session, &kept).await
    }
}

fn is_kept(layout: &Layout) -> bool {
    layout.is_tracked() || layout.is_multiset()
}

async fn read_tracked(
    session: &Session,
    request: &LoggedFollow,
    base: &DatabaseCatalog,
) -> Result<Vec<Arc<Layout>>, Fault> {
    let target = &request.target;
    let database = &base.facts.name;
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
    session.execute(begin).await?;
    let relations =
        system_catalog::read_measuring(session, Plugin::TestDecoding, |_| false).await?;
    let omitted = OmittedObjects::find(session, target, &base.left_out.exclude, database).await?;
    session.execute("COMMIT").await?;
    let covered = covered_relations(target, database, &base.covered_by_number(), &relations);
    let layouts = relations.into_iter().map(|facts| facts.layout);
    let tracked =
        layouts.filter(|it| is_kept(it) && covered.contains(&it.oid) && !omitted.has(it.oid));
    Ok(tracked.map(Arc::new).collect())
}
