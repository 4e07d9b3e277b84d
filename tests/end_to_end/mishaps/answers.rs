//! `query`, `open` and `export` give the source's answer, or say why not.

use holdfast_postgres_testing::Options;
use holdfast_tests::{Output, ShopServer, assert_ends};

use super::back_up;

fn query(shop: &ShopServer, sql: &str) -> Output {
    shop.types(&format!(
        "holdfast query ./c --local --server $SERVER --format csv <<'END'\n{sql}\nEND"
    ))
}

/// Checks that a statement with one plain value has the source's answer. Returns what was printed.
#[track_caller]
fn assert_answer(shop: &ShopServer, sql: &str) -> Output {
    let output = query(shop, sql);
    let answer = output.stdout.lines().nth(1);
    assert_eq!(
        answer,
        Some(shop.sql(sql).as_str()),
        "{sql}: {}",
        output.stderr
    );
    output
}

#[test]
#[ignore = "long"]
fn a_query_loads_less_than_all_only_if_nothing_can_read_the_rest() {
    let shop = back_up(
        Options::default(),
        "CREATE TABLE rates (id serial PRIMARY KEY, rate int); INSERT INTO rates (rate) VALUES (20);
         CREATE TABLE old_rates () INHERITS (rates); INSERT INTO old_rates (rate) VALUES (16);
         CREATE MATERIALIZED VIEW total AS SELECT sum(rate) FROM rates;
         CREATE FUNCTION rate() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT max(rate) FROM rates); END';
         CREATE FUNCTION gross(int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN $1 + coalesce(rate(), 0); END';
         SELECT lo_from_bytea(70000, 'text');
         CREATE TABLE pins (pin text); CREATE MATERIALIZED VIEW broken AS SELECT pin::int FROM pins;
         INSERT INTO pins VALUES ('none')",
    );
    // Only a scratch database with everything has the problem of `broken`.
    for (sql, code) in [
        ("SELECT rate FROM rates GROUP BY id ORDER BY id DESC", 0),
        ("SELECT sum FROM total", 0),
        (
            "SELECT gross(100) + last_value + length(lo_get(70000)) FROM rates_id_seq",
            8,
        ),
        (
            "SELECT count(*) FROM pg_index WHERE indexrelid = 'rates_pkey'::regclass",
            8,
        ),
    ] {
        let output = assert_answer(&shop, &format!("{sql} LIMIT 1"));
        assert_eq!(output.code, code, "{sql}: {}", output.stderr);
    }
    let open = shop.types("echo 'TABLE total' | holdfast open ./c --local --server $SERVER");
    assert_ends(&open, 8, " 36\n");
    let parent = shop.types("holdfast export ./c --local --table rates -o rates.dump");
    assert_ends(&parent, 4, "old_rates");
}

#[test]
#[ignore = "long"]
fn answers_and_conditions_follow_the_settings_of_the_source() {
    let shop = back_up(
        Options::default().locale("is_IS"),
        "ALTER DATABASE shop SET lc_monetary = 'is_IS'; SET lc_monetary = 'is_IS';
         ALTER DATABASE shop SET DateStyle = German; ALTER DATABASE shop SET IntervalStyle = iso_8601;
         CREATE TABLE prices (id int PRIMARY KEY, amount money, twice int GENERATED ALWAYS AS (id * 2) STORED);
         INSERT INTO prices VALUES (1, 1500), (2, 15); CREATE TABLE again (LIKE prices INCLUDING ALL)",
    );
    assert_answer(
        &shop,
        "SELECT concat(amount::numeric, ' ', date '2026-01-02', ' ', interval '1 day') FROM prices WHERE id = 1",
    );
    let chosen = "--table prices --where \"amount = '1500'\"";
    let lines = shop.types(&format!(
        "set -e
         holdfast export ./c --local --server $SERVER {chosen} -o prices.csv
         psql -X $SERVER/shop -c '\\copy again FROM prices.csv (FORMAT csv, HEADER)'
         holdfast export ./c --local --server $SERVER {chosen} -o prices.sql
         psql -X $SERVER/postgres -v ON_ERROR_STOP=1 -f prices.sql
         test $(grep -c '^.restrict' prices.sql) = $(pg_dump -s $SERVER/shop | grep -c '^.restrict')
         holdfast restore c --to $SERVER/shop {chosen} --new-table-name some"
    ));
    assert_ends(&lines, 0, "public.prices.twice");
    assert!(!lines.stderr.contains("to swap it in"), "{}", lines.stderr);
    let rows =
        "SELECT id, amount::numeric FROM again UNION ALL SELECT id, amount::numeric FROM \"some\"";
    assert_eq!(shop.sql(rows), "1|1500\n1|1500");
    assert_eq!(shop.server.psql("postgres", "SELECT id FROM prices"), "1");
}

#[test]
fn names_are_those_of_the_role_that_owns_the_tables() {
    let shop = back_up(
        Options::default(),
        "CREATE ROLE app; CREATE SCHEMA AUTHORIZATION app; CREATE TABLE state AS SELECT 'stale' AS v;
         SET ROLE app; CREATE TABLE state AS SELECT 'live' AS v; CREATE TABLE other ()",
    );
    let output = query(
        &shop,
        "SELECT v, current_setting('app.rate', true) FROM state",
    );
    assert_eq!(output.stdout.lines().nth(1), Some("live,"));
    assert_ends(&output, 0, "as role app does");
    assert_ends(&output, 0, "postgresql.conf");
}
