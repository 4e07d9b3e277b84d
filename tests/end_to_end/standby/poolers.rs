//! A cutover tries the application's way to the new server before it closes the old database.

mod newer_releases;

use holdfast_postgres_testing::{Options, Pooler, Server, run_psql};
use holdfast_tests::{Output, assert_ends};

use super::StandbyPair;

const PASSWORD: &str = "secret";

/// The roles that reach the server through a pooler. `lookup` only reads the passwords of others.
const LOGINS: &str = "RESET ROLE;
    ALTER ROLE app PASSWORD 'secret';
    CREATE ROLE lookup LOGIN PASSWORD 'secret';
    CREATE SCHEMA pooler;
    CREATE FUNCTION pooler.find(name text, OUT text, OUT text) LANGUAGE sql SECURITY DEFINER
        AS 'SELECT usename::text, passwd FROM pg_shadow WHERE usename = name';
    REVOKE ALL ON FUNCTION pooler.find FROM PUBLIC;
    GRANT USAGE ON SCHEMA pooler TO lookup;
    GRANT EXECUTE ON FUNCTION pooler.find TO lookup";

const OUTBOX: &str = "SET ROLE app;
    CREATE TYPE mood AS ENUM ('calm');
    CREATE TABLE outbox (id serial PRIMARY KEY, mood mood, writer xid8 DEFAULT pg_current_xact_id());
    INSERT INTO outbox DEFAULT VALUES";

/// A server that asks `app` and `lookup` for SCRAM.
fn ask_for_passwords() -> Options {
    Options::default().hba(
        "local all all trust
         host all app,lookup 127.0.0.1/32 scram-sha-256
         host all,replication all 127.0.0.1/32 trust",
    )
}

fn read_secret(server: &Server) -> String {
    server.psql(
        "postgres",
        "SELECT passwd FROM pg_shadow WHERE usename = 'app'",
    )
}

/// Returns the port of the server on which the application's next write arrives.
#[track_caller]
fn write_through(pooler: &Pooler) -> u16 {
    let dsn = pooler.dsn_as(&format!("app:{PASSWORD}"), "shop");
    let port = run_psql(&dsn, "INSERT INTO orders DEFAULT VALUES; SHOW port");
    port.expect("the application works")
        .parse()
        .expect("a port")
}

impl StandbyPair {
    /// Starts a pooler, and lets the application use it once.
    fn start_pooler(&self, user: (&str, &str), settings: &str) -> Pooler {
        let settings = format!(
            "pool_mode = transaction\nadmin_users = boss\nignore_startup_parameters = options\n{settings}"
        );
        let pooler =
            Pooler::with_secrets(&self.source.server, &[user, ("boss", PASSWORD)], &settings);
        assert_eq!(write_through(&pooler), self.source.server.port());
        pooler
    }

    fn cut_over(&self, poolers: &[&Pooler], options: &str) -> Output {
        let console = |pooler: &&Pooler| {
            let dsn = pooler.dsn_as(&format!("boss:{PASSWORD}"), "pgbouncer");
            format!(" --pgbouncer {dsn}")
        };
        let consoles: String = poolers.iter().map(console).collect();
        self.run(
            "cutover",
            &format!("--old $SERVER --yes{consoles} {options}"),
        )
    }

    fn write_login(&self) -> String {
        let port = self.source.server.port();
        format!("--login postgres://app:{PASSWORD}@127.0.0.1:{port} --accept login:lookup")
    }
}

#[tokio::test]
async fn each_process_of_each_pooler_logs_in_to_the_new_server_before_the_old_one_closes() {
    let shop = StandbyPair::with_spare(LOGINS, ask_for_passwords()).await;
    let [old, new] = [&shop.source.server, &shop.spare];
    new.psql(
        "postgres",
        "ALTER ROLE keeper SUPERUSER; ALTER ROLE app PASSWORD 'secret'; CREATE ROLE lookup LOGIN PASSWORD 'another'",
    );
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    let scram = "auth_type = scram-sha-256";
    let hash = old.psql("postgres", "SELECT 'md5' || md5('secretapp')");
    let mut with_password =
        shop.start_pooler(("app", PASSWORD), &format!("{scram}\nso_reuseport = 1"));
    with_password.add_process();
    with_password.add_process();
    let with_secret = shop.start_pooler(("app", &read_secret(old)), scram);
    let with_hash = shop.start_pooler(("app", &hash), "auth_type = md5");
    let query = "auth_user = lookup\nauth_query = SELECT * FROM pooler.find($1)";
    let with_query = shop.start_pooler(("lookup", PASSWORD), &format!("{scram}\n{query}"));
    let login = shop.write_login();

    let untried = shop.cut_over(&[&with_password], "");
    assert_ends(&untried, 4, "the password of role app is not tried");
    for pooler in [&with_secret, &with_hash, &with_query] {
        let settings = pooler.read_settings();
        assert_ends(&shop.cut_over(&[pooler], &login), 4, "--accept pooler:app");
        assert_eq!(pooler.read_settings(), settings);
        assert_eq!(write_through(pooler), old.port());
    }

    let remedies = format!(
        "ALTER ROLE app PASSWORD '{}'; ALTER ROLE lookup PASSWORD 'secret'",
        read_secret(old)
    );
    new.psql("postgres", &remedies);
    let poolers = [&with_password, &with_secret, &with_query];
    let port = with_secret.port();
    let psql = old.binaries().join("psql");
    let check = format!(
        "--check-command '{} -XAt postgres://app:{PASSWORD}@127.0.0.1:{port}/$TRIAL_POOLS -c \"SHOW port\"'",
        psql.display()
    );
    let moved = shop.cut_over(&poolers, &format!("{login} {check}"));
    assert_ends(&moved, 0, "with 3 processes");
    assert_ends(&moved, 0, &format!("\n{}\n", new.port()));
    // A repeated cutover has no trial entries, and checks the application's own.
    let repeated = shop.cut_over(&poolers, &format!("{login} {check}"));
    assert_ends(&repeated, 0, &format!("\n{}\n", new.port()));
    for pooler in poolers {
        assert!(!pooler.read_settings().contains("holdfast_trial"));
        // Each connection reaches any of the processes.
        for _ in 0..10 {
            assert_eq!(write_through(pooler), new.port());
        }
    }
}

#[tokio::test]
async fn what_clients_remember_stops_a_cutover_and_a_failed_check_leads_back() {
    let shop = StandbyPair::with(OUTBOX).await;
    let [old, new] = [&shop.source.server, &shop.spare];
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    let pooler = shop.start_pooler(("app", PASSWORD), "");

    // The cutover cannot edit the file of a pooler that the user's own command switches.
    let untried = shop.cut_over(&[&pooler], "--switch-command true");
    assert_ends(&untried, 4, "--accept pooler");
    let refused = shop.cut_over(&[&pooler], "");
    for expected in [
        "public.mood",
        "public.outbox.writer",
        "--accept types",
        "--accept transaction-ids",
    ] {
        assert_ends(&refused, 4, expected);
    }
    let printed = refused.stdout + &refused.stderr;
    let remedy = printed
        .lines()
        .find_map(|line| line.split_once("in its maintenance database: "));
    new.psql("postgres", remedy.expect("a remedy").1);

    let failed = shop.cut_over(&[&pooler], "--accept types --check-command 'exit 3'");
    assert_ends(&failed, 4, "--check-command ended with exit status: 3");
    assert_ends(&failed, 4, "the old database is open again");
    assert_eq!(write_through(&pooler), old.port());
    assert!(new.try_psql("shop", "SELECT").is_err());

    // The way out is a new standby.
    drop(keeper);
    new.psql("postgres", "DROP DATABASE shop (FORCE)");
    let keeper = shop.start_as("again", "add", &[]);
    shop.wait_for_present(&keeper).await;
    assert_ends(
        &shop.cut_over(&[&pooler], "--accept types"),
        0,
        "open: database shop",
    );
    assert_eq!(write_through(&pooler), new.port());
    let visible =
        "SELECT count(*) FROM outbox WHERE writer < pg_snapshot_xmin(pg_current_snapshot())";
    assert_eq!(new.psql("shop", visible), "1");
}

#[tokio::test]
#[ignore = "long"]
async fn a_trial_stalls_no_other_pool_that_is_logging_in() {
    let shop = StandbyPair::new().await;
    let keeper = shop.keep(&[]);
    shop.wait_for_present(&keeper).await;
    // Each login of this pool outlasts the cutover's patience, and a failed one would stall the pool for good.
    let settings = format!(
        "server_login_retry = 600\nquery_wait_timeout = 30\nserver_lifetime = 0\n[databases]\n\
         slow = host=127.0.0.1 port={} dbname=postgres connect_query='SELECT pg_sleep(1.5)'",
        shop.source.server.port()
    );
    let pooler = shop.start_pooler(("app", PASSWORD), &settings);
    let slow = pooler.dsn_as("app", "slow");
    std::thread::scope(|scope| {
        let trial = scope.spawn(|| shop.cut_over(&[&pooler], "--dry-run"));
        while !trial.is_finished() {
            assert_eq!(run_psql(&slow, "SELECT 1").as_deref(), Ok("1"));
        }
        assert_ends(
            &trial.join().expect("a dry run"),
            0,
            "the move can go ahead",
        );
    });
    let config = run_psql(&pooler.dsn_as("boss", "pgbouncer"), "SHOW CONFIG");
    assert!(
        config
            .expect("the settings")
            .contains("server_login_retry|600")
    );
}
