//! Undoes changes in the live database.
//!
//! The rows that differ between the states before and after the changes go into temporary tables.
//! The server then compares them with the live rows. A row that is still as after the changes is set
//! back, one that is as before them needs nothing, and any other is a conflict. So running an undo
//! twice changes nothing, and no record of the first run is needed.
//!
//! The plan, the job and the script all run the same statements (`checks`, `writes`).

mod checks;
mod columns;
mod constraint_checks;
mod labels;
mod left_out;
mod live_constraints;
mod live_tables;
mod report;
mod script;
mod staging;
mod state_pairs;
mod writes;

use holdfast_env::Env;
use holdfast_source::{Notes, Steps};
use holdfast_types::undo::{OnConflict, Undo, UndoPlan};
use holdfast_types::{Fault, RowCount};

use self::columns::ColumnMatch;
use self::live_constraints::{ForeignKey, read_foreign_keys};
use self::live_tables::{LiveTable, is_same_database};
use self::state_pairs::{TablePair, UndoneChanges};
use super::difference::TableDifference;
use super::windows::DatabaseHistory;
use crate::log::carry::{AddedValue, read_added_values};
use crate::restore::{Target, set_path, without_values};
use crate::schema::application_path;
use crate::schema::expressions::join_paths;
use crate::server::dsn::Dsn;
use crate::server::layout::Layout;
use crate::server::session::{LockBackoff, Session, name_holders, sql_state};
use crate::server::text_row::run;
use crate::state::TableReader;

const CONTEXT: &str = "cannot undo the changes";

/// Keeps triggers, rules and foreign keys from acting in this transaction.
const SILENCE_TRIGGERS: &str = "SET LOCAL session_replication_role = replica;";

/// One table with rows to compare.
struct UndoTable {
    /// It names the temporary tables.
    number: usize,
    live: LiveTable,
    columns: ColumnMatch,
    difference: TableDifference,
    /// Whether the log shows that no row was inserted or deleted. One that seems so has changed its key.
    was_only_updated: bool,
}

/// All that the statements are made from.
struct UndoWork {
    tables: Vec<UndoTable>,
    foreign_keys: Vec<ForeignKey>,
    on_conflict: OnConflict,
    fires_triggers: bool,
    /// Under it, the functions of defaults, constraints and indexes find their objects.
    search_path: String,
}

impl UndoWork {
    /// Whether the server must be told not to fire triggers. It then checks no foreign key either.
    fn silences_triggers(&self) -> bool {
        !self.fires_triggers && self.tables.iter().any(|table| table.live.has_triggers)
    }
}

/// An undo whose rows the live server has in temporary tables.
pub(super) struct PreparedUndo {
    session: Session,
    work: UndoWork,
    /// It has only the database, the blockers, the problems and the notes so far.
    plan: UndoPlan,
}

impl PreparedUndo {
    pub(super) async fn new(
        env: &Env,
        server: &Dsn,
        undo: &Undo,
        databases: &[DatabaseHistory<'_>],
        steps: &Steps,
    ) -> Result<Self, Fault> {
        steps.begin("reading the changes", 0, 0);
        let mut changes = Box::pin(UndoneChanges::find(databases, undo)).await?;
        let history = changes.history;
        let database = choose_database(history, undo)?;
        let session = Target::new(env.clone(), server.clone())
            .session(&database)
            .await?;
        if session.info().in_recovery {
            return Err(Fault::precondition("the server is a standby").hint("name its primary"));
        }
        let is_same = is_same_database(&session, history.newest()).await?;
        let mut plan = UndoPlan {
            database,
            notes: std::mem::take(&mut changes.notes),
            ..UndoPlan::default()
        };
        if is_same == Some(false) {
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
        let patterns = undo.scope.tables.iter().chain(&undo.exclude_tables);
        left_out::check_patterns(&session, &changes, patterns).await?;
        let mut tables = Vec::new();
        let mut refused = std::mem::take(&mut changes.refused);
        for pair in &changes.pairs {
            let name = &pair.name;
            steps.begin(
                format!("comparing the rows of {}", name.escape_debug()),
                0,
                0,
            );
            let comparing = compare_table(
                &session,
                is_same == Some(true),
                &changes,
                pair,
                tables.len(),
            );
            match Box::pin(comparing).await? {
                Ok(table) if table.difference.counts.weight() > 0 => tables.push(table),
                Ok(table) if !table.columns.dropped.is_empty() && pair.may_have_updates() => {
                    plan.problems.push(format!(
                        "only columns of {name} that it no longer has can have changed: {}; restore it beside the live table to see them",
                        table.columns.dropped.join(", ")
                    ));
                }
                Ok(_) => {}
                Err(why) => drop(refused.insert(name.clone(), why)),
            }
        }
        changes.refuse(&refused)?;
        let ancestors = Vec::from_iter(
            tables
                .iter()
                .flat_map(|table| &table.live.ancestors)
                .copied(),
        );
        let facts = &history.newest().facts;
        let work = UndoWork {
            foreign_keys: read_foreign_keys(&session, &ancestors).await?,
            tables,
            on_conflict: undo.on_conflict,
            fires_triggers: undo.fires_triggers,
            search_path: join_paths(["pg_catalog".to_owned(), application_path(facts)], []),
        };
        report::describe_tables(&session, &work, &mut plan).await?;
        left_out::describe(&session, &changes, &work, &mut plan).await?;
        steps.begin("sending the rows", 0, 0);
        for table in &work.tables {
            Box::pin(staging::send_rows(
                env,
                &session,
                table,
                &facts.locale.encoding,
                &work.search_path,
            ))
            .await?;
        }
        Ok(Self {
            session,
            work,
            plan,
        })
    }

    /// Begins the transaction in which the rows are compared. It yields to the application's locks,
    /// and ends if this process freezes.
    async fn begin(&self, isolation: &str) -> Result<(), Fault> {
        let (wait, path) = (
            self.session.wait_briefly(),
            set_path(&self.work.search_path),
        );
        let sql = format!(
            "BEGIN ISOLATION LEVEL {isolation}; {wait} SET LOCAL idle_in_transaction_session_timeout = '15s'; {path}"
        );
        run(&self.session, CONTEXT, &sql).await
    }

    /// Compares the rows under one snapshot, without locking any.
    pub(super) async fn plan(mut self, with_script: bool) -> Result<UndoPlan, Fault> {
        let mut backoff = LockBackoff::default();
        loop {
            self.begin("REPEATABLE READ").await?;
            match run(
                &self.session,
                CONTEXT,
                &checks::compare_rows(&self.work, false),
            )
            .await
            {
                Err(fault) => self.yield_or_fail(fault, &mut backoff).await?,
                Ok(()) => break,
            }
        }
        report::add_rows(&self.session, &self.work, &mut self.plan).await?;
        run(&self.session, CONTEXT, "ROLLBACK").await?;
        if with_script {
            self.plan.script = script::write(&self.session, &self.work, &self.plan).await?;
        }
        Ok(self.plan)
    }

    /// Compares the rows under locks, and writes them in the same transaction.
    pub(super) async fn apply(self, notes: &Notes, steps: &Steps) -> Result<RowCount, Fault> {
        if !self.plan.blockers.is_empty() {
            return Err(Fault::precondition(format!(
                "{CONTEXT}: {}",
                self.plan.blockers.join("; ")
            )));
        }
        steps.begin("setting the rows back", 0, 0);
        let mut backoff = LockBackoff::default();
        let outcome = loop {
            match Box::pin(self.write()).await {
                Err(fault) => self.yield_or_fail(fault, &mut backoff).await?,
                Ok(outcome) => break outcome,
            }
        };
        steps.clear();
        self.plan.notes.iter().for_each(|note| notes.add(note));
        self.plan
            .problems
            .iter()
            .for_each(|problem| notes.warn(problem));
        outcome.note(notes)
    }

    async fn write(&self) -> Result<report::Outcome, Fault> {
        let (session, work) = (&self.session, &self.work);
        self.begin("READ COMMITTED").await?;
        if work.silences_triggers() {
            run(session, CONTEXT, SILENCE_TRIGGERS).await?;
        }
        run(session, CONTEXT, &checks::compare_rows(work, true)).await?;
        let outcome = report::Outcome::read(session, work).await?;
        if work.on_conflict == OnConflict::Stop {
            outcome.refuse_conflicts()?;
        }
        let writing = format!("{} COMMIT", writes::write_rows(work, ""));
        run(session, CONTEXT, &writing)
            .await
            .map_err(without_values)?;
        Ok(outcome)
    }

    /// Rolls back. Returns after a pause if the application was in the way, and that may pass.
    async fn yield_or_fail(&self, fault: Fault, backoff: &mut LockBackoff) -> Result<(), Fault> {
        let is_contention = matches!(sql_state(&fault), Some("55P03" | "40001" | "40P01"));
        if self.session.execute("ROLLBACK").await.is_err() || !is_contention {
            return Err(fault);
        }
        if backoff.pause().await {
            return Ok(());
        }
        let tables = Vec::from_iter(self.work.tables.iter().map(|table| table.live.oid.0));
        Err(name_holders(&self.session, &tables, fault).await)
    }
}

fn choose_database(history: &DatabaseHistory<'_>, undo: &Undo) -> Result<String, Fault> {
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

/// Reads the values that the rows got in the columns which were added between two states. Returns `None`
/// if the server does not know them, because the table was rewritten.
async fn find_added_values(
    session: &Session,
    [before, after]: [&Layout; 2],
    live: &LiveTable,
) -> Result<Option<Vec<AddedValue>>, Fault> {
    if !live.is_original || live.file_node != before.file_node || before.columns == after.columns {
        return Ok(None);
    }
    let added = read_added_values(session, before, after).await?;
    let info = session.info();
    let is_unconverted =
        info.client_encoding == info.server_encoding || added.iter().all(|it| it.value.is_ascii());
    Ok(is_unconverted.then_some(added))
}

/// Finds the rows of a table that differ. The inner error says why it cannot be undone.
async fn compare_table(
    session: &Session,
    is_same: bool,
    changes: &UndoneChanges<'_, '_>,
    pair: &TablePair,
    number: usize,
) -> Result<Result<UndoTable, String>, Fault> {
    let [(earlier, before), (later, after)] = changes.relations_of(pair)?;
    let Some(live) = LiveTable::read(session, &before.layout, is_same).await? else {
        return Ok(Err("the live database does not have it".to_owned()));
    };
    let layouts = [&before.layout, &after.layout];
    let added = find_added_values(session, layouts, &live).await?;
    let columns = match ColumnMatch::find(layouts, &live, added.as_deref()) {
        Ok(columns) => columns,
        Err(why) => return Ok(Err(why)),
    };
    if let Some(name) = columns.unknown.first().filter(|_| pair.may_have_updates()) {
        return Ok(Err(format!(
            "its column {name} was added at about that time, and its first values are unknown"
        )));
    }
    let entry = earlier.newest()?.relation(before.layout.oid);
    let labels = entry
        .filter(|_| live.is_original)
        .map(|it| &it.standing.labels);
    let chain = changes.history.chain;
    let open = |state, relation| {
        TableReader::open(
            state,
            relation,
            None,
            chain.scratch_dirs,
            chain.layer_reader,
        )
    };
    let before = open(earlier, before).await?;
    let after = if pair.is_emptied {
        None
    } else {
        Some(open(later, after).await?)
    };
    let finding = TableDifference::find(
        chain,
        &before,
        after.as_ref(),
        &columns.projection,
        pair.only_deleted,
    );
    let difference = match Box::pin(finding).await? {
        Ok(difference) => difference,
        Err(mismatch) => return Ok(Err(mismatch.message)),
    };
    if let Some(why) = pair.check_counts(difference.counts) {
        return Ok(Err(why));
    }
    if let Some(labels) = labels {
        let env = chain.scratch_dirs.env();
        if labels::has_taken_label(env, session, labels, &columns, &difference).await? {
            return Ok(Err(
                "a label of its enum type was renamed since, and another one has its name"
                    .to_owned(),
            ));
        }
    }
    Ok(Ok(UndoTable {
        number,
        live,
        columns,
        difference,
        was_only_updated: pair.has_only_updates(),
    }))
}
