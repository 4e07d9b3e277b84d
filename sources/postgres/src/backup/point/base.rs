//! The layer that a point continues, and the tables for which the log does so.

use holdfast_source::LayerReader;
use holdfast_types::{Fault, RelationId, Timestamp};
use std::collections::BTreeSet;

use super::FollowedServer;
use crate::backup::stamps::DatabaseStamps;
use crate::backup::unreadable_objects::UnreadRelation;
use crate::layer::gaps::BaseState;
use crate::layer::lineage::{LayerCatalog, broken};
use crate::log::visibility::{Visibility, low_bits};
use crate::schema::PG_CLASS;
use crate::schema::definition_marks::{DefinitionState, ObjectKey};
use crate::server::layout::{Layout, Oid};
use crate::server::session::Session;

/// The tables whose primary key may be younger than the transaction `$1`.
const NEW_KEYS: &str = "SELECT indrelid FROM pg_catalog.pg_index
WHERE indisprimary AND pg_catalog.age(xmin) BETWEEN 0 AND pg_catalog.age($1::pg_catalog.text::pg_catalog.xid)";

/// The chain's newest layer, and what has happened to its tables since.
pub(super) struct PointBase {
    /// The time that names the layer.
    name: Option<Timestamp>,
    pub(super) layer: LayerCatalog,
    snapshot: Visibility,
    /// The tables that the log did not cover at some point. It never does again.
    uncovered: BTreeSet<Oid>,
    /// The tables that a point could not read.
    pub(super) unreadable: Vec<UnreadRelation>,
}

fn newest_name(layer_reader: &dyn LayerReader) -> Option<Timestamp> {
    layer_reader.named_end(layer_reader.layers().saturating_sub(1))
}

impl PointBase {
    pub(super) async fn read(
        server: &FollowedServer,
        database: RelationId,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let base = BaseState::read(&server.member.env, database, layer_reader).await?;
        if base.catalog.timeline != server.timeline {
            return Err(Fault::unavailable(
                "the chain continues on a promoted standby",
            ));
        }
        let definitions = base.catalog.definitions.as_ref();
        let definitions = definitions.ok_or_else(|| broken("a layer cannot be followed"))?;
        Ok(Self {
            name: newest_name(layer_reader),
            snapshot: definitions.snapshot.parse()?,
            layer: LayerCatalog::new(0, base.catalog),
            uncovered: BTreeSet::new(),
            unreadable: Vec::new(),
        })
    }

    pub(super) fn is_newest_of(&self, layer_reader: &dyn LayerReader) -> bool {
        self.name == newest_name(layer_reader)
    }

    /// Checks that the layer and a part of the log after it add up to a snapshot.
    pub(super) fn check_continues(&self, snapshot: &Visibility) -> Result<(), Fault> {
        if !snapshot.includes(&self.snapshot) {
            return Err(Fault::unavailable(
                "a commit in the last backup is not visible yet: it may wait for a standby",
            ));
        }
        if !snapshot.is_near(self.snapshot.xmin) {
            let message = "a billion transactions have run since the last backup";
            return Err(Fault::precondition(message).hint("take an incremental"));
        }
        Ok(())
    }

    /// Returns the tables for which the log has every change since the layer, in the layer's form.
    pub(super) async fn find_logged(
        &mut self,
        session: &Session,
        layouts: &[&Layout],
        stamps: &DatabaseStamps,
        marks: &DefinitionState,
    ) -> Result<BTreeSet<Oid>, Fault> {
        let catalog = &self.layer.catalog;
        let hold = catalog.hold.as_ref();
        let is_published = hold.is_some_and(|hold| stamps.publication == Some(hold.publication));
        let altered = catalog
            .definitions
            .as_ref()
            .map(|then| marks.changed_since(then));
        let since = low_bits(self.snapshot.xmin).to_string();
        let new_keys = session.query(NEW_KEYS, &[&since]).await?;
        let new_keys = BTreeSet::from_iter(new_keys.iter().map(|row| Oid(row.get(0))));
        let mut logged = BTreeSet::new();
        for layout in layouts.iter().filter(|layout| layout.handling.has_rows()) {
            let oid = layout.oid;
            let both = self.layer.relation(oid).zip(stamps.relations.get(&oid));
            let is_same = both.is_some_and(|(then, now)| {
                then.layout.is_published()
                    && then.layout.same_form(layout)
                    && then.standing.membership.is_some()
                    && now.standing.membership == then.standing.membership
                    && now.standing.has_form_of(&then.standing)
            });
            // While a table had no key, or another one, its changes did not have this one.
            let key = ObjectKey::new(PG_CLASS, oid);
            let may_have_lost_key =
                new_keys.contains(&oid) && altered.as_ref().is_none_or(|keys| keys.contains(&key));
            let is_covered = is_published && layout.is_published() && is_same && !may_have_lost_key;
            if is_covered && !self.uncovered.contains(&oid) {
                logged.insert(oid)
            } else {
                self.uncovered.insert(oid)
            };
        }
        Ok(logged)
    }
}
