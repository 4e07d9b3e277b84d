//! The data that a restore selects from a backup. It decides which objects come from which
//! state of each database, and refuses those that the state does not have.

mod choice;
mod customer;
mod dropped_tables;
mod earlier_state;
mod end_times;
mod log;
mod log_gaps;
mod lost_rows;
pub mod mask;
mod point;
mod revised_tables;
mod sample;
pub mod secrets;
pub mod sequence_values;
pub mod short_lived_partitions;
mod sizes;
pub mod skipped_objects;
mod stages;
mod unknown_objects;

use holdfast_postgres_customer::CustomerRows;
use holdfast_postgres_layer::catalog::RelationEntry;
use holdfast_postgres_layer::lineage::read_all;
use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_mask::{MaskPlan, RelationSample};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_state::increment::KnownState;
use holdfast_postgres_state::instant::{InstantPosition, trim_to};
use holdfast_postgres_state::point::UnusablePoints;
use holdfast_postgres_state::{DatabaseState, RowLookup};
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{AsOf, ErrorCode, Fault, Position, Target, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use tokio::sync::OnceCell;

use self::choice::choose;
use self::customer::narrow_to_customer;
use self::end_times::note_end_times;
use self::log::LogRestore;
use self::mask::plan_masks;
use self::sample::{DatabaseSample, narrow_to_sample};
use self::skipped_objects::SkippedObjects;
use self::unknown_objects::UnknownObjects;
use crate::placement::Placement;
use crate::provider_share::SourceServer;
use crate::{Finding, StagedTable, TableRestore};

pub use holdfast_postgres_layer::lineage::{Base, BaseObject, LayerCatalog, broken};
pub(crate) use holdfast_postgres_state::SelectedRelation;
pub(crate) use stages::SelectionStage;

/// The destination of a database's contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TargetDatabase {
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
pub struct SelectedDatabase {
    /// The database's index in the restore. The names of hidden objects include it.
    pub number: u32,
    pub state: DatabaseState,
    /// The state's time, if it is not the requested one.
    pub earlier_time: Option<Timestamp>,
    /// Whether the state is an earlier one, after which nothing changed until the requested time.
    pub is_quiet: bool,
    /// The complete points whose changes have turned out not to fit them.
    unusable_points: Option<UnusablePoints>,
    /// What the user is told about the state that the collected log gives.
    pub findings: Vec<Finding>,
    /// The source's databases that existed at the restore point, and that no layer has. Only the
    /// first database lists them.
    pub(crate) new_databases: Vec<String>,
    /// The database's name on the target.
    pub name: String,
    pub(crate) into: TargetDatabase,
    pub(crate) stage: SelectionStage,
    /// The SQL condition that selects the rows to restore.
    pub condition: Option<String>,
    /// The only rows to restore, if they are one customer's.
    pub customer: Option<Arc<CustomerRows>>,
    /// The masks of the rows, if the restore is a masked copy.
    pub mask: Option<Arc<MaskPlan>>,
    /// Some rows of the relations whose masks may violate a constraint.
    pub(crate) mask_samples: Vec<RelationSample>,
    pub without: SkippedObjects,
    pub(crate) sample: DatabaseSample,
    /// The tables of pg_cron, if the database is a standby. Its state then lacks them.
    pub job_tables: Vec<SelectedRelation>,
    pub(crate) source: Arc<SourceServer>,
    pub placement: OnceCell<Placement>,
    /// The restore of tables into an existing database. It is built once, because it holds the list
    /// of all tables.
    pub(crate) existing: OnceLock<TableRestore>,
}

impl SelectedDatabase {
    fn new(number: u32, layers: Vec<LayerCatalog>, name: String, into: TargetDatabase) -> Self {
        Self {
            number,
            state: DatabaseState::new(layers),
            earlier_time: None,
            is_quiet: false,
            unusable_points: None,
            findings: Vec::new(),
            new_databases: Vec::new(),
            name,
            into,
            stage: SelectionStage::Only,
            condition: None,
            customer: None,
            mask: None,
            mask_samples: Vec::new(),
            without: SkippedObjects::default(),
            sample: DatabaseSample::default(),
            job_tables: Vec::new(),
            source: Arc::default(),
            placement: OnceCell::new(),
            existing: OnceLock::new(),
        }
    }

    pub fn newest(&self) -> Result<&LayerCatalog, Fault> {
        self.state.newest()
    }

    /// Returns the placement, which the caller has had decided.
    pub(crate) fn placed(&self) -> Result<&Placement, Fault> {
        let placement = self.placement.get();
        placement.ok_or_else(|| Fault::internal("a database of the restore has no place"))
    }

    /// Whether the restore has the database's large objects, if it has all of its tables.
    pub fn has_large_objects(&self) -> bool {
        !self.sample.skips_large_objects && self.customer.is_none() && self.mask.is_none()
    }

    pub(crate) fn is_rest(&self) -> bool {
        matches!(self.stage, SelectionStage::Rest)
    }

    /// Returns the database's name at the source.
    pub fn source_name(&self) -> Result<&str, Fault> {
        Ok(&self.newest()?.catalog.facts.name)
    }

    /// Returns the tables to restore, or `None` for the whole database.
    pub fn chosen(&self) -> Option<BTreeSet<Oid>> {
        self.into.tables()
    }

    /// Returns the relations whose rows are restored.
    pub(crate) fn restored_entries(&self) -> Result<Vec<&RelationEntry>, Fault> {
        Ok(list_restored(self.newest()?, &self.into, &self.without).collect())
    }

    /// Returns the OIDs of the relations whose rows are restored.
    fn restored_tables(&self) -> Result<BTreeSet<Oid>, Fault> {
        let entries = self.restored_entries()?.into_iter();
        Ok(entries.map(|entry| entry.layout.oid).collect())
    }
}

/// Lists the relations of a layer whose rows a restore puts `into` a database.
fn list_restored<'a>(
    layer: &'a LayerCatalog,
    into: &TargetDatabase,
    without: &'a SkippedObjects,
) -> impl Iterator<Item = &'a RelationEntry> + use<'a> {
    let chosen = into.tables();
    layer.catalog.relations.iter().filter(move |entry| {
        let oid = &entry.layout.oid;
        entry.layout.handling.has_rows()
            && chosen.as_ref().is_none_or(|chosen| chosen.contains(oid))
            && !without.relations.contains(oid)
    })
}

/// All databases of a restore, sorted by index.
#[derive(Debug)]
pub struct Selection {
    pub databases: Vec<SelectedDatabase>,
    /// Whether the role of a restore test may become every owner.
    pub(crate) may_assign_owners: OnceCell<bool>,
}

impl Selection {
    /// Returns the server that was backed up, which all databases share.
    pub(crate) fn source(&self) -> Arc<SourceServer> {
        let first = self.databases.first();
        first
            .map(|database| Arc::clone(&database.source))
            .unwrap_or_default()
    }

    /// Reads the catalog files of all layers and selects the data to restore.
    ///
    /// # Errors
    /// * `NotFound` if the backup lacks a requested object.
    /// * `NotCovered`, naming all objects whose state at the restore point is unknown, or a
    ///   partition that the backup omitted.
    /// * `Corrupted` if the layers are not consecutive.
    pub async fn read(
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
        scratch_dirs: &Arc<ScratchDirs>,
    ) -> Result<Self, Fault> {
        Self::read_since(restore, None, layer_reader, scratch_dirs).await
    }

    /// Like [`Self::read`], for a file that may be given away.
    ///
    /// # Errors
    /// The same.
    pub async fn read_for_export(
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
        scratch_dirs: &Arc<ScratchDirs>,
    ) -> Result<Self, Fault> {
        let keeps_logins = restore.options.keep_logins;
        Self::select(restore, None, keeps_logins, layer_reader, scratch_dirs).await
    }

    /// Like [`Self::read`], but skips the part of the log that a state of the only database has.
    pub(crate) async fn read_since(
        restore: &LoggedRestore,
        known: Option<KnownState>,
        layer_reader: &dyn LayerReader,
        scratch_dirs: &Arc<ScratchDirs>,
    ) -> Result<Self, Fault> {
        Self::select(restore, known, true, layer_reader, scratch_dirs).await
    }

    async fn select(
        restore: &LoggedRestore,
        known: Option<KnownState>,
        keeps_logins: bool,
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
        let taken_at = log.as_ref().and_then(|log| log.trim(&mut chains));
        let mut revised = None;
        if let Some(log) = &log
            && known.is_none()
        {
            revised = Box::pin(log.select_revised(&chains)).await?;
        }
        let mut databases = match revised {
            Some(selected) => vec![selected],
            None => {
                let selecting =
                    select_databases(restore, known, chains, log.as_ref(), layer_reader);
                let explain =
                    |fault| explain_missing(fault, taken_at, log.as_ref().map(|own| own.as_of));
                Box::pin(selecting).await?.map_err(explain)?
            }
        };
        for selected in &mut databases {
            selected.condition =
                Some(restore.options.condition.clone()).filter(|sql| !sql.is_empty());
            selected.findings.extend(selected.find_loss(restore));
            let tables = selected.restored_tables()?;
            selected.state.resolve(&tables, layer_reader).await?;
        }
        let lookup = RowLookup {
            scratch_dirs,
            layer_reader,
        };
        Box::pin(plan_masks(restore, &mut databases, lookup)).await?;
        Box::pin(narrow_to_customer(
            restore,
            keeps_logins,
            &mut databases,
            layer_reader,
            scratch_dirs,
        ))
        .await?;
        if secrets::is_for_others(restore) {
            databases.iter_mut().for_each(secrets::remove_settings);
        }
        Box::pin(narrow_to_sample(restore, &mut databases, layer_reader)).await?;
        Box::pin(stages::split(restore, &mut databases, layer_reader)).await?;
        Ok(Self {
            databases,
            may_assign_owners: OnceCell::new(),
        })
    }
}

/// Selects each database at the restore point, or at an earlier state. The inner error says why the request
/// cannot be met from the layers' objects.
async fn select_databases(
    restore: &LoggedRestore,
    known: Option<KnownState>,
    mut chains: BTreeMap<Oid, Vec<LayerCatalog>>,
    log: Option<&LogRestore<'_>>,
    layer_reader: &dyn LayerReader,
) -> Result<Result<Vec<SelectedDatabase>, Fault>, Fault> {
    // With a log, the point lies after the layers.
    let in_layers = if log.is_none() { restore.as_of } else { None };
    let mut unknown = UnknownObjects::new(layer_reader);
    if let Some(time) = in_layers.and_then(Position::time) {
        for chain in chains.values_mut() {
            trim_to(time, chain);
        }
    }
    let mut databases = Vec::new();
    let choices = match choose(restore, &chains) {
        Ok(choices) => choices,
        Err(fault) => return Ok(Err(fault)),
    };
    for (database, name, into) in choices {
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
        selected.state.known.clone_from(&known);
        selected.without =
            SkippedObjects::find(restore, selected.newest()?, &selected.into, layer_reader).await?;
        match InstantPosition::of(in_layers, &selected.state.layers, layer_reader).await? {
            InstantPosition::End => {}
            InstantPosition::Inside(upto) => {
                selected.state.upto = Some(upto);
                unknown
                    .look_at(&selected, restore.as_of, layer_reader)
                    .await?;
            }
            InstantPosition::Outside(why) => unknown.add_database(selected.source_name()?, &why),
        }
        databases.push(selected);
    }
    if restore.target == Target::Source
        && databases
            .iter()
            .any(|selected| selected.state.upto.is_some())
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
    Ok(Ok(databases))
}

/// Copies the layers of an already selected database, for another destination.
fn again(others: &[SelectedDatabase], database: Oid) -> Result<Vec<LayerCatalog>, Fault> {
    let is_match = |selected: &&SelectedDatabase| {
        selected
            .state
            .layers
            .last()
            .is_some_and(|layer| layer.catalog.database == database)
    };
    let selected = others.iter().find(is_match);
    let selected = selected.ok_or_else(|| broken("it has no layers"))?;
    Ok(selected.state.layers.clone())
}

/// Explains that an object is only in a layer whose final snapshot was taken after the restore point. `in_log` is
/// that point, if it lies in the collected log.
fn explain_missing(fault: Fault, taken_at: Option<Timestamp>, in_log: Option<Position>) -> Fault {
    if fault.code != ErrorCode::NotFound {
        return fault;
    }
    let Some(taken_at) = taken_at else {
        let Some(as_of) = in_log else { return fault };
        let message = format!("{} as of {}", fault.message, AsOf::from(as_of));
        return Fault::new(ErrorCode::NotCovered, message)
            .hint("restore a later time, or use the name that it had then");
    };
    let message = format!(
        "{} at that time: it does not record the state of that object until {taken_at}",
        fault.message
    );
    Fault::new(ErrorCode::NotCovered, message).hint(format!(
        "restore as_of {taken_at} or later, or use its earlier name"
    ))
}
