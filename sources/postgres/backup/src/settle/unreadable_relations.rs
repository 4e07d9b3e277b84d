//! Remembers the relations that cannot be read, so that the layer can leave them out.

use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_types::Fault;
use parking_lot::MutexGuard;
use std::collections::BTreeMap;

use super::SettleContext;
use crate::unreadable_objects::{UnreadRelation, of_relation};

impl SettleContext<'_> {
    /// Returns the relations that cannot be read under the current snapshot.
    pub(super) fn unread(&self) -> MutexGuard<'_, BTreeMap<Oid, UnreadRelation>> {
        self.unread.lock()
    }

    /// Omits a relation that failed, unless the error is transient or not specific to the relation.
    pub(super) fn leave_out(
        &self,
        layout: &Layout,
        page: Option<u32>,
        fault: Fault,
    ) -> Result<(), Fault> {
        let unread = UnreadRelation {
            layout: layout.clone(),
            fault: of_relation(self.backup, fault)?,
            page,
        };
        self.unread().entry(layout.oid).or_insert(unread);
        Ok(())
    }
}
