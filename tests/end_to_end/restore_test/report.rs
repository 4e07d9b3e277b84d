//! The records of restore tests, and `backups report`.

use holdfast_client::v1;
use holdfast_collection::{
    CollectionStore, StoreOptions, StoreProvider, SystemStores, TestOutcome,
};
use holdfast_env::Env;
use holdfast_tests::{Accounts, Cluster, eventually, run};
use holdfast_types::Millis;
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::{cluster, create, files_of, holdfast, passphrase_file, prove, schedule};

const WEEK: u64 = 7 * 24 * 3_600_000;

/// Waits until the report of a source has tests with these outcomes, and returns the tests.
pub(super) async fn wait_for_outcomes(
    cluster: &Cluster,
    source: &str,
    expected: &[&str],
) -> Vec<Value> {
    eventually("the tests are recorded", || async {
        let output = cluster.command(&["backups", "report", source, "--json"]);
        let report: Value = serde_json::from_str(&output.stdout).ok()?;
        let tests = report["tests"].as_array()?;
        let outcomes: Vec<_> = tests
            .iter()
            .filter_map(|test| test["outcome"].as_str())
            .collect();
        (outcomes == expected).then(|| tests.clone())
    })
    .await
}

/// Returns the files of the records, oldest first.
fn list_record_files(cluster: &Cluster) -> Vec<PathBuf> {
    let mut files = files_of(cluster, "bank");
    files.retain(|file| {
        file.parent()
            .is_some_and(|parent| parent.ends_with("restore-tests"))
    });
    files.sort();
    files
}

/// Repeats the first record of a collection for each week of the year before.
async fn add_year(collection: &str) {
    let env = Env::system();
    let provider: Arc<dyn StoreProvider> =
        Arc::new(SystemStores::with_options(&env, StoreOptions::default()));
    let uri = collection.parse().expect("a URI");
    let store = CollectionStore::open(&provider, &uri, &env)
        .await
        .expect("opened");
    let names = store.list_test_records().await.expect("listed");
    let real = store
        .read_test_record(names.first().expect("a record"))
        .await
        .expect("read");
    for weeks_ago in (1..=52).filter(|weeks_ago| *weeks_ago != 21) {
        let mut record = real.clone();
        record.started = real.started.minus(Millis(weeks_ago * WEEK));
        if weeks_ago == 20 {
            record.outcome = TestOutcome::Failed;
            record.error_code = Some("corrupted".to_owned());
        }
        record.restore.as_mut().expect("a restore").is_sample = weeks_ago == 5;
        store.put_test_record(&record).await.expect("stored");
    }
}

/// Runs a test that gets no job, because the backup has lost its manifest.
async fn prove_without_manifest(cluster: &Cluster) -> v1::RestoreTestResult {
    for file in files_of(cluster, "bank") {
        if file.ends_with("MANIFEST") {
            fs::remove_file(file).expect("removed");
        }
    }
    prove(cluster, "bank").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_year_of_tests_is_reported_alike_without_the_cluster() {
    let mut cluster = cluster(1).await;
    Accounts::create(cluster.member_addresses(), "bank", 50, 100).await;
    let file = passphrase_file(&cluster, "first");
    create(
        &cluster,
        "bank",
        &format!("--passphrase-file {file} --kdf pbkdf2-sha256"),
    )
    .await;
    let passed = prove(&cluster, "bank").await;
    // The leader writes the record without being asked for a report.
    eventually("the test is recorded", || async {
        list_record_files(&cluster).pop()
    })
    .await;
    let tests = wait_for_outcomes(&cluster, "bank", &["passed"]).await;
    assert_eq!(tests[0]["rows"], passed.rows);
    assert_eq!(tests[0]["backup_end"], passed.backup_end);

    // The record outlasts the backup that it is about.
    let collection = format!("{}/bank", cluster.collection());
    let full = schedule(&cluster, "bank", "FULL").await.id;
    let backup = cluster.run_schedule(full, Duration::from_secs(60)).await;
    cluster.succeeded(backup).await;
    let expire = format!("backups expire {collection} --keep-fulls 1 --passphrase-file {file}");
    eventually("the tested chain has expired", || async {
        let _ = cluster.command(&expire.split(' ').collect::<Vec<_>>());
        let chains = holdfast(&cluster, &format!("backups list {collection}"));
        (!chains.contains(&passed.chain)).then_some(())
    })
    .await;
    assert_eq!(list_record_files(&cluster).len(), 1);

    // A new leader knows the first test too, and must not record it again.
    cluster.coordinators[0].kill();
    cluster.coordinators[0].restart();
    cluster.leader().await;
    assert_eq!(prove_without_manifest(&cluster).await.job, 0);
    wait_for_outcomes(&cluster, "bank", &["passed", "not-started"]).await;

    add_year(&collection).await;
    // The last weeks depend on the present time.
    let until = tests[0]["started"].as_str().expect("a time");
    let with_cluster = holdfast(&cluster, &format!("backups report bank --until {until}"));
    let summary = "51 restore tests: 50 passed (1 with only a sample), 1 failed, 0 cancelled, \
                   0 not started; 2 weeks without a passed test";
    assert!(with_cluster.contains(summary), "{with_cluster}");
    cluster.coordinators[0].kill();
    let report = || {
        run(&[
            "backups",
            "report",
            &collection,
            "--local",
            "--until",
            until,
        ])
    };
    let without_names = |report: &str| {
        let words = report.lines().skip(1).flat_map(str::split_whitespace);
        let kept: Vec<_> = words
            .filter(|word| *word != "bank" && !word.starts_with('#'))
            .collect();
        kept.join(" ")
    };
    let alone = report().stdout;
    assert_eq!(without_names(&alone), without_names(&with_cluster));
    assert!(!alone.contains("bank"), "{alone}");
    // The key opens no manifest, because all are lost.
    run(&[
        "backups",
        "report",
        &collection,
        "--local",
        "--passphrase-file",
        &file,
    ])
    .assert_ok();

    let records = list_record_files(&cluster);
    for record in &records {
        let text = fs::read_to_string(record).expect("read");
        assert!(!text.contains("bank"), "the backups are encrypted: {text}");
    }
    fs::write(&records[3], "damaged").expect("written");
    let damaged = report();
    assert_eq!(damaged.code, 6, "{}", damaged.stderr);
    let name = records[3].file_name().expect("a name").to_string_lossy();
    assert!(damaged.stdout.contains(&*name), "{}", damaged.stdout);
    assert!(
        damaged.stdout.contains("50 restore tests"),
        "{}",
        damaged.stdout
    );
}
