//! Restore tests without a scratch source. They leave the protected server alone.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{
    Cluster, SmallDisk, TestDirectory, assert_ends, eventually, list_files, register_servers,
    wait_until,
};
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use super::report::wait_for_outcomes;
use super::{add_point, cluster, create, holdfast, next_result, prove, restore_test};
use crate::protect::Machine;

/// A table with an index whose build, in a scratch database, creates the file `waiting` in the server's directory,
/// and stalls until there is a file `open`.
const ORDERS: &str = "CREATE TABLE orders (id int PRIMARY KEY, note text);
    INSERT INTO orders SELECT n, md5(n::text) FROM generate_series(1, 5000) AS n;
    CREATE FUNCTION touch() RETURNS void LANGUAGE plpgsql AS $$ BEGIN
        COPY (SELECT) TO PROGRAM 'cat > waiting'; END $$;
    CREATE FUNCTION waits(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
        WHILE $1 = 1 AND current_database() ~ '^holdfast' AND (pg_stat_file('open', true)).size IS NULL
            LOOP PERFORM public.touch(), pg_sleep(0.05); END LOOP; RETURN $1; END $$;
    CREATE INDEX ON orders (waits(id))";

const FOREIGN_TABLE: &str =
    "CREATE EXTENSION postgres_fdw; CREATE SERVER crm FOREIGN DATA WRAPPER postgres_fdw;
    CREATE USER MAPPING FOR app SERVER crm OPTIONS (password 'secret');
    CREATE FOREIGN TABLE people (id int) SERVER crm; CREATE VIEW names AS TABLE people";

/// Waits until the private server of the cluster's worker stalls, and returns its data directory.
async fn find_stalled_server(cluster: &Cluster) -> PathBuf {
    let tasks = format!("/proc/{}/task", cluster.workers[0].pid());
    eventually("an index is being built", || async {
        let tasks = fs::read_dir(&tasks).ok()?.flatten();
        let lists = tasks.filter_map(|task| fs::read_to_string(task.path().join("children")).ok());
        let children: String = lists.collect();
        children
            .split_whitespace()
            .filter_map(|child| fs::read_link(format!("/proc/{child}/cwd")).ok())
            .map(|directory| directory.join("data"))
            .find(|data| data.join("waiting").exists())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_test_needs_no_protected_server_and_a_crash_leaves_nothing() {
    let server = Server::start(Options::default());
    server.psql("postgres", "CREATE ROLE app; CREATE ROLE readers ROLE app");
    server.psql("postgres", "CREATE DATABASE shop OWNER app");
    server.psql("shop", ORDERS);
    server.psql(
        "shop",
        "CREATE TABLE editors AS SELECT 'app'::regrole AS name; ALTER TABLE editors OWNER TO app;
         CREATE POLICY own ON editors TO readers USING (true); GRANT SELECT ON orders TO readers",
    );
    server.psql("shop", FOREIGN_TABLE);
    let mut cluster = cluster(1).await;
    register_servers(&cluster, "shop", &[("m0", &server, 0)]).await;
    create(&cluster, "shop", "--database shop").await;
    drop(server);

    holdfast(&cluster, "schedule prove shop");
    let data = find_stalled_server(&cluster).await;
    let own = data.ancestors().nth(2).expect("the server's directory");
    let metadata = fs::metadata(own).expect("a directory");
    assert_eq!(metadata.mode() & 0o007, 0, "others cannot enter it");
    cluster.workers[0].kill();
    wait_until("the rows are removed", || !data.exists());

    cluster.workers[0].restart();
    let data = find_stalled_server(&cluster).await;
    fs::write(data.join("open"), "").expect("written");
    let result = next_result(&cluster, "shop", None).await;
    assert!(result.passed && result.rows == 5001, "{result:?}");
    assert!(!data.ancestors().nth(3).is_some_and(Path::exists));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_function_of_the_backup_reaches_no_file_and_no_server() {
    let symbols = fs::read_to_string("/proc/kallsyms").unwrap_or_default();
    if !symbols.contains("landlock_append_net_rule") {
        return eprintln!("left out: this kernel's Landlock cannot confine a server");
    }
    let server = Server::start(Options::default());
    let outside = TestDirectory::create();
    let file = outside.path("written");
    fs::set_permissions(outside.root(), Permissions::from_mode(0o777)).expect("opened");
    server.psql("postgres", "CREATE DATABASE shop");
    let address = server.dsn("postgres");
    let schema = format!(
        "CREATE EXTENSION dblink; CREATE TABLE orders AS SELECT 1 AS id;
         CREATE FUNCTION act() RETURNS void LANGUAGE plpgsql AS $$ BEGIN
            BEGIN COPY (SELECT) TO '{file}'; EXCEPTION WHEN OTHERS THEN END;
            BEGIN PERFORM public.dblink_exec('{address}', 'CREATE ROLE visitor'); EXCEPTION WHEN OTHERS THEN END;
         END $$;
         CREATE FUNCTION acts(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
            IF current_database() ~ '^holdfast' THEN PERFORM public.act(); END IF; RETURN $1; END $$;
         CREATE INDEX ON orders (acts(id))"
    );
    server.psql("shop", &schema);
    let cluster = cluster(1).await;
    register_servers(&cluster, "shop", &[("m0", &server, 0)]).await;
    create(&cluster, "shop", "--database shop").await;
    let has_acted = || {
        let visitors = "SELECT count(*) FROM pg_roles WHERE rolname = 'visitor'";
        [
            Path::new(&file).exists(),
            server.psql("shop", visitors) == "1",
        ]
    };
    assert!(prove(&cluster, "shop").await.passed);
    assert_eq!(has_acted(), [false, false]);

    // A source that was named is used, even if it is the protected one.
    holdfast(&cluster, "schedule update shop --prove-into shop");
    assert!(prove(&cluster, "shop").await.passed);
    assert_eq!(has_acted(), [true, true]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_test_does_without_an_extension_that_the_worker_lacks_or_says_why_not() {
    let server = Server::start(Options::default());
    server.psql("postgres", "CREATE DATABASE shop");
    server.psql(
        "shop",
        "CREATE EXTENSION citext; UPDATE pg_extension SET extname = 'rare' WHERE extname = 'citext';
         CREATE TABLE orders (id int PRIMARY KEY, note text); INSERT INTO orders VALUES (1);
         CREATE VIEW notes AS SELECT note::citext FROM orders",
    );
    let cluster = cluster(1).await;
    register_servers(&cluster, "shop", &[("m0", &server, 0)]).await;
    create(&cluster, "shop", "--database shop --recovery-point 1s").await;
    let passed = prove(&cluster, "shop").await;
    assert!(passed.passed && passed.rows == 1, "{passed:?}");
    let notes = cluster.succeeded(passed.job).await.notes.join("\n");
    assert!(notes.contains("not tested: extension \"rare\""), "{notes}");

    server.psql("shop", "CREATE TABLE people (name citext PRIMARY KEY)");
    add_point(&cluster, "needed").await;
    let result = prove(&cluster, "shop").await;
    assert!(!result.passed && result.error.is_none(), "{result:?}");
    assert!(result.not_restored.contains("\"rare\""), "{result:?}");
    assert_eq!(restore_test(&cluster, "shop").await.last_pass, Some(passed));
    let health = cluster.command(&["health", "shop"]);
    assert_ends(&health, 0, "not tested: a restore of source shop");
    let statement = "SELECT result FROM [SHOW SCHEDULES FOR RESTORE TEST]";
    assert_ends(&cluster.command(&["sql", statement]), 0, "NOT RESTORED");
    wait_for_outcomes(&cluster, "shop", &["passed", "not-restored"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_tables_fail_no_test_of_a_role_that_is_no_superuser() {
    let server = Server::start(Options::default());
    let role = "CREATE ROLE backup LOGIN REPLICATION CREATEDB IN ROLE pg_read_all_data";
    server.psql("postgres", &format!("{role}; CREATE ROLE app"));
    server.psql("postgres", "CREATE DATABASE shop OWNER app");
    server.psql("shop", "CREATE TABLE orders AS SELECT 1 AS id");
    server.psql("shop", &FOREIGN_TABLE.replace("FOR app", "FOR backup"));
    server.psql("shop", "GRANT USAGE ON FOREIGN SERVER crm TO backup");
    let cluster = cluster(1).await;
    let address = server.dsn_as("backup", "shop");
    holdfast(&cluster, &format!("source add shop {address}"));
    create(&cluster, "shop", "--database shop").await;
    for into in ["", "shop"] {
        holdfast(
            &cluster,
            &format!("schedule update shop --prove-into={into}"),
        );
        let result = prove(&cluster, "shop").await;
        assert!(result.passed && result.rows == 1, "{into}: {result:?}");
    }
}

#[test]
fn a_test_never_fills_the_workers_disk_and_then_verifies_the_objects() {
    // That is the reserve, and little more than an empty server needs.
    let Some([disk]) = SmallDisk::mount_all([(1024 + 140) << 20]) else {
        return;
    };
    let ballast = disk.path().join("ballast");
    let take_space = || fs::write(&ballast, vec![1; 120 << 20]).expect("written");
    let server = Server::start(Options::default());
    server.psql("postgres", "CREATE DATABASE shop");
    server.psql("shop", ORDERS);
    let home = TestDirectory::create();
    let collection = home.path("backups");
    let machine = Machine::new(&home, &collection);
    let shows = |text: &str| {
        wait_until(text, || {
            let shown = machine.types("holdfast schedule show shop");
            shown.stdout.contains(text)
        });
    };

    take_space();
    let protect = machine.protect_at(&server.dsn("shop"), "--no-encryption");
    let line = format!("export TMPDIR={}; {protect}", disk.path().display());
    machine.expect(&line, 0, "restore test: nothing was restored");
    machine.expect("holdfast health", 0, "a private server needs 1.1 GiB");

    fs::remove_file(&ballast).expect("removed");
    machine.expect("holdfast schedule prove shop", 0, "");
    let find = format!("find {} -name waiting", disk.path().display());
    wait_until("an index is being built", || {
        !machine.types(&find).stdout.is_empty()
    });
    take_space();
    shows("the restore was stopped to keep 1.0 GiB free");
    assert_eq!(list_files(disk.path()), std::slice::from_ref(&ballast));

    let length = |path: &PathBuf| fs::metadata(path).map_or(0, |file| file.len());
    let largest = list_files(&collection).into_iter().max_by_key(length);
    let largest = largest.expect("an object");
    let mut bytes = fs::read(&largest).expect("read");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&largest, bytes).expect("written");
    machine.expect("holdfast schedule prove shop", 0, "");
    shows("1 damaged object");
    machine.expect("holdfast health", 8, "restore test of source shop failed");
}
