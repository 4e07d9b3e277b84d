//! Runs the introductory pages exactly as written: a first backup, an emergency restore and a tour.
//!
//! A page's `sh` blocks run in order in one shell. For a `crontab` block, each line's command runs
//! once. Blocks marked `sh not-run` are skipped. [`SETUP`] contains every difference from a
//! reader's environment: the ports, the time given after `--as-of`, and the number of a transaction.

use holdfast_postgres_testing::{Options, Server, local_binaries};
use holdfast_test_ports::free_port;
use holdfast_tests::{holdfast_binary, search_path, workspace_path};
use std::process::{Command, Stdio};

/// A generous time limit for a page, in seconds.
const LIMIT: &str = "600";

/// A line prefix, and the commands that run in the page's shell when it reaches that line. They
/// simulate events between the steps and check the state so far.
type Event = (&'static str, &'static str);

/// The script that runs before a page. It points `holdfast` at the binary under test, and the
/// pages' servers and directory at the test's own.
const SETUP: &str = r#"
set -eu
exec 2>&1
trap 'kill $(jobs -p) $(cat ~/.local/state/holdfast/cluster/holdfast.pid) 2>/dev/null || true' EXIT
export PATH="$PWD/bin:$PATH" PGHOST=localhost PGUSER=postgres
mkdir bin
cat >bin/holdfast <<'END'
#!/bin/sh
last=
for word do
  shift
  case "$last $word" in
    "--as-of latest") ;;
    "--as-of "*) word=${AS_OF:-$word} ;;
    "--transaction "*) word=$ACCIDENT ;;
    "--mvcc "*) word=$word@$MEMBER ;;
    "--member "*) word=${word%%=*}=$MEMBER ;;
    *" /backups/"*) word=$HOME$word ;;
    *" postgres://"*@db1.example*) word=postgres://postgres@localhost${word#*db1.example} ;;
    *" postgres://"*@db9.example*) word=postgres://postgres@localhost:$NEW_PORT${word#*db9.example} ;;
  esac
  last=$word
  set -- "$@" "$word"
done
case "$0" in
  */psql) exec "$PSQL" "$@" ;;
esac
case "$1 $2" in
  "start "*) set -- "$@" --listen "$HOLDFAST_COORDINATOR" ;;
  "protect "*) set -- "$@" --listen "$HOLDFAST_COORDINATOR" --http-addr "$CONSOLE" --yes ;;
  "mvcc serve") set -- "$@" --listen "$MEMBER" ;;
  "mvcc "*) set -- "$@" --member "$MEMBER" ;;
esac
exec "$HOLDFAST_BIN" "$@"
END
chmod +x bin/holdfast
ln -s holdfast bin/psql
says() { test "$(psql -AtX -d "$1" -c "$2")" = "$3"; }
"#;

/// Starts a server with the database `shop` that the pages use.
fn shop() -> Server {
    let server = Server::start_alike(Options::default());
    server.psql("postgres", "CREATE DATABASE shop");
    let table = "CREATE TABLE orders (id int PRIMARY KEY, item text, price int)";
    let rows = "INSERT INTO orders SELECT n, 'item ' || n, n * 10 FROM generate_series(1, 1000) n";
    server.psql("shop", &format!("{table}; {rows}"));
    server
}

/// Returns the commands of a page, interleaved with its events.
fn commands(page: &str, events: &[Event]) -> String {
    let text = std::fs::read_to_string(workspace_path(page)).expect("the page");
    let mut events = events.iter().peekable();
    let mut language = None;
    let mut commands = String::new();
    for (number, line) in (1..).zip(text.lines()) {
        if let Some((_, event)) = events.next_if(|(begin, _)| line.starts_with(*begin)) {
            commands.push_str(&format!("{event}\n"));
        }
        match (line.strip_prefix("```"), language) {
            (Some(begun), None) => {
                language = Some(begun);
                commands.push_str(&format!("echo '== {page}:{number}'\n"));
            }
            (Some(_), Some(_)) => language = None,
            (None, Some("sh")) => commands.push_str(&format!("{line}\n")),
            (None, Some("crontab")) => {
                let command: Vec<&str> = line.split_whitespace().skip(5).collect();
                commands.push_str(&format!("{}\n", command.join(" ")));
            }
            (None, _) => {}
        }
    }
    if let Some((begin, _)) = events.next() {
        panic!("{page} has no line that begins with \"{begin}\", or has it too early");
    }
    commands
}

/// Runs a page in its own home directory, with these variables.
fn run(page: &str, events: &[Event], variables: &[(&str, String)]) {
    run_script(page, &commands(page, events), variables);
}

/// Runs commands as those of a page, and returns all that they print.
fn run_script(page: &str, commands: &str, variables: &[(&str, String)]) -> String {
    let home = tempfile::tempdir().expect("a temporary directory");

    let script = home.path().join("script");
    let content = format!("{SETUP}{commands}");
    std::fs::write(&script, content).expect("a file");
    // `timeout` also ends any background processes of the page.
    let output = Command::new("timeout")
        .args(["--kill-after=10", LIMIT, "bash", "-x"])
        .arg(&script)
        .current_dir(home.path())
        .env("HOME", home.path())
        .env("HOLDFAST_BIN", holdfast_binary())
        .env("HOLDFAST_COORDINATOR", "")
        .env("PATH", search_path())
        .env("PSQL", local_binaries().join("psql"))
        .envs(variables.iter().map(|(name, value)| (name, value)))
        .env_remove("HOLDFAST_PASSPHRASE")
        .env_remove("PGPASSWORD")
        .env_remove("XDG_STATE_HOME")
        .env_remove("XDG_CONFIG_HOME")
        .env_remove("HOLDFAST_PROFILE")
        .stdin(Stdio::null())
        .output()
        .expect("timeout and bash start");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{page}: {}\n{said}", output.status);
    said.into_owned()
}

#[test]
fn the_quick_start_runs() {
    let server = shop();
    let restored = (
        "See a cluster",
        r#"says shop_copy "SELECT count(*) FROM orders" 1000"#,
    );
    run(
        "README.md",
        &[restored],
        &[("PGPORT", server.port().to_string())],
    );
}

const FIRST_BACKUP: &[Event] = &[
    (
        "The address ends with",
        r#"says shop_copy "SELECT count(*) FROM orders" 1000"#,
    ),
    (
        "## Restore an earlier state",
        r#"
export AS_OF=$(date -u +%FT%T.%NZ)
psql -d shop -c "DELETE FROM orders WHERE id > 900"
holdfast backup postgres://postgres@localhost/shop INTO ~/backups/shop --append --revision-history
"#,
    ),
    (
        "The first command ends with",
        r#"says shop_before "SELECT count(*) FROM orders" 1000"#,
    ),
    (
        "Cron mails",
        r#"
grep succeeded ~/full.log
grep succeeded ~/hourly.log
grep "nothing to remove" ~/expire.log
"#,
    ),
    (
        "**Keep a copy",
        r#"says shop_secret "SELECT count(*) FROM orders" 900"#,
    ),
];

#[test]
fn the_first_backup_runs() {
    let server = shop();
    let port = server.port().to_string();
    run(
        "docs/guides/FIRST_BACKUP.md",
        FIRST_BACKUP,
        &[("PGPORT", port)],
    );
}

const PROTECT: &[Event] = &[(
    "Print [EMERGENCY.md]",
    r#"
holdfast schedule show shop | grep "last test: *passed"
test "$(stat -c %a ~/holdfast-shop.passphrase)" = 600
holdfast audit --action CreateSchedule >before
cd ~/.local/state/holdfast/cluster
kill -9 $(cat holdfast.pid)
while kill -0 $(cat holdfast.pid) && grep -qv '^[0-9]* ([^)]*) Z' /proc/$(cat holdfast.pid)/stat; do sleep 0.1; done
cd
holdfast protect postgres://backup@localhost/shop INTO /backups/shop 2>&1 | grep "nothing was changed"
holdfast audit --action CreateSchedule | diff - before
"#,
)];

#[test]
fn one_command_names_what_a_server_lacks_and_then_protects_it() {
    let server = shop();
    server.psql("shop", "CREATE ROLE backup LOGIN");
    let restart_after = |statement: &str| {
        server.psql("shop", statement);
        server.stop();
        server.launch();
    };
    restart_after("ALTER SYSTEM SET wal_level = replica");
    let variables = [
        ("PGPORT", server.port().to_string()),
        ("HOLDFAST_COORDINATOR", address()),
        ("CONSOLE", address()),
    ];
    let refused = "holdfast protect postgres://backup@localhost/shop INTO /backups/shop >missing || test $? = 4
        test ! -e .local && test ! -e holdfast-shop.passphrase && sed 's/^/missing: /' missing";
    let said = run_script("the refusal", refused, &variables);
    let statements = said
        .lines()
        .filter_map(|line| line.strip_prefix("missing: "));
    let statements = Vec::from_iter(statements.filter(|line| !line.starts_with("--")));
    assert_eq!(statements.len(), 4, "{said}");
    statements.into_iter().for_each(restart_after);
    run("docs/guides/PROTECT.md", PROTECT, &variables);
}

const EXPORT: &[Event] = &[
    (
        "## Run a statement",
        "holdfast backup postgres://postgres@localhost/shop INTO /backups/shop",
    ),
    (
        "`pg_restore` of the backup's",
        r#"says shop_again "SELECT count(*) FROM orders" 1000"#,
    ),
    (
        "CSV is one file",
        r#"test "$(cat orders.csv tables/public.orders.csv | wc -l)" = 1101"#,
    ),
];

#[test]
fn the_exports_run() {
    let server = shop();
    run(
        "docs/guides/EXPORT.md",
        EXPORT,
        &[("PGPORT", server.port().to_string())],
    );
}

const EMERGENCY: &[Event] = &[
    // A cluster takes backups, and further backups are taken without it.
    (
        "## Rows are missing",
        r#"
beside() { psql -AtX -d shop -c "SELECT relname FROM pg_class WHERE relname LIKE 'orders_20%' AND relkind = 'r'"; }
holdfast start --single --data-dir cluster 2>log &
until holdfast source list; do sleep 0.2; done
export MEMBER=postgres://postgres@localhost:$PGPORT/postgres
holdfast source add shop --member db1=$MEMBER
psql -d shop -c "CREATE SCHEMA audit" -c "CREATE TABLE audit.log AS SELECT 1 AS id"
holdfast backup shop INTO /backups/fleet
holdfast backup postgres://postgres@localhost INTO /backups/all
echo secret >passphrase
holdfast backup postgres://postgres@localhost/shop INTO /backups/secret --passphrase-file passphrase
export ACCIDENT=$(psql -d shop -qAtc "DELETE FROM orders WHERE id > 100; SELECT pg_current_xact_id()")
holdfast backup shop INTO /backups/fleet --append --revision-history
"#,
    ),
    (
        "Cascades come back",
        r#"
says shop "SELECT count(*) FROM orders" 1000
holdfast backup shop INTO /backups/fleet --append
psql -d shop -c "DROP TABLE orders"
"#,
    ),
    // The table is dropped again, and a backup runs before anyone notices.
    (
        "The last backup that has",
        r#"
says shop "SELECT count(*) FROM orders" 1000
psql -d shop -c "DROP TABLE orders"
holdfast backup shop INTO /backups/fleet --append
holdfast restore --table shop.public.orders --as-of latest
says shop "SELECT count(*) FROM orders" 1000
"#,
    ),
    (
        "## An earlier state of a table",
        r#"
holdfast backup shop INTO /backups/fleet --append
export AS_OF=$(date -u +%FT%T.%NZ)
psql -d shop -c "UPDATE orders SET price = 0" -c "DELETE FROM orders WHERE id > 900"
holdfast backup shop INTO /backups/fleet --append --revision-history
"#,
    ),
    (
        "It comes back beside",
        r#"
says shop "SELECT sum(price) FROM $(beside)" 5005000
says shop "SELECT sum(price) FROM orders" 0
"#,
    ),
    (
        "## A schema was dropped",
        r#"
# The dropped table had most of the rows.
holdfast backups confirm /backups/fleet | grep "database shop had"
psql -d shop -c "DROP SCHEMA audit CASCADE"
"#,
    ),
    (
        "The schema comes back",
        r#"says shop "SELECT count(*) FROM audit.log" 1"#,
    ),
    // The cluster may be checking the database's slot.
    (
        "## A database was dropped",
        "until dropdb --force shop; do sleep 0.2; done",
    ),
    (
        "Check afterwards",
        r#"says shop "SELECT count(*) FROM orders" 900"#,
    ),
    (
        "A dropped table:",
        r#"
holdfast backup postgres://postgres@localhost/shop INTO /backups/shop --start-chain
psql -d shop -c "DROP TABLE orders"
"#,
    ),
    (
        "The table as it was before a mistake",
        r#"
says shop "SELECT count(*) FROM orders" 900
holdfast backup postgres://postgres@localhost/shop INTO /backups/shop --append
AS_OF=$(date -u +%FT%T.%NZ)
psql -d shop -c "UPDATE orders SET price = 7"
holdfast backup postgres://postgres@localhost/shop INTO /backups/shop --append --revision-history
"#,
    ),
    (
        "What happened after the last backup",
        r#"
says shop "SELECT sum(price) FROM $(beside)" 0
says shop "SELECT sum(price) FROM orders" 6300
"#,
    ),
    (
        "A dropped database:",
        "until dropdb --force shop; do sleep 0.2; done",
    ),
    (
        "If the backups hold several",
        r#"says shop "SELECT sum(price) FROM orders" 6300"#,
    ),
    (
        "Check afterwards",
        r#"(export PGPORT=$NEW_PORT; says shop "SELECT count(*) FROM orders" 1000)"#,
    ),
    (
        "PostgreSQL servers still keep log",
        r#"
kill $!
wait $! || true
export HOLDFAST_COORDINATOR=
until says postgres "SELECT count(*) FROM pg_replication_slots WHERE active" 0; do sleep 0.2; done
"#,
    ),
    (
        "Otherwise [start a new cluster]",
        r#"says postgres "SELECT count(*) FROM pg_replication_slots" 0"#,
    ),
];

#[test]
fn every_command_of_the_emergency_page_runs() {
    let server = shop();
    let new = Server::start_alike(Options::default());
    let variables = [
        ("PGPORT", server.port().to_string()),
        ("NEW_PORT", new.port().to_string()),
        ("HOLDFAST_COORDINATOR", address()),
    ];
    run("docs/guides/EMERGENCY.md", EMERGENCY, &variables);
}

const TOUR: &[Event] = &[
    (
        "## Write some rows",
        "until holdfast source list 2>/dev/null | grep bank; do sleep 0.1; done",
    ),
    (
        "The instant between",
        r#"test "$(holdfast mvcc scan app_now.accounts | wc -l)" = 1"#,
    ),
    (
        "`holdfast backups show` lists",
        r#"test "$(holdfast mvcc scan app_then.accounts | wc -l)" = 2"#,
    ),
    // The cluster still has the member's port.
    ("Restore them into a new, empty member", "wait"),
];

fn address() -> String {
    format!("127.0.0.1:{}", free_port())
}

#[test]
fn the_tour_runs() {
    let addresses = [("HOLDFAST_COORDINATOR", address()), ("MEMBER", address())];
    run("docs/internals/TOUR.md", TOUR, &addresses);
}
