//! Reads the live tables in which ORMs record their migrations. They show a deploy that the log does not have yet.

use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_log::summary::is_orm_record;
use holdfast_postgres_log::visibility::is_recent_condition;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;

use super::report::ask;

const READABLE_TABLES: &str = "SELECT relname::text AS name, oid::pg_catalog.regclass::text AS quoted
FROM pg_catalog.pg_class
WHERE relkind = 'r' AND relpersistence = 'p' AND oid >= 16384 AND NOT relrowsecurity
  AND pg_catalog.has_table_privilege(oid, 'SELECT') AND pg_catalog.has_schema_privilege(relnamespace, 'USAGE')";

/// Returns the condition that transaction `first` or a later one has recorded a migration.
pub(crate) async fn write_deploy_test(session: &Session, first: u64) -> Result<String, Fault> {
    let mut condition = "false".to_owned();
    for row in session.query(READABLE_TABLES, &[]).await? {
        if is_orm_record(row.get("name")) {
            let table: &str = row.get("quoted");
            condition += &format!(
                " OR EXISTS (SELECT FROM {table} WHERE {})",
                is_recent_condition(first)
            );
        }
    }
    Ok(condition)
}

/// Whether a migration was recorded after the last whole state of a history.
pub(crate) async fn has_unseen_deploy(
    session: &Session,
    history: &DatabaseHistory<'_>,
) -> Result<bool, Fault> {
    let [last, _] = history.find_whole_states(&|_| false).await?;
    let Some(snapshot) = last.and_then(|state| history.find_snapshot(&state)) else {
        return Ok(false);
    };
    let sql = format!(
        "SELECT {}",
        write_deploy_test(session, snapshot.xmin).await?
    );
    Ok(ask(session, &sql).await?.iter().any(|row| row.flag(0)))
}
