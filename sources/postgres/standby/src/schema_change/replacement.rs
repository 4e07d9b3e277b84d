//! The slow way to other definitions: one transaction drops all objects, creates the new ones, and loads every table.
//!
//! It needs neither pg_dump nor another database. It takes as long as a restore through one session, so it only serves
//! where no other job can rebuild the standby.

use futures::FutureExt;
use holdfast_postgres_restore::destination::fallbacks::list_problems;
use holdfast_postgres_restore::load::absent_tables::{ABSENT, is_present};
use holdfast_postgres_restore::{Marks, set_path, try_in_savepoint};
use holdfast_postgres_schema::{Plan, application_path};
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::session::sql_state;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_source::LayerReader;
use holdfast_types::Fault;
use tokio_postgres::error::SqlState;

use super::{SchemaChange, public_schema};
use crate::creation::{create_all, list_after_rows, record_missing, record_problem};
use crate::position::StandbyPosition;
use crate::readers::{self, OldSnapshots};
use crate::step::Step;
use crate::{access, address_standby, change};

const CONTEXT: &str = "cannot replace the standby's definitions";

/// Matches the marks that describe the old definitions and their rows.
const STALE_MARKS: &str = "^(absent|check|differences|lookup|problem)/";

/// Selects one `DROP` for each object that the role owns, and that is no part of another. `public` stays, because the
/// server has made it.
const DROPS: &str = include_str!("drops.sql");

fn advise_more_locks(fault: Fault) -> Fault {
    if sql_state(&fault) != Some(SqlState::OUT_OF_MEMORY.code()) {
        return fault;
    }
    Fault::precondition(format!("{CONTEXT}: {}", fault.message))
        .hint("raise max_locks_per_transaction on the standby's server, or restore the database")
}

impl SchemaChange<'_> {
    /// Takes the step in the slow way, and updates `position` except for its definitions.
    pub(super) async fn replace_all(
        &self,
        position: &mut StandbyPosition,
        layer_reader: &dyn LayerReader,
    ) -> Result<OldSnapshots, Fault> {
        let known = list_problems(&Marks::of_standby(), self.session).await?;
        let replacing = self.drop_and_restore(position, layer_reader).boxed();
        readers::overrule(
            &self.resources.server,
            self.session,
            self.is_promotion(),
            replacing,
        )
        .await
        .map_err(advise_more_locks)?;
        self.report_problems(&known).await?;
        Ok(OldSnapshots::Wrong)
    }

    async fn drop_and_restore(
        &self,
        position: &mut StandbyPosition,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let session = self.session;
        let progress = &self.restore.steps;
        let facts = &self.next.database().newest()?.catalog.facts;
        let plan = self.definitions.steps();
        access::replace_reader(session, position.reader.as_deref(), None).await?;
        self.drop_objects().await?;
        public_schema::reset(session, facts).await?;
        let mut rejected = create_all(session, progress, plan.before.iter().collect()).await?;
        if !rejected.is_empty() {
            // A definition may need the rows of an extension, such as a coordinate system of PostGIS.
            self.load_tables(&plan, &mut position.clone(), layer_reader)
                .await?;
            let waiting = rejected.into_iter().map(|(step, _)| step).collect();
            rejected = create_all(session, progress, waiting).await?;
        }
        self.load_tables(&plan, position, layer_reader).await?;
        change(session, "SET CONSTRAINTS ALL IMMEDIATE").await?;
        rejected.extend(create_all(session, progress, list_after_rows(&plan).collect()).await?);
        record_missing(session, &rejected).await?;
        // The application can run without statistics, so a rejection does not matter.
        let analysis = format!("{}ANALYZE", set_path(&application_path(facts)));
        try_in_savepoint(session, CONTEXT, &analysis).await?;
        Ok(())
    }

    async fn drop_objects(&self) -> Result<(), Fault> {
        self.restore.steps.begin("dropping definitions", 0, 0);
        change(self.session, "SET CONSTRAINTS ALL IMMEDIATE").await?;
        let drops = query_rows(self.session, CONTEXT, DROPS).await?;
        let mut sql: String = drops.iter().map(|row| row.text("statement")).collect();
        sql += &format!(
            "DELETE FROM {} WHERE mark ~ '{STALE_MARKS}'",
            Marks::of_standby().table()
        );
        change(self.session, &sql).await
    }

    /// Gives all tables that exist their rows.
    async fn load_tables(
        &self,
        plan: &Plan,
        position: &mut StandbyPosition,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        self.mark_absent_tables().await?;
        self.defer_checks(plan).await?;
        position.tables.clear();
        let step = Step::new(
            self.resources,
            self.restore,
            self.session,
            self.next,
            layer_reader,
        );
        step.take(position).boxed().await.map(drop)
    }

    async fn mark_absent_tables(&self) -> Result<(), Fault> {
        let marks = Marks::of_standby();
        let sql = format!(
            "DELETE FROM {} WHERE mark ~ '^({ABSENT}|problem/kept/rows/)'",
            marks.table()
        );
        change(self.session, &sql).await?;
        for relation in &self.next.database().state.relations {
            let layout = &relation.layout;
            if is_present(self.session, layout).await? {
                continue;
            }
            change(
                self.session,
                &marks.once(&format!("{ABSENT}{}", layout.oid)),
            )
            .await?;
            let what = format!(
                "the rows of {} are missing, because the table is missing",
                layout.display_name().escape_debug()
            );
            let remedy = "restore that table once it can be created";
            record_problem(
                self.session,
                &format!("kept/rows/{}", layout.oid),
                &what,
                remedy,
            )
            .await?;
        }
        Ok(())
    }

    /// Removes the checks that may read other tables, as the restore of a standby does. The promotion adds them back.
    async fn defer_checks(&self, plan: &Plan) -> Result<(), Fault> {
        let standby = address_standby(&self.resources.server, self.restore, self.next.database())?;
        let shown = query_rows(self.session, CONTEXT, "SHOW synchronous_commit").await?;
        let durability: String = shown.iter().map(|row| row.text(0)).collect();
        let sql = format!(
            "SET LOCAL search_path = ''; DELETE FROM {} WHERE mark = 'phase/checks taken away'",
            Marks::of_standby().table()
        );
        change(self.session, &sql).await?;
        standby
            .work_db
            .remove_risky_checks(self.session, &plan.running_paths)
            .await?;
        change(
            self.session,
            &format!("SET synchronous_commit = {}", literal(&durability)),
        )
        .await
    }
}
