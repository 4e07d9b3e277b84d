//! The check of a restored database as its roles see it.

use holdfast_postgres_testing::{Options, Server, run_psql};
use holdfast_tests::{ShopServer, assert_ends};

use super::back_up;

const APPLICATION: &str = "CREATE ROLE owner; CREATE ROLE app LOGIN IN ROLE owner; CREATE ROLE report LOGIN;
    ALTER ROLE app SET search_path = shop;
    CREATE SCHEMA shop AUTHORIZATION owner;
    GRANT USAGE ON SCHEMA shop TO report;
    SET ROLE owner;
    DO $$ BEGIN FOR n IN 1..26 LOOP EXECUTE format('CREATE TABLE shop.t%s (id int)', n); END LOOP; END $$;
    GRANT SELECT ON shop.t1 TO report";

#[test]
fn each_cause_is_one_problem_with_its_remedy() {
    let shop = ShopServer::new(APPLICATION);
    back_up(&shop, "");
    // The roles are in use on this server, so the restore leaves them as they are.
    let spare = Server::start(Options::default());
    spare.psql(
        "postgres",
        "CREATE ROLE owner; CREATE ROLE app LOGIN; CREATE ROLE report;
         CREATE TABLE other (); GRANT SELECT ON other TO owner, app, report",
    );
    let restore = |name| shop.types(&format!("holdfast restore ./c --to {}", spare.dsn(name)));

    let first = restore("first");
    assert_ends(&first, 8, "GRANT \"owner\" TO \"app\";");
    let output = first.stdout + &first.stderr;
    let problems: Vec<&str> = output
        .lines()
        .filter(|line| line.contains("access: "))
        .collect();
    let [login, membership] = problems[..] else {
        panic!("{output}");
    };
    assert!(login.contains("role report cannot log in"), "{output}");
    assert!(
        membership.contains("read 26 tables")
            && membership.contains("app is not a member of owner"),
        "{output}"
    );

    spare.psql("postgres", "GRANT owner TO app; ALTER ROLE report LOGIN");
    assert_ends(
        &restore("second"),
        0,
        "role app lacked its setting search_path",
    );
    let read = run_psql(&spare.dsn_as("app", "second"), "SELECT count(*) FROM t26");
    assert_eq!(read.as_deref(), Ok("0"));

    // A restore cannot repeat a grant whose grantor lacks `USAGE` on the schema.
    spare.psql("postgres", "CREATE ROLE manager");
    shop.sql(
        "CREATE ROLE manager; GRANT USAGE ON SCHEMA shop TO manager;
         GRANT SELECT ON shop.t2 TO manager WITH GRANT OPTION;
         SET ROLE manager; GRANT SELECT ON shop.t2 TO report; RESET ROLE;
         REVOKE USAGE ON SCHEMA shop FROM manager",
    );
    back_up(&shop, "");
    let lost = "role report cannot read 1 table, because a grant is missing";
    assert_ends(&restore("third"), 8, lost);
}

/// Starts a server of a provider that Holdfast does not know, whose customer has the role `admin`.
fn start_unknown_provider(operator: &str) -> Server {
    let server = Server::start(Options::default());
    server.psql(
        "postgres",
        &format!(
            "CREATE ROLE {operator} LOGIN SUPERUSER; CREATE ROLE admin LOGIN CREATEDB CREATEROLE"
        ),
    );
    server.psql("postgres", "CREATE DATABASE shop OWNER admin");
    server
}

#[test]
fn an_unknown_providers_superuser_is_neither_created_nor_missed() {
    let terminal = ShopServer::new("");
    let source = start_unknown_provider("first_operator");
    source.psql(
        "shop",
        "SET ROLE first_operator; CREATE FUNCTION watch() RETURNS int LANGUAGE sql AS 'SELECT 1';
         ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO admin",
    );
    run_psql(
        &source.dsn_as("admin", "shop"),
        "CREATE TABLE orders AS SELECT 1 AS id",
    )
    .expect("a table");
    let backup = format!(
        "holdfast backup {} INTO ./c",
        source.dsn_as("admin", "shop")
    );
    assert_ends(&terminal.types(&backup), 0, "succeeded");

    let target = start_unknown_provider("second_operator");
    let restore = format!(
        "holdfast restore FROM ./c --to {}",
        target.dsn_as("admin", "shop")
    );
    assert_ends(&terminal.types(&restore), 0, "succeeded");
    let result = "SELECT count(*), watch(), to_regrole('first_operator') IS NULL FROM orders";
    assert_eq!(target.psql("shop", result), "1|1|t");
}
