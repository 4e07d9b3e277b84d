//! The known state of a database's relations when settling begins, from the plan or the parent
//! layer.

use holdfast_postgres_layer::catalog::{
    DatabaseCatalog, LargeObjectParts, RelationStamp, split_relation_id,
};
use holdfast_postgres_log::changes::Transaction;
use holdfast_postgres_log::visibility::SnapshotIds;
use holdfast_postgres_schema::coverage::covered_relations;
use holdfast_postgres_schema::definition_marks::DefinitionState;
use holdfast_postgres_schema::system_catalog::RelationFacts;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_source::LoggedBackup;
use holdfast_types::{Fault, LayerEnd, Relation, RowSum, Target, TargetIndex, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::name_lag::NameVersions;
use super::schema::ParentSchema;
use crate::plan::{DatabasePlan, relation_plan};

/// A relation at the start of the window.
pub(crate) struct PlannedRelation {
    pub(crate) layout: Arc<Layout>,
    pub(crate) standing: RelationStamp,
}

/// The state of the relations at the start of the window.
#[derive(Default)]
pub(crate) struct WindowStart {
    /// The relations whose changes make the layer exact.
    pub(crate) planned: BTreeMap<Oid, PlannedRelation>,
    /// The tables that are copied, whatever their changes.
    pub(super) unplanned: Vec<PlannedRelation>,
    /// All relations in the parent layer or the plan.
    pub(super) known: BTreeSet<Oid>,
    /// The known relations that are covered by OID. Partitions that are only included through their
    /// parent are not, because they leave when they are detached.
    pub(crate) by_number: BTreeSet<Oid>,
    /// Whether a known relation was publishable but not published.
    pub(super) has_unpublished: bool,
    /// The approximate page at which the parent layer failed to read each relation.
    pub(crate) bad_pages: BTreeMap<Oid, u32>,
    /// The parent layer's schema, if it has a digest.
    pub(super) parent_schema: Option<ParentSchema>,
    /// The parent layer's large objects, and the snapshot under which it read them.
    pub(super) parent_objects: Option<(LargeObjectParts, SnapshotIds)>,
    /// The schemas and types of all known relations.
    pub(super) name_versions: NameVersions,
    /// What the parent layer knows for comparisons.
    pub(crate) parent: Option<ParentState>,
}

/// The end of the parent layer.
pub(crate) struct ParentState {
    pub(crate) end: LayerEnd,
    /// See [`DatabaseCatalog::last_commit`].
    pub(super) last_commit: Option<Transaction>,
    server_started_at: Option<Timestamp>,
    /// The snapshot and the definitions are `None` in layers from older releases.
    pub(crate) snapshot: Option<SnapshotIds>,
    pub(super) definitions: Option<DefinitionState>,
    /// See [`DatabaseCatalog::allowance`].
    pub(crate) allowance: u64,
    pub(crate) tables: BTreeMap<Oid, ParentTable>,
}

/// What the parent layer knows of a table's rows.
#[derive(Clone, Copy)]
pub(crate) struct ParentTable {
    pub(crate) equal: Option<LayerEnd>,
    pub(super) sum: Option<RowSum>,
    pub(super) row_estimate: Option<u64>,
}

impl ParentState {
    fn of(catalog: &DatabaseCatalog) -> Self {
        let tables = catalog.relations.iter().map(|entry| {
            let table = ParentTable {
                equal: entry.equal,
                sum: entry.sum,
                row_estimate: entry.row_estimate,
            };
            (entry.layout.oid, table)
        });
        Self {
            end: catalog.layer_end(),
            last_commit: catalog.last_commit,
            server_started_at: catalog.server_started_at,
            snapshot: catalog
                .definitions
                .as_ref()
                .and_then(|definitions| definitions.snapshot.parse().ok()),
            definitions: catalog.definitions.clone(),
            allowance: catalog.allowance,
            tables: tables.collect(),
        }
    }
}

impl WindowStart {
    pub(super) fn of(
        backup: &LoggedBackup,
        plan: &DatabasePlan,
        planned: &[Relation],
    ) -> Result<Self, Fault> {
        if plan.log.as_ref().is_some_and(|log| log.continues) {
            let parent = DatabaseCatalog::find(&backup.parent, plan.database)?;
            let parent = parent.ok_or_else(|| {
                Fault::invalid(format!(
                    "the parent's catalog of database {} is missing",
                    plan.name
                ))
            })?;
            return Ok(Self::of_parent(parent));
        }
        let mut window = Self::default();
        let target = TargetIndex::of(&backup.target);
        window.known.extend(&plan.covered);
        window.by_number.extend(&plan.covered);
        for relation in planned {
            // A relation without a definition only marks that its name exists.
            let is_marker = relation.definition.is_empty();
            if split_relation_id(relation.id).0 == plan.database && !is_marker {
                let plan = relation_plan(relation)?;
                if target.covers(&relation.name) {
                    window.by_number.insert(plan.layout.oid);
                }
                window.add(plan.layout, plan.standing);
            }
        }
        Ok(window)
    }

    pub(crate) fn of_parent(mut parent: DatabaseCatalog) -> Self {
        let mut window = Self::default();
        let state = ParentState::of(&parent);
        if let Some(snapshot) = &state.snapshot {
            let objects = std::mem::take(&mut parent.large_objects);
            window.parent_objects = Some((objects, snapshot.clone()));
        }
        window.parent = Some(state);
        window.parent_schema = ParentSchema::take(&mut parent);
        for entry in parent.relations {
            if !entry.is_only_a_partition {
                window.by_number.insert(entry.layout.oid);
            }
            window.add(entry.layout, entry.standing);
        }
        window.bad_pages.extend(parent.left_out.bad_pages);
        window
    }

    /// Whether a relation is backed up by its changes, unless they turn out to be incomplete.
    pub(super) fn tracks(&self, layout: &Layout) -> bool {
        self.planned
            .get(&layout.oid)
            .is_some_and(|planned| planned.layout.handling == layout.handling)
    }

    /// Returns the relations of `database` that the backup covers.
    pub(super) fn list_covered(
        &self,
        target: &Target,
        database: &str,
        relations: &[RelationFacts],
    ) -> BTreeSet<Oid> {
        covered_relations(target, database, &self.by_number, relations)
    }

    /// Returns the layouts with which the window's changes are read.
    pub(super) fn list_layouts(&self) -> Vec<Arc<Layout>> {
        let planned = self.planned.values();
        planned
            .map(|relation| Arc::clone(&relation.layout))
            .collect()
    }

    /// Returns when the server that the parent layer read had been started.
    pub(super) fn find_server_start(&self) -> Option<Timestamp> {
        self.parent.as_ref()?.server_started_at
    }

    pub(super) fn parent_table(&self, table: Oid) -> Option<ParentTable> {
        self.parent.as_ref()?.tables.get(&table).copied()
    }

    fn add(&mut self, layout: Layout, standing: RelationStamp) {
        self.known.insert(layout.oid);
        self.name_versions.add(&standing);
        let layout = Arc::new(layout);
        if !(layout.is_tracked() || layout.is_multiset() && standing.named.is_some()) {
            if layout.handling.has_rows() {
                self.unplanned.push(PlannedRelation { layout, standing });
            }
            return;
        }
        if !standing.is_in_log() {
            self.has_unpublished = true;
            return;
        }
        self.planned
            .insert(layout.oid, PlannedRelation { layout, standing });
    }
}
