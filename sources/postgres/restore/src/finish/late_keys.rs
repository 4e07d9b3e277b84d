//! Validates the foreign keys of large tables after their database has opened. The server enforces them from the start.
//!
//! The rows of a whole database fulfil its keys, unless the source had orphans, and those never stop a restore. So the
//! application need not wait for this step.
//!
//! # Crash consistency
//! The step has no marks. Each attempt chooses the same keys, and validating a valid key does nothing.

use holdfast_postgres_schema::{Clause, Plan, Step};
use holdfast_postgres_server::identifier::qualified;
use holdfast_postgres_server::session::{Session, sql_state};
use holdfast_source::{LayerReader, LoggedRestore, RestorePurpose};
use holdfast_types::{Fault, NoteKind, OPEN_EARLY};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use tokio_postgres::error::SqlState;

use crate::destination::fallbacks::{describe_unvalidated, is_final, reason};
use crate::destination::search_paths::make;
use crate::plan::definitions::DatabaseSchema;
use crate::resources::Resources;
use crate::select::{SelectedDatabase, SelectionStage, TargetDatabase};
use crate::{DatabaseRestore, RestoreProgress, RestoreReporter, RestoreServer, run_on_sessions};

/// The size of the smallest table whose keys wait. Those of a smaller one take no longer than a new session.
const LARGE_BYTES: u64 = 4 << 20;

/// The keys of one table. They are validated in turn, because each locks the others out.
struct TableKeys {
    bytes: u64,
    validations: Vec<Step>,
}

/// The keys of one database that are validated beside the application, by table.
#[derive(Default)]
pub(super) struct LateKeys(BTreeMap<String, TableKeys>);

/// Whether the restore brings back a database as it was, under a free name, and no outcome of a key would stop it.
fn is_plain(restore: &LoggedRestore, database: &SelectedDatabase, new: &DatabaseRestore) -> bool {
    restore.purpose == RestorePurpose::Restore
        && !restore.options.schema_only
        && restore.options.run_sql.is_empty()
        && !restore.notes.is_strict()
        && matches!(database.into, TargetDatabase::New(None))
        && matches!(database.stage, SelectionStage::Only)
        && database.mask.is_none()
        && database.customer.is_none()
        && !new.replaces_any
        && new.spare.is_none()
}

/// Whether the published database lets the restore in, shows it all rows, and fires no trigger for its statements.
fn stays_accessible(new: &DatabaseRestore, plan: &Plan, definitions: &DatabaseSchema) -> bool {
    let mut entries = definitions.subset.entries.iter();
    new.facts.allow_connections
        && new.facts.connection_limit < 0
        && plan.event_triggers.is_empty()
        && !entries.any(|entry| entry.has_clause(Clause::ForcedRowSecurity))
}

/// Whether the restoring role has the privileges of all owners.
async fn inherits_from_owners(
    server: &RestoreServer,
    new: &DatabaseRestore,
    definitions: &DatabaseSchema,
) -> Result<bool, Fault> {
    const OTHERS: &str = "SELECT FROM pg_catalog.pg_roles
        WHERE rolname::pg_catalog.text = ANY($1) AND NOT pg_catalog.pg_has_role(oid, 'USAGE')";
    let entries = definitions.subset.entries.iter();
    let owning = entries.filter(|entry| ["TABLE", "SCHEMA"].contains(&entry.label.as_str()));
    let mut owners: BTreeSet<&str> = owning.filter_map(|entry| entry.owner.as_deref()).collect();
    // The owner of a database is a member of this role only inside it.
    owners.remove("pg_database_owner");
    owners.insert(&new.facts.owner);
    let owners: Vec<_> = owners.into_iter().collect();
    let session = server.maintenance().await?;
    Ok(session.query(OTHERS, &[&owners]).await?.is_empty())
}

impl LateKeys {
    /// Takes the validations that can wait out of `plan`.
    pub(super) async fn extract(
        plan: &mut Plan,
        restore: &LoggedRestore,
        database: &SelectedDatabase,
        definitions: &DatabaseSchema,
        new: &DatabaseRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        if !is_plain(restore, database, new) || !stays_accessible(new, plan, definitions) {
            return Ok(Self::default());
        }
        let keys = plan.after.iter().filter_map(|step| step.validated.as_ref());
        let referring: BTreeSet<&String> = keys.map(|key| &key.table).collect();
        // A partitioned table has no rows of its own, so it is never among these.
        let mut large = BTreeMap::new();
        for relation in &database.state.relations {
            let table = qualified(&relation.layout.schema, &relation.layout.name);
            if referring.contains(&table) {
                let bytes = database.measure_base(relation, layer_reader).await?;
                if bytes >= LARGE_BYTES {
                    let validations = Vec::new();
                    large.insert(table, TableKeys { bytes, validations });
                }
            }
        }
        if large.is_empty()
            || restore.options.rights.owners
                && !inherits_from_owners(&new.work_db.target, new, definitions).await?
        {
            return Ok(Self::default());
        }
        for step in &mut plan.after {
            if let Some(key) = step.validated.take_if(|key| large.contains_key(&key.table))
                && let Some(table) = large.get_mut(&key.table)
            {
                step.step = key.add;
                table.validations.push(key.validate);
            }
        }
        Ok(Self(large))
    }

    /// Tells the user that the published database can be used, if keys are left.
    pub(super) fn announce(&self, restore: &LoggedRestore, database: &str) {
        if !self.0.is_empty() {
            restore.notes.with_kind(NoteKind::OpenEarly).add(format!(
                "{OPEN_EARLY}database {} can be used, and stays whatever becomes of the job. Unless that succeeds, some \
                 foreign keys are enforced but NOT VALID, and need ALTER TABLE … VALIDATE CONSTRAINT",
                database.escape_debug()
            ));
        }
    }

    /// Validates the keys in the published database, largest table first.
    pub(super) async fn validate(
        self,
        resources: &Resources,
        restore: &LoggedRestore,
        database: &str,
    ) -> Result<(), Fault> {
        let mut tables: Vec<_> = self.0.into_iter().collect();
        if tables.is_empty() {
            return Ok(());
        }
        tables.sort_by_key(|(_, keys)| Reverse(keys.bytes));
        let reporter = &RestoreReporter::of(restore, database);
        let bytes = tables.iter().map(|(_, keys)| keys.bytes).sum();
        reporter.phase("validating foreign keys", tables.len(), bytes);
        let sessions = resources.limits.for_indexes().sessions;
        run_on_sessions(sessions, tables, |tables| async move {
            let session = resources.server.local_session(database).await?;
            for (table, keys) in tables {
                reporter.started(&table);
                for step in &keys.validations {
                    validate_key(&session, step, reporter).await?;
                }
                reporter.ended(&table, keys.bytes);
            }
            Ok(())
        })
        .await
    }
}

async fn validate_key(
    session: &Session,
    step: &Step,
    reporter: &RestoreReporter,
) -> Result<(), Fault> {
    let context = format!("cannot restore {}", step.name);
    let Err(fault) = make(session, None, step, &context).await else {
        return Ok(());
    };
    // The key could not be added, which was reported, or the application has dropped it since.
    let is_gone = [SqlState::UNDEFINED_OBJECT, SqlState::UNDEFINED_TABLE]
        .iter()
        .any(|state| sql_state(&fault) == Some(state.code()));
    if is_gone {
        return Ok(());
    }
    if !is_final(session, &fault).await {
        return Err(fault);
    }
    let (what, remedy) = describe_unvalidated(step, &reason(&context, &fault));
    reporter.difference(&what, Some(&remedy))
}
