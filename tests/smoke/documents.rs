//! Runs the guides as they are written, and checks that each command prints what its page shows.
//!
//! CONTRIBUTING.md explains the kinds of blocks, and how to record an output again.

mod page;
mod stage;

use holdfast_postgres_testing::Server;

use self::stage::{Stage, start_shop};

#[test]
fn the_readme_runs() {
    Stage::start().check_page("README.md");
}

#[test]
fn the_first_backup_runs() {
    Stage::start().check_page("docs/guides/FIRST_BACKUP.md");
}

#[test]
#[ignore = "long"]
fn the_guide_to_exports_runs() {
    Stage::start().check_page("docs/guides/EXPORT.md");
}

#[test]
fn the_guide_to_emergencies_runs() {
    Stage::start().check_page("docs/guides/EMERGENCY.md");
}

#[test]
fn the_tour_runs() {
    Stage::start().check_page("docs/internals/TOUR.md");
}

#[test]
#[ignore = "long"]
fn the_guide_to_undo_runs() {
    Stage::start().check_page("docs/guides/UNDO.md");
}

#[test]
#[ignore = "long"]
fn the_guide_to_customers_runs() {
    Stage::start().check_page("docs/guides/CUSTOMER.md");
}

#[test]
#[ignore = "long"]
fn the_guide_to_standbys_runs() {
    Stage::start().check_page("docs/guides/STANDBY.md");
}

#[test]
#[ignore = "long"]
fn the_guide_to_moving_runs() {
    Stage::start().check_page("docs/guides/MOVING.md");
}

#[test]
#[ignore = "long"]
fn the_guide_to_fleets_runs() {
    Stage::start().check_page("docs/guides/FLEET.md");
}

#[test]
#[ignore = "long"]
fn the_guide_to_monitoring_runs() {
    Stage::start().check_page("docs/guides/MONITORING.md");
}

#[test]
#[ignore = "long"]
fn the_guide_to_schedules_runs() {
    Stage::start().check_page("docs/guides/SCHEDULES.md");
}

#[test]
#[ignore = "long"]
fn the_guide_to_staging_runs() {
    Stage::start().check_page("docs/guides/STAGING.md");
}

#[test]
#[ignore = "long"]
fn the_guide_to_operations_runs() {
    Stage::start().check_page("docs/guides/OPERATIONS.md");
}

#[test]
#[ignore = "long"]
fn the_guide_to_providers_runs() {
    Stage::start().check_page("docs/guides/PROVIDERS.md");
}

#[test]
#[ignore = "long"]
fn the_guide_to_upgrades_runs() {
    Stage::start().check_page("docs/guides/UPGRADING.md");
}

#[test]
#[ignore = "long"]
fn the_guide_for_users_of_other_tools_runs() {
    Stage::start().check_page("docs/guides/COMING_FROM.md");
}

#[test]
#[ignore = "long"]
fn the_guide_to_replicas_runs() {
    let db1 = start_shop();
    let db9 = Server::standby_of(&db1);
    Stage { db1, db9 }.check_page("docs/guides/REPLICA.md");
}

#[test]
fn the_guide_to_protect_runs() {
    Stage::start().check_page("docs/guides/PROTECT.md");
}

/// Lists what a command could have created or altered on a server.
const SERVER_STATE: &str = "
SELECT slot_name FROM pg_replication_slots ORDER BY 1;
SELECT pubname FROM pg_publication ORDER BY 1;
SELECT * FROM pg_authid ORDER BY oid;
SELECT roleid, member FROM pg_auth_members ORDER BY 1, 2;
SELECT sourcefile, name, setting FROM pg_file_settings ORDER BY seqno;
SELECT * FROM pg_db_role_setting ORDER BY 1, 2;
SELECT datname, datacl FROM pg_database ORDER BY 1;
SELECT nspname, nspacl FROM pg_namespace WHERE nspname !~ '^pg_' ORDER BY 1;
SELECT relname, relacl, relreplident FROM pg_class WHERE oid >= 16384 ORDER BY oid";

#[test]
fn the_statements_that_protect_prints_give_a_server_all_that_it_lacks() {
    let stage = Stage::start();
    let server = &stage.db1;
    server.psql("shop", "CREATE ROLE backup LOGIN");
    let restart_after = |statement: &str| {
        server.psql("shop", statement);
        server.stop();
        server.launch();
    };
    restart_after("ALTER SYSTEM SET wal_level = replica");
    let protect = "holdfast protect postgres://backup@localhost/shop INTO /backups/shop";
    let before = server.psql("shop", SERVER_STATE);
    // Unlike `backup`, a superuser could make the changes itself.
    stage.run_script(
        "status=0; holdfast protect postgres://postgres@localhost/shop INTO /backups/shop || status=$?
         test $status = 4",
    );
    let outputs = stage.run_script(&format!(
        "{protect} >$OUTPUTS/missing || test $? = 4
         test ! -e .local && test ! -e holdfast-shop.passphrase"
    ));
    assert_eq!(server.psql("shop", SERVER_STATE), before);
    let missing = std::fs::read_to_string(outputs.path().join("missing")).expect("the output");
    let statements: Vec<&str> = missing
        .lines()
        .filter(|line| !line.starts_with("--"))
        .collect();
    assert_eq!(statements.len(), 3, "{missing}");
    for statement in statements {
        restart_after(statement);
    }
    let rights = "SELECT rolreplication, rolcreatedb, has_table_privilege(oid, 'orders', 'SELECT'),
        current_setting('wal_level') FROM pg_roles WHERE rolname = 'backup'";
    assert_eq!(server.psql("shop", rights), "t|f|t|logical");
    stage.run_script(&format!("{protect} --dry-run"));
}
