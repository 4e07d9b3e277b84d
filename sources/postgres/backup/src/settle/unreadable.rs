//! Omits a relation, or a whole database, that cannot be read while settling for a reason specific
//! to it. The layer contains everything else.

use holdfast_postgres_layer::catalog::{DatabaseCatalog, last_before, no_catalog, relation_id};
use holdfast_postgres_log::snapshot::{HeldSnapshot, clock, log_end};
use holdfast_postgres_schema::system_catalog::databases;
use holdfast_postgres_schema::try_connection;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::session::Session;
use holdfast_source::{LayerWriter, LoggedBackup, SettledDatabase};
use holdfast_types::{
    ByteCount, ErrorCode, Fault, Hlc, MemberEnd, MissingObjects, Relation, TableName, Target,
};

use super::checks::system_id;
use super::final_snapshot;
use super::source_database::SourceDatabase;
use crate::omissions::OmittedObjects;
use crate::plan::DatabasePlan;
use crate::unreadable_objects::{UnreadRelation, server_session};
use crate::{PostgresMember, late_ddl};

/// Ends the settling of a failed database. Its slot stays, because this layer may never be
/// committed. The next layer starts the database afresh, or drops the slot.
///
/// # Errors
/// `fault`, if it is not specific to the database, or a server error.
pub(super) async fn leave_out(
    member: &PostgresMember,
    backup: &LoggedBackup,
    plan: &DatabasePlan,
    fault: Fault,
    layer_writer: &mut dyn LayerWriter,
) -> Result<SettledDatabase, Fault> {
    // A problem with the server or this worker affects every database.
    let session = server_session(member, fault.clone()).await?;
    let dsn = member.dsn.with_database(&session.info().database);
    let tool = member.dump_tool(session.info().major()).await?;
    let tried = try_connection(&tool, &tool.prepare_login(&member.env, &dsn).await?).await;
    tried.map_err(|fault| Fault {
        code: ErrorCode::Unavailable,
        ..fault
    })?;
    if system_id(member, &dsn, &session, plan).await? != plan.system_id {
        return Err(fault);
    }
    let present = databases(&session).await?;
    let is_there = present.iter().any(|database| database.oid == plan.database);
    let why = if is_there {
        fault.message
    } else {
        "it was dropped while the backup was under way".to_owned()
    };
    let name = plan.name.escape_debug();
    let what = format!("database {name} is not in the backup: {why}");
    // A dropped database is only a problem if it was requested by name.
    let is_missing = is_there || backup.target != Target::Source;
    if is_missing {
        let earlier = format!(
            "recover it from an earlier backup with `holdfast restore --database {name} --as-of TIME`"
        );
        let remedy = fault.hint.as_deref().unwrap_or(&earlier);
        backup.notes.problem(what, Some(remedy))?;
    } else {
        backup.notes.add(what);
    }
    record(&session, plan, is_missing.then_some(why), layer_writer).await
}

/// Records that the layer lacks a database. With a reason, restores report it as missing.
///
/// # Errors
/// Any error from the server or the layer writer.
pub(super) async fn record(
    session: &Session,
    plan: &DatabasePlan,
    why: Option<String>,
    layer_writer: &mut dyn LayerWriter,
) -> Result<SettledDatabase, Fault> {
    let missing = MissingObjects(why.map(|why| (String::new(), why)).into_iter().collect());
    let position = last_before(match log_end(session).await {
        Err(fault) if !fault.is_retryable() && plan.log.is_none() => WalPosition::ZERO,
        other => other?,
    });
    let at = Hlc::at(clock(session).await?);
    layer_writer.catalog(no_catalog()).await?;
    layer_writer.advance(None, ByteCount(0)).await?;
    Ok(SettledDatabase {
        end: MemberEnd { position, at },
        relations: vec![Relation {
            id: relation_id(plan.database, Oid(0)),
            name: TableName::of_database(&plan.name),
            created_at: position,
            dropped_at: Some(position),
            definition: missing.definition(),
        }],
        // A database that was never read must not end the history of the other databases.
        keeps_history: plan.log.is_some() || plan.unreadable.is_some(),
    })
}

/// Removes the unreadable relations from an otherwise complete catalog, and reports them.
pub(super) async fn leave_out_unread(
    source: &SourceDatabase<'_>,
    unread: Vec<UnreadRelation>,
    held: &HeldSnapshot,
    omitted: &mut OmittedObjects,
    catalog: &mut DatabaseCatalog,
    layer_writer: &mut dyn LayerWriter,
) -> Result<(), Fault> {
    if unread.is_empty() {
        return Ok(());
    }
    let session = &source.session;
    let name = &source.plan.name;
    omitted
        .add(session, &source.backup.target, name, unread)
        .await?;
    omitted.report(&source.backup.notes, name)?;
    // Dump the schema again, without the tables that have no data.
    let major = session.info().major();
    let schema = final_snapshot::schema(source, held, major, omitted).await?;
    late_ddl::check_names(&held.session().await?, session).await?;
    catalog.schema = layer_writer.catalog(schema).await?;
    catalog.schema_digest = None;
    catalog
        .relations
        .retain(|entry| !omitted.has(entry.layout.oid));
    catalog.left_out.clone_from(&omitted.left_out);
    Ok(())
}
