//! Remembers of which kinds of objects the layer lacks some.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use std::collections::BTreeSet;

/// See [`DatabaseCatalog::lacks`]. A layer that lacks objects does not replace an older layer.
#[derive(Default)]
pub(super) struct LackingKinds(BTreeSet<String>);

impl LackingKinds {
    pub(super) fn add(&mut self, kind: &str) {
        self.0.insert(kind.to_owned());
    }

    pub(super) fn record_in(&self, catalog: &mut DatabaseCatalog) {
        catalog.lacks.clone_from(&self.0);
    }
}
