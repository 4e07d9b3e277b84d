//! Second collections, and chains that are kept by the calendar or by a pin.

use holdfast_postgres_testing::{Options, Server};
use holdfast_store_testing::{NoConditions, Proxy, Seaweed, SeaweedOptions};
use holdfast_tests::{
    Cluster, Output, Shape, TestDirectory, backup_line, eventually, find_files, holdfast_binary,
    prepare_command, register_servers, run, server_with_bank,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use std::fs;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use crate::exactness::followed_database::{FollowedDatabase, ORDERS};

fn list_chains(collection: &str) -> Vec<Value> {
    let listed = run(&["backups", "list", collection, "--local", "--json"]);
    listed.json()["chains"]
        .as_array()
        .cloned()
        .unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_copy_that_is_killed_again_and_again_outlives_the_first_store() {
    let shop = FollowedDatabase::new(
        "CREATE TABLE keyless AS SELECT n, md5(n::text) FROM generate_series(1, 50000) n",
    )
    .await;
    for round in 0..3 {
        shop.run_to_point(&format!(
            "UPDATE orders SET state = '{round}'; DELETE FROM keyless WHERE n % 7 = {round}"
        ))
        .await;
    }
    let all = format!("{ORDERS}; SELECT sum(n) FROM keyless");
    let expected = shop.server.psql(&shop.database, &all);
    let weed = Seaweed::shared();
    let place = TestDirectory::create();
    let stores = [
        shop.followed.system.cluster.collection(),
        weed.uri(&weed.bucket(), ""),
        place.collection(),
    ];
    let mut rng = StdRng::seed_from_u64(45);
    for pair in stores.windows(2) {
        let line = ["copy", &pair[0], &pair[1], "--local"];
        for _ in 0..5 {
            let mut child = prepare_command(&holdfast_binary())
                .args(line)
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .expect("it starts");
            tokio::time::sleep(Duration::from_millis(rng.random_range(50..500))).await;
            child.kill().and_then(|()| child.wait()).expect("it ends");
        }
        run(&line).assert_ok();
    }
    let server = shop.server;
    let database = shop.database.clone();
    drop(shop);
    for (store, name) in stores[1..].iter().zip(["of_s3", "of_directory"]) {
        run(&["verify", store, "--local"]).assert_ok();
        let options = [
            "--database",
            &database,
            "--as-of",
            "latest",
            "--state-dir",
            &place.path(name),
        ];
        run(&[
            &["restore", "FROM", store, "--to", &server.dsn(name)],
            options.as_slice(),
        ]
        .concat())
        .assert_ok();
        assert_eq!(server.psql(name, &all), expected);
    }
}

#[test]
fn a_copy_needs_no_keys_and_passes_no_damage_on() {
    let ((server, bank), place) = (server_with_bank(1), TestDirectory::create());
    fs::write(place.path("key"), "correct horse").expect("a file");
    let keys = ["--passphrase-file", &place.path("key")];
    let first = place.collection();
    run(&backup_line(
        &server.dsn(&bank),
        &first,
        &place.path("state"),
        &keys,
    ))
    .assert_ok();
    let second = place.path("second");
    run(&["copy", &first, &second, "--local"]).assert_ok();
    run(&[&["verify", &second, "--local"], keys.as_slice()].concat()).assert_ok();

    run(&backup_line(
        &server.dsn(&bank),
        &place.path("plain"),
        &place.path("state"),
        &[],
    ))
    .assert_ok();
    // The directory also has a key index, which no restore needs and which has no digest.
    let object = find_files(place.path("plain"), ".hft").remove(0);
    let mut bytes = fs::read(&object).expect("it can be read");
    bytes[0] ^= 1;
    fs::write(&object, bytes).expect("it can be written");
    let damaged = run(&["copy", &place.path("plain"), &second, "--local"]);
    assert!([6, 8].contains(&damaged.code), "{}", damaged.stderr);
    assert_eq!(list_chains(&second).len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_schedule_keeps_its_copy_current_through_an_outage() {
    let cluster = Cluster::start(Shape {
        coordinators: 1,
        zones: 1,
        workers_per_zone: 1,
        slots: 3,
    })
    .await;
    let server = Server::start(Options::default());
    let place = TestDirectory::create();
    server.psql("postgres", "CREATE DATABASE shop");
    server.psql("shop", "CREATE TABLE orders (id int PRIMARY KEY)");
    register_servers(&cluster, "shop", &[("main", &server, 0)]).await;
    let command = |line: &str| {
        let output = cluster.command(&line.split(' ').collect::<Vec<_>>());
        output.assert_ok();
        output
    };
    let first = cluster.collection();
    let second = place.path("away/copy");
    command(&format!(
        "schedule add shop INTO {first} --label nightly --database shop --recurring @yearly --first-run now --recovery-point 2s \
         --time-zone Europe/Berlin --keep-monthly 12 --copy-to {second} --copy-keep-yearly 7"
    ));
    let count = |collection: &str| {
        let line = [
            "query",
            collection,
            "--as-of",
            "latest",
            "--server",
            &server.dsn("postgres"),
            "--json",
            "SELECT count(*) FROM orders",
        ];
        Some(cluster.command(&line))
            .filter(|output| output.code == 0)
            .and_then(|output| output.json()[0]["count"].as_u64())
    };
    let until_count = async |collection: &str, rows| {
        eventually("the rows arrive", || async {
            count(collection).filter(|counted| *counted == rows)
        })
        .await
    };
    until_count(&first, 0).await;
    server.psql("shop", "INSERT INTO orders VALUES (1)");
    until_count(&second, 1).await;

    // The second store is lost, and a file in place of its parent makes it fail.

    eventually("the store fails", || async {
        fs::remove_dir_all(place.path("away")).ok();
        fs::write(place.path("away"), "").ok()
    })
    .await;
    server.psql("shop", "INSERT INTO orders VALUES (2)");
    until_count(&first, 2).await;
    eventually("the error is shown", || async {
        command("schedule show nightly")
            .stdout
            .contains(" behind: ")
            .then_some(())
    })
    .await;
    fs::remove_file(place.path("away")).expect("it goes");
    eventually("the copy waits for its disk", || async {
        let shown = command("schedule show nightly").stdout;
        shown.contains("is its disk mounted?").then_some(())
    })
    .await;
    fs::create_dir_all(format!("{second}/metadata/index")).expect("a directory");
    until_count(&second, 2).await;
    eventually("the loss is reported", || async {
        let health = cluster.command(&["health"]).stdout;
        health.contains("has vanished").then_some(())
    })
    .await;

    // The first store is lost too, and prepared anew. Its follower has the schedule start a new chain.
    let directory = first.trim_start_matches("file://");
    fs::rename(directory, format!("{directory}.lost")).expect("it moves");
    fs::create_dir_all(format!("{directory}/metadata/index")).expect("a directory");
    server.psql("shop", "INSERT INTO orders VALUES (3)");
    until_count(&first, 3).await;
    until_count(&second, 3).await;

    let created = cluster
        .command(&["sql", "SHOW CREATE ALL SCHEDULES"])
        .stdout;
    for option in [
        "copy_keep_yearly = '7'",
        "keep_monthly = '12'",
        "time_zone = 'Europe/Berlin'",
    ] {
        assert!(created.contains(option), "{created}");
    }
    cluster
        .command(&[
            "sql",
            "ALTER BACKUP SCHEDULE 'nightly' SET SCHEDULE OPTION copy_to = ''",
        ])
        .assert_ok();
    assert!(
        !command("schedule show nightly")
            .stdout
            .contains("copied to")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_store_without_conditional_writes_holds_a_copy_and_takes_no_backup() {
    let shop = FollowedDatabase::new("SELECT 1").await;
    shop.run_to_point("UPDATE orders SET state = 'copied'")
        .await;
    let expected = shop.server.psql(&shop.database, ORDERS);
    let first = shop.followed.system.cluster.collection();
    let weed = Seaweed::start(SeaweedOptions { anonymous: true });
    let place = TestDirectory::create();
    let state = place.path("state");
    let dsn = shop.server.dsn(&shop.database);
    let newer = place.collection();
    for _ in 0..2 {
        run(&backup_line(&dsn, &newer, &state, &[])).assert_ok();
    }
    for (service, name) in [
        (NoConditions::Refuses, "refuses"),
        (NoConditions::Ignores, "ignores"),
    ] {
        let proxy = Proxy::start(weed.port(), Arc::new(service)).await;
        let second = weed.uri_at(&proxy.endpoint(), &weed.bucket(), "");
        for _ in 0..2 {
            run(&["copy", &first, &second, "--local"]).assert_ok();
        }
        run(&["verify", &second, "--local"]).assert_ok();
        let target = shop.server.dsn(name);
        let from = ["restore", "FROM", &second, "--database", &shop.database];
        let to = ["--as-of", "latest", "--to", &target, "--state-dir", &state];
        run(&[from.as_slice(), &to].concat()).assert_ok();
        assert_eq!(shop.server.psql(name, ORDERS), expected);

        let kept = weed.uri_at(&proxy.endpoint(), &weed.bucket(), "");
        run(&["copy", &newer, &kept, "--local"]).assert_ok();
        run(&["backups", "expire", &kept, "--keep-fulls", "1", "--local"]).assert_ok();
        run(&["copy", &newer, &kept, "--local"]).assert_ok();
        assert_eq!(list_chains(&kept).len(), 1);

        let refused = run(&backup_line(&dsn, &second, &state, &[]));
        assert_ne!(refused.code, 0);
        assert!(refused.stderr.contains("--copy-to"), "{}", refused.stderr);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_schedule_keeps_its_copy_in_a_store_that_refuses_conditional_writes() {
    let cluster = Cluster::start(Shape {
        coordinators: 1,
        zones: 1,
        workers_per_zone: 1,
        slots: 3,
    })
    .await;
    let server = Server::start(Options::default());
    server.psql("postgres", "CREATE DATABASE shop");
    server.psql("shop", "CREATE TABLE orders (id int PRIMARY KEY)");
    register_servers(&cluster, "shop", &[("main", &server, 0)]).await;
    let weed = Seaweed::shared();
    let proxy = Proxy::start(weed.port(), Arc::new(NoConditions::Refuses)).await;
    let first = cluster.collection();
    let second = weed.uri_at(&proxy.endpoint(), &weed.bucket(), "");
    let add = format!(
        "schedule add shop INTO {first} --database shop --recurring @yearly --first-run now --recovery-point 2s --copy-to {second}"
    );
    cluster
        .command(&add.split(' ').collect::<Vec<_>>())
        .assert_ok();
    let dsn = server.dsn("postgres");
    let count = "SELECT count(*) FROM orders";
    let query = [
        "query", &second, "--as-of", "latest", "--server", &dsn, "--json", count,
    ];
    for rows in 1..=2 {
        server.psql("shop", &format!("INSERT INTO orders VALUES ({rows})"));
        eventually("the row arrives in the copy", || async {
            let output = cluster.command(&query);
            (output.code == 0 && output.json()[0]["count"] == rows).then_some(())
        })
        .await;
    }
}

#[test]
fn a_pin_outweighs_every_rule_and_the_calendar_can_shed() {
    let server = Server::start(Options::default());
    let place = TestDirectory::create();
    server.psql("postgres", "CREATE DATABASE shop");
    let dsn = server.dsn("shop");
    let collection = place.collection();
    let state = place.path("state");
    for options in [&["--start-chain"] as &[&str], &["--append"], &[], &[], &[]] {
        run(&backup_line(&dsn, &collection, &state, options)).assert_ok();
    }
    let names = || {
        list_chains(&collection)
            .iter()
            .map(|chain| chain["subdir"].as_str().expect("a name").to_owned())
            .collect::<Vec<_>>()
    };
    let backups = |command: &str, more: &[&str]| -> Output {
        run(&[&["backups", command, &collection, "--local"], more].concat())
    };
    let all = names();
    backups("pin", &[&all[1], "--reason", "the audit"]).assert_ok();
    assert!(backups("list", &[]).stdout.contains("pinned: the audit"));
    let refused = backups("remove", &[&all[1], "--yes"]);
    assert!(
        refused.code == 4 && refused.stderr.contains("the audit"),
        "{}",
        refused.stderr
    );

    // A rule with periods to spare keeps the oldest chain too.
    backups("expire", &["--keep-yearly", "5", "--shed"]).assert_ok();
    assert_eq!(names(), [0, 1, 3].map(|index| all[index].clone()));
    assert_eq!(list_chains(&collection)[0]["layers"], 1);
    backups("show", &[&all[0], "--check-files"]).assert_ok();

    backups("unpin", &[&all[1]]).assert_ok();
    assert!(
        backups("remove", &[&all[1]])
            .stderr
            .contains("nothing was removed")
    );
    backups("remove", &[&all[1], "--yes"]).assert_ok();
    assert_eq!(names(), [0, 3].map(|index| all[index].clone()));
}
