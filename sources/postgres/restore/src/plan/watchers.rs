//! Finds the other tools that would notice a restore of tables. Its rows are loaded into work tables, which no
//! subscriber has.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_schema::OWN_PUBLICATIONS;
use holdfast_postgres_server::event_triggers;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;

use super::Finding;

const OTHER_WAY: &str = "write the tables to a file with `holdfast export --table`, and load that file with pg_restore; \
                         the rows then arrive under the tables' own names";

async fn list_names(session: &Session, sql: &str) -> Result<Vec<String>, Fault> {
    let rows = query_rows(session, "cannot inspect the target database", sql).await?;
    Ok(rows.iter().map(|row| row.text(0)).collect())
}

/// Lists the database's logical slots of others, whose plugin meets a condition.
async fn list_slots(session: &Session, condition: &str) -> Result<Vec<String>, Fault> {
    let sql = format!(
        "SELECT slot_name FROM pg_catalog.pg_replication_slots WHERE database = pg_catalog.current_database() \
         AND NOT pg_catalog.starts_with(slot_name, '{OWN_PUBLICATIONS}') AND {condition} ORDER BY 1"
    );
    list_names(session, &sql).await
}

pub(super) async fn find(session: &Session) -> Result<Vec<Finding>, Fault> {
    let mut findings = Vec::new();
    let for_all = "SELECT pubname FROM pg_catalog.pg_publication WHERE puballtables ORDER BY 1";
    let publications = list_names(session, for_all).await?;
    if !publications.is_empty() && !list_slots(session, "plugin = 'pgoutput'").await?.is_empty() {
        findings.push(Finding::blocks(
            format!("publication {}", list(&publications)),
            "it is for all tables, so its subscribers would get the restore's work tables, and stop",
            OTHER_WAY,
        ));
    }
    let feeds = list_slots(session, "plugin <> 'pgoutput' AND NOT temporary").await?;
    if !feeds.is_empty() {
        let what = "its consumer gets the rows under the names of work tables, in schemas that begin with holdfast_, \
                    unless it filters them";
        findings.push(
            Finding::changed(format!("replication slot {}", list(&feeds)), what).help(OTHER_WAY),
        );
    }
    let enabled =
        "SELECT evtname FROM pg_catalog.pg_event_trigger WHERE evtenabled <> 'D' ORDER BY 1";
    let triggers = list_names(session, enabled).await?;
    if !triggers.is_empty() {
        let what = match event_triggers::off_setting(session).await? {
            Some(_) => "it is turned off for the restore, so its tool does not learn of the tables",
            None => {
                "it fires for the restore's work tables, because the role may not set session_replication_role"
            }
        };
        findings.push(Finding::remark(
            format!("event trigger {}", list(&triggers)),
            what,
        ));
    }
    Ok(findings)
}
