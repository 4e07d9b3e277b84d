//! The restore plan: what will be created, and the outcome for each object. It is derived from the
//! selected backup data and the state of the target server. A dry run shows the findings. A restore
//! fails on the blocking ones, notes the others, and then executes the plan.

pub(crate) mod condition;
mod database;
pub mod definitions;
pub(crate) mod finding;
pub(crate) mod globals;
pub(crate) mod logins;
mod mask_trial;
mod missing_roles;
pub(crate) mod needed_roles;
mod objects;
mod other_application;
pub(crate) mod patterns;
pub(crate) mod private_server;
pub(crate) mod report;
mod rights;
mod settings;
mod speed;
mod tables;
mod target_facts;
mod trial;
mod watchers;

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_schema::{Archive, Clause, Entry, EntryId, Kind, OWN_PUBLICATIONS};
use holdfast_postgres_server::session::Session;
use holdfast_source::{LayerReader, LoggedRestore, ShortfallKind};
use holdfast_types::{ErrorCode, Fault, Target};
use std::collections::{BTreeMap, BTreeSet};

use self::definitions::{DatabaseSchema, read_definitions};
use self::other_application::find_other_application;
use crate::database_destination::placed_destination;
use crate::early_opening::is_open;
use crate::for_standby::is_standby;
use crate::for_standby::pg_cron::check_job_scheduler;
use crate::load::generated_columns::find_joining_columns;
use crate::load::large_objects::LargeObjectRoles;
use crate::placement::place_database;
use crate::resources::Resources;
use crate::select::skipped_objects::missing_databases;
use crate::select::{
    SelectedDatabase, Selection, SelectionStage, TargetDatabase, short_lived_partitions,
};
use crate::{DatabaseDestination, DatabaseRestore, RestoreServer, TableRestore};

pub use database::RestoredDatabase;
pub use finding::{Finding, PlanLevel};
pub(crate) use finding::{MISSING_ROLE, join_names, list_in_notes, merge_findings};
pub(crate) use globals::GlobalsPlan;
pub(crate) use missing_roles::spare_missing_roles;
pub(crate) use rights::keep_rights;
pub use rights::limit_rights;
pub use tables::TablePlan;
pub use target_facts::roles;
pub(crate) use target_facts::usable_tablespaces;
pub use target_facts::{TargetFacts, may_create_databases};

/// The objects that a restore will create.
pub struct ObjectPlan<'a> {
    /// The target server, including the roles that the restore will create.
    pub target: TargetFacts,
    /// The roles, memberships and tablespaces to create. They come first.
    pub globals: GlobalsPlan,
    /// The databases to create or to add tables to, in order.
    pub databases: Vec<PlannedDatabase<'a>>,
    /// The findings, each with its database, or `None` for the server's own objects.
    pub findings: Vec<(Option<String>, Finding)>,
}

/// A database to create or to add tables to.
pub struct PlannedDatabase<'a> {
    pub selected: &'a SelectedDatabase,
    pub definitions: DatabaseSchema,
    pub contents: PlannedContents,
}

/// The contents to create: a whole database, or tables in an existing one.
pub enum PlannedContents {
    Database(Box<DatabaseRestore>),
    Tables(Box<(TableRestore, TablePlan)>),
}

impl ObjectPlan<'_> {
    fn add(&mut self, database: Option<&str>, findings: impl IntoIterator<Item = Finding>) {
        let database = database.map(str::to_owned);
        let findings = findings.into_iter();
        self.findings
            .extend(findings.map(|finding| (database.clone(), finding)));
    }
}

/// Plans a restore. This changes neither the server nor the cached state of jobs.
///
/// # Errors
/// Any error from the server or the layer reader, except those that mean that something cannot
/// be restored.
pub async fn plan_restore<'a>(
    resources: &Resources,
    restore: &LoggedRestore,
    selection: &'a Selection,
    maintenance: &Session,
    layer_reader: &dyn LayerReader,
) -> Result<ObjectPlan<'a>, Fault> {
    let server = &resources.server;
    let mut plan = ObjectPlan {
        target: TargetFacts::read(maintenance).await?,
        globals: GlobalsPlan::default(),
        databases: Vec::new(),
        findings: Vec::new(),
    };
    if plan.target.in_recovery {
        let help = "restore into the primary";
        plan.add(
            None,
            [Finding::blocks("the server", "it is a standby", help)],
        );
        return Ok(plan);
    }
    let planning = globals::plan(
        restore,
        selection,
        &mut plan.target,
        maintenance,
        layer_reader,
    );
    let (globals, findings) = Box::pin(planning).await?;
    plan.globals = globals;
    plan.add(None, findings);
    for selected in &selection.databases {
        plan.add(Some(&selected.name), selected.findings.clone());
        plan.add(
            None,
            selected.new_databases.iter().map(|name| new_database(name)),
        );
    }
    if restore.options.globals_only {
        return Ok(plan);
    }
    plan.add(None, missing_databases(restore, layer_reader)?);
    let mut selected = selection.databases.iter();
    if selected.any(|database| matches!(database.into, TargetDatabase::Existing(_)))
        && let Err(fault) = resources.find_dump_tool(plan.target.major).await
    {
        plan.add(None, [Finding::of_fault("pg_dump", fault)?]);
    }
    let mut taken = BTreeSet::new();
    for selected in &selection.databases {
        match selected.stage {
            SelectionStage::Only => {}
            // The plan of the first stage covers the whole database.
            SelectionStage::Rest => continue,
            SelectionStage::First(_) => {
                if Box::pin(is_open(server, restore, selected, maintenance)).await? {
                    continue;
                }
                if !plan.target.may_create_databases {
                    let why = "the role may not create databases, which first tables need";
                    let help = "ALTER ROLE … CREATEDB, or leave out first_tables";
                    plan.add(None, [Finding::blocks(object(selected), why, help)]);
                }
            }
        }
        place_database(server, restore, selected, Some(maintenance), layer_reader).await?;
        let definitions = read_definitions(server, restore, selected, &plan.target, layer_reader);
        let mut findings = match definitions.await {
            Ok(definitions) if is_bare(restore, selected, &definitions.subset) => {
                // The database may have had tables that the backup could not read.
                plan.add(Some(&selected.name), selected.without.findings());
                continue;
            }
            Ok(definitions) => {
                let target = &plan.target;
                let planning =
                    plan_database(server, restore, selected, &definitions, target, maintenance);
                let (contents, mut findings) = Box::pin(planning).await?;
                let large = of_large_objects(restore, selected, target, layer_reader);
                findings.extend(large.await?);
                plan.databases.push(PlannedDatabase {
                    selected,
                    definitions,
                    contents,
                });
                findings
            }
            // A table inherits from one that is not restored.
            Err(fault) if fault.code == ErrorCode::FailedPrecondition => {
                vec![Finding::of_fault(object(selected), fault)?]
            }
            Err(fault) => return Err(fault),
        };
        let twins = twins(selected, &mut taken);
        merge_findings(&mut findings, twins);
        findings.extend(short_lived_partitions::findings(selected)?);
        plan.add(Some(&selected.name), findings);
    }
    Ok(plan)
}

async fn plan_database(
    server: &RestoreServer,
    restore: &LoggedRestore,
    selected: &SelectedDatabase,
    definitions: &DatabaseSchema,
    target: &TargetFacts,
    maintenance: &Session,
) -> Result<(PlannedContents, Vec<Finding>), Fault> {
    let (contents, mut findings) = match placed_destination(server, restore, selected)? {
        DatabaseDestination::New(new) => {
            let placement = selected.placed()?;
            let database = RestoredDatabase {
                facts: &placement.facts,
                archive: &definitions.subset,
                name: &selected.name,
                options: &definitions.options,
                target,
            };
            let mut findings = match new.check_destination(maintenance).await {
                Ok(special) => {
                    let mut differences: Vec<String> = special.into_iter().collect();
                    if !new.is_test() {
                        differences.extend(
                            placement.describe_differences(&selected.newest()?.catalog.facts),
                        );
                    }
                    let differences = (!differences.is_empty()).then(|| differences.join("; "));
                    database.findings(server, differences).await?
                }
                Err(fault) => {
                    let taken = Finding::of_fault(object(selected), fault)?;
                    let mut findings = database.findings(server, None).await?;
                    findings.retain(|finding| {
                        finding.object != taken.object || finding.level == PlanLevel::Blocks
                    });
                    findings.insert(0, taken);
                    findings
                }
            };
            if new.replaces_any && !new.is_in_place() {
                let other =
                    find_other_application(server, selected, &definitions.archive, maintenance);
                findings.extend(Box::pin(other).await?);
                if is_standby(maintenance, &selected.name).await? {
                    let help =
                        "choose another name, or cancel the standby's job and drop its database";
                    findings.push(Finding::blocks(object(selected), "it is a standby", help));
                }
            }
            (PlannedContents::Database(Box::new(new)), findings)
        }
        DatabaseDestination::Existing(tables) => {
            let tables = tables.with_lookups(definitions.options.lookups.clone());
            let plan = tables.plan(&definitions.subset, target).await?;
            let mut findings = plan.findings.clone();
            if restore.options.reads_rows() {
                findings.extend(find_joining_columns(selected, &definitions.archive));
            }
            (PlannedContents::Tables(Box::new((tables, plan))), findings)
        }
    };
    if let TargetDatabase::New(Some(chosen)) = &selected.into {
        let others = definitions.subset.entries.iter();
        let others = others.filter(|other| other.label == "TABLE" && !chosen.contains(&other.oid));
        let why = "a restored table depends on it";
        let help = "restore that table too, skip foreign keys to it with skip_missing_foreign_keys, or restore its sequences without it with skip_missing_sequence_owners";
        let others = others.map(|entry| Finding::blocks(entry.display_name(), why, help));
        merge_findings(&mut findings, others);
    }
    merge_findings(&mut findings, definitions.differences.iter().cloned());
    merge_findings(&mut findings, selected.without.findings());
    merge_findings(&mut findings, lone_partitions(selected, definitions));
    merge_findings(&mut findings, lone_children(selected, &definitions.archive));
    merge_findings(&mut findings, subscriptions(definitions));
    findings.extend(Box::pin(mask_trial::try_masks(maintenance, selected)).await?);
    let scheduler = Box::pin(check_job_scheduler(server, restore, selected)).await?;
    merge_findings(&mut findings, scheduler);
    let patterns = patterns::findings(restore, selected, definitions)?;
    merge_findings(&mut findings, patterns);
    Ok((contents, findings))
}

/// Returns a database's name as it appears in findings.
fn object(selected: &SelectedDatabase) -> String {
    format!("database {}", selected.name.escape_debug())
}

fn new_database(name: &str) -> Finding {
    let object = format!("database {}", name.escape_debug());
    Finding::missing(object, "it was created after the last backup")
        .with_shortfall(ShortfallKind::Database(name.to_owned()))
}

/// Returns a finding for each object whose new name collides with another in the same restore.
fn twins(selected: &SelectedDatabase, taken: &mut BTreeSet<[String; 3]>) -> Vec<Finding> {
    let name = |schema: &str, name: &str| {
        let names = [selected.name.as_str(), schema, name];
        names.map(str::to_owned)
    };
    let places = match &selected.into {
        TargetDatabase::New(_) => vec![(name("", ""), object(selected))],
        TargetDatabase::Existing(tables) => {
            let tables = tables.iter();
            let tables =
                tables.map(|table| (name(&table.to_schema, &table.to_name), table.new_name()));
            tables.collect()
        }
    };

    let why = "another object in the backup would get the same name";
    let help = "restore them one after the other, under different names";
    let mut findings = Vec::new();
    for (place, object) in places {
        let is_free = taken.insert(place);
        if !is_free {
            findings.push(Finding::blocks(object, why, help));
        }
    }
    findings
}

/// Returns a finding for each partition that is not restored although its parent is. Rows would
/// otherwise be missing silently.
fn lone_partitions(selected: &SelectedDatabase, definitions: &DatabaseSchema) -> Vec<Finding> {
    let Some(chosen) = selected.chosen() else {
        return Vec::new();
    };
    let entries = &definitions.archive.entries;
    let is_table = |entry: &&Entry| matches!(entry.kind(), Kind::Table | Kind::ForeignTable);
    let tables = entries.iter().filter(is_table);
    let tables: BTreeMap<EntryId, &Entry> = tables.map(|entry| (entry.id, entry)).collect();
    let mut lone: BTreeMap<EntryId, &Entry> = BTreeMap::new();
    for attach in entries.iter().filter(|entry| entry.label == "TABLE ATTACH") {
        let both = attach.needs.iter().filter_map(|id| tables.get(id).copied());
        let (own, others): (Vec<_>, Vec<_>) = both.partition(|table| chosen.contains(&table.oid));
        if !own.is_empty() {
            let partitions = others
                .into_iter()
                .filter(|other| (&other.schema, &other.name) == (&attach.schema, &attach.name));
            lone.extend(partitions.map(|partition| (partition.id, partition)));
        }
    }
    let why = "it is a partition of a restored table";
    let help = "name the partitions too: the backup has no record of them, or lacks their rows";
    let lone = lone.values();
    lone.map(|entry| Finding::blocks(entry.display_name(), why, help))
        .collect()
}

/// Returns a finding for each restored table whose children by inheritance are not restored. A query
/// of the table showed their rows too.
pub fn lone_children(selected: &SelectedDatabase, archive: &Archive) -> Vec<Finding> {
    let Some(chosen) = selected.chosen() else {
        return Vec::new();
    };
    let by_id = archive.by_id();
    let is_left = |table: &&Entry| {
        !chosen.contains(&table.oid) && !selected.without.relations.contains(&table.oid)
    };
    let heirs = archive.entries.iter();
    let heirs =
        heirs.filter(|heir| heir.kind() == Kind::Table && heir.has_clause(Clause::Inheritance));
    let mut children: BTreeMap<(String, String), Vec<&str>> = BTreeMap::new();
    for child in heirs.filter(is_left) {
        let parents = child.needs.iter().filter_map(|id| by_id.get(id));
        for parent in parents.filter(|parent| parent.is_table() && chosen.contains(&parent.oid)) {
            children
                .entry((parent.display_name(), name_table(parent)))
                .or_default()
                .push(&child.name);
        }
    }
    let finding = |((parent, name), children): ((String, String), Vec<&str>)| {
        let why = format!(
            "it is in tables that inherit from it, which are not restored: {}",
            list(&children)
        );
        // Only the catalogs of TimescaleDB, which come with the whole database, make them its chunks.
        let help = if children.iter().all(|child| child.starts_with("_hyper_")) {
            "restore the whole database under another name, and copy the hypertable's rows from there"
        } else {
            "name those tables too, or restore the whole database"
        };
        Finding::missing(format!("a part of the rows of {parent}"), why)
            .help(help)
            .with_shortfall(ShortfallKind::Table(name))
    };
    children.into_iter().map(finding).collect()
}

/// Returns a table's schema and name, as the name of a shortfall has them.
pub(crate) fn name_table(table: &Entry) -> String {
    format!(
        "{}.{}",
        table.schema.as_deref().unwrap_or_default(),
        table.name
    )
}

/// Returns a finding for each subscription that is restored.
fn subscriptions(definitions: &DatabaseSchema) -> Vec<Finding> {
    let entries = definitions.subset.entries.iter();
    let restored =
        entries.filter(|entry| entry.label == "SUBSCRIPTION" && definitions.options.subscriptions);
    let finding = |entry: &Entry| Finding::changed(entry.display_name(), "it is disabled");
    restored.map(finding).collect()
}

/// Returns the roles that own a restored database, or an object in one.
pub(crate) async fn owners(
    selection: &Selection,
    layer_reader: &dyn LayerReader,
) -> Result<BTreeSet<String>, Fault> {
    let mut owners = BTreeSet::new();
    for database in &selection.databases {
        let newest = database.newest()?;
        let archive = Archive::parse(
            &layer_reader
                .blob(newest.layer, &newest.catalog.schema)
                .await?,
        )?;
        owners.extend(archive.entries.into_iter().filter_map(|entry| entry.owner));
        owners.insert(newest.catalog.facts.owner.clone());
    }
    Ok(owners)
}

/// Returns the findings for large objects, which the schema does not list.
async fn of_large_objects(
    restore: &LoggedRestore,
    selected: &SelectedDatabase,
    target: &TargetFacts,
    layer_reader: &dyn LayerReader,
) -> Result<Vec<Finding>, Fault> {
    let options = &restore.options;
    let count = selected.newest()?.catalog.large_objects.count;
    let is_whole = matches!(selected.into, TargetDatabase::New(None))
        && selected.customer.is_none()
        && selected.mask.is_none();
    if !is_whole || options.schema_only || count == 0 {
        return Ok(Vec::new());
    }
    let object = format!("{count} large objects");
    let roles = LargeObjectRoles::read(selected, layer_reader).await?;
    let owners = join_names(&(&roles.owners - &target.roles));
    let mut findings = vec![if owners.is_empty() || !options.rights.owners {
        Finding::restored(object)
    } else if options.rights.skip_missing_roles {
        Finding::changed(
            object,
            format!("those whose owners do not exist will belong to the restoring role: {owners}"),
        )
    } else {
        let why = format!("some of their owners do not exist: {owners}");
        Finding::blocks(object, why, MISSING_ROLE)
    }];
    let grantees = join_names(&(&roles.grantees - &target.roles));
    if options.rights.grants && !grantees.is_empty() {
        let how = format!("left out for roles that do not exist: {grantees}");
        findings.push(Finding::changed("rights on large objects", how));
    }
    Ok(findings)
}

/// The databases that every server has. A restore of a whole source skips them if they are empty.
pub(crate) const OWN_DATABASES: [&str; 2] = ["postgres", "template1"];

/// Whether a database is skipped because every server has it and it is empty.
///
/// A restore of only globals skips all databases.
pub(crate) fn is_bare(
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    archive: &Archive,
) -> bool {
    if restore.options.globals_only {
        return true;
    }
    restore.target == Target::Source
        && OWN_DATABASES.contains(&database.name.as_str())
        && database.state.relations.is_empty()
        && archive.entries.iter().all(|entry| match entry.kind() {
            Kind::Session | Kind::Database | Kind::Rights | Kind::Remark => true,
            // Before version 15, `public` had a different owner than in a new database of later
            // versions.
            Kind::Schema => entry.name == "public",
            // The backup's own publication.
            Kind::Publication => entry.name.starts_with(OWN_PUBLICATIONS),
            _ => false,
        })
}
