//! The start of a backup: placing the hold and planning.

mod hold_placer;
mod settling;

use bytes::Bytes;
use futures::future::join;
use holdfast_postgres_layer::catalog::{
    DatabaseCatalog, RelationEntry, RelationStamp, split_relation_id, table_name,
};
use holdfast_postgres_log::hold;
use holdfast_postgres_schema::system_catalog::{Database, databases, half_dropped};
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::provider::is_provider_database;
use holdfast_postgres_server::replication::{ReplicationSession, SystemIdentity};
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_postgres_server::throttle;
use holdfast_source::{LoggedBackup, LoggedRelation};
use holdfast_types::{ErrorCode, Fault, TableName, Target, TargetIndex};
use std::collections::{BTreeMap, BTreeSet};

use crate::early_reads::planner::EarlyReadPlanner;
use crate::failover::{fork_after, note_former_primary};
use crate::omissions::{OmittedObjects, blocking};
use crate::plan::{LogPlan, ReadPurpose};
use crate::settle::window::WindowStart;
use crate::spans::{RelationSize, SpanCutter, keep_largest, with_spans};
use crate::{
    PostgresMember, lost_commits, moved_databases, named_tables, notes, omissions, preflight,
    rollback, wal_budget,
};

use crate::preflight::{Mode, Request};

use hold_placer::HoldPlacer;
use settling::{database_plan, settling, unreadable};

/// See [`holdfast_source::LoggedSource::begin`].
pub(crate) async fn begin(
    member: &PostgresMember,
    backup: &LoggedBackup,
) -> Result<Vec<LoggedRelation>, Fault> {
    let session = member
        .pooled(&member.dsn.database, Purpose::Control)
        .await?;
    let mut request = Request {
        publication: backup.options.publication,
        decodes_on_standby: backup.keeps_hold,
        ..Request::default()
    };
    let relations = loop {
        let fault = match Box::pin(plan(member, &session, backup, request.clone())).await {
            Ok(relations) => break relations,
            Err(fault) => fault,
        };
        match Plugin::refused_by(&fault) {
            Some(Plugin::TestDecoding) if request.test_decoding_refusal.is_none() => {
                request.test_decoding_refusal = Some(fault.message);
            }
            Some(Plugin::Pgoutput) if !request.is_pgoutput_refused => {
                request.is_pgoutput_refused = true
            }
            None if fault.code == ErrorCode::DeadlineExceeded
                && session.info().in_recovery
                && request.decodes_on_standby =>
            {
                backup.notes.add(fault.message);
                request.decodes_on_standby = false;
            }
            _ => return Err(fault),
        }
    };
    member.idle.give_back(session);
    Ok(relations)
}

/// Plans the backup over a session in the address's database. `request` says which plugins to use.
async fn plan(
    member: &PostgresMember,
    session: &Session,
    backup: &LoggedBackup,
    mut request: Request,
) -> Result<Vec<LoggedRelation>, Fault> {
    throttle::check_spare_connections(session).await?;
    let parents = parents(backup)?;
    let backup = &backup_of_chain(backup, &parents);
    let present = databases(session).await?;
    let chosen = choose(&present, backup, &parents)?;
    if backup.target == Target::Source {
        moved_databases::note(backup, &present, !chosen.is_empty())?;
        note_provider_databases(&present, &chosen, backup);
        note_half_dropped(session, backup).await?;
        note_frozen_templates(&present, backup);
    }
    if chosen.is_empty() {
        return Ok(Vec::new());
    }
    throttle::check_role_limit(session, "a backup", throttle::LEAST_BACKUP_CONNECTIONS).await?;
    let tool = member.tried_dump_tool(session.info().major());
    request.continued = parents
        .iter()
        .map(|(oid, parent)| (*oid, parent.plugin()))
        .collect();
    let report = run_preflight(member, session, backup, &chosen, request);
    let (report, tool) = join(report, tool).await;
    let report = report?;
    tool?;
    let mut remaining = Vec::new();
    for database in chosen {
        if report.obstacle(&database.name).is_none()
            || !is_dropped(session, backup, &database).await?
        {
            remaining.push(database);
        }
    }
    if remaining.is_empty() {
        return Ok(Vec::new());
    }
    let (chosen, closed) = omissions::keep_readable(backup, remaining, &report)?;
    // The parent layer also omits these databases, so nothing needs the WAL that their slots
    // retain.
    for database in closed
        .iter()
        .filter(|database| !parents.contains_key(&database.oid))
    {
        let names = member.hold_names(backup.hold, database.oid)?;
        hold::drop_slot(session, &names.slot).await?;
    }
    if chosen.is_empty() {
        return Ok(Vec::new());
    }
    let mut relations = Vec::new();
    for database in &closed {
        if let Some(obstacle) = report.obstacle(&database.name) {
            relations.push(unreadable(backup, database, &obstacle.message)?);
        }
    }
    if parents.is_empty() {
        omissions::note_unused_exclusions(member, backup, &present, &chosen).await?;
    }
    // Only a full backup can use snapshot mode. For an incremental, the hold decides whether the
    // chain continues.
    if parents.is_empty() && report.mode != Mode::Log {
        let identity = system(session).await?;
        let snapshots = plan_snapshots(backup, &chosen, &report, identity, false);
        relations.extend(snapshots?);
        return Ok(relations);
    }
    let identity = match &report.identity {
        Some(identity) => identity.clone(),
        None => {
            let mut slots = ReplicationSession::connect(&member.env, &member.dsn).await?;
            slots.identify().await?
        }
    };
    if let Some(parent) = parents.values().next() {
        let fork = fork_after(member, backup, parent, &identity).await;
        if parent.system_id == identity.system_id && parent.timeline < identity.timeline {
            note_former_primary(backup);
            lost_commits::record(member, backup).await?;
        }
        fork?;
    }
    let mut failures = Vec::new();
    let mut has_others = false;
    member.unplaced.add(backup.hold);
    for database in &chosen {
        let started = match parents.get(&database.oid) {
            Some(parent) => {
                continue_chain(
                    member,
                    backup,
                    database,
                    parent,
                    &identity,
                    chosen.len() == 1,
                )
                .await
            }
            None => start(member, backup, database, &identity, &report).await,
        };
        match started {
            Ok(started) => {
                has_others |= !started.is_empty();
                relations.extend(started);
            }
            Err(fault) if Plugin::refused_by(&fault).is_some() => return Err(fault),
            Err(fault) if omissions::affects_only_one_database(&fault) => {
                if is_dropped(session, backup, database).await? {
                    continue;
                }
                relations.push(unreadable(backup, database, &fault.message)?);
                failures.push((database.name.as_str(), fault));
            }
            Err(fault) if fault.code == ErrorCode::HistoryGone => {
                lost_commits::record(member, backup).await?;
                return Err(fault.context(&database.name));
            }
            Err(fault) => return Err(fault.context(&database.name)),
        }
        backup.steps.clear();
    }
    omissions::skip_failed_databases(backup, failures, has_others)?;
    Ok(relations)
}

/// Whether a database has just been dropped from a source that is backed up whole. That gets a note, and is no problem.
async fn is_dropped(
    session: &Session,
    backup: &LoggedBackup,
    database: &Database,
) -> Result<bool, Fault> {
    if backup.target != Target::Source
        || databases(session)
            .await?
            .iter()
            .any(|own| own.oid == database.oid)
    {
        return Ok(false);
    }
    let name = database.name.escape_debug();
    backup.notes.add(format!(
        "database {name} is not in the backup: it was dropped while the backup was under way"
    ));
    Ok(true)
}

/// Returns the backup with its chain's exclusions.
fn backup_of_chain(
    backup: &LoggedBackup,
    parents: &BTreeMap<Oid, DatabaseCatalog>,
) -> LoggedBackup {
    let parents = parents.values().map(|parent| &parent.left_out);
    let exclude = omissions::exclusions(backup, parents);
    let mut backup = backup.clone();
    backup.options.exclude = exclude;
    backup
}

fn note_provider_databases(present: &[Database], chosen: &[Database], backup: &LoggedBackup) {
    for database in present {
        if is_provider_database(&database.name) && !chosen.contains(database) {
            omissions::note_provider_database(backup, database);
        }
    }
}

fn note_frozen_templates(present: &[Database], backup: &LoggedBackup) {
    for database in present
        .iter()
        .filter(|database| database.is_frozen_template())
    {
        backup.notes.add(format!(
            "database {} is not in the backup: it is a template that accepts no connections",
            database.name.escape_debug()
        ));
    }
}

/// Notes the remains of an interrupted `DROP DATABASE`. They are unusable but still take up space.
async fn note_half_dropped(session: &Session, backup: &LoggedBackup) -> Result<(), Fault> {
    // A restore drops its own databases, perhaps right now.
    let names = half_dropped(session).await?.into_iter();
    for name in names.filter(|name| !name.starts_with(holdfast_postgres_schema::HIDDEN)) {
        backup.notes.add(format!(
            "database {} is not in the backup: an interrupted DROP DATABASE left it invalid; to finish dropping it: DROP DATABASE {};",
            name.escape_debug(),
            quote(&name)
        ));
    }
    Ok(())
}

/// Decodes the parent layer's catalog files, keyed by database.
fn parents(backup: &LoggedBackup) -> Result<BTreeMap<Oid, DatabaseCatalog>, Fault> {
    let read = |bytes: &Bytes| {
        let catalog = DatabaseCatalog::decode(bytes)?;
        if catalog.hold.is_none() {
            return Err(Fault::new(
                ErrorCode::ChainRule,
                "the previous backup was taken in snapshot mode, so no incremental can follow it",
            )
            .hint("take a full backup"));
        }
        Ok((catalog.database, catalog))
    };
    backup.parent.iter().map(read).collect()
}

fn choose(
    present: &[Database],
    backup: &LoggedBackup,
    parents: &BTreeMap<Oid, DatabaseCatalog>,
) -> Result<Vec<Database>, Fault> {
    let exclude = backup.options.exclude.read()?;
    let present_ones = present.iter();
    let kept = present_ones.filter(|database| !exclude.has_database(&database.name));
    let requested: BTreeSet<&str> = match &backup.target {
        Target::Source => {
            // A chain of an earlier release may have a database of the provider's, and its slot.
            let is_customers = |database: &&Database| {
                !is_provider_database(&database.name) || parents.contains_key(&database.oid)
            };
            let ordinary = kept.filter(|database| database.is_ordinary());
            return Ok(ordinary.filter(is_customers).cloned().collect());
        }
        Target::Databases(names) => names.iter().map(String::as_str).collect(),
        Target::Tables(names) => names.iter().map(|name| name.database.as_str()).collect(),
    };
    // A missing database that the parent layer has was dropped, which is not an error.
    let known: BTreeSet<&str> = parents
        .values()
        .map(|parent| parent.facts.name.as_str())
        .collect();
    for name in &requested {
        if !backup.partial
            && !known.contains(name)
            && !present.iter().any(|database| database.name == *name)
        {
            return Err(Database::missing(name, present));
        }
    }
    let chosen = kept.filter(|database| requested.contains(database.name.as_str()));
    Ok(chosen.cloned().collect())
}

/// Checks whether the member can be backed up, and in which mode. Privileges may have been revoked
/// since the previous layer.
async fn run_preflight(
    member: &PostgresMember,
    session: &Session,
    backup: &LoggedBackup,
    chosen: &[Database],
    request: Request,
) -> Result<preflight::PreflightReport, Fault> {
    let exclude = &backup.options.exclude;
    let request = Request {
        target: backup.target.clone(),
        has_exclusions: !exclude.schemas.is_empty() || !exclude.tables.is_empty(),
        ..request
    };
    // With many databases, idle sessions would pile up before they are used.
    let reuse = |session| {
        if chosen.len() == 1 {
            member.idle.give_back(session);
        }
    };
    let env = &member.env;
    let dsn = &member.dsn;
    let report = preflight::check_with(env, dsn, session, chosen, &request, &reuse).await?;
    // A finding about the server affects all its databases.
    omissions::refuse(blocking(&report.findings))?;
    if backup.parent.is_empty() {
        check_tables_exist(backup, &report)?;
    }
    notes::preflight(backup, &report);
    Ok(report)
}

/// Returns a database's relations from the preflight report that the backup covers.
fn covered(
    backup: &LoggedBackup,
    database: &Database,
    report: &preflight::PreflightReport,
) -> Vec<RelationSize> {
    let own = report
        .databases
        .iter()
        .filter(|checked| checked.name == database.name);
    let relations = own.flat_map(|checked| checked.covered(&backup.target));
    relations.map(RelationSize::from).collect()
}

/// Returns the relations that the target names directly. They stay covered if they are renamed.
/// Partitions that are only included through their parent are not listed, because they may be
/// detached.
fn by_number<'a>(
    backup: &LoggedBackup,
    database: &Database,
    layouts: impl Iterator<Item = &'a Layout>,
) -> Vec<Oid> {
    let Target::Tables(_) = backup.target else {
        return Vec::new();
    };
    let target = TargetIndex::of(&backup.target);
    let named = layouts.filter(|layout| target.covers(&table_name(&database.name, layout)));
    named.map(|layout| layout.oid).collect()
}

/// Plans a backup that reads everything while it settles. This serves snapshot mode, and backups
/// that need only one exact snapshot.
fn plan_snapshots(
    backup: &LoggedBackup,
    chosen: &[Database],
    report: &preflight::PreflightReport,
    identity: (u64, u32),
    is_exact: bool,
) -> Result<Vec<LoggedRelation>, Fault> {
    let mut relations = Vec::new();
    for database in chosen {
        let read = covered(backup, database, report);
        let layouts = || read.iter().map(|relation| &relation.layout);
        let Some(named) = named_tables::list_markers(backup, database, layouts()) else {
            continue;
        };
        relations.extend(named);
        let bytes = read.iter().map(|relation| relation.total_bytes).sum();
        let mut plan = database_plan(backup, database, identity, None);
        plan.is_exact = is_exact;
        plan.covered = by_number(backup, database, layouts());
        relations.push(settling(plan, bytes)?);
    }
    Ok(relations)
}

/// Checks that each named table exists and that each schema pattern matches a table, to catch
/// misspellings. An empty database is not an error.
fn check_tables_exist(
    backup: &LoggedBackup,
    report: &preflight::PreflightReport,
) -> Result<(), Fault> {
    let names = match &backup.target {
        Target::Tables(names) if !backup.partial => names,
        _ => return Ok(()),
    };
    let found: BTreeSet<TableName> = report
        .databases
        .iter()
        .flat_map(|database| {
            let relations = database.relations.iter();
            relations.map(|relation| table_name(&database.name, &relation.layout))
        })
        .collect();
    let stands_for_one = |name: &TableName| found.iter().any(|table| name.covers(table));
    let is_there = |name: &TableName| {
        if name.is_pattern() {
            name.table == "*" || stands_for_one(name)
        } else {
            found.contains(name)
        }
    };
    let missing = names.iter().find(|name| !is_there(name));
    missing.map_or(Ok(()), |name| {
        Err(Fault::not_found(format!(
            "there is no table {}",
            name.to_string().escape_debug()
        ))
        .hint("name tables as database.schema.table, or database.schema.* for a whole schema"))
    })
}

/// Reads the server's system id and timeline without the replication protocol.
pub(crate) async fn system(session: &Session) -> Result<(u64, u32), Fault> {
    let row = session
        .query_one(
            "SELECT s.system_identifier, c.timeline_id FROM pg_catalog.pg_control_system() s, pg_catalog.pg_control_checkpoint() c",
            &[],
        )
        .await;
    match row {
        Ok(row) => Ok((
            row.get::<_, i64>(0).cast_unsigned(),
            row.get::<_, i32>(1).cast_unsigned(),
        )),
        // A managed service may deny access. Only chains need these values, and this backup cannot
        // start one.
        Err(fault) if fault.code == ErrorCode::FailedPrecondition => Ok((0, 0)),
        Err(fault) => Err(fault),
    }
}

/// Continues a chain. Its hold must still exist.
async fn continue_chain(
    member: &PostgresMember,
    backup: &LoggedBackup,
    database: &Database,
    parent: &DatabaseCatalog,
    identity: &SystemIdentity,
    is_alone: bool,
) -> Result<Vec<LoggedRelation>, Fault> {
    let Some(held) = &parent.hold else {
        return Ok(Vec::new());
    };
    member.unplaced.remove(backup.hold);
    let names = member.hold_names(backup.hold, database.oid)?;
    if names != held.names {
        return Err(Fault::new(
            ErrorCode::ChainRule,
            "the previous backup used a different replication slot than this backup",
        ));
    }
    let fork = fork_after(member, backup, parent, identity).await?;
    let session = member.pooled(&database.name, Purpose::Control).await?;
    rollback::check_history(member, &session, parent, backup.log.as_deref()).await?;
    hold::verify_present(
        &session,
        &names.slot,
        &database.name,
        crate::holds::needed_from(backup, parent.end),
        identity,
        identity,
    )
    .await?;
    crate::holds::catch_up(backup, &session, &names.slot, parent.end).await;
    wal_budget::check(member, &session, backup.hold, &names, Some(&backup.notes)).await?;
    let log = LogPlan {
        names,
        publication: held.publication,
        start: parent.end,
        continues: true,
        fork,
        continues_alone: is_alone,
    };
    let system = (identity.system_id, identity.timeline);
    let is_read_again = |entry: &&RelationEntry| !entry.layout.is_tracked();
    let read = parent.relations.iter().filter(is_read_again);
    let bytes = read.filter_map(|entry| Some(entry.sum?.bytes.0)).sum();
    let plan = database_plan(backup, database, system, Some(log.clone()));
    let planner = EarlyReadPlanner {
        member,
        backup,
        session: &session,
        plan: &plan,
        log: &log,
        window: &WindowStart::of_parent(parent.clone()),
    };
    let mut relations = Box::pin(planner.plan_spans()).await?;
    relations.push(settling(plan, bytes)?);
    Ok(relations)
}

/// Places a hold if necessary, and splits the relations from the preflight report into spans. No
/// hold is needed if all relations are read at the end and no incremental will follow.
async fn start(
    member: &PostgresMember,
    backup: &LoggedBackup,
    database: &Database,
    identity: &SystemIdentity,
    report: &preflight::PreflightReport,
) -> Result<Vec<LoggedRelation>, Fault> {
    let names = member.hold_names(backup.hold, database.oid)?;
    let mut seen = covered(backup, database, report);
    let layouts = seen.iter().map(|relation| &relation.layout);
    let Some(mut relations) = named_tables::list_markers(backup, database, layouts) else {
        return Ok(Vec::new());
    };
    let session = member.pooled(&database.name, Purpose::Control).await?;
    let omitted = OmittedObjects::of_backup(&session, backup, &database.name).await?;
    // pg_dump runs last, so check now that it supports the exclusions, before any rows are read.
    let major = session.info().major();
    member
        .dump_tool_for(major, &omitted.dump_exclusions())
        .await?;
    seen.retain(|relation| !omitted.has(relation.layout.oid));
    if !backup.keeps_hold && with_spans(&seen, member.limits.small_relation).is_empty() {
        // Everything is read at the end and no incremental follows, so neither changes nor a hold
        // are needed.
        let system = (identity.system_id, identity.timeline);
        if report.databases.len() == 1 {
            member.idle.give_back(session);
        }
        return plan_snapshots(backup, std::slice::from_ref(database), report, system, true);
    }
    member.unplaced.remove(backup.hold);
    let plugin = report.plugin(&database.name);
    let placing = HoldPlacer {
        member,
        backup,
        session: &session,
        database: &database.name,
        names: &names,
        plugin,
    };
    let (seen, stamps, start) = placing.find_or_place(seen).await?;
    let log = LogPlan {
        names,
        publication: stamps.publication,
        start,
        continues: false,
        fork: None,
        continues_alone: false,
    };
    let cut_ones = with_spans(&seen, member.limits.small_relation);
    let spanned = seen
        .iter()
        .filter(|relation| cut_ones.contains(&relation.layout.oid));
    let spanned: Vec<&RelationSize> = spanned.collect();
    let bytes = spanned.iter().map(|relation| relation.total_bytes).sum();
    let cutter = SpanCutter::new(member, backup, &session, database.oid, start, bytes).await?;
    let mut cuts = Vec::with_capacity(spanned.len());
    for relation in spanned {
        // If the relation's stamp at the slot's start is unknown, it is copied in full at the end.
        let stamp = match stamps.relations.get(&relation.layout.oid) {
            Some(stamped) if !stamped.is_recent => stamped.standing.clone(),
            _ => RelationStamp::default(),
        };
        cuts.push((relation, cutter.cut(relation, stamp, ReadPurpose::Base)?));
    }
    let taken = relations.iter().map(LoggedRelation::planned_bytes).sum();
    keep_largest(&mut cuts, taken);
    if cuts.len() < cut_ones.len() {
        backup.notes.add(format!(
            "database {}: only its {} largest tables are read in parts, and {} more are copied whole at the end, under one snapshot",
            database.name.escape_debug(),
            cuts.len(),
            cut_ones.len() - cuts.len()
        ));
    }
    let cut_ones: BTreeSet<Oid> = cuts
        .iter()
        .map(|(relation, _)| relation.layout.oid)
        .collect();
    relations.retain(|named| !cut_ones.contains(&split_relation_id(named.relation.id).1));
    relations.extend(cuts.into_iter().map(|(_, cut)| cut));
    let system = (identity.system_id, identity.timeline);
    let whole = seen.iter();
    let whole: Vec<&RelationSize> = whole
        .filter(|relation| !cut_ones.contains(&relation.layout.oid))
        .collect();
    let read = whole
        .iter()
        .filter(|relation| relation.layout.handling.has_rows());
    let bytes = read.map(|relation| relation.total_bytes).sum();
    let mut plan = database_plan(backup, database, system, Some(log));
    let whole = whole.iter().map(|relation| &relation.layout);
    plan.covered = by_number(backup, database, whole);
    relations.push(settling(plan, bytes)?);
    Ok(relations)
}
