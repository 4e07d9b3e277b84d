//! Finds the rows of an undo, and sends them to the live server.

use holdfast_env::Env;
use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::live_database::{LiveDatabase, is_same_database};
use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_restore::RestoreServer;
use holdfast_postgres_schema::application_path;
use holdfast_postgres_schema::expressions::join_paths;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::event_triggers;
use holdfast_postgres_server::session::Session;
use holdfast_source::Steps;
use holdfast_types::undo::{Undo, UndoPart, UndoPlan};
use holdfast_types::{Fault, Timestamp};
use std::sync::Arc;

use super::checks::INDEX_COSTS;
use super::compared_tables::ComparedTables;
use super::comparison::{UndoComparison, list_having, list_keyless, list_moving};
use super::customer::{begin_with_log, narrow_to_customer};
use super::departures::{Departures, describe_unseen};
use super::earlier_undos::EarlierUndos;
use super::large_objects::NamedObjects;
use super::later_changes::list_later_migrations;
use super::later_rows::LaterRows;
use super::live_constraints::read_foreign_keys;
use super::moves::{Commits, RowMoves};
use super::only_copies::DroppedData;
use super::orm_records::has_unseen_deploy;
use super::repairs::Repairs;
use super::shortfalls::ShortfallKind;
use super::staging::RowSender;
use super::successor::Succession;
use super::table_names::TableNames;
use super::triggers::TriggerMode;
use super::undone_changes::{UndoneChanges, choose_database};
use super::{
    PreparedUndo, UndoWork, dependents, left_out, lost_history, report, rights, unnamed_deploys,
    unnamed_objects,
};
use crate::planner::merge_rules::AccidentPeriod;

/// An undo to prepare.
#[derive(Clone, Copy)]
pub(crate) struct UndoRequest<'a> {
    pub(crate) env: &'a Env,
    pub(crate) server: &'a Dsn,
    pub(crate) undo: &'a Undo,
    pub(crate) steps: &'a Steps,
    /// When the user asked for it.
    pub(crate) began: Timestamp,
    /// Whether the caller would try again with a later complete point.
    pub(crate) may_await_point: bool,
}

impl PreparedUndo {
    /// `chains` has the databases of each chain, oldest first. Returns `None` if the next complete point is
    /// worth waiting for.
    pub(crate) async fn new<'a>(
        request: UndoRequest<'_>,
        chains: &'a [Vec<DatabaseHistory<'a>>],
    ) -> Result<Option<Self>, Fault> {
        let UndoRequest {
            env,
            server,
            undo,
            steps,
            began,
            may_await_point,
        } = request;
        steps.begin("reading the changes", 0, 0);
        let history = choose_database(chains, undo)?;
        let (undo, late_start) = &begin_with_log(&history, undo);
        let request = UndoRequest { undo, ..request };
        let newest = history.last();
        let name = &name_live_database(newest, undo)?;
        let session = RestoreServer::new(env.clone(), server.clone())
            .session(name)
            .await?;
        if session.info().in_recovery {
            return Err(Fault::precondition("the server is a standby").hint("name its primary"));
        }
        event_triggers::turn_off(&session).await?;
        session
            .execute(&INDEX_COSTS.map(|cost| format!("SET {cost};")).concat())
            .await?;
        let names = TableNames::read(&history, &session).await?;
        let live = LiveDatabase { server, name };
        let mut changes = Box::pin(UndoneChanges::find(history, names, undo, live)).await?;
        lost_history::check(&changes, chains, undo)?;
        let patterns = undo.scope.tables.iter().chain(&undo.exclude_tables);
        left_out::check_patterns(&changes, patterns)?;
        let mut schema = Box::pin(changes.add_migrations(undo, &session)).await?;
        changes.refuse_shared_migration()?;
        if may_await_point
            && (changes.awaits_point || schema.may_be_outdated(&changes.history, began).await?)
        {
            return Ok(None);
        }
        let is_same = is_same_database(&session, newest.newest()).await?;
        let mut plan = begin_plan(name, &mut changes);
        plan.notes.splice(..0, late_start.clone());
        if is_same == Some(false) {
            describe_other_database(newest, undo, &mut plan);
        }
        let whole = JoinedHistory::join(newest, chains);
        if may_await_point
            && is_same == Some(true)
            && whole.last().kept_until() < began
            && has_unseen_deploy(&session, whole.last()).await?
        {
            return Ok(None);
        }
        let mut succession = None;
        if is_same == Some(false) {
            succession = Succession::find(&session, &whole, chains).await?;
        }
        if let Some(succession) = &succession
            && may_await_point
            && succession.has_unseen_deploy(&session).await?
        {
            return Ok(None);
        }
        let finding = DroppedData::find(
            &session,
            &whole,
            &changes.commits,
            undo,
            is_same == Some(true),
        );
        let dropped = Box::pin(finding).await?;
        if may_await_point && dropped.is_newer_than_log && is_same == Some(true) {
            return Ok(None);
        }
        let beginning = begin_comparison(
            request,
            &session,
            &changes,
            &whole,
            is_same == Some(true),
            &mut plan,
        );
        let comparison = Box::pin(beginning).await?;
        if may_await_point && comparison.repairs.lacks_undo && whole.last().kept_until() < began {
            return Ok(None);
        }
        let comparing = ComparedTables::find(&comparison, &changes, &mut schema.steps, steps);
        let mut compared = Box::pin(comparing).await?;
        if may_await_point && compared.awaits_point {
            return Ok(None);
        }
        let narrowing = narrow_to_customer(
            &changes,
            &whole,
            undo,
            std::mem::take(&mut compared.tables),
            &mut plan,
        );
        compared.tables = Box::pin(narrowing).await?;

        let facts = &newest.newest().facts;
        let search_path = join_paths(["pg_catalog".to_owned(), application_path(facts)], []);
        steps.begin("sending the rows", 0, 0);
        let sender = RowSender {
            env,
            session: &session,
            encoding: &facts.locale.encoding,
            search_path: &search_path,
        };
        Box::pin(compared.send(&sender)).await?;
        let mut staged = Vec::new();
        for table in &schema.returning {
            staged.extend(Box::pin(table.send(&sender)).await?);
        }
        // The log may have yet to show that another undo has put those rows back.
        if may_await_point && compared.has_retaken_keys && whole.last().kept_until() < began {
            return Ok(None);
        }
        let tables = compared.conclude(&changes, &schema, &mut plan)?;
        let ancestors = tables.iter().flat_map(|table| &table.live.ancestors);
        let ancestors: Vec<u32> = ancestors.copied().collect();
        let mut work = UndoWork {
            foreign_keys: read_foreign_keys(&session, &ancestors).await?,
            triggers: TriggerMode::choose(&session, &tables, undo.fires_triggers).await?,
            event_triggers_off: event_triggers::off_setting(&session).await?,
            tables,
            returning: std::mem::take(&mut schema.returning),
            large_objects: None,
            staged,
            on_conflict: undo.on_conflict,
            detaches_orphans: changes.judged.is_some(),
            period: AccidentPeriod::of(&undo.scope),
            earlier_undos: comparison.earlier_undos.clone(),
            search_path,
        };
        let objects = Box::pin(NamedObjects::find(&session, &changes, undo, &work)).await?;
        if let Some(objects) = &objects {
            if may_await_point && objects.awaits_point() {
                return Ok(None);
            }
            Box::pin(objects.send(&session, &changes, &mut work)).await?;
        }
        if is_same == Some(true) {
            unnamed_objects::check(&session, &changes, undo, objects.as_ref(), &mut plan).await?;
        }
        report::describe_tables(&work, &mut plan);
        Box::pin(dependents::describe(&session, &whole, &mut work, &mut plan)).await?;
        Box::pin(dropped.check_copies(&session, &changes, &work, &mut plan)).await?;
        Box::pin(unnamed_deploys::check(&changes, undo, &work, &mut plan)).await?;
        if let Some(succession) = &succession {
            Box::pin(succession.check(&changes.commits, undo, &work, &mut plan)).await?;
        }
        left_out::describe(&session, &changes, &work, &mut plan).await?;
        left_out::describe_unread_heirs(&session, &changes, &undo.part, &mut plan).await?;
        Ok(Some(Self {
            env: env.clone(),
            dsn: server.with_database(name),
            missing_rights: rights::list_missing(&session, &work).await?,
            session,
            work,
            plan,
        }))
    }
}

/// Reads what has happened to the changed rows since. `whole` has the later chains too.
async fn begin_comparison<'a>(
    request: UndoRequest<'_>,
    session: &'a Session,
    changes: &'a UndoneChanges<'_>,
    whole: &'a JoinedHistory<'_>,
    is_same: bool,
    plan: &mut UndoPlan,
) -> Result<UndoComparison<'a>, Fault> {
    let undo = request.undo;
    let commits = &changes.commits;
    let moving = list_moving(&changes.tables)?;
    let moves = Box::pin(RowMoves::find(&changes.history, &moving, commits)).await?;
    let written = list_having(&changes.tables, |counts| {
        counts.inserted + counts.updated > 0
    })?;
    let undone = match undo.part {
        UndoPart::DroppedColumns(_) => &Commits::all_in(commits.range.start..commits.range.start),
        UndoPart::Whole | UndoPart::Transactions(_) | UndoPart::Deletions => commits,
    };
    let departures = Box::pin(Departures::find(whole, &written, undone)).await?;
    let mut harmed = list_having(&changes.tables, |counts| counts.weight() > counts.inserted)?;
    let mut keyless = list_keyless(&changes.tables, commits)?;
    // Another database has not had the later writes, and may number its columns differently.
    if !is_same {
        keyless.clear();
    }
    if !is_same || undone.range.is_empty() {
        harmed.clear();
    }
    let earlier_undos = EarlierUndos::read(whole.last().chain.layer_reader).await?;
    let repairs = Box::pin(Repairs::find(whole, &harmed, undone, &earlier_undos)).await?;
    let later_rows = Box::pin(LaterRows::find(whole, &keyless)).await?;
    let mut later_migrations = Vec::new();
    if is_same && !undone.range.is_empty() {
        later_migrations =
            Box::pin(list_later_migrations(whole, commits, undo.scope.since)).await?;
    }
    plan.notes.extend(later_rows.describe_unlogged());
    if !written.is_empty() || !harmed.is_empty() {
        let now = request.env.clock.now();
        plan.notes
            .extend(describe_unseen(whole, undo.scope.since, now));
    }
    Ok(UndoComparison {
        session,
        history: whole,
        is_same,
        on_conflict: undo.on_conflict,
        period: AccidentPeriod::of(&undo.scope),
        commits,
        added_columns: &changes.added_columns,
        moves: Arc::new(moves),
        departures: Arc::new(departures),
        repairs: Arc::new(repairs),
        later_rows,
        later_migrations,
        earlier_undos,
    })
}

fn name_live_database(history: &DatabaseHistory<'_>, undo: &Undo) -> Result<String, Fault> {
    match &undo.into_db {
        // Databases of one server often have the same tables, so an undo in the wrong database could succeed.
        Some(other) if history.others.contains(other) => {
            let message = format!(
                "the changes are those of database {}, and {other} is another database of the backup",
                history.name
            );
            Err(Fault::invalid(message).hint(format!("name database {}", history.name)))
        }
        other => Ok(other.as_ref().unwrap_or(&history.name).clone()),
    }
}

/// Begins a plan with what is known of the changes.
fn begin_plan(database: &str, changes: &mut UndoneChanges<'_>) -> UndoPlan {
    let mut plan = UndoPlan {
        database: database.to_owned(),
        notes: std::mem::take(&mut changes.notes),
        ..UndoPlan::default()
    };
    let lacks = changes.lacks.iter();
    plan.shortfalls
        .extend(lacks.map(|lack| ShortfallKind::Changes.of(database, lack, "")));
    plan.shortfalls
        .extend(changes.shared_rows.values().cloned());
    if let Some(chosen) = &changes.chosen {
        plan.chosen_count = chosen.count;
        plan.chosen = chosen.listed.values().cloned().collect();
    }
    plan
}

fn describe_other_database(history: &DatabaseHistory<'_>, undo: &Undo, plan: &mut UndoPlan) {
    let what = format!(
        "database {} of this server is not the database {} that was backed up",
        plan.database, history.name
    );
    if undo.allows_other_database {
        plan.notes.push(format!(
            "{what}, so tables and columns are matched by their names"
        ));
    } else {
        plan.blockers.push(format!(
            "{what}: check the target, or allow another database with --other-database"
        ));
    }
}
