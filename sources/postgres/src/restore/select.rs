//! The data that a restore selects from a backup. It has the databases as of the restore point and,
//! for each relation, its base objects and the layers whose changes apply.

mod block_remainder;
mod choice;
mod earlier_state;
mod end_times;
mod instant;
mod log;
mod log_gaps;
mod logged_state;
pub(crate) mod point;
pub(crate) mod relation_changes;
pub(crate) mod sequence_values;
pub(crate) mod short_lived_partitions;
pub(crate) mod skipped_objects;
mod stages;
pub(crate) mod table_states;
mod unknown_objects;

use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Fault, Position, Target};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use tokio::sync::OnceCell;

use self::choice::choose;
use self::end_times::note_end_times;
use self::instant::{InstantPosition, trim_to};
use self::log::LogRestore;
use self::logged_state::{LogEnd, LoggedState};
use self::point::RestoredPoint;
use self::skipped_objects::SkippedObjects;
use self::unknown_objects::UnknownObjects;
use crate::layer::catalog::RelationEntry;
use crate::layer::lineage::{Lineage, read_all};
use crate::log::scratch_dirs::ScratchDirs;
use crate::restore::{Finding, StagedTable, TableRestore};
use crate::server::layout::{Layout, Oid, WalPosition};

pub(crate) use crate::layer::lineage::{Base, BaseObject, LayerCatalog, broken};
pub(crate) use stages::Stage;

/// One relation with rows.
#[derive(Debug, Clone)]
pub(crate) struct SelectedRelation {
    pub(crate) layout: Layout,
    pub(crate) base: Base,
    /// The indexes of the layers whose changes apply, oldest first.
    pub(crate) changes: Vec<usize>,
}

/// The destination of a database's contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TargetDatabase {
    /// A new database, with everything (`None`) or with some tables.
    New(Option<BTreeSet<Oid>>),
    /// An existing database.
    Existing(Vec<StagedTable>),
}

impl TargetDatabase {
    /// Returns the tables to restore, or `None` for the whole database.
    fn tables(&self) -> Option<BTreeSet<Oid>> {
        match self {
            Self::New(tables) => tables.clone(),
            Self::Existing(tables) => Some(tables.iter().map(|table| table.oid).collect()),
        }
    }
}

/// One selected database.
#[derive(Debug)]
pub(crate) struct SelectedDatabase {
    /// The database's index in the restore. The names of hidden objects include it.
    pub(crate) number: u32,
    /// The database's layers, oldest first.
    pub(crate) layers: Vec<LayerCatalog>,
    /// The commits before this LSN are restored. `None` restores all.
    pub(crate) upto: Option<WalPosition>,
    /// The changes of the last layer, if that stands for the collected log.
    pub(crate) log: Option<Arc<LoggedState>>,
    /// What the user is told about the state that the collected log gives.
    pub(crate) findings: Vec<Finding>,
    /// The source's databases that existed at the restore point, and that no layer has. Only the
    /// first database lists them.
    pub(crate) new_databases: Vec<String>,
    /// The database's name on the target.
    pub(crate) name: String,
    pub(crate) into: TargetDatabase,
    pub(crate) stage: Stage,
    /// The SQL condition that selects the rows to restore.
    pub(crate) condition: Option<String>,
    /// The relations, sorted by OID.
    pub(crate) relations: Vec<SelectedRelation>,
    pub(crate) without: SkippedObjects,
    /// Whether the restore fills an existing empty database of that name, because the restoring
    /// role may not create one.
    pub(crate) in_place: OnceCell<bool>,
    /// The restore of tables into an existing database. It is built once, because it holds the list
    /// of all tables.
    pub(crate) existing: OnceLock<TableRestore>,
}

impl SelectedDatabase {
    fn new(number: u32, layers: Vec<LayerCatalog>, name: String, into: TargetDatabase) -> Self {
        Self {
            number,
            layers,
            upto: None,
            log: None,
            findings: Vec::new(),
            new_databases: Vec::new(),
            name,
            into,
            stage: Stage::Only,
            condition: None,
            relations: Vec::new(),
            without: SkippedObjects::default(),
            in_place: OnceCell::new(),
            existing: OnceLock::new(),
        }
    }

    pub(crate) fn newest(&self) -> Result<&LayerCatalog, Fault> {
        self.layers.last().ok_or_else(|| broken("it has no layers"))
    }

    /// Returns the database's name at the source.
    pub(crate) fn source_name(&self) -> Result<&str, Fault> {
        Ok(&self.newest()?.catalog.facts.name)
    }

    pub(crate) fn relation(&self, oid: Oid) -> Option<&SelectedRelation> {
        let place = (self.relations).binary_search_by_key(&oid, |it| it.layout.oid);
        self.relations.get(place.ok()?)
    }

    /// Returns the layer that has a relation's base objects, and the objects.
    pub(crate) async fn base_objects(
        &self,
        relation: &SelectedRelation,
        layer_reader: &dyn LayerReader,
    ) -> Result<(usize, Vec<BaseObject>), Fault> {
        let (base, oid) = (&relation.base, relation.layout.oid);
        base.objects(&self.layers, oid, layer_reader).await
    }

    /// Returns the tables to restore, or `None` for the whole database.
    pub(crate) fn chosen(&self) -> Option<BTreeSet<Oid>> {
        self.into.tables()
    }

    /// Returns the complete point that is restored, if any.
    pub(crate) fn point(&self) -> Option<&RestoredPoint> {
        match &self.log.as_ref()?.end {
            LogEnd::Point(point) => Some(point),
            LogEnd::Segment(_) => None,
        }
    }

    /// Whether a relation has rows that only a complete point has. They are loaded like changes.
    pub(crate) fn has_scanned_rows(&self, relation: &SelectedRelation) -> bool {
        (self.point()).is_some_and(|point| point.has_scanned_rows(relation.layout.oid))
    }

    /// Whether any layer may have changes for this relation.
    pub(crate) fn has_changes(&self, relation: &SelectedRelation) -> bool {
        self.has_scanned_rows(relation)
            || relation.changes.iter().any(|place| {
                let layer = self.layers.get(*place);
                let Some((layer, entry)) = layer.and_then(|layer| {
                    let entry = layer.relation(relation.layout.oid)?;
                    Some((layer, entry))
                }) else {
                    return false;
                };
                let has_objects = match self.history_of(*place) {
                    Some(_) => self.log.is_some() || !layer.catalog.versions.is_empty(),
                    None => !layer.catalog.rows.is_empty(),
                };
                // A row with versions in the window also has a final version, possibly a deletion,
                // unless a truncation removed it.
                let has_rows =
                    entry.changes.is_none_or(|it| it.rows > 0) || entry.truncated.is_some();
                has_objects && has_rows
            })
    }

    /// Returns the restore point if it lies inside the layer at `place`.
    pub(crate) fn history_of(&self, place: usize) -> Option<WalPosition> {
        self.upto.filter(|_| place + 1 == self.layers.len())
    }

    /// Returns the relations whose rows are restored.
    pub(crate) fn restored_entries(&self) -> Result<Vec<&RelationEntry>, Fault> {
        let chosen = self.chosen();
        let is_chosen = |oid: &Oid| {
            chosen.as_ref().is_none_or(|it| it.contains(oid))
                && !self.without.relations.contains(oid)
        };
        let relations = self.newest()?.catalog.relations.iter();
        Ok(relations
            .filter(|entry| entry.layout.handling.has_rows() && is_chosen(&entry.layout.oid))
            .collect())
    }

    /// Determines the objects and changes that make up each relation.
    fn resolve(&mut self) -> Result<(), Fault> {
        let mut relations = (self.restored_entries()?.into_iter())
            .map(|entry| self.selected_relation(entry))
            .collect::<Result<Vec<_>, _>>()?;
        relations.sort_by_key(|relation| relation.layout.oid);
        self.relations = relations;
        Ok(())
    }

    fn selected_relation(&self, entry: &RelationEntry) -> Result<SelectedRelation, Fault> {
        let oid = entry.layout.oid;
        let truncated = |place: usize, entry: &RelationEntry| match self.history_of(place) {
            Some(upto) => self.layers.get(place).and_then(|layer| {
                // The truncations are sorted.
                let truncations = &layer.catalog.truncations;
                let next = truncations.partition_point(|(of, at)| (*of, at.commit) < (oid, upto));
                let (of, at) = truncations.get(next.checked_sub(1)?)?;
                (*of == oid).then_some(*at)
            }),
            None => entry.truncated,
        };
        let lineage = Lineage::of(&self.layers, &entry.layout, truncated)?;
        if lineage.base == Base::Before {
            return Err(broken("its oldest layer depends on an earlier one"));
        }
        Ok(SelectedRelation {
            layout: entry.layout.clone(),
            base: lineage.base,
            changes: lineage.changes,
        })
    }
}

/// All databases of a restore, sorted by index.
#[derive(Debug)]
pub(crate) struct Selection {
    pub(crate) databases: Vec<SelectedDatabase>,
    /// Whether the role of a restore test may become every owner.
    pub(super) may_assign_owners: OnceCell<bool>,
}

impl Selection {
    /// Reads the catalog files of all layers and selects the data to restore.
    ///
    /// # Errors
    /// * `NotFound` if the backup lacks a requested object.
    /// * `NotCovered`, naming all objects whose state at the restore point is unknown, or a
    ///   partition that the backup omitted.
    /// * `Corrupted` if the layers are not consecutive.
    pub(crate) async fn read(
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
        scratch_dirs: &Arc<ScratchDirs>,
    ) -> Result<Self, Fault> {
        let mut chains = read_all(layer_reader).await?;
        let log = layer_reader.log();
        let log = log.as_deref().zip(restore.as_of);
        let log = log.map(|(log, as_of)| LogRestore {
            restore,
            as_of,
            log,
            layer_reader,
            scratch_dirs,
        });
        if let Some(log) = &log {
            log.trim(&mut chains);
        }
        // With a log, the point lies after the layers.
        let in_layers = restore.as_of.filter(|_| log.is_none());
        let mut unknown = UnknownObjects::new(layer_reader);
        if let Some(time) = in_layers.and_then(Position::time) {
            chains.values_mut().for_each(|chain| trim_to(time, chain));
        }
        let mut databases = Vec::new();
        for (database, name, into) in choose(restore, &chains)? {
            // One database may be restored into several, and each needs its own copy of the layers.
            let layers = match chains.get_mut(&database) {
                Some(chain) => std::mem::take(chain),
                None => Vec::new(),
            };
            let layers = if layers.is_empty() {
                again(&databases, database)?
            } else {
                layers
            };
            let number = u32::try_from(databases.len()).unwrap_or(u32::MAX);
            let mut selected = SelectedDatabase::new(number, layers, name, into);
            selected.condition =
                Some(restore.job_options.condition.clone()).filter(|it| !it.is_empty());
            selected.without =
                SkippedObjects::find(restore, selected.newest()?, &selected.into, layer_reader)
                    .await?;
            match InstantPosition::of(in_layers, &selected.layers, layer_reader).await? {
                InstantPosition::End => {}
                InstantPosition::Inside(upto) => {
                    selected.upto = Some(upto);
                    unknown
                        .look_at(&selected, restore.as_of, layer_reader)
                        .await?;
                }
                InstantPosition::Outside(why) => {
                    unknown.add_database(selected.source_name()?, &why)
                }
            }
            databases.push(selected);
        }
        if restore.target == Target::Source
            && databases.iter().any(|selected| selected.upto.is_some())
        {
            unknown
                .check_source_objects(&databases, layer_reader)
                .await?;
        }
        unknown.refuse(restore.as_of)?;
        if let Some(log) = &log {
            log.extend(&mut databases).await?;
        } else if restore.as_of.is_none() {
            note_end_times(&databases, layer_reader, &restore.notes)?;
        }
        databases
            .iter_mut()
            .try_for_each(SelectedDatabase::resolve)?;
        Box::pin(stages::split(restore, &mut databases, layer_reader)).await?;
        Ok(Self {
            databases,
            may_assign_owners: OnceCell::new(),
        })
    }
}

/// Copies the layers of an already selected database, for another destination.
fn again(others: &[SelectedDatabase], database: Oid) -> Result<Vec<LayerCatalog>, Fault> {
    let is_match = |selected: &&SelectedDatabase| {
        selected
            .layers
            .last()
            .is_some_and(|layer| layer.catalog.database == database)
    };
    let selected = others.iter().find(is_match);
    let selected = selected.ok_or_else(|| broken("it has no layers"))?;
    Ok(selected.layers.clone())
}
