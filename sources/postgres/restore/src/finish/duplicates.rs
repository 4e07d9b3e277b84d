//! Builds unique indexes over rows with duplicate keys. A change in the C library's sort order can
//! cause such rows, because the index no longer finds the first row when the second is inserted.

use holdfast_postgres_schema::UniqueIndex;
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{LONG_DEADLINE, ask_within, query_rows, run};
use holdfast_types::Fault;

/// Builds the index without checking uniqueness. With `is_unique`, then marks it as unique, as at
/// the source, because the rest of its definition may depend on that.
pub(crate) async fn build(
    session: &Session,
    context: &str,
    index: &UniqueIndex,
    is_unique: bool,
) -> Result<(), Fault> {
    run(session, context, &index.create).await?;
    if !is_unique {
        return Ok(());
    }
    let sql = format!(
        "UPDATE pg_catalog.pg_index SET indisunique = true WHERE indexrelid = {}::pg_catalog.regclass;\n{}",
        literal(&index.index),
        index.rest
    );
    run(session, context, &sql).await
}

/// Counts the keys of an index that occur in more than one row.
pub(crate) async fn count_shared_keys(
    session: &Session,
    context: &str,
    index: &UniqueIndex,
) -> Result<u64, Fault> {
    let sql = format!(
        include_str!("index_keys.sql"),
        index = literal(&index.index)
    );
    let rows = query_rows(session, context, &sql).await?;
    let Some(row) = rows.first() else {
        return Ok(0);
    };
    let keys = row.text("keys");
    let mut conditions = Vec::new();
    if !row.flag("are_nulls_equal") {
        conditions.push(format!("pg_catalog.num_nulls({keys}) = 0"));
    }
    conditions.extend(
        row.maybe("predicate")
            .map(|predicate| format!("({predicate})")),
    );
    let conditions = if conditions.is_empty() {
        "true".to_owned()
    } else {
        conditions.join(" AND ")
    };
    let sql = format!(
        "SELECT pg_catalog.count(*) FROM (SELECT FROM ONLY {} WHERE {conditions} GROUP BY {keys} HAVING pg_catalog.count(*) > 1) AS shared",
        index.table
    );
    let rows = ask_within(LONG_DEADLINE, session, context, &sql).await?;
    rows.first().map_or(Ok(0), |row| row.number(0))
}
