//! Runs a real application's migrations under a follower, kills the follower, and compares a restore
//! with the database.
//!
//! `cargo xtask applications` installs each application, and names its directory in
//! `HOLDFAST_APPLICATION`.

mod moving;
mod standby;

use crate::ordinary::compare::differences;
use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{Process, TestDirectory, backup_line, clock, eventually, run, type_line};
use holdfast_types::Timestamp;
use std::path::Path;
use std::time::Instant;

/// The application's database. Its role is `app`.
const DATABASE: &str = "app";

/// Points are frequent, so that many fall into a migration.
const RECOVERY_POINT: &str = "2s";

/// An application's shell scripts. They find its files in `$FILES`, and its server in libpq's
/// variables.
struct Application {
    name: &'static str,
    /// Runs before the backup.
    prepare: &'static str,
    /// Runs under the follower.
    migrate: &'static str,
}

const APPLICATIONS: [Application; 5] = [
    Application {
        name: "synapse",
        prepare: r#"python -m synapse.app.homeserver --server-name example.test --config-path hs.yaml \
                --generate-config --report-stats=no
            sed -i 's/name: sqlite3/name: psycopg2/; s/^    database: .*/    dbname: app/' hs.yaml
            PYTHONPATH="$FILES/old" update_synapse_database --database-config hs.yaml \
                --run-background-updates"#,
        migrate: "update_synapse_database --database-config hs.yaml --run-background-updates",
    },
    Application {
        name: "airflow",
        prepare: r#"printf '[database]\nsql_alchemy_conn = postgresql:///app\n' > airflow.cfg
            # It creates the old schema, and then fails to use it.
            AIRFLOW_HOME="$PWD" airflow db migrate --to-version 2.2.0 --no-reserialize-dags || true"#,
        migrate: r#"AIRFLOW_HOME="$PWD" airflow db migrate"#,
    },
    Application {
        name: "django",
        prepare: r#"wagtail start website .
            echo "DATABASES = {'default': {'ENGINE': 'django.db.backends.postgresql', 'NAME': 'app'}}" \
                > website/settings/local.py
            python manage.py migrate wagtailcore 0040"#,
        migrate: "python manage.py migrate",
    },
    // These two need PHP for an upgrade, so they only create their schemas.
    Application {
        name: "mediawiki",
        prepare: "",
        migrate: r#"cd "$FILES/usr/share/mediawiki/maintenance/postgres"
            psql -Xq -v ON_ERROR_STOP=1 -f tables-generated.sql -f tables.sql -f update-keys.sql"#,
    },
    Application {
        name: "roundcube",
        prepare: "",
        migrate: r#"psql -Xq -v ON_ERROR_STOP=1 -f "$FILES/usr/share/roundcube/SQL/postgres.initial.sql""#,
    },
];

/// An application with its server, before its migration.
struct Installation {
    application: &'static Application,
    files: String,
    source: Server,
    directory: TestDirectory,
}

impl Installation {
    fn prepare() -> Self {
        let files = std::env::var("HOLDFAST_APPLICATION");
        let files = files.expect("HOLDFAST_APPLICATION names an application's directory");
        let is_named = |application: &&Application| Path::new(&files).ends_with(application.name);
        let installation = Self {
            application: APPLICATIONS.iter().find(is_named).expect("a known name"),
            files,
            source: start_server(),
            directory: TestDirectory::create(),
        };
        let create = format!("CREATE DATABASE {DATABASE} OWNER app TEMPLATE template0 LOCALE 'C'");
        installation.source.psql("postgres", &create);
        installation.run(installation.application.prepare);
        installation
    }

    fn run(&self, script: &str) {
        let files = &self.files;
        let port = self.source.port();
        let variables = format!(
            "FILES='{files}' PATH='{files}/bin':\"$PATH\" \
             PGHOST=127.0.0.1 PGPORT={port} PGUSER=app PGDATABASE={DATABASE}"
        );
        let script = format!("set -e\nexport {variables}\n{script}");
        type_line(self.directory.root(), &script).assert_ok();
    }

    fn migrate(&self) {
        self.run(self.application.migrate);
    }
}

#[tokio::test]
#[ignore = "needs an application, which `cargo xtask applications` installs"]
async fn an_application_migrates_without_an_error_and_comes_back_equal() {
    let installation = Installation::prepare();
    let Installation {
        source, directory, ..
    } = &installation;
    let before = count_tables(source);
    let mut follower = start_follower(source, directory);
    wait_for_whole_state(source, directory).await;

    let began = Instant::now();
    let logged = source.log().len();
    installation.migrate();
    let took = began.elapsed();
    let log = source.log();
    // An application may ignore an error, or try again.
    let errors = log[logged..].lines();
    let errors: Vec<_> = errors
        .filter(|line| line.starts_with("app ERROR"))
        .collect();
    assert!(errors.is_empty(), "{errors:#?}");
    let after = count_tables(source);
    assert!(after > before, "the migration has created no table");
    wait_for_whole_state(source, directory).await;
    let lag = began.elapsed().saturating_sub(took);
    assert!(follower.is_running());
    follower.kill();

    let copy = start_server();
    let from = directory.collection();
    let to = copy.dsn("postgres");
    run(&["restore", &from, "--to", &to, "--as-of", "latest"]).assert_ok();
    assert_eq!(count_tables(&copy), after);
    assert_equal(source, &copy);
    eprintln!("from {before} to {after} tables in {took:.1?}; restorable {lag:.1?} later");
}

/// Starts a server whose role `backup` can only read. Its log names each line's role.
fn start_server() -> Server {
    let server = Server::start(Options::default().set("log_line_prefix", "%u "));
    let create =
        "CREATE ROLE app LOGIN; CREATE ROLE backup LOGIN REPLICATION IN ROLE pg_read_all_data";
    server.psql("postgres", create);
    server
}

fn start_follower(source: &Server, directory: &TestDirectory) -> Process {
    let from = source.dsn_as("backup", DATABASE);
    let into = directory.collection();
    let state = directory.path("follower");
    let line = backup_line(&from, &into, &state, &["--recovery-point", RECOVERY_POINT]);
    let line = line.into_iter().map(String::from).collect();
    Process::start("follower", directory.root(), line)
}

fn count_tables(server: &Server) -> u32 {
    let query = "SELECT count(*) FROM pg_tables WHERE tableowner = 'app'";
    server.psql(DATABASE, query).parse().expect("a number")
}

/// Waits until the collection restores the whole database as of the present or later.
async fn wait_for_whole_state(source: &Server, directory: &TestDirectory) {
    let now = clock(source);
    eventually("a whole state reaches the present", || async {
        let shown = run(&["backups", "show", &directory.collection(), "--json"]);
        let shown = (shown.code == 0).then(|| shown.json())?;
        let window = shown["log_windows"].as_array()?.last()?;
        let has_gaps = window["gaps_total"] != 0;
        let until = window[if has_gaps { "complete_until" } else { "end" }].as_str()?;
        (until.parse::<Timestamp>().ok()? >= now).then_some(())
    })
    .await;
}

/// Asserts that a copy has the source's definitions and rows. PostgreSQL prints some expressions
/// differently once it has parsed them again, so an object may instead equal a restored dump.
fn assert_equal(source: &Server, copy: &Server) {
    let mut different = differences(source, copy, DATABASE);
    if !different.is_empty() {
        let peer = start_server();
        let directory = TestDirectory::create();
        let from = source.dsn(DATABASE);
        let to = peer.dsn("postgres");
        let line = format!("pg_dump -Fc -f dump '{from}' && pg_restore --create -d '{to}' dump");
        type_line(directory.root(), &line).assert_ok();
        let from_dump = differences(&peer, copy, DATABASE);
        different.retain(|name| from_dump.contains(name));
    }
    assert!(different.is_empty(), "{different:#?}");
}
