//! Refuses a promotion whose rows are missing or wrong, while it can still be rolled back.

use holdfast_postgres_restore::load::absent_tables::{absent, report_absent};
use holdfast_postgres_restore::load::postponed_rows;
use holdfast_postgres_restore::select::SelectedDatabase;
use holdfast_postgres_restore::{DatabaseDestination, RestoreReporter, RestoreServer};
use holdfast_postgres_server::session::Session;
use holdfast_source::LoggedRestore;
use holdfast_types::Fault;

use crate::address_standby;

/// Checks the standby as the session of the last step sees it, before that commits.
pub(super) async fn check_last_step(
    server: &RestoreServer,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    session: &Session,
) -> Result<(), Fault> {
    let standby = address_standby(server, restore, database)?;
    let reporter = RestoreReporter::of(restore, &database.name);
    let absent = absent(standby.marks(), session).await?;
    for relation in &database.state.relations {
        if absent.contains(&relation.layout.oid) {
            report_absent(database, relation, &reporter)?;
        }
    }
    standby
        .work_db
        .report_recorded_shortfalls(session, &reporter)
        .await?;
    let destination = DatabaseDestination::New(standby);
    postponed_rows::report(database, &destination, session, &reporter).await?;
    restore.notes.check_shortfalls()
}
