//! The check of a restored database as its roles see it.

use holdfast_postgres_testing::{Options, Server};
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
    let read = holdfast_postgres_testing::run_psql(
        &spare.dsn_as("app", "second"),
        "SELECT count(*) FROM t26",
    );
    assert_eq!(read.as_deref(), Ok("0"));
}
