//! Undoes changes in the live database.
//!
//! The rows that differ between the states before and after the changes go into temporary tables.
//! The server then compares them with the live rows. A row that is still as after the changes is set
//! back, one that is as before them needs nothing, and any other is a conflict. So running an undo
//! twice changes nothing. The later log shows the rows that only look untouched (`departures`, `repairs`,
//! `later_rows`), or only look undone (`old_values`). The `planner` has the rules for those, without any I/O.
//!
//! The stored rows may not fit the database as it is now. What they depend on is repaired (`sequences`), or is a
//! shortfall (`dependents`, `later_changes`, `only_copies`, `unnamed_deploys`, `unnamed_objects`, `successor`).
//! An undo is all or nothing: each of its `shortfalls` stops it before it commits, unless the user has accepted that
//! one by name.
//!
//! The undo of one `customer` drops all other rows before it sends any.
//!
//! A migration among the changes may need statements of its own (`schema_work`, `column_repair`,
//! `dropped_tables`). The `large_objects` that the rows name come back with them.
//!
//! The plan, the job and the script all run the same statements (`checks`, `writes`).
//!
//! The terms are those of [`holdfast_postgres_history`].

mod change_history;
mod checks;
mod column_repair;
mod columns;
mod compared_tables;
mod comparison;
mod conflict_list;
mod constraint_checks;
mod customer;
mod deleted_parents;
mod departures;
mod dependents;
mod difference;
mod dropped_columns;
mod dropped_tables;
mod earlier_undos;
mod groups;
mod large_objects;
mod last_commits;
mod later_changes;
mod later_rows;
mod later_writes;
mod left_out;
mod live_constraints;
mod live_tables;
mod lost_columns;
mod lost_history;
mod merge_statements;
mod migrations;
mod moves;
mod net_steps;
mod old_values;
mod only_copies;
mod orm_records;
mod own_keys;
mod planned_undos;
mod planner;
mod preparation;
mod repairs;
mod report;
mod returned_columns;
mod reversal;
mod revived_rows;
mod rights;
mod schema_work;
mod script;
mod sequences;
mod shortfalls;
mod staging;
mod state_pairs;
mod successor;
mod table_names;
mod transaction_set;
mod triggers;
mod undone_changes;
mod unlogged_tables;
mod unnamed_deletions;
mod unnamed_deploys;
mod unnamed_objects;
mod writes;
mod yielding;

use holdfast_env::Env;
use holdfast_postgres_restore::{set_path, without_values};
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::layout::Layout;
use holdfast_postgres_server::session::{LockBackoff, Session, name_holders, sql_state};
use holdfast_postgres_server::text_row::run;
use holdfast_source::{LayerReader, Notes, Steps};
use holdfast_types::undo::{OnConflict, PlanExtras, UndoPlan};
use holdfast_types::{Fault, Millis, RowCount, Shortfall, check_shortfalls};

pub use self::change_history::PostgresHistory;
pub use self::planned_undos::PlannedUndos;

use self::column_repair::ColumnRepair;
use self::columns::ColumnMatch;
use self::dropped_columns::StaleState;
use self::dropped_tables::ReturningTable;
use self::earlier_undos::{EarlierUndos, record_transaction};
use self::large_objects::ObjectRepair;
use self::live_constraints::ForeignKey;
use self::live_tables::LiveTable;
use self::returned_columns::ReturnedColumn;
use self::staging::StagedRows;
use self::triggers::TriggerMode;
use crate::difference::TableDifference;
use crate::planner::merge_rules::AccidentPeriod;
use crate::planner::verdict::LaterRisks;

/// The ratio between the time for which an undo locks its rows and the time that a plan takes to compare
/// them. BENCHMARKS.md has the measurement.
const LOCK_TIME_FACTOR: u32 = 2;

const CONTEXT: &str = "cannot undo the changes";

/// One table with rows to compare.
struct UndoTable {
    /// The suffix in the names of this table's temporary tables.
    number: usize,
    /// The table before the changes.
    stored: Layout,
    live: LiveTable,
    columns: ColumnMatch,
    difference: TableDifference,
    /// Whether the undo has all columns of its rows, and so can put one back.
    has_whole_rows: bool,
    /// Whether the table was without its key at some time since, so that rows may have moved unseen.
    has_key_change: bool,
    /// Why the comparison is not exact.
    doubt: Option<Shortfall>,
    verdict: LaterRisks,
    /// Whether the log shows that an earlier undo has written some of its rows.
    has_logged_undo: bool,
    /// The statements that bring back the columns that a migration has dropped or rewritten.
    repair: ColumnRepair,
    returned_columns: Vec<ReturnedColumn>,
    /// The state that has the dropped values, if it is older than the drop.
    stale: Option<StaleState>,
}

/// The tables and options from which the undo's statements are built.
struct UndoWork {
    tables: Vec<UndoTable>,
    returning: Vec<ReturningTable>,
    /// `None` if no large object may need to be written.
    large_objects: Option<ObjectRepair>,
    /// The rows of the returning tables, and the contents of the large objects.
    staged: Vec<StagedRows>,
    foreign_keys: Vec<ForeignKey>,
    on_conflict: OnConflict,
    /// Whether a row comes back without a parent whose deletion would only have left a null in it.
    detaches_orphans: bool,
    period: AccidentPeriod,
    earlier_undos: EarlierUndos,
    triggers: TriggerMode,
    /// The setting that stops the database's event triggers, if it has any and the role may. The undo's session
    /// has this setting, except while it writes.
    event_triggers_off: Option<&'static str>,
    /// The search path under which the functions of defaults, constraints and indexes run.
    search_path: String,
}

/// An undo whose rows the live server has in temporary tables.
pub(crate) struct PreparedUndo {
    env: Env,
    /// The address of the live database.
    dsn: Dsn,
    session: Session,
    work: UndoWork,
    /// The plan so far, with only the database, the blockers, the shortfalls and the notes.
    plan: UndoPlan,
    /// The rights that the role lacks. They block a job, but not a script, which another role may run.
    missing_rights: Vec<String>,
}

/// How one attempt to write has ended.
enum Attempt {
    Committed(report::AttemptPlan),
    /// The server has refused a statement that finishes a column, as when a newer row breaks its constraint.
    Refused {
        statement: String,
        fault: Fault,
    },
}

/// Whether a statement has failed because the application was in the way.
fn is_contention(fault: &Fault) -> bool {
    matches!(
        sql_state(fault),
        Some("55P03" | "40001" | "40P01" | "57014")
    )
}

fn refuse_shortfalls(shortfalls: &[Shortfall], accept: &[String]) -> Result<(), Fault> {
    check_shortfalls(shortfalls, accept).map_err(|fault| fault.context("nothing was changed"))
}

impl PreparedUndo {
    /// Begins the transaction in which the rows are compared. It yields to the application's locks,
    /// and ends if this process freezes.
    async fn begin(&self, isolation: &str) -> Result<(), Fault> {
        let wait = self.session.wait_briefly();
        let path = set_path(&self.work.search_path);
        let sql = format!(
            "BEGIN ISOLATION LEVEL {isolation}; {wait} SET LOCAL idle_in_transaction_session_timeout = '15s'; {path}"
        );
        run(&self.session, CONTEXT, &sql).await
    }

    fn refuse_blockers(&self) -> Result<(), Fault> {
        if self.plan.blockers.is_empty() {
            return Ok(());
        }
        let blockers = self.plan.blockers.join("; ");
        Err(Fault::precondition(format!("{CONTEXT}: {blockers}")))
    }

    /// Compares the rows under one snapshot, without locking any.
    pub(crate) async fn plan(&mut self, extras: PlanExtras) -> Result<UndoPlan, Fault> {
        if extras.with_script {
            self.refuse_blockers()?;
        }
        let mut plan = self.plan.clone();
        plan.blockers.extend_from_slice(&self.missing_rights);
        let views = self.work.look_through_views();
        let mut backoff = LockBackoff::default();
        loop {
            self.begin("REPEATABLE READ").await?;
            let began = self.env.clock.monotonic();
            let compare = views.clone() + &checks::compare_rows(&self.work, false);
            match self
                .yield_to_migrations(run(&self.session, CONTEXT, &compare))
                .await
            {
                Err(fault) => self.yield_or_fail(fault, &mut backoff).await?,
                Ok(()) => {
                    let estimate =
                        self.env.clock.monotonic().saturating_sub(began) * LOCK_TIME_FACTOR;
                    plan.lock_time = Millis(
                        u64::try_from(estimate.as_millis())
                            .unwrap_or(u64::MAX)
                            .max(1),
                    );
                    break;
                }
            }
        }
        report::add_rows(&self.session, &self.work, extras.conflicts_after, &mut plan).await?;
        run(&self.session, CONTEXT, "ROLLBACK").await?;
        self.work.look_at_tables();
        plan.statements = self.work.list_statements().cloned().collect();
        if extras.with_script && check_shortfalls(&plan.shortfalls, &extras.accept).is_ok() {
            plan.script = script::write(&self.session, &self.work, &plan, &extras.accept).await?;
        }
        Ok(plan)
    }

    /// Compares the rows under locks, and writes them in the same transaction. `chain` gets the undo's record.
    pub(crate) async fn apply(
        mut self,
        accept: &[String],
        chain: &dyn LayerReader,
        notes: &Notes,
        steps: &Steps,
    ) -> Result<RowCount, Fault> {
        self.plan.blockers.append(&mut self.missing_rights);
        self.refuse_blockers()?;
        steps.begin("setting the rows back", 0, 0);
        let mut backoff = LockBackoff::default();
        let mut unrecorded = None;
        let outcome = loop {
            refuse_shortfalls(&self.plan.shortfalls, accept)?;
            let attempt = async {
                unrecorded = self.begin_writing(chain).await?;
                self.yield_to_migrations(Box::pin(self.write(accept))).await
            };
            match attempt.await {
                Err(fault) => self.yield_or_fail(fault, &mut backoff).await?,
                Ok(Attempt::Committed(outcome)) => break outcome,
                Ok(Attempt::Refused { statement, fault }) => {
                    run(&self.session, CONTEXT, "ROLLBACK").await?;
                    self.work.give_up(&statement, &fault, &mut self.plan);
                }
            }
        };
        steps.clear();
        for statement in self.work.list_statements() {
            notes.add(format!("ran {statement}"));
        }
        for note in self.plan.notes.iter().chain(&unrecorded) {
            notes.add(note);
        }
        report::note_accepted(&self.plan.shortfalls, notes);
        Ok(outcome.note(notes))
    }

    /// Begins the transaction, and records it while it has no lock for which the application could wait. Returns a
    /// note if the record is missing.
    async fn begin_writing(&mut self, chain: &dyn LayerReader) -> Result<Option<String>, Fault> {
        self.begin("READ COMMITTED").await?;
        run(&self.session, CONTEXT, checks::LOCK_OUT_UNDOS).await?;
        // Another undo may have committed since this one was prepared.
        self.work.earlier_undos = EarlierUndos::read(chain).await?;
        record_transaction(&self.session, chain).await
    }

    async fn write(&self, accept: &[String]) -> Result<Attempt, Fault> {
        let session = &self.session;
        let work = &self.work;
        let settings = work.allow_event_triggers() + &work.stop_triggers().unwrap_or_default();
        if !settings.is_empty() {
            run(session, CONTEXT, &settings).await?;
        }
        for statement in work.list_opening() {
            run(session, CONTEXT, statement)
                .await
                .map_err(without_values)?;
        }
        run(session, CONTEXT, &checks::compare_rows(work, true)).await?;
        let outcome = report::AttemptPlan::read(session, work).await?;
        if work.on_conflict == OnConflict::Stop {
            outcome.refuse_conflicts()?;
        }
        refuse_shortfalls(&outcome.remarks.shortfalls, accept)?;
        let writing =
            writes::write_rows(work, "") + &work.write_large_objects() + &work.restart_triggers();
        run(session, CONTEXT, &writing)
            .await
            .map_err(without_values)?;
        for statement in work.list_finishing() {
            match session.execute(statement).await {
                Ok(()) => {}
                Err(fault) if is_contention(&fault) || fault.is_retryable() => return Err(fault),
                Err(fault) => {
                    return Ok(Attempt::Refused {
                        statement: statement.clone(),
                        fault: without_values(fault),
                    });
                }
            }
        }
        run(session, CONTEXT, "COMMIT")
            .await
            .map_err(without_values)?;
        Ok(Attempt::Committed(outcome))
    }

    /// Rolls back after `fault`. If the application was in the way, this pauses and lets the caller try
    /// again, until the backoff is used up.
    async fn yield_or_fail(&self, fault: Fault, backoff: &mut LockBackoff) -> Result<(), Fault> {
        let rollback = self.session.execute("ROLLBACK").await;
        if rollback.is_err() || !is_contention(&fault) {
            return Err(fault);
        }
        if backoff.pause().await {
            return Ok(());
        }
        let tables: Vec<_> = self
            .work
            .tables
            .iter()
            .map(|table| table.live.oid.0)
            .collect();
        Err(name_holders(&self.session, &tables, fault).await)
    }
}
