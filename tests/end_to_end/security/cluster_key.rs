//! Changing the cluster key of a running cluster.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{Accounts, Cluster, Output, Shape, content, eventually, make_bank, run};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);

fn command(cluster: &Cluster, line: &str) -> Output {
    cluster.command(&line.split(' ').collect::<Vec<_>>())
}

fn succeeds(cluster: &Cluster, line: &str) -> Output {
    let output = command(cluster, line);
    assert_eq!(output.code, 0, "{line}: {}", output.stderr);
    output
}

/// Waits until `status` names this step, and returns its report.
async fn next_step(cluster: &Cluster, file: &str, step: &str) -> serde_json::Value {
    let line = format!("cluster-key status --json --key-file {file}");
    eventually(&format!("the next step is {step}"), || async {
        let output = command(cluster, &line);
        let report = (output.code == 0).then(|| output.json());
        report.filter(|report| report["next_step"] == step)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn the_key_changes_under_a_job_and_a_chain_continues() {
    let hba = "local all all trust
               host all backup 127.0.0.1/32 scram-sha-256
               host all all 127.0.0.1/32 trust";
    let server = Server::start(Options::default().hba(hba));
    let role = "CREATE ROLE backup LOGIN SUPERUSER PASSWORD 'canary'";
    server.psql("postgres", role);
    let bank = server.create_database("bank");
    make_bank(&server, &bank, 1);
    let shape = Shape {
        coordinators: 3,
        zones: 2,
        workers_per_zone: 1,
        slots: 4,
    };
    let mut cluster = Cluster::start(shape).await;
    cluster.small_parts(64 << 10, 256 << 10).await;
    let accounts = Accounts::create(cluster.member_addresses(), "bank", 4000, 500).await;
    let directory = cluster.directory().to_owned();
    let path = |name: &str| directory.join(name).display().to_string();
    // All processes read `live`. The operator edits a copy, and installs it after each step.
    let live = path("cluster.key");
    let edited = path("edited.key");
    let old = path("old.key");
    let copy = |from: &str, to: &str| std::fs::copy(from, to).map(drop).expect("copied");
    copy(&live, &edited);
    copy(&live, &old);
    let step = |name: &str| format!("cluster-key {name} --key-file {edited}");

    let secret = path("secret");
    let into = cluster.collection();
    std::fs::write(&secret, "canary of a passphrase").expect("written");
    let address = server.dsn_as("backup:canary", "postgres");
    let source = format!("shop --member m0={address}@zone=z0 --max-rate-mib");
    succeeds(&cluster, &format!("source add {source} 1"));
    succeeds(&cluster, &format!("user add ann --password-file {secret}"));
    next_step(&cluster, &edited, "none").await;
    let create = format!(
        "schedule add shop INTO {into} --database {bank} --recurring @monthly --full-backup \
         @yearly --passphrase-file {secret} --json"
    );
    let made = succeeds(&cluster, &create).json();
    let [incrementals, fulls] = [0, 1].map(|at| {
        let id = made["schedules"][at]["id"].as_str().expect("an id");
        id.parse::<u64>().expect("a number")
    });

    // One job is paused with the plan of one member, whose span bounds the old key has sealed.
    cluster.members[1].kill();
    let request = v1::SubmitBackupRequest {
        into: format!("file://{}", path("mvcc")),
        ..cluster.backup_request(false, false)
    };
    let submitted = cluster.client().submit_backup(request).await;
    let job = submitted.expect("a job").job;
    let waits = |job: &v1::Job| !job.waits.is_empty() && job.members[0].running.is_empty();
    cluster.until(job, "one plan", waits).await;
    cluster.control(job, "pause").await.expect("pausing");
    cluster.until_over(job, "paused").await;
    cluster.members[1].restart();
    // Another runs slowly, with a password and a data key that the old key has sealed.
    let full = cluster.run_schedule(fulls, PATIENCE).await;

    // A step is refused until the previous one has reached every process.
    succeeds(&cluster, &step("add"));
    let early = command(&cluster, &step("promote"));
    assert!(early.stderr.contains("has not reached"), "{}", early.stderr);
    copy(&edited, &live);
    next_step(&cluster, &edited, "promote").await;
    succeeds(&cluster, &step("promote"));
    copy(&edited, &live);
    let leader = cluster.leader().await;
    cluster.coordinators[leader].kill();
    cluster.coordinators[leader].restart();

    // The paused job has span bounds under the old key.
    next_step(&cluster, &edited, "wait").await;
    let needed = eventually("the job holds the old key", || async {
        let refused = command(&cluster, &step("remove"));
        assert_ne!(refused.code, 0, "{}", refused.stdout);
        let only_the_job = format!("is needed by job {job}");
        Some(refused.stderr).filter(|error| error.contains(&only_the_job))
    });
    assert!(needed.await.contains("--force"));

    // As after a leak: the old key is locked out before the job ends, and a worker restarts.
    let forced = succeeds(&cluster, &step("remove --force --json")).json();
    assert_eq!(forced["keys"][1]["state"], "retired", "{forced}");
    copy(&edited, &live);
    cluster.workers[0].kill();
    cluster.workers[0].restart();
    next_step(&cluster, &edited, "wait").await;
    cluster.control(job, "resume").await.expect("resuming");
    let as_of = cluster.succeeded(job).await.as_of;
    let request = v1::SubmitRestoreRequest {
        from: format!("file://{}", path("mvcc")),
        ..cluster.restore_request(&as_of, "copy")
    };
    let restore = cluster.client().submit_restore(request).await;
    cluster.succeeded(restore.expect("a job").job).await;
    accounts.assert_restored("copy", &as_of).await;
    let full = cluster.succeeded(full).await;
    next_step(&cluster, &edited, "drop").await;
    for address in cluster.coordinator_addresses() {
        let refused = run(&["--coordinator", address, "--key-file", &old, "job", "list"]);
        assert!(refused.stderr.contains("old.key"), "{}", refused.stderr);
        assert_ne!(refused.code, 0, "{}", refused.stdout);
    }
    succeeds(&cluster, &step("remove"));
    copy(&edited, &live);
    let old_digits = std::fs::read_to_string(&old).expect("read");
    let new_text = std::fs::read_to_string(&live).expect("read");
    assert!(!new_text.contains(&old_digits));

    // No process remembers the old key after this.
    for process in cluster.workers.iter_mut().chain(&mut cluster.coordinators) {
        process.kill();
    }
    for process in cluster.coordinators.iter_mut().chain(&mut cluster.workers) {
        process.restart();
    }
    let report = next_step(&cluster, &edited, "none").await;
    assert_eq!(report["needs"], serde_json::json!([]), "{report}");

    // The incremental needs the password, the passphrase, and the slot that the full has left.
    let change = "UPDATE pgbench_accounts SET abalance = 7 WHERE aid < 100";
    server.psql(&bank, change);
    let job = cluster.run_schedule(incrementals, PATIENCE).await;
    let layer = cluster.succeeded(job).await.path;
    assert!(
        layer.starts_with(&format!("incrementals/{}", full.path)),
        "{layer}"
    );
    succeeds(&cluster, &format!("source update {source} 0"));
    let restore = format!(
        "restore FROM {into} --database {bank} --new-db-name restored --passphrase-file {secret}"
    );
    succeeds(&cluster, &restore);
    assert_eq!(content(&server, "restored"), content(&server, &bank));
}
