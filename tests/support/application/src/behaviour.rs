//! Checks a database as each of the application's roles sees it.

use holdfast_postgres_testing::{Server, run_psql};

use crate::writer::PLACE_ORDER;
use crate::{AcknowledgedCommits, OWNER, READER, WRITER};

/// Every order has been counted by the trigger, and has its tag.
const IS_CONSISTENT: &str = "SELECT count(*) = (SELECT sum(order_count) FROM customers)
    AND count(*) = (SELECT count(*) FROM order_tags) FROM orders";

/// What a role does, and what the server prints.
const EXPECTED: [(&str, &str, &str); 8] = [
    (WRITER, "SHOW search_path", "shop, public"),
    (WRITER, IS_CONSISTENT, "t"),
    (
        WRITER,
        "SELECT profile ->> 'plan' FROM customers WHERE email = 'CUSTOMER7@EXAMPLE.COM'",
        "free",
    ),
    (
        WRITER,
        "BEGIN; INSERT INTO customers (email, region, profile) VALUES ('new@example.com', 'eu', '{}') RETURNING id > 50",
        "t",
    ),
    (READER, "SELECT count(*), max(region) FROM customers", "20|eu"),
    (READER, "SELECT count(*) FROM revenue", "50"),
    (
        READER,
        "SELECT has_table_privilege('orders', 'INSERT, UPDATE, DELETE'), current_setting('transaction_read_only')",
        "f|on",
    ),
    (
        OWNER,
        "BEGIN; ALTER TABLE shop.orders ADD note text; CREATE TABLE shop.next (); REFRESH MATERIALIZED VIEW shop.revenue;
         SELECT has_table_privilege('shop_reader', 'shop.next', 'SELECT')",
        "t",
    ),
];

#[track_caller]
fn run_as(server: &Server, database: &str, role: &str, sql: &str) -> String {
    match run_psql(&server.dsn_with_password(role, database), sql) {
        Ok(output) => output,
        Err(error) => panic!("role {role} cannot work in {database}: {error}\nin: {sql}"),
    }
}

#[track_caller]
pub(crate) fn assert_roles_work(server: &Server, database: &str, has_same_name: bool) {
    for (role, sql, expected) in EXPECTED {
        assert_eq!(
            run_as(server, database, role, sql),
            expected,
            "{role}: {sql}"
        );
    }
    if has_same_name {
        assert_eq!(
            run_as(server, database, WRITER, "SHOW timezone"),
            "Europe/Berlin"
        );
    }
    let request = format!("BEGIN; {PLACE_ORDER} {IS_CONSISTENT}");
    let output = run_as(server, database, WRITER, &request);
    assert!(
        output.ends_with("\nt"),
        "a new order missed its trigger: {output}"
    );
}

#[track_caller]
pub(crate) fn assert_has_commits(
    server: &Server,
    database: &str,
    acknowledged: &AcknowledgedCommits,
) {
    let ids: Vec<String> = acknowledged.orders.iter().map(i64::to_string).collect();
    let missing = format!(
        "SELECT 'order', unnest('{{{}}}'::int8[]) EXCEPT SELECT 'order', id FROM orders;
         SELECT 'deploy', generate_series(1, {}) EXCEPT SELECT 'deploy', version FROM migrations",
        ids.join(","),
        acknowledged.deploys
    );
    let missing = run_as(server, database, WRITER, &missing);
    assert!(
        missing.is_empty(),
        "acknowledged commits are missing:\n{missing}"
    );
}
