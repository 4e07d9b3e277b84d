//! Decides how far a log can be trusted that has only the names of tables.

use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};

use super::SettleContext;
use super::changes::WindowHistory;
use super::final_snapshot::DatabaseSnapshot;
use super::window::{PlannedRelation, Window};
use crate::backup::plan::LogPlan;
use crate::layer::catalog::RelationStamp;
use crate::schema::system_catalog;
use crate::server::layout::Oid;

/// The names that had changes in a window, and may have belonged to more than one table.
pub(super) struct ChangedNames<'a> {
    /// The schemas in which each table name occurs.
    schemas: BTreeMap<&'a str, BTreeSet<&'a str>>,
}

impl<'a> ChangedNames<'a> {
    pub(super) fn of(
        window: &'a Window,
        view: &DatabaseSnapshot,
        changes: &'a WindowHistory,
    ) -> Self {
        let planned = changes
            .tallies
            .keys()
            .filter_map(|oid| window.planned.get(oid));
        let planned = planned.map(|it| (it.layout.oid, &it.layout.schema, &it.layout.name));
        let unplanned = changes
            .unplanned
            .iter()
            .map(|it| (it.oid, &it.schema, &it.name));
        let mut schemas: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (oid, schema, name) in planned.chain(unplanned) {
            let now = view
                .stamps
                .relations
                .get(&oid)
                .and_then(|it| it.standing.named);
            let both = now.zip(window.names.get(&oid));
            if !both.is_some_and(|(now, then)| now.has_name_of(then)) {
                schemas
                    .entry(name.as_str())
                    .or_default()
                    .insert(schema.as_str());
            }
        }
        Self { schemas }
    }

    /// Whether all changes of a table that may have been renamed are under its planned name. Some of
    /// those may be another table's, so only their keys count.
    pub(super) fn has_keys_of(&self, then: &PlannedRelation, now: &RelationStamp) -> bool {
        let Some((stamp, now)) = then.standing.named.zip(now.named) else {
            return false;
        };
        let (schema, name) = (then.layout.schema.as_str(), then.layout.name.as_str());
        let own = self.schemas.get(name);
        own.into_iter().flatten().all(|other| *other == schema)
            && (now.name_xid == stamp.name_xid || self.schemas.keys().all(|other| *other == name))
    }
}

impl SettleContext<'_> {
    /// Returns the tables that are copied in full because an update may have changed a key unnoticed.
    /// An incremental copies only those up to a size. For the others, and for truncated ones, a restore
    /// checks the [balance of rows](crate::layer::row_balance).
    pub(super) async fn find_doubtful(
        &self,
        log: &LogPlan,
        changes: &WindowHistory,
        view: &DatabaseSnapshot,
    ) -> Result<Vec<Oid>, Fault> {
        let find_limit = |oid: &Oid| {
            let (now, then) = (
                &view.stamps.relations.get(oid)?.standing,
                &self.window.planned.get(oid)?.standing,
            );
            let limit = now.doubt_limit(then, self.member.limits.small_relation);
            now.may_hide_key_updates(then).then_some((*oid, limit))
        };
        let updated = changes.tallies.iter();
        let updated = updated.filter(|(_, tally)| tally.has_plain_updates && !tally.is_truncated);
        let doubtful = updated.filter_map(|(oid, _)| find_limit(oid));
        if log.continues {
            system_catalog::keep_smaller(&self.session, doubtful.collect()).await
        } else {
            Ok(doubtful.map(|(oid, _)| oid).collect())
        }
    }
}
