//! The operators that find a row by its key. A type may define its own `=` in any schema.

use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;

/// Returns the equality operators of the key's index in key order, such as `OPERATOR(pg_catalog.=)`.
pub async fn read_key_operators(session: &Session, table: Oid) -> Result<Vec<String>, Fault> {
    let query = format!(
        "SELECT pg_catalog.quote_ident(n.nspname) || '.' || o.oprname \
         FROM pg_catalog.pg_index i \
         CROSS JOIN LATERAL pg_catalog.unnest(i.indclass::pg_catalog.oid[]) WITH ORDINALITY AS c(class, nth) \
         JOIN pg_catalog.pg_opclass oc ON oc.oid = c.class \
         JOIN pg_catalog.pg_amop ao ON ao.amopfamily = oc.opcfamily AND ao.amopstrategy = 3 \
          AND ao.amoplefttype = oc.opcintype AND ao.amoprighttype = oc.opcintype \
         JOIN pg_catalog.pg_operator o ON o.oid = ao.amopopr \
         JOIN pg_catalog.pg_namespace n ON n.oid = o.oprnamespace \
         JOIN pg_catalog.pg_class t ON t.oid = i.indrelid \
         WHERE i.indrelid = {table} AND CASE t.relreplident WHEN 'i' THEN i.indisreplident ELSE i.indisprimary END \
         ORDER BY c.nth"
    );
    let rows = session.query(&query, &[]).await?;
    let operator = |row: &tokio_postgres::Row| format!("OPERATOR({})", row.get::<_, String>(0));
    Ok(rows.iter().map(operator).collect())
}
