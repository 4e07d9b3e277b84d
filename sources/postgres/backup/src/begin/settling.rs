//! Plans the last step of a database's backup.

use holdfast_postgres_layer::catalog::{relation_id, to_json};
use holdfast_postgres_schema::system_catalog::Database;
use holdfast_postgres_server::layout::Oid;
use holdfast_source::{LoggedBackup, LoggedRelation};
use holdfast_types::{ByteCount, Fault, KeyRange, Position, Relation, TableName};

use crate::plan::{DatabasePlan, LogPlan};

/// Starts a database's plan, for the server with this system id and timeline.
pub(super) fn database_plan(
    backup: &LoggedBackup,
    database: &Database,
    (system_id, timeline): (u64, u32),
    log: Option<LogPlan>,
) -> DatabasePlan {
    DatabasePlan {
        database: database.oid,
        name: database.name.clone(),
        system_id,
        timeline,
        log,
        exclude: backup.options.exclude.clone(),
        is_exact: false,
        covered: Vec::new(),
        unreadable: None,
    }
}

/// Plans a database that cannot be backed up, so that restores can say that it is missing.
pub(super) fn unreadable(
    backup: &LoggedBackup,
    database: &Database,
    why: &str,
) -> Result<LoggedRelation, Fault> {
    let mut plan = database_plan(backup, database, (0, 0), None);
    plan.unreadable = Some(why.to_owned());
    settling(plan, 0)
}

/// Builds a database's settling relation, which reads about `bytes` bytes.
pub(super) fn settling(plan: DatabasePlan, bytes: u64) -> Result<LoggedRelation, Fault> {
    let start = plan.log.as_ref().map_or(0, |log| log.start.0);
    Ok(LoggedRelation {
        relation: Relation {
            id: relation_id(plan.database, Oid(0)),
            name: TableName::of_database(&plan.name),
            created_at: Position::Lsn(holdfast_types::Lsn::at(start)),
            dropped_at: None,
            definition: to_json(&plan)?.to_vec(),
        },
        spans: vec![(KeyRange::all(), ByteCount(bytes.max(1)))],
        settles: true,
    })
}
