//! The operators that find a row by its key. A type may define its own `=` in any schema.

use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;

/// Returns the equality operators of the key's index in key order, such as `OPERATOR(pg_catalog.=)`.
pub async fn read_key_operators(session: &Session, table: Oid) -> Result<Vec<String>, Fault> {
    let query = format!(
        include_str!("key_operators/key_operators.sql"),
        table = table
    );
    let rows = session.query(&query, &[]).await?;
    let operator =
        |row: &tokio_postgres::Row| format!("OPERATOR({})", row.get::<_, String>("name"));
    Ok(rows.iter().map(operator).collect())
}
