//! Backups and restores of PostgreSQL servers by a cluster of real processes, while the application
//! writes and processes are killed.

use holdfast_client::v1::submit_backup_request::Layer;
use holdfast_client::{ControlApi, v1};
use holdfast_postgres_testing::{Options, Server, Version, connect};
use holdfast_tests::{
    Cluster, Pgbench, Shape, Truth, adds_up, content, eventually, left_behind, make_bank, record,
    register_servers, run, server_with_bank,
};
use std::time::Duration;

const SOURCE: &str = "shop";

/// Starts a cluster with three workers per zone. Parts are small, so that there are many.
async fn cluster(zones: usize) -> Cluster {
    let shape = Shape {
        coordinators: 3,
        zones,
        workers_per_zone: 3,
        slots: 2,
    };
    let cluster = Cluster::start(shape).await;
    cluster.small_parts(1 << 20, 8 << 20).await;
    cluster
}

fn databases(names: &[&str]) -> Option<v1::Target> {
    Some(v1::Target {
        databases: names.iter().map(ToString::to_string).collect(),
        tables: Vec::new(),
    })
}

fn backup(cluster: &Cluster, append: bool, history: bool) -> v1::SubmitBackupRequest {
    v1::SubmitBackupRequest {
        source: SOURCE.to_owned(),
        start_chain: (!append).then_some(true),
        ..cluster.backup_request(append, history)
    }
}

fn restore(cluster: &Cluster, target: Option<v1::Target>) -> v1::SubmitRestoreRequest {
    v1::SubmitRestoreRequest {
        from: cluster.collection(),
        subdir: "LATEST".to_owned(),
        target,
        ..v1::SubmitRestoreRequest::default()
    }
}

async fn start_backup(cluster: &Cluster, request: v1::SubmitBackupRequest) -> u64 {
    let submitted = cluster.client().submit_backup(request).await;
    submitted.expect("a backup job").job
}

async fn start_restore(cluster: &Cluster, request: v1::SubmitRestoreRequest) -> u64 {
    let submitted = cluster.client().submit_restore(request).await;
    submitted.expect("a restore job").job
}

/// Records five instants, with writes between them.
async fn live(server: &Server, database: &str) -> Vec<Truth> {
    let mut truths = Vec::new();
    for _ in 0..5 {
        let writers = Pgbench::start(server, database);
        tokio::time::sleep(Duration::from_secs(1)).await;
        writers.stop();
        truths.push(record(server, database).await);
    }
    truths
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: 2 min"]
async fn a_bank_through_kills_to_five_instants() {
    let (server, bank) = server_with_bank(10);
    let mut cluster = cluster(1).await;
    register_servers(&cluster, SOURCE, &[("m0", &server, 0)]).await;

    let writers = Pgbench::start(&server, &bank);
    let full = v1::SubmitBackupRequest {
        target: databases(&[&bank]),
        ..backup(&cluster, false, false)
    };
    let job = start_backup(&cluster, full).await;
    cluster.until_fraction(job, 0.2).await;
    cluster.workers[0].kill();
    cluster.until_fraction(job, 0.4).await;
    let leader = cluster.leader().await;
    cluster.coordinators[leader].kill();
    cluster.until_fraction(job, 0.6).await;
    cluster.workers[1].kill();
    let done = cluster.succeeded(job).await;
    assert!(done.rows >= 1_000_000, "{done:#?}");
    cluster.coordinators[leader].restart();
    cluster.workers[0].restart();
    cluster.workers[1].restart();

    let incremental = v1::SubmitBackupRequest {
        target: databases(&[&bank]),
        ..backup(&cluster, true, false)
    };
    let job = start_backup(&cluster, incremental).await;
    cluster.workers[2].kill();
    cluster.succeeded(job).await;
    cluster.workers[2].restart();
    writers.stop();

    let truths = live(&server, &bank).await;
    let history = v1::SubmitBackupRequest {
        target: databases(&[&bank]),
        ..backup(&cluster, true, true)
    };
    let job = start_backup(&cluster, history).await;
    let leader = cluster.leader().await;
    cluster.coordinators[leader].kill();
    cluster.succeeded(job).await;
    cluster.coordinators[leader].restart();

    // Merge both layers despite a kill. The history stays in the original layers.
    let compaction = v1::SubmitBackupRequest {
        into: cluster.collection(),
        layer: Some(Layer::Compact("LATEST".to_owned())),
        ..v1::SubmitBackupRequest::default()
    };
    let job = start_backup(&cluster, compaction).await;
    cluster.workers[1].kill();
    cluster.succeeded(job).await;
    cluster.workers[1].restart();
    let request = v1::ShowBackupRequest {
        collection: cluster.collection(),
        check_files: true,
        ..v1::ShowBackupRequest::default()
    };
    let chain = cluster.client().show_backup(request).await.expect("shown");
    assert_eq!(chain.problems, Vec::<String>::new());
    let read = chain.layers.iter().filter(|layer| layer.is_read);
    let read: Vec<_> = read.map(|layer| layer.backup_type.as_str()).collect();
    assert_eq!(read, ["full", "compacted"]);
    let request = v1::SubmitRestoreRequest {
        new_db_name: "newest".to_owned(),
        ..restore(&cluster, databases(&[&bank]))
    };
    let job = start_restore(&cluster, request).await;
    cluster.succeeded(job).await;
    assert_eq!(content(&server, "newest"), content(&server, &bank));

    for (number, truth) in truths.iter().enumerate() {
        let name = format!("then_{number}");
        let as_of = match number % 2 {
            0 => &truth.at,
            _ => &truth.log,
        };
        let request = v1::SubmitRestoreRequest {
            as_of: as_of.clone(),
            new_db_name: name.clone(),
            ..restore(&cluster, databases(&[&bank]))
        };
        let job = start_restore(&cluster, request).await;
        if number == 0 {
            cluster.until_fraction(job, 0.3).await;
            cluster.workers[0].kill();
        }
        cluster.succeeded(job).await;
        assert_eq!(content(&server, &name), truth.content, "{as_of}");
        assert!(adds_up(&server, &name));
    }
    let schema = server.psql(
        "then_4",
        "SELECT count(*) FROM pg_namespace WHERE nspname LIKE 'holdfast%'",
    );
    assert_eq!(schema, "0", "no marks are left");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: 1 min"]
async fn a_server_is_killed_and_jobs_are_paused() {
    let server = Server::start(Options::default().set("fsync", "on"));
    let bank = server.create_database("bank");
    make_bank(&server, &bank, 5);
    let cluster = cluster(1).await;
    register_servers(&cluster, SOURCE, &[("m0", &server, 0)]).await;
    let job = start_backup(&cluster, backup(&cluster, false, false)).await;
    cluster.until_fraction(job, 0.2).await;
    cluster.control(job, "pause").await.expect("it runs");
    cluster
        .until(job, "paused", |job| job.state == "paused")
        .await;
    cluster.control(job, "resume").await.expect("it is paused");
    cluster.until_fraction(job, 0.4).await;
    server.kill();
    let waiting = cluster
        .until(job, "waiting for the server", |job| !job.waits.is_empty())
        .await;
    let wait = &waiting.waits[0];
    assert_eq!((wait.party.as_str(), wait.name.as_str()), ("member", "m0"));
    server.launch();
    cluster.succeeded(job).await;
    let truth = content(&server, &bank);

    let request = v1::SubmitRestoreRequest {
        new_db_name: "again".to_owned(),
        ..restore(&cluster, databases(&[&bank]))
    };
    let job = start_restore(&cluster, request.clone()).await;
    cluster.until_fraction(job, 0.3).await;
    cluster.control(job, "pause").await.expect("it runs");
    cluster
        .until(job, "paused", |job| job.state == "paused")
        .await;
    cluster.control(job, "resume").await.expect("it is paused");
    cluster.until_fraction(job, 0.5).await;
    server.kill();
    server.launch();
    cluster.succeeded(job).await;
    assert_eq!(content(&server, "again"), truth);

    // A cancelled restore leaves nothing behind, and can be repeated immediately.
    let request = v1::SubmitRestoreRequest {
        new_db_name: "third".to_owned(),
        ..request
    };
    // An open database would stay, so this transaction keeps its name taken.
    server.psql("postgres", "CREATE DATABASE spare ALLOW_CONNECTIONS false");
    let holder = connect(&server, "postgres").await;
    let renaming = "BEGIN; ALTER DATABASE spare RENAME TO third";
    holder.batch_execute(renaming).await.expect("the name");
    let job = start_restore(&cluster, request.clone()).await;
    cluster.until_fraction(job, 0.3).await;
    cluster.control(job, "cancel").await.expect("it runs");
    cluster
        .until(job, "cancelled", |job| job.state == "canceled")
        .await;
    holder.batch_execute("ROLLBACK").await.expect("an end");
    let count = "SELECT count(*) FROM pg_database WHERE datname NOT IN ('postgres', 'template0', 'template1', 'spare')";
    assert_eq!(server.psql("postgres", count), "2");
    let job = start_restore(&cluster, request).await;
    cluster.succeeded(job).await;
    assert_eq!(content(&server, "third"), truth);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: 1 min"]
async fn a_fleet_is_cut_at_one_time_and_restored_onto_others() {
    let west = Server::start(Options::default());
    let east = Server::start(Options::default());
    for (server, shard) in [(&west, 1), (&east, 2)] {
        server.psql("postgres", "CREATE DATABASE app TEMPLATE template0");
        server.psql(
            "app",
            &format!(
                "CREATE TABLE orders (id int PRIMARY KEY, shard int, note text);
                 INSERT INTO orders SELECT n, {shard}, repeat('x', 50) FROM generate_series(1, 20000) n"
            ),
        );
    }
    let mut cluster = cluster(2).await;
    register_servers(&cluster, SOURCE, &[("west", &west, 0), ("east", &east, 1)]).await;
    // Only the workers in a member's zone connect to it.
    for worker in &mut cluster.workers[3..] {
        worker.kill();
    }
    let job = start_backup(&cluster, backup(&cluster, false, false)).await;
    cluster
        .until(job, "waiting for zone z1", |job| {
            job.waiting.iter().any(|why| why.contains("zone=z1"))
        })
        .await;
    for worker in &mut cluster.workers[3..] {
        worker.restart();
    }
    cluster.succeeded(job).await;
    west.psql("app", "UPDATE orders SET note = 'paid' WHERE id % 100 = 0");
    east.psql("app", "DELETE FROM orders WHERE id > 19000");
    let job = start_backup(&cluster, backup(&cluster, true, false)).await;
    cluster.succeeded(job).await;

    let sum = "SELECT count(*), sum(hashtextextended(o::text, 0)::numeric) FROM orders o";
    let new_west = Server::start(Options::of(Version::V15));
    let new_east = Server::start(Options::of(Version::V18));
    register_servers(
        &cluster,
        "copy",
        &[("west", &new_west, 0), ("east", &new_east, 1)],
    )
    .await;
    let request = v1::SubmitRestoreRequest {
        into_source: "copy".to_owned(),
        ..restore(&cluster, databases(&["app"]))
    };
    let job = start_restore(&cluster, request).await;
    cluster.succeeded(job).await;
    assert_eq!(new_west.psql("app", sum), west.psql("app", sum));
    assert_eq!(new_east.psql("app", sum), east.psql("app", sum));
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_holds_and_bad_input() {
    let server = Server::start(Options::default());
    server.psql("postgres", "CREATE DATABASE app TEMPLATE template0");
    server.psql(
        "app",
        "CREATE SCHEMA sales; CREATE TABLE sales.orders (id int PRIMARY KEY, v text);
         INSERT INTO sales.orders SELECT n, n::text FROM generate_series(1, 1000) n;
         CREATE TABLE sales.lines (id int PRIMARY KEY REFERENCES sales.orders); INSERT INTO sales.lines VALUES (1);
         CREATE TABLE loose (v text); INSERT INTO loose VALUES ('a'), ('a')",
    );
    let cluster = cluster(1).await;
    register_servers(&cluster, SOURCE, &[("m0", &server, 0)]).await;
    let client = cluster.client();

    // Check the rejected requests and their reasons.
    let wrong = v1::SubmitBackupRequest {
        as_of: "-10s".to_owned(),
        ..backup(&cluster, false, false)
    };
    let fault = client
        .submit_backup(wrong)
        .await
        .expect_err("a log has no past");
    assert!(fault.message.contains("as of a past time"), "{fault}");
    let hint = fault.hint.as_deref().unwrap_or_default();
    assert!(hint.contains("as_of"), "{hint}");
    let fault = client
        .submit_backup(backup(&cluster, true, false))
        .await
        .expect_err("nothing to append to");
    assert!(fault.message.contains("no finished full backup"), "{fault}");
    let unknown = v1::SubmitBackupRequest {
        target: databases(&["nowhere"]),
        ..backup(&cluster, false, false)
    };
    let fault = client.submit_backup(unknown).await.expect_err("misspelt");
    assert!(fault.message.contains("no database nowhere"), "{fault}");
    server.psql("postgres", "CREATE DATABASE closed ALLOW_CONNECTIONS false");
    let closed = v1::SubmitBackupRequest {
        target: databases(&["app", "closed"]),
        options: Some(v1::JobOptions {
            given: vec![v1::JobOption {
                name: "strict".to_owned(),
                values: vec!["true".to_owned()],
            }],
        }),
        ..backup(&cluster, false, false)
    };
    let job = start_backup(&cluster, closed).await;
    let failed = cluster.until_over(job, "failed").await;
    assert!(
        failed
            .error
            .is_some_and(|fault| fault.message.contains("closed"))
    );
    eventually("the failed job holds nothing", || async {
        left_behind(&server, "app").is_empty().then_some(())
    })
    .await;

    // The exit code of a statement is that of its job.
    let address = &cluster.coordinator_addresses()[0];
    let into = cluster.collection();
    for (option, code) in [("", 8), (", strict", 1)] {
        let statements = format!(
            "BACKUP DATABASE app, closed INTO '{into}' WITH start_chain = false{option}; SHOW SOURCES"
        );
        let line = ["--coordinator", address, "sql", "--source", SOURCE, "-e"];
        let output = run(&[&line[..], &[statements.as_str()]].concat());
        assert_eq!(output.code, code, "{}", output.stderr);
        assert!(output.stderr.contains("closed"), "{}", output.stderr);
    }

    // Without a chain there is no hold, and nothing can be appended.
    let alone = v1::SubmitBackupRequest {
        start_chain: Some(false),
        target: databases(&["app"]),
        ..backup(&cluster, false, false)
    };
    let job = start_backup(&cluster, alone).await;
    cluster.succeeded(job).await;
    eventually("no holds", || async {
        left_behind(&server, "app").is_empty().then_some(())
    })
    .await;
    let fault = client
        .submit_backup(v1::SubmitBackupRequest {
            target: databases(&["app"]),
            ..backup(&cluster, true, false)
        })
        .await
        .expect_err("no chain was started");
    assert!(fault.hint.is_some(), "{fault}");

    // Restore tables into an existing database.
    server.psql("postgres", "CREATE DATABASE other TEMPLATE template0");
    let tables = Some(v1::Target {
        databases: Vec::new(),
        tables: vec!["app.sales.orders".to_owned(), "app.public.loose".to_owned()],
    });
    let request = v1::SubmitRestoreRequest {
        into_db: "other".to_owned(),
        ..restore(&cluster, tables)
    };
    let job = start_restore(&cluster, request.clone()).await;
    cluster.succeeded(job).await;
    let orders = "SELECT count(*), sum(id), count(DISTINCT v) FROM sales.orders";
    assert_eq!(server.psql("other", orders), "1000|500500|1000");
    assert_eq!(server.psql("other", "SELECT * FROM loose"), "a\na");
    // Restore again, onto the existing tables.
    let job = start_restore(&cluster, request).await;
    let failed = cluster.until_over(job, "failed").await;
    let fault = failed.error.expect("a reason");
    assert!(fault.message.contains("already"), "{fault:?}");
    assert_eq!(server.psql("other", orders), "1000|500500|1000");
    let request = restore(&cluster, databases(&["app"]));
    let job = start_restore(&cluster, request).await;
    let failed = cluster.until_over(job, "failed").await;
    assert!(
        failed
            .error
            .is_some_and(|fault| fault.message.contains("app"))
    );
    assert_eq!(server.psql("app", orders), "1000|500500|1000");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_member_moves_while_a_job_waits_for_it_and_leaves_no_hold_behind() {
    let old = Server::start(Options::default());
    let new = Server::start(Options::default());
    old.psql("postgres", "CREATE DATABASE app TEMPLATE template0");
    old.psql(
        "app",
        "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)",
    );
    let cluster = Cluster::start(Shape {
        coordinators: 1,
        zones: 1,
        workers_per_zone: 1,
        slots: 2,
    })
    .await;
    register_servers(&cluster, SOURCE, &[("m0", &old, 0)]).await;
    let move_to = async |address: String| {
        let member = v1::Member {
            name: "m0".to_owned(),
            locality: "zone=z0".to_owned(),
            address,
            ..v1::Member::default()
        };
        let request = v1::RegisterSourceRequest {
            name: SOURCE.to_owned(),
            kind: "postgres".to_owned(),
            members: vec![member],
        };
        let updated = cluster.client().update_source(request).await;
        updated.expect("members may move at any time");
    };
    let left_on = async || {
        let status = cluster.client().cluster_status().await.expect("a status");
        let holds = status.holds.into_iter().map(|hold| hold.left_on);
        holds
            .filter(|server| !server.is_empty())
            .collect::<Vec<_>>()
    };
    let job = start_backup(&cluster, backup(&cluster, false, false)).await;
    cluster.succeeded(job).await;
    let slots = left_behind(&old, "app");
    assert!(!slots.is_empty(), "a chain holds the log");

    // Nothing listens at this address. The job waits, then continues at the member's new address.
    // That is the same server under another name, so it has the chain's hold.
    let nowhere = holdfast_test_ports::free_port();
    move_to(format!("postgres://postgres@127.0.0.1:{nowhere}/postgres")).await;
    let job = start_backup(&cluster, backup(&cluster, true, false)).await;
    eventually("the job has tried", || async {
        let (text, _) = shown(&cluster, job);
        text.contains("cannot be reached").then_some(())
    })
    .await;
    move_to(format!(
        "postgres://postgres@localhost:{}/postgres",
        old.port()
    ))
    .await;
    cluster.succeeded(job).await;
    eventually("nothing is left elsewhere", || async {
        left_on().await.is_empty().then_some(())
    })
    .await;
    assert_eq!(left_behind(&old, "app"), slots);

    // Move to another server. The old one is down, and its leftovers are listed until it responds.
    old.stop();
    move_to(new.dsn("postgres")).await;
    let left = left_on().await;
    assert!(
        left.len() == 1 && left[0].starts_with("m0=postgres://"),
        "{left:?}"
    );
    old.launch();
    eventually("the old server keeps no log", || async {
        let is_gone = left_behind(&old, "app").is_empty() && left_on().await.is_empty();
        is_gone.then_some(())
    })
    .await;
    let fault = cluster
        .client()
        .submit_backup(backup(&cluster, true, false))
        .await;
    assert!(fault.is_err(), "the chain cannot go on at another server");
}

/// Returns the output of `holdfast job show` as text and as JSON.
fn shown(cluster: &Cluster, job: u64) -> (String, serde_json::Value) {
    let address = &cluster.coordinator_addresses()[0];
    let line = ["--coordinator", address, "job", "show", &job.to_string()];
    let text = run(&line);
    assert_eq!(text.code, 0, "{}", text.stderr);
    let json = run(&[&line[..], &["--json"]].concat());
    (text.stdout, json.json())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_tells_what_it_is_busy_with_and_what_did_not_go_as_usual() {
    let server = Server::start(Options::default());
    server.psql("postgres", "CREATE ROLE gone_role");
    server.psql("postgres", "CREATE DATABASE app TEMPLATE template0");
    // The index build waits while a gate file exists. Its table has no key, because adding one
    // would wait for the build's lock whenever the build starts first.
    server.psql(
        "app",
        "CREATE TABLE parent (id int PRIMARY KEY, o oid);
         CREATE TABLE child (id int PRIMARY KEY, parent int CONSTRAINT child_parent REFERENCES parent);
         SET session_replication_role = replica; INSERT INTO child VALUES (1, 1); RESET session_replication_role;
         CREATE FUNCTION waits(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
            WHILE (pg_catalog.pg_stat_file('gate', true)).size IS NOT NULL LOOP PERFORM pg_catalog.pg_sleep(0.05); END LOOP; RETURN $1; END $$;
         CREATE TABLE slow AS SELECT 1 AS id;
         CREATE INDEX gated ON slow (waits(id)); GRANT SELECT ON child TO gone_role",
    );
    let cluster = cluster(1).await;
    register_servers(&cluster, SOURCE, &[("m0", &server, 0)]).await;
    let request = v1::SubmitBackupRequest {
        target: databases(&["app"]),
        ..backup(&cluster, false, false)
    };
    let job = start_backup(&cluster, request).await;
    cluster.succeeded(job).await;
    let (text, json) = shown(&cluster, job);
    let oids = "database app: public.parent: columns of type oid keep their values";
    assert!(text.contains(&format!("note: {oids}")), "{text}");
    let notes = json["notes"].as_array().expect("a list");
    let is_oids =
        |note: &&serde_json::Value| note.as_str().is_some_and(|text| text.starts_with(oids));
    assert_eq!(notes.iter().filter(is_oids).count(), 1, "{json:#}");

    server.psql("app", "DROP OWNED BY gone_role; DROP ROLE gone_role");
    server.psql("postgres", "COPY (SELECT 1) TO PROGRAM 'cat > gate'");
    let request = v1::SubmitRestoreRequest {
        new_db_name: "again".to_owned(),
        ..restore(&cluster, databases(&["app"]))
    };
    let job = start_restore(&cluster, request).await;
    cluster
        .until(job, "only the index that waits is left", |job| {
            let mut running = job.members.iter().flat_map(|member| &member.running);
            running.any(|task| {
                task.step.as_ref().is_some_and(|step| {
                    step.phase == "indexes of database again"
                        && (step.done, step.total) == (2, 3)
                        && step.now.iter().any(|name| name.contains("gated"))
                })
            })
        })
        .await;
    let (text, json) = shown(&cluster, job);
    assert!(text.contains("running, finishing"), "{text}");
    assert!(
        text.contains("indexes of database again: 2 of 3, ") && text.contains("gated"),
        "{text}"
    );
    let rights = "database again: rights: left out for roles that do not exist: gone_role";
    assert!(text.contains(&format!("note: {rights}")), "{text}");
    let step = &json["members"][0]["running"][0]["step"];
    assert_eq!(step["done"], 2, "{json:#}");
    server.psql(
        "postgres",
        "COPY (SELECT 1) TO PROGRAM 'cat > gone && rm gone gate'",
    );
    cluster.succeeded(job).await;
    let (text, _) = shown(&cluster, job);
    assert!(
        text.contains("note: database again: put back NOT VALID: "),
        "{text}"
    );
    assert!(text.contains(rights), "{text}");
}
