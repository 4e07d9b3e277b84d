//! What differs between two providers, and must not change what a role can do.

use holdfast_postgres_testing::{Options, PASSWORD, Provider, Release, Server, run_psql};
use holdfast_tests::{Output, ShopServer, TestDirectory, assert_ends, type_line};

use crate::protect::Machine;

/// A backup of the database that a provider hands out.
struct ProviderBackup {
    source: Server,
    directory: TestDirectory,
}

impl ProviderBackup {
    /// Runs `sql` as the admin, and backs the database up.
    fn take(provider: Provider, sql: &str) -> Self {
        let backup = Self {
            source: Server::at_provider(provider),
            directory: TestDirectory::create(),
        };
        let address = backup
            .source
            .dsn(&backup.source.provided_database().expect("a database"));
        run_psql(&address, sql).expect("the admin sets the application up");
        backup
            .run(&format!("backup {address} INTO ./c"))
            .assert_ok();
        backup
    }

    fn run(&self, line: &str) -> Output {
        let tools = self.source.binaries().display();
        type_line(
            self.directory.root(),
            &format!("holdfast {line} --pg-tools {tools}"),
        )
    }

    fn restore(&self, address: &str) -> Output {
        self.run(&format!("restore ./c --to {address}"))
    }
}

#[test]
#[ignore = "long"]
fn a_schema_that_was_closed_to_supabases_api_stays_closed() {
    let backup = ProviderBackup::take(
        Provider::Supabase,
        "CREATE TABLE payroll (pay int); REVOKE USAGE ON SCHEMA public FROM PUBLIC, anon",
    );
    let project = Server::at_provider(Provider::Supabase);
    backup.restore(&project.dsn("postgres")).assert_ok();
    let usage = "SELECT has_schema_privilege('anon', 'public', 'USAGE'), has_schema_privilege('authenticated', 'public', 'USAGE')";
    assert_eq!(project.psql("postgres", usage), "f|t");
}

#[test]
#[ignore = "long"]
fn a_role_that_loses_its_way_past_row_security_is_a_problem() {
    let backup = ProviderBackup::take(
        Provider::Neon,
        "CREATE TABLE users (id int); ALTER TABLE users ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
    );
    let target = Server::at_provider(Provider::Rds);
    assert_ends(
        &backup.restore(&target.dsn("shop")),
        8,
        "because row security now applies",
    );
}

#[test]
#[ignore = "long"]
fn an_application_from_rds_keeps_its_readers_and_shuts_no_service_out() {
    let logins = format!(
        "CREATE ROLE app LOGIN PASSWORD '{PASSWORD}'; CREATE ROLE report LOGIN PASSWORD '{PASSWORD}';"
    );
    let backup = ProviderBackup::take(
        Provider::Rds,
        &format!(
            "{logins} GRANT pg_read_all_data TO report; GRANT app TO postgres; ALTER DATABASE shop OWNER TO app;
             REVOKE CONNECT ON DATABASE shop FROM PUBLIC; GRANT CONNECT ON DATABASE shop TO report;
             CREATE EXTENSION pgcrypto; CREATE TABLE settings (); ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO app;
             SET ROLE app; CREATE TABLE posts (id int PRIMARY KEY); CREATE PUBLICATION feed FOR TABLE posts"
        ),
    );
    let project = Server::at_provider(Provider::Supabase);
    run_psql(&project.dsn("postgres"), &logins).expect("the roles");
    let restored = backup.restore(&project.dsn("postgres"));
    assert_ends(&restored, 8, "with 1 problem");
    assert_ends(&restored, 8, "add \"extensions\" to the search_path");
    let rights = "SELECT has_database_privilege('authenticator', 'postgres', 'CONNECT'), has_table_privilege('report', 'posts', 'SELECT'),
        (SELECT pubowner::regrole FROM pg_publication WHERE pubname = 'feed')";
    assert_eq!(project.psql("postgres", rights), "t|t|app");

    // Here `postgres` is the name of a superuser.
    let plain = Server::start(Options::of_release(
        Release::install("17.4").expect("a release"),
    ));
    plain.psql("postgres", "CREATE ROLE admin LOGIN CREATEDB CREATEROLE; GRANT pg_read_all_data TO admin WITH ADMIN OPTION");
    backup.restore(&plain.dsn_as("admin", "shop")).assert_ok();
    let migration = "CREATE TABLE next (); SELECT has_table_privilege('app', 'next', 'SELECT')";
    assert_eq!(
        run_psql(&plain.dsn_as("admin", "shop"), migration).as_deref(),
        Ok("t")
    );
}

#[test]
#[ignore = "long"]
fn an_admin_with_another_name_comes_without_the_roles_of_other_applications() {
    let backup = ProviderBackup::take(
        Provider::Azure,
        "CREATE ROLE app; CREATE ROLE other LOGIN; GRANT other TO pgadmin;
         ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO app; CREATE TABLE posts ()",
    );
    let target = Server::at_provider(Provider::CloudSql);
    run_psql(
        &target.dsn("shop"),
        &format!("CREATE ROLE pgadmin LOGIN PASSWORD '{PASSWORD}'"),
    )
    .expect("the old admin");
    assert_ends(
        &backup.restore(&target.dsn("shop")),
        0,
        "run migrations as that role",
    );
    assert_eq!(
        target.psql("shop", "SELECT to_regrole('other') IS NULL"),
        "t"
    );
}

#[test]
fn cloud_sql_accepts_the_advised_grant() {
    let backup = ProviderBackup::take(Provider::CloudSql, "SELECT");
    let address = backup.source.dsn("postgres");
    let hide_table = "CREATE ROLE app; GRANT app TO postgres; CREATE SCHEMA AUTHORIZATION app CREATE TABLE t (id int);
        REVOKE app FROM postgres";
    run_psql(&address, hide_table).expect("the admin creates a table for another role");
    let line = format!("backup {address} INTO ./c --strict");
    let refused = backup.run(&line);
    let grant = r#"GRANT "app" TO "postgres";"#;
    assert!(refused.stderr.contains(grant), "{}", refused.stderr);
    run_psql(&address, grant).expect("the admin may follow the advice");
    backup.run(&line).assert_ok();
}

#[test]
fn a_server_with_no_database_but_defaultdb_takes_every_kind_of_restore() {
    let backup = ProviderBackup::take(
        Provider::DigitalOcean,
        "CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1)",
    );
    let target = Server::at_provider(Provider::Aiven);
    let run = |command: &str, database: &str, options: &str| {
        let address = target.dsn(database);
        backup
            .run(&format!(
                "{command} ./c --to '{address}' --no-owner --no-grants {options}"
            ))
            .assert_ok();
    };
    let count = |database| target.psql(database, "SELECT count(*) FROM orders");
    let databases = || {
        target.psql("defaultdb", "SELECT string_agg(datname, ' ' ORDER BY datname) FROM pg_database WHERE NOT datistemplate")
    };

    run("restore", "defaultdb", "");
    assert_eq!(
        (count("defaultdb"), databases()),
        ("1".to_owned(), "_aiven defaultdb".to_owned())
    );
    target.psql("defaultdb", "DELETE FROM orders");
    run("restore", "defaultdb", "--replace");
    assert_eq!(count("defaultdb"), "1");
    run("restore", "second", "");
    run("restore", "defaultdb", "--new-db-name third");
    assert_eq!([count("second"), count("third")], ["1", "1"]);
}

#[test]
fn a_target_that_refuses_the_login_leaves_nothing_to_roll_back() {
    let shop = ShopServer::new(
        "CREATE TABLE orders (id int PRIMARY KEY); CREATE ROLE staging LOGIN CREATEDB",
    );
    let home = TestDirectory::create();
    let collection = home.path("shop");
    let machine = Machine::new(&home, &collection);
    machine.protect_quickly(&shop.server, "");
    machine
        .types(&format!(
            "holdfast source add spare {}",
            shop.server.dsn_as("staging", "postgres")
        ))
        .assert_ok();
    shop.sql("ALTER ROLE staging NOLOGIN");
    let restore = "holdfast restore shop --database shop --new-db-name copy --into-source spare --no-owner --no-grants";
    machine.expect(restore, 1, "not permitted to log in");
    let jobs = machine.types("holdfast job list --all").stdout;
    assert!(!jobs.contains("revert"), "{jobs}");
}
