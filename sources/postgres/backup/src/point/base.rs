//! The layer that a point continues, and the tables for which the log does so.

use holdfast_postgres_layer::catalog::{Content, RelationEntry, RelationStamp};
use holdfast_postgres_layer::gaps::BaseState;
use holdfast_postgres_layer::lineage::{LayerCatalog, broken};
use holdfast_postgres_log::carry::{can_carry, read_added_values};
use holdfast_postgres_log::changes::{CarriedColumns, LineCheck, LineSamples};
use holdfast_postgres_log::visibility::{SnapshotIds, low_bits};
use holdfast_postgres_schema::definition_marks::{DefinitionState, ObjectKey};
use holdfast_postgres_schema::{PG_CLASS, system_catalog};
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::session::Session;
use holdfast_source::LayerReader;
use holdfast_types::{Fault, RelationId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::FollowedServer;
use crate::follow::removals::SharedRemovals;
use crate::stamps::DatabaseStamps;
use crate::stamps::excuses::{LARGE_BYTES, TableSize};
use crate::unreadable_objects::UnreadRelation;

/// The tables whose primary key may be younger than the transaction `$1`.
const NEW_KEYS: &str = "SELECT indrelid FROM pg_catalog.pg_index
WHERE indisprimary AND pg_catalog.age(xmin) BETWEEN 0 AND pg_catalog.age($1::pg_catalog.text::pg_catalog.xid)";

/// The columns of the table `$1` whose definitions may be younger than the transaction `$2`.
const WRITTEN_COLUMNS: &str =
    "SELECT ARRAY(SELECT attnum FROM pg_catalog.pg_attribute WHERE attrelid = $1 AND attnum > 0
    AND pg_catalog.age(xmin) BETWEEN 0 AND pg_catalog.age($2::pg_catalog.text::pg_catalog.xid))";

/// The chain's newest layer, and what has happened to its tables since.
pub(super) struct PointBase {
    /// The time that names the layer.
    name: Option<Timestamp>,
    pub(super) layer: LayerCatalog,
    snapshot: SnapshotIds,
    /// The size up to which a table is cheap to scan, in bytes.
    small_bytes: u64,
    /// The tables that the log did not cover at some point. They stay uncovered until the next
    /// layer.
    uncovered: BTreeSet<Oid>,
    /// The covered tables that DDL has touched. They are too large to scan, so the log carries them
    /// by rule.
    pub(super) doubted: BTreeSet<Oid>,
    /// The last stamps of the covered tables. They have the types that the layer does not know.
    stamps: BTreeMap<Oid, RelationStamp>,
    /// The tables that a point could not read.
    pub(super) unreadable: Vec<UnreadRelation>,
    removals: SharedRemovals,
    /// The lines that were read before the point's snapshot.
    pub(super) samples: LineSamples,
    /// How a restore reads the covered tables whose stamps have changed. No others can have misfits.
    pub(super) check: Arc<LineCheck>,
}

fn newest_name(layer_reader: &dyn LayerReader) -> Option<Timestamp> {
    layer_reader.named_end(layer_reader.layers().saturating_sub(1))
}

impl PointBase {
    pub(super) async fn read(
        server: &FollowedServer,
        database: RelationId,
        layer_reader: &dyn LayerReader,
        removals: SharedRemovals,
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
            small_bytes: server.member.limits.small_relation,
            uncovered: BTreeSet::new(),
            doubted: BTreeSet::new(),
            stamps: BTreeMap::new(),
            unreadable: Vec::new(),
            removals,
            samples: LineSamples::default(),
            check: Arc::default(),
        })
    }

    pub(super) fn is_newest_of(&self, layer_reader: &dyn LayerReader) -> bool {
        self.name == newest_name(layer_reader)
    }

    /// Checks that the layer and a part of the log after it add up to a snapshot.
    pub(super) fn check_continues(&self, snapshot: &SnapshotIds) -> Result<(), Fault> {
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

    /// Returns the tables for which the log has every change since the layer, each with its content.
    pub(super) async fn find_logged(
        &mut self,
        session: &Session,
        layouts: &[&Layout],
        stamps: &DatabaseStamps,
        marks: &DefinitionState,
    ) -> Result<BTreeMap<Oid, Content>, Fault> {
        let catalog = &self.layer.catalog;
        let hold = catalog.hold.as_ref();
        let is_published = hold.is_some_and(|hold| stamps.publication == hold.publication);
        let altered = catalog
            .definitions
            .as_ref()
            .map(|then| marks.changed_since(then));
        let since = low_bits(self.snapshot.xmin).to_string();
        let new_keys = session.query(NEW_KEYS, &[&since]).await?;
        let new_keys: BTreeSet<_> = new_keys.iter().map(|row| Oid(row.get(0))).collect();
        let sizes = self.measure_tables(session, stamps).await?;
        let limits = self.find_doubts(stamps, &sizes);
        self.doubted.extend(limits.keys());
        self.uncovered
            .extend(system_catalog::keep_smaller(session, limits).await?);
        let mut logged = BTreeMap::new();
        for layout in layouts.iter().filter(|layout| layout.handling.has_rows()) {
            let oid = layout.oid;
            // The stamps of a layer before release 0.3.0 do not show that a table had another key.
            let key = ObjectKey::new(PG_CLASS, oid);
            let may_have_lost_key =
                new_keys.contains(&oid) && altered.as_ref().is_none_or(|keys| keys.contains(&key));
            let is_possible = is_published && !may_have_lost_key && !self.uncovered.contains(&oid);
            let content = match self.layer.relation(oid).zip(stamps.relations.get(&oid)) {
                Some((then, now)) if is_possible => {
                    let size = sizes.get(&oid).copied().unwrap_or_default();
                    let mut is_followed = then.is_followed();
                    if !is_followed && then.logs_only_insertions() && size != TableSize::Small {
                        is_followed = self.watch_removals(then);
                    }
                    let last = self.stamps.insert(oid, now.standing.clone());
                    if is_followed && last.is_none_or(|last| now.standing.has_types_of(&last)) {
                        continue_table(session, then, (layout, &now.standing), size, &since).await?
                    } else {
                        None
                    }
                }
                _ => None,
            };
            match content {
                Some(content) => {
                    logged.insert(oid, content);
                }
                None => {
                    self.uncovered.insert(oid);
                }
            }
        }
        self.fit_to_lines(session, layouts, &mut logged, &since)
            .await?;
        Ok(logged)
    }

    /// Whether a restore could not read the lines as the last choice of tables needs.
    pub(super) fn has_misfits(&self) -> bool {
        !self.check.find_misfits(&self.samples).is_empty()
    }

    /// Corrects the `logged` tables whose lines a restore would refuse. Stamps may excuse a column that
    /// was renamed and renamed back. Such a table is carried if its columns can be told apart, and is
    /// otherwise scanned.
    async fn fit_to_lines(
        &mut self,
        session: &Session,
        layouts: &[&Layout],
        logged: &mut BTreeMap<Oid, Content>,
        since: &str,
    ) -> Result<(), Fault> {
        let mut check = LineCheck::new(self.layer.catalog.end);
        let mut touched = Vec::new();
        for &layout in layouts {
            if let Some(content) = logged.get(&layout.oid)
                && let Some(then) = self.layer.relation(layout.oid)
                && let Some(stamp) = self.stamps.get(&layout.oid)
                && *stamp != then.standing
            {
                check.add(layout, content.carry_columns(&then.layout, layout));
                touched.push((then, layout, stamp));
            }
        }
        let refused = self.find_refused(&check);
        for (then, layout, stamp) in touched {
            if !refused.contains(&layout.oid) {
                continue;
            }
            let excused = then.standing.excuse_harmless_ddl(stamp);
            let carrying = carry_table(session, then, (layout, stamp), &excused, since);
            if let Some(content) = carrying.await? {
                check.add(layout, content.carry_columns(&then.layout, layout));
                logged.insert(layout.oid, content);
            }
        }
        for table in self.find_refused(&check) {
            check.remove(table);
            logged.remove(&table);
            self.uncovered.insert(table);
        }
        self.check = Arc::new(check);
        Ok(())
    }

    fn find_refused(&self, check: &LineCheck) -> BTreeSet<Oid> {
        let misfits = check.find_misfits(&self.samples);
        misfits.iter().map(|misfit| misfit.table).collect()
    }

    /// Measures the tables whose size decides whether the log continues them.
    async fn measure_tables(
        &self,
        session: &Session,
        stamps: &DatabaseStamps,
    ) -> Result<BTreeMap<Oid, TableSize>, Fault> {
        let mut tables = Vec::new();
        for (oid, now) in &stamps.relations {
            if let Some(then) = self.layer.relation(*oid)
                && !self.uncovered.contains(oid)
                && (then.standing != now.standing || then.logs_only_insertions())
            {
                tables.push(*oid);
            }
        }
        TableSize::measure(session, &tables).await
    }

    /// Returns the tables whose lines may mean something else than they did, each with the size up to
    /// which it is scanned. One whose last DDL was a `TRUNCATE` only has the
    /// [balance of rows](holdfast_postgres_layer::row_balance), because the next one would spoil each scan.
    fn find_doubts(
        &self,
        stamps: &DatabaseStamps,
        sizes: &BTreeMap<Oid, TableSize>,
    ) -> BTreeMap<Oid, u64> {
        let doubts = stamps.relations.iter().filter_map(|(oid, now)| {
            if self.uncovered.contains(oid) {
                return None;
            }
            let entry = self.layer.relation(*oid)?;
            let then = &entry.standing;
            let ends_with_truncation = now.ends_with_truncation;
            let now = &now.standing;
            let size = sizes.get(oid).copied().unwrap_or_default();
            let excused = size.excuse_ddl(&entry.layout, then, now);
            let names = now.named.zip(then.named);
            let is_refilled =
                ends_with_truncation && names.is_some_and(|(now, then)| now.file != then.file);
            let may_hide_keys = now.may_hide_key_updates(&excused) && !is_refilled;
            // Nearly all DDL writes a table's row in `pg_class`, but little leaves that as it was.
            if may_hide_keys && names.is_some_and(|(now, then)| now.class == then.class) {
                return Some((*oid, LARGE_BYTES));
            }
            let is_touched = may_hide_keys || !now.has_definition_of(then) || excused != *then;
            is_touched.then_some((*oid, self.small_bytes))
        });
        doubts.collect()
    }

    /// Returns whether a table has had only insertions since the layer. If the follower then finds another
    /// change, it discards this point.
    fn watch_removals(&self, entry: &RelationEntry) -> bool {
        let table = entry.layout.display_name();
        self.removals.lock().watch(table, self.layer.catalog.end)
    }

    /// Stops continuing the tables that have had an unusable change since the layer. Returns whether
    /// there are new ones.
    pub(super) fn give_up(&mut self, unusable: &BTreeMap<Oid, WalPosition>) -> bool {
        let known = self.uncovered.len();
        let recent = unusable
            .iter()
            .filter(|(_, end)| **end > self.layer.catalog.end);
        self.uncovered.extend(recent.map(|(oid, _)| *oid));
        for entry in &self.layer.catalog.relations {
            let oid = entry.layout.oid;
            let is_continued = self.stamps.contains_key(&oid) && !self.uncovered.contains(&oid);
            if is_continued && entry.logs_only_insertions() {
                let has_only_insertions = self.watch_removals(entry);
                if !has_only_insertions {
                    self.uncovered.insert(oid);
                }
            }
        }
        self.uncovered.len() > known
    }
}

/// Returns how the log continues a table of the layer, whose oldest running transaction was `since`.
async fn continue_table(
    session: &Session,
    then: &RelationEntry,
    (layout, stamp): (&Layout, &RelationStamp),
    size: TableSize,
    since: &str,
) -> Result<Option<Content>, Fault> {
    let excused = size.excuse_ddl(&then.layout, &then.standing, stamp);
    if !stamp.continues(&excused, layout) {
        return Ok(None);
    }
    if then.layout.handling == layout.handling
        && then.layout.same_form(layout)
        && stamp.has_form_of(&excused)
    {
        return Ok(Some(Content::Continued));
    }
    carry_table(session, then, (layout, stamp), &excused, since).await
}

/// Returns how the log carries a table across DDL, if it can. `excused` stands for the layer's stamp.
async fn carry_table(
    session: &Session,
    then: &RelationEntry,
    (layout, stamp): (&Layout, &RelationStamp),
    excused: &RelationStamp,
    since: &str,
) -> Result<Option<Content>, Fault> {
    if !stamp.can_carry_from(excused)
        || !can_carry(&then.layout, then.standing.last_generated, layout)
    {
        return Ok(None);
    }
    let written: Vec<i16> = session
        .query_one(WRITTEN_COLUMNS, &[&layout.oid.0, &since])
        .await?
        .get(0);
    if !CarriedColumns::are_distinct(&then.layout, layout, &written) {
        return Ok(None);
    }
    // The server fails to send a value that has no form in the session's encoding.
    let reading = read_added_values(session, &then.layout, layout);
    let Ok(added) = session.attempt(reading).await? else {
        return Ok(None);
    };
    let is_unconverted = session.info().client_encoding == session.info().server_encoding
        || added.iter().all(|added| added.value.is_ascii());
    Ok(is_unconverted.then_some(Content::Carried { added }))
}
