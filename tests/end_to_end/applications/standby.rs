//! Runs an application's migrations under a standby on a newer version, whose role is no superuser.

use holdfast_postgres_testing::{Options, Release, Server};
use holdfast_tests::{Process, clock, run};
use std::collections::BTreeMap;
use std::time::Duration;

use super::{DATABASE, Installation, start_follower, wait_for_whole_state};
use crate::ordinary::compare::differences;
use crate::standby::wait_for_time;

/// Delays each transaction with DDL, so that the standby takes many steps.
const SLOW_DOWN: &str = "CREATE FUNCTION slow_down() RETURNS event_trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM pg_sleep(1) WHERE pg_current_xact_id_if_assigned() IS NULL; END';
    CREATE EVENT TRIGGER slow_down ON ddl_command_start EXECUTE FUNCTION slow_down()";

/// Selects the hash of the standby's definitions. For each table follow its OID and file at the source, and its
/// own file and name.
const FILES: &str = "SELECT p.note::json ->> 'early_definitions', t.key, t.value ->> 'file', c.relfilenode, c.relname
    FROM holdfast_standby.marks p, json_each(p.note::json -> 'tables') t,
        holdfast_standby.marks o, json_each(o.note::json -> 'tables') n, pg_class c
    WHERE p.mark = 'position' AND o.mark = 'source objects' AND n.key = t.key AND c.relname = n.value ->> 'name'";

#[derive(Default)]
struct StepCounter {
    definitions: String,
    files: BTreeMap<String, [String; 2]>,
    steps: u32,
    /// For each step that has reloaded tables which the source has not rewritten, their names.
    reloads: Vec<Vec<String>>,
}

impl StepCounter {
    fn look_at(&mut self, spare: &Server) {
        let mut reloaded = Vec::new();
        for line in spare.psql(DATABASE, FILES).lines() {
            let cells: Vec<_> = line.split('|').map(str::to_owned).collect();
            let [definitions, oid, at_source, own, name] = cells.try_into().expect("five cells");
            self.steps +=
                u32::from(!self.definitions.is_empty() && definitions != self.definitions);
            self.definitions = definitions;
            if self
                .files
                .get(&oid)
                .is_some_and(|old| old[0] == at_source && old[1] != own)
            {
                reloaded.push(name);
            }
            self.files.insert(oid, [at_source, own]);
        }
        self.reloads
            .extend(Some(reloaded).filter(|tables| !tables.is_empty()));
    }
}

pub(super) fn start_spare() -> Server {
    let server = Server::start(Options::of_release(
        Release::install("18.6").expect("a release"),
    ));
    server.psql(
        "postgres",
        "CREATE ROLE app LOGIN; CREATE ROLE keeper LOGIN CREATEDB IN ROLE app",
    );
    server
}

#[tokio::test]
#[ignore = "needs an application, which `cargo xtask applications` installs"]
async fn a_standby_follows_the_migrations_in_place_and_is_promoted_equal_to_a_restore() {
    let installation = Installation::prepare();
    let Installation {
        source, directory, ..
    } = &installation;
    let _follower = start_follower(source, directory);
    wait_for_whole_state(source, directory).await;
    let spare = start_spare();
    let from = directory.collection();
    let to = spare.dsn_as("keeper", DATABASE);
    let state = directory.path("keeper");
    let tools = spare.binaries().display().to_string();
    let line = |verb| {
        [
            "standby",
            verb,
            DATABASE,
            "FROM",
            &from,
            "--to",
            &to,
            "--state-dir",
            &state,
            "--pg-tools",
            &tools,
        ]
    };
    let keeper = Process::start(
        "keeper",
        directory.root(),
        line("add").map(String::from).to_vec(),
    );
    wait_for_time(&spare, DATABASE, clock(source), &keeper).await;
    source.psql(DATABASE, SLOW_DOWN);
    wait_for_time(&spare, DATABASE, clock(source), &keeper).await;

    let mut counter = StepCounter::default();
    std::thread::scope(|scope| {
        let migrating = scope.spawn(|| installation.migrate());
        while !migrating.is_finished() {
            counter.look_at(&spare);
            std::thread::sleep(Duration::from_millis(500));
        }
    });
    wait_for_time(&spare, DATABASE, clock(source), &keeper).await;
    counter.look_at(&spare);
    eprintln!(
        "{} steps changed definitions; needless reloads: {:?}",
        counter.steps, counter.reloads
    );
    source.psql(DATABASE, "DROP FUNCTION slow_down CASCADE");
    wait_for_time(&spare, DATABASE, clock(source), &keeper).await;
    let log = keeper.log();
    assert!(
        !log.contains("cannot be changed in place") && !log.contains("differed"),
        "{log}"
    );

    run(&["point", "add", "last", &from]).assert_ok();
    run(&[
        &line("promote")[..],
        &["--as-of", "last", "--accept", "old-open"],
    ]
    .concat())
    .assert_ok();
    let restored = start_spare();
    run(&[
        "restore",
        &from,
        "--to",
        &restored.dsn_as("keeper", "postgres"),
        "--as-of",
        "last",
        "--database",
        DATABASE,
    ])
    .assert_ok();
    assert_eq!(differences(&restored, &spare, DATABASE), [""; 0]);
}
