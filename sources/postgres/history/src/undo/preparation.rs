//! Finds the rows of an undo, and sends them to the live server.

use holdfast_env::Env;
use holdfast_postgres_restore::RestoreServer;
use holdfast_postgres_schema::application_path;
use holdfast_postgres_schema::expressions::join_paths;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_source::Steps;
use holdfast_types::Fault;
use holdfast_types::undo::{OnConflict, Undo, UndoPart, UndoPlan};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::comparison::{Obstacle, UndoComparison, list_having, list_keyless, list_moving};
use super::departures::{Departures, describe_unseen};
use super::later_rows::LaterRows;
use super::live_constraints::read_foreign_keys;
use super::merge_rules::AccidentPeriod;
use super::moves::{Commits, RowMoves};
use super::repairs::Repairs;
use super::table_names::TableNames;
use super::triggers::TriggerMode;
use super::undone_changes::{TableChanges, UndoneChanges, choose_database};
use super::{
    PreparedUndo, UndoTable, UndoWork, dropped_columns, left_out, report, rights, staging,
};
use crate::chains::JoinedHistory;
use crate::live_database::{LiveDatabase, is_same_database};
use crate::values::describe_unreadable;
use crate::windows::DatabaseHistory;

impl PreparedUndo {
    /// `chains` has the databases of each chain, oldest first.
    pub(crate) async fn new<'a>(
        env: &Env,
        server: &Dsn,
        undo: &Undo,
        chains: &'a [Vec<DatabaseHistory<'a>>],
        steps: &Steps,
    ) -> Result<Self, Fault> {
        steps.begin("reading the changes", 0, 0);
        let history = choose_database(chains, undo)?;
        let newest = history.last();
        let name = &name_live_database(newest, undo)?;
        let session = RestoreServer::new(env.clone(), server.clone())
            .session(name)
            .await?;
        if session.info().in_recovery {
            return Err(Fault::precondition("the server is a standby").hint("name its primary"));
        }
        let names = TableNames::read(&history, &session).await?;
        let live = LiveDatabase { server, name };
        let mut changes = Box::pin(UndoneChanges::find(history, names, undo, live)).await?;
        let is_same = is_same_database(&session, newest.newest()).await?;
        let mut plan = begin_plan(name, &mut changes, undo);
        if is_same == Some(false) {
            describe_other_database(newest, undo, &mut plan);
        }
        let patterns = undo.scope.tables.iter().chain(&undo.exclude_tables);
        left_out::check_patterns(&changes, patterns)?;
        let history = &changes.history;
        let commits = &changes.commits;
        let moves = Box::pin(RowMoves::find(
            history,
            &list_moving(&changes.tables)?,
            commits,
        ))
        .await?;
        let written = list_having(&changes.tables, |it| it.inserted + it.updated > 0)?;
        let undone = match undo.part {
            UndoPart::DroppedColumns(_) => {
                &Commits::all_in(commits.range.start..commits.range.start)
            }
            UndoPart::Whole | UndoPart::Transactions(_) => commits,
        };
        let whole = JoinedHistory::join(newest, chains);
        let departures = Box::pin(Departures::find(&whole, &written, undone)).await?;
        let mut harmed = list_having(&changes.tables, |it| it.weight() > it.inserted)?;
        // Another database has not had the later writes, and may number its columns differently.
        if is_same != Some(true) || undone.range.is_empty() {
            harmed.clear();
        }
        let repairs = Box::pin(Repairs::find(&whole, &harmed, undone)).await?;
        let mut keyless = list_keyless(&changes.tables, commits)?;
        keyless.retain(|_, _| is_same == Some(true));
        let later_rows = Box::pin(LaterRows::find(&whole, &keyless)).await?;
        plan.notes.extend(later_rows.describe_unlogged());
        if !written.is_empty() || !harmed.is_empty() {
            plan.notes
                .extend(describe_unseen(&whole, undo.scope.since, env.clock.now()));
        }
        let comparison = UndoComparison {
            session: &session,
            is_same: is_same == Some(true),
            on_conflict: undo.on_conflict,
            period: AccidentPeriod::of(&undo.scope),
            commits,
            moves: Arc::new(moves),
            departures: Arc::new(departures),
            repairs: Arc::new(repairs),
            later_rows,
        };
        let tables = Box::pin(compare_all(&comparison, &changes, &mut plan, steps)).await?;
        let facts = &newest.newest().facts;
        let search_path = join_paths(["pg_catalog".to_owned(), application_path(facts)], []);
        steps.begin("sending the rows", 0, 0);
        let mut refused = BTreeMap::new();
        for table in &tables {
            let sending =
                staging::send_rows(env, &session, table, &facts.locale.encoding, &search_path);
            if let Err(fault) = Box::pin(sending).await {
                refused.insert(
                    table.live.name.clone(),
                    describe_unreadable(&session, fault).await?,
                );
            }
        }
        changes.refuse(&refused)?;
        let ancestors = Vec::from_iter(
            tables
                .iter()
                .flat_map(|table| &table.live.ancestors)
                .copied(),
        );
        let work = UndoWork {
            foreign_keys: read_foreign_keys(&session, &ancestors).await?,
            triggers: TriggerMode::choose(&session, &tables, undo.fires_triggers).await?,
            tables,
            on_conflict: undo.on_conflict,
            period: AccidentPeriod::of(&undo.scope),
            search_path,
        };
        report::describe_tables(&work, &mut plan);
        left_out::describe(&session, &changes, &work, &mut plan).await?;
        left_out::describe_unread_heirs(&session, &changes, &undo.part, &mut plan).await?;
        Ok(Self {
            env: env.clone(),
            dsn: server.with_database(name),
            missing_rights: rights::list_missing(&session, &work).await?,
            session,
            work,
            plan,
        })
    }
}

fn name_live_database(history: &DatabaseHistory<'_>, undo: &Undo) -> Result<String, Fault> {
    match &undo.into_db {
        // Databases of one server often have the same tables.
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
fn begin_plan(database: &str, changes: &mut UndoneChanges<'_>, undo: &Undo) -> UndoPlan {
    let mut plan = UndoPlan {
        database: database.to_owned(),
        notes: std::mem::take(&mut changes.notes),
        ..UndoPlan::default()
    };
    let lacks = changes.lacks.iter();
    if undo.on_conflict == OnConflict::Stop {
        plan.blockers
            .extend(lacks.map(|it| format!("{it}; to undo the rest, skip or merge conflicts")));
    } else {
        plan.problems.extend(lacks.cloned());
    }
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

/// Compares all tables, and returns those that differ.
async fn compare_all(
    comparison: &UndoComparison<'_>,
    changes: &UndoneChanges<'_>,
    plan: &mut UndoPlan,
    steps: &Steps,
) -> Result<Vec<UndoTable>, Fault> {
    let mut tables = Vec::new();
    let mut refused = changes.refused.clone();
    let mut additions = BTreeSet::new();
    for own in &changes.tables {
        let name = own.name();
        let is_one_of_several = matches!(own, TableChanges::Columns(_)) && changes.tables.len() > 1;
        steps.begin(
            format!("comparing the rows of {}", name.to_string().escape_debug()),
            0,
            0,
        );
        match Box::pin(comparison.compare(own, tables.len())).await {
            Ok(table) => {
                plan.problems.extend(describe_losses(own, &table));
                plan.problems.extend(dropped_columns::describe_stale(comparison.session, &table).await?);
                tables.extend((table.difference.counts.weight() > 0).then_some(table));
            }
            // A partition may have been dropped or detached first.
            Err(Obstacle::Missing) if is_one_of_several => {}
            Err(Obstacle::NotDropped(column)) if is_one_of_several => plan.problems.push(format!(
                "{name} gets no values, because the backup has no earlier column {column} of it than its present one"
            )),
            Err(Obstacle::Missing) => drop(refused.insert(name.to_owned(), "the live database does not have it".to_owned())),
            Err(Obstacle::NotDropped(column)) => drop(refused.insert(name.to_owned(), format!("its column {column} was not dropped"))),
            Err(Obstacle::Refusal(why)) => drop(refused.insert(name.to_owned(), why)),
            Err(Obstacle::MissingColumns(own)) => additions.extend(own),
            Err(Obstacle::Failure(fault)) => return Err(fault),
        }
    }
    changes.refuse(&refused)?;
    if !additions.is_empty() {
        let additions = Vec::from_iter(additions).join(" ");
        plan.blockers.push(format!(
            "the values need a column: add it, and undo again: {additions}"
        ));
    }
    Ok(tables)
}

/// Describes the values of dropped columns that do not come back, if those are what was lost.
fn describe_losses(changes: &TableChanges<'_>, table: &UndoTable) -> Option<String> {
    let name = changes.name();
    if table.lost_rows > 0 {
        return Some(format!(
            "{} of the rows in {name} came from another partition just after the drop, and get no values: restore the table beside the live one to see them",
            table.lost_rows
        ));
    }
    let is_unchanged = table.difference.counts.weight() == 0;
    (is_unchanged && !table.columns.dropped.is_empty() && changes.may_have_updates()).then(|| {
        format!(
            "only columns of {name} that it no longer has can have changed: {}; restore it beside the live table to see them",
            table.columns.dropped.join(", ")
        )
    })
}
