//! The application moves to another server while it writes through PgBouncer.

use holdfast_postgres_testing::{Options, Provider, Release, Server, run_psql};
use holdfast_test_application::{Application, OWNER, READER, WRITER, require_passwords};
use holdfast_tests::{
    Output, Process, TestDirectory, assert_ends, eventually, type_line, wait_for_sql,
};

use super::providers::{SUPABASE_PROJECT, create_logins};
use super::{Terminal, start_server};
use crate::ordinary::compare::differences;
use crate::protect::Machine;

/// The application's writer asks for the numbers of its types with each statement.
const ACCEPT_TYPES: &str = "--accept types";

/// A followed application with a standby, without a cluster.
struct MovingTeam<'a> {
    terminal: Terminal,
    application: Application<'a>,
    /// The cutover's command, without its pooler.
    line: String,
    follower: Process,
    _keeper: Process,
}

impl<'a> MovingTeam<'a> {
    async fn prepare(
        old: &'a Server,
        application: Application<'a>,
        new: &Server,
        name: &str,
    ) -> Self {
        let terminal = Terminal::open();
        let database = application.database();
        let tools = |server: &Server| format!("--pg-tools {}", server.binaries().display());
        let backup = format!(
            "backup {} INTO ./c --recovery-point 2s {}",
            old.dsn(database),
            tools(old)
        );
        let follower = terminal.start("follower", &backup);
        eventually("the log is followed", || async {
            (terminal.run("point add followed ./c").code == 0).then_some(())
        })
        .await;
        let standby = format!("{database} FROM ./c --to {} {}", new.dsn(name), tools(new));
        let keeper = terminal.start("keeper", &format!("standby add {standby}"));
        eventually("the standby is built", || async {
            let log = keeper.log();
            assert!(!log.contains("error:"), "{log}");
            log.contains("as of").then_some(())
        })
        .await;
        wait_for_sql(new, name, "count(*) > 0 FROM holdfast_standby.marks").await;
        Self {
            line: format!(
                "standby cutover {standby} --old {} --yes --accept backups {ACCEPT_TYPES}",
                old.dsn(database)
            ),
            terminal,
            application,
            follower,
            _keeper: keeper,
        }
    }

    fn run(&self, options: &str) -> Output {
        self.run_until("", options)
    }

    /// Runs the cutover with the pooler. Its process ends without a word at `step`.
    fn run_until(&self, step: &str, options: &str) -> Output {
        let pooler = self.application.pooler_admin_dsn();
        let line = format!(
            "HOLDFAST_FAIL_POINT={step} holdfast {} --pgbouncer {pooler} {options}",
            self.line
        );
        type_line(self.terminal.0.root(), &line)
    }

    /// Runs a cutover whose follower is frozen in the pause, so that the last commit never reaches the standby.
    /// Returns its `--max-pause` in seconds too.
    fn run_with_frozen_follower(&self) -> (u64, Output) {
        let pid = self.follower.pid();
        let commands =
            format!("--pause-command 'kill -STOP {pid}' --resume-command 'kill -CONT {pid}'");
        let mut seconds = 4;
        loop {
            let output = self.run(&format!("{commands} --max-pause {seconds}s"));
            // On a busy machine, the rehearsal may refuse a short limit before the pause begins.
            if output.stderr.contains("writes wait from now on") || seconds > 60 {
                return (seconds, output);
            }
            seconds *= 2;
        }
    }
}

#[tokio::test]
async fn the_application_moves_to_a_newer_version_without_an_error() {
    let old = start_server();
    let release = Release::install("18.6").expect("a release");
    let new = Server::start(require_passwords(Options::of_release(release)));
    let mut team = MovingTeam::prepare(&old, Application::start(&old), &new, "shop").await;
    team.application.deploy();

    // Each of these would break the application, and none of them disturbs it.
    new.psql(
        "postgres",
        &format!("CREATE ROLE {WRITER} LOGIN PASSWORD 'another' IN ROLE pg_monitor"),
    );
    new.psql(
        "postgres",
        &format!("ALTER ROLE {WRITER} SET search_path = public"),
    );
    new.psql("postgres", "ALTER SYSTEM SET timezone = 'Asia/Tokyo'");
    new.psql("postgres", "SELECT pg_reload_conf()");
    old.psql(
        "shop",
        "SELECT pg_create_logical_replication_slot('warehouse', 'pgoutput')",
    );
    new.psql(
        "postgres",
        &format!("CREATE ROLE {READER}; GRANT {READER} TO {WRITER}"),
    );
    let login = format!("--login {}", team.application.direct_dsn(WRITER));
    let refused = team.run(&login);
    for expected in [
        "role shop_app cannot log in, because the new server rejects its password",
        "search_path will be 'public' instead of 'shop, public'",
        "timezone will be 'Asia/Tokyo'",
        "role shop_app is a member of shop_reader only on the new server",
        "replication slot warehouse stays",
        "--accept feed:warehouse",
        "--accept login:shop_app",
    ] {
        assert_ends(&refused, 4, expected);
    }
    // Accepting one difference does not accept the others.
    let accept = format!("{login} --accept setting:timezone --accept feed:warehouse");
    assert_ends(&team.run(&accept), 4, "--accept login:shop_app");
    new.psql("postgres", &format!("DROP ROLE {WRITER}, {READER}"));

    // A cutover that gives up in its pause leaves a standby that can move later.
    let failing = team.run(&format!(
        "{accept} --pause-command 'exit 3' --resume-command 'touch resumed'"
    ));
    assert_ends(&failing, 4, "--pause-command ended with exit status: 3");
    assert!(team.terminal.0.root().join("resumed").exists());
    team.application.assert_undisturbed();
    team.application.deploy();

    let moved = team.run(&accept);
    assert_ends(&moved, 0, "open: database shop can be used\n");
    team.application.assert_moved(&new, "shop");
    let unfinished = "SELECT conname FROM pg_constraint WHERE NOT convalidated
        UNION ALL SELECT 'statistics' WHERE NOT EXISTS (SELECT FROM pg_stats WHERE tablename = 'orders')";
    assert_eq!(new.psql("shop", unfinished), "");
    assert!(old.try_psql("shop", "SELECT").is_err());
}

#[tokio::test]
async fn a_cutover_that_gives_up_or_is_killed_at_each_step_only_makes_the_application_wait() {
    let old = start_server();
    let new = start_server();
    let team = MovingTeam::prepare(&old, Application::start(&old), &new, "shop").await;
    let is_open = |server: &Server| {
        server
            .try_psql("shop", "SET ROLE shop_app; TABLE shop.tags")
            .is_ok()
    };
    let (seconds, overrun) = team.run_with_frozen_follower();
    assert_ends(&overrun, 4, &format!("the last commit within {seconds} s"));
    // This waits for one more commit, which only the old database can take.
    let _ = team.application.acknowledged();
    assert_eq!([&old, &new].map(is_open), [true, false]);

    for (step, expected, open) in [
        ("paused", "RESUME shop;", [true, false]),
        ("closed", "has stopped in its pause", [false, false]),
        ("recorded", "has stopped in its pause", [false, false]),
        ("opened", "only the promotion is left", [false, true]),
        ("switched", "only the promotion is left", [false, true]),
    ] {
        assert_ends(
            &team.run_until(&format!("cutover-{step}"), ""),
            137,
            expected,
        );
        assert_eq!([&old, &new].map(is_open), open, "{step}");
    }
    assert_ends(&team.run(""), 0, "the application uses shop");
    team.application.assert_moved(&new, "shop");
    // Nothing is left to do, however often the command is repeated.
    assert_ends(&team.run(""), 0, "the application uses shop");
}

#[tokio::test]
#[ignore = "long"]
async fn a_subscriber_an_outbox_and_a_driver_outlive_repairs_and_get_their_advice_in_a_move() {
    let [old, new, warehouse] = [(); 3].map(|()| start_server());
    let mut application = Application::start(&old);
    application.add_consumers(&warehouse);
    let mut team = MovingTeam::prepare(&old, application, &new, "shop").await;
    let to = old.dsn("shop");
    let accident = "BEGIN; DELETE FROM products; SELECT pg_current_xact_id(); COMMIT";
    let accident = team.application.migrate(accident);
    team.terminal.run("point add accident ./c").assert_ok();
    let restore =
        format!("restore ./c --to {to} --table shop.shop.products --new-table-name old_products");
    assert_ends(&team.terminal.run(&restore), 1, "publication everything");
    let undo = format!("undo ./c --transaction {accident} --to {to} --yes");
    team.terminal.run(&undo).assert_ok();
    team.application.assert_undisturbed();
    let products = "SELECT count(*) FROM shop.products";
    assert_eq!(warehouse.psql("warehouse", products), "200");

    let refused = team.run("");
    for expected in [
        "shop.outbox.writer",
        "shop.event_kind",
        "replication slot warehouse stays",
    ] {
        assert_ends(&refused, 4, expected);
    }
    let printed = refused.stdout + &refused.stderr;
    let mut lines = printed.lines();
    let remedy = lines.find_map(|line| line.split_once("in its maintenance database: "));
    new.psql("postgres", remedy.expect("a remedy").1);
    assert_ends(
        &team.run("--accept feed:warehouse"),
        0,
        "open: database shop can be used\n",
    );
    assert!(team.application.query_with_remembered_type().is_err());
    team.application.restart_driver();
    team.application.assert_moved(&new, "shop");
}

#[tokio::test]
#[ignore = "long"]
async fn a_cutover_that_is_killed_as_it_decides_is_completed_and_equals_its_source() {
    let old = start_server();
    let new = start_server();
    let mut application = Application::start(&old);
    application.stop();
    application.migrate("REFRESH MATERIALIZED VIEW revenue");
    let team = MovingTeam::prepare(&old, application, &new, "shop").await;
    assert_ends(
        &team.run_until("cutover-decided", ""),
        137,
        "the promotion begins",
    );
    assert_ends(&team.run(""), 0, "only the promotion is left");
    old.psql(
        "postgres",
        "ALTER DATABASE shop ALLOW_CONNECTIONS true; COMMENT ON DATABASE shop IS NULL",
    );
    assert_eq!(differences(&old, &new, "shop"), [""; 0]);
}

#[test]
fn a_cluster_moves_all_databases_of_a_server_in_one_pause() {
    move_all_databases(Course::Plain);
}

#[test]
#[ignore = "long: 2 min"]
fn a_move_of_all_databases_goes_on_after_kills() {
    move_all_databases(Course::WithMishaps);
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Course {
    Plain,
    /// The cutover is refused, killed twice, and repeated.
    WithMishaps,
}

fn move_all_databases(course: Course) {
    let old = start_server();
    let new = start_server();
    let application = Application::start(&old);
    for name in ["crm", "forgotten"] {
        old.psql("postgres", &format!("CREATE DATABASE {name}"));
        old.psql(
            name,
            "CREATE TABLE leads (id serial PRIMARY KEY); INSERT INTO leads DEFAULT VALUES",
        );
    }
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    let server_of = |server: &Server| format!("postgres://postgres@127.0.0.1:{}", server.port());
    let options = "--name all --prove never --recovery-point 2s --no-encryption";
    machine.expect(
        &machine.protect_at(&server_of(&old), options),
        0,
        "is protected",
    );
    machine.expect(
        &format!("holdfast source add spare {}", new.dsn("postgres")),
        0,
        "spare",
    );
    for name in ["shop", "crm"] {
        machine.expect(
            &format!("holdfast standby add {name} --into-source spare"),
            0,
            name,
        );
    }
    let cutover = format!(
        "holdfast standby cutover --all --into-source spare --old {} --to {} --pgbouncer {} --yes {ACCEPT_TYPES}",
        server_of(&old),
        server_of(&new),
        application.pooler_admin_dsn()
    );
    if course == Course::WithMishaps {
        machine.expect(&cutover, 4, "--accept database:forgotten");
        machine.expect(
            "holdfast standby add forgotten --into-source spare --new-db-name postgres",
            1,
            "the server's address names that",
        );
    }
    // The pooler's wildcard serves `crm` too, but nobody uses that way, so it cannot be tried.
    let cutover = format!("{cutover} --accept database:forgotten --accept pooler");
    if course == Course::WithMishaps {
        machine.expect(&cutover, 4, "where it backs up 1 other database");
    }
    let cutover = format!("{cutover} --accept backups");
    if course == Course::WithMishaps {
        let killed = format!("HOLDFAST_FAIL_POINT=cutover-closed {cutover}");
        machine.expect(&killed, 137, "writes wait from now on");
        let killed = format!("HOLDFAST_FAIL_POINT=cutover-recorded {cutover}");
        machine.expect(&killed, 137, "has stopped in its pause");
        machine.expect(&format!("{cutover} --dry-run"), 4, "has not ended");
        let health = machine.types("holdfast health");
        assert!(
            !health.stdout.contains("has moved") && !health.stdout.contains("ALLOW_CONNECTIONS"),
            "{health:?}"
        );
        // The run after this one finds the databases by their marks.
        machine.expect(&cutover, 0, "the application uses crm, shop");
    }
    machine.expect(&cutover, 0, "the application uses crm, shop");
    let crossed = format!(
        "holdfast standby cutover forgotten --into-source spare --old {} --to {} --yes",
        server_of(&old),
        new.dsn("crm")
    );
    machine.expect(&crossed, 4, "is the new place of database crm");
    application.assert_moved(&new, "shop");
    assert_eq!(
        new.psql(
            "crm",
            "INSERT INTO leads DEFAULT VALUES; SELECT max(id) FROM leads"
        ),
        "2"
    );
    let open = "SELECT datname FROM pg_database WHERE oid >= 16384 AND datallowconn";
    assert_eq!(old.psql("postgres", open), "forgotten");
}

async fn move_between(from: Provider, to: Provider) {
    let old = Server::at_provider(from);
    let new = Server::at_provider(to);
    let application = Application::start(&old);
    let database = application.database().to_owned();
    if from == Provider::Supabase {
        run_psql(&old.dsn(&database), SUPABASE_PROJECT).expect("a project");
    }
    let provided = new.provided_database().expect("a database");
    let team = MovingTeam::prepare(&old, application, &new, "moved").await;
    if !matches!(from, Provider::Neon | Provider::Supabase) {
        // The backup has no passwords.
        assert_ends(&team.run("--dry-run"), 4, "--accept login:shop_app");
    }
    if from == Provider::Supabase {
        // Many applications there log in as the admin, who sees all users.
        new.psql(&provided, "CREATE ROLE postgres LOGIN");
        let as_admin = team.run(&format!("--dry-run --login {}", old.dsn(&database)));
        assert_ends(
            &as_admin,
            4,
            "row security applies to it in these tables: auth.users",
        );
        new.psql(&provided, "DROP ROLE postgres");
    }
    create_logins(&new, &provided);
    let logins = [OWNER, WRITER, READER]
        .map(|role| format!("--login {}", old.dsn_with_password(role, &database)));
    assert_ends(
        &team.run(&logins.join(" ")),
        0,
        "open: database moved can be used\n",
    );
    team.application.assert_moved(&new, "moved");
}

#[tokio::test]
#[ignore = "long"]
async fn the_application_moves_from_supabase_to_azure() {
    move_between(Provider::Supabase, Provider::Azure).await;
}

#[tokio::test]
async fn the_application_moves_from_rds_to_cloud_sql() {
    move_between(Provider::Rds, Provider::CloudSql).await;
}

#[tokio::test]
#[ignore = "long: 1 min"]
async fn the_application_moves_from_cloud_sql_to_rds() {
    move_between(Provider::CloudSql, Provider::Rds).await;
}

#[tokio::test]
#[ignore = "long: 1 min"]
async fn the_application_moves_from_azure_to_neon() {
    move_between(Provider::Azure, Provider::Neon).await;
}

#[tokio::test]
#[ignore = "long"]
async fn the_application_moves_from_neon_to_supabase() {
    move_between(Provider::Neon, Provider::Supabase).await;
}
