//! Chain expiry with real processes: a leader killed during the expiry, a collection of several
//! stores, and locked objects.

use holdfast_client::{ControlApi, v1};
use holdfast_store_testing::Seaweed;
use holdfast_tests::{Accounts, Cluster, Shape, eventually, list_files, run};
use std::time::Duration;
use v1::submit_backup_request::Layer;

const ACCOUNTS: u64 = 2_000;
const ROW: usize = 1_000;

async fn start(coordinators: usize, zones: usize) -> (Cluster, Accounts) {
    let shape = Shape {
        coordinators,
        zones,
        workers_per_zone: 1,
        slots: 2,
    };
    let cluster = Cluster::start(shape).await;
    // Produce many small objects.
    cluster.small_parts(16 << 10, 256 << 10).await;
    let accounts = Accounts::create(cluster.member_addresses(), "bank", ACCOUNTS, ROW).await;
    (cluster, accounts)
}

async fn backup(cluster: &Cluster, stores: &[String], layer: Layer) -> v1::Job {
    let request = v1::SubmitBackupRequest {
        into: stores[0].clone(),
        more_into: stores[1..].to_vec(),
        layer: Some(layer),
        ..cluster.backup_request(false, false)
    };
    let submitted = cluster.client().submit_backup(request).await;
    cluster.succeeded(submitted.expect("a job").job).await
}

/// Submits an expiry once the chains to remove are no longer in use, and returns its job. The
/// leftovers of their jobs are swept after one lease period.
async fn expire(cluster: &Cluster, stores: &[String], count: usize) -> u64 {
    let request = v1::ExpireBackupsRequest {
        collection: stores[0].clone(),
        more_collections: stores[1..].to_vec(),
        keep_fulls: 1,
        ..v1::ExpireBackupsRequest::default()
    };
    eventually("nobody needs the chains", || async {
        let looked = v1::ExpireBackupsRequest {
            dry_run: true,
            ..request.clone()
        };
        let looked = cluster.client().expire_backups(looked).await.ok()?;
        let going = looked.chains.iter().filter(|chain| chain.expires);
        (going.count() == count).then_some(())
    })
    .await;
    let answer = cluster.client().expire_backups(request).await;
    answer.expect("an expiry").job
}

fn listed(collection: &str) -> Vec<String> {
    let shown = run(&["backups", "list", collection, "--local", "--json"]);
    assert_eq!(shown.code, 0, "{}", shown.stderr);
    let shown = shown.json();
    let chains = shown["chains"].as_array().expect("chains").iter();
    chains
        .map(|chain| chain["subdir"].as_str().expect("a text").to_owned())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn the_leader_is_killed_while_chains_are_removed() {
    let (mut cluster, accounts) = start(3, 2).await;
    let home = format!("file://{}/home", cluster.directory().display());
    let zone = format!("file://{}/zone", cluster.directory().display());
    let stores = [
        format!("{home}?HOLDFAST_LOCALITY=default"),
        format!("{zone}?HOLDFAST_LOCALITY=zone%3Dz1"),
    ];
    let mut last = None;
    for _ in 0..3 {
        backup(&cluster, &stores, Layer::Full(true)).await;
        last = Some(backup(&cluster, &stores, Layer::AppendToLatest(true)).await);
    }
    let last = last.expect("a backup");
    let before = listed(&home);
    assert_eq!(before.len(), 3);
    let coordinator = cluster.coordinator_addresses().join(",");
    let expire_dry = ["backups", "expire", &home, "--keep-fulls", "1", "--dry-run"];
    let mut arguments = vec!["--coordinator", &coordinator];
    arguments.extend(expire_dry);
    // The backups need their chains until their leftovers are swept.
    eventually("only a store is missing", || async {
        let dry = run(&arguments);
        assert_eq!(dry.code, 0, "{}", dry.stderr);
        dry.stdout.contains("give the URIs of all").then_some(())
    })
    .await;
    let plain = [home.clone(), zone.clone()];
    let job = expire(&cluster, &plain, 2).await;
    let leader = cluster.leader().await;
    cluster.coordinators[leader].kill();
    let done = cluster.succeeded(job).await;
    cluster.coordinators[leader].restart();
    let removed: Vec<&str> = done
        .expired
        .iter()
        .map(|chain| chain.subdir.as_str())
        .collect();
    assert_eq!(removed, [before[0].as_str(), &before[1]]);
    assert_eq!(listed(&home), [before[2].as_str()]);
    // None of their objects remains in either store.
    for place in ["home", "zone"] {
        for gone in &before[..2] {
            for below in [gone.clone(), format!("incrementals/{gone}")] {
                let directory = cluster.directory().join(place).join(below);
                let found = list_files(&directory);
                assert!(found.is_empty(), "{found:?}");
            }
        }
    }
    let restore = v1::SubmitRestoreRequest {
        from: plain[0].clone(),
        more_from: vec![plain[1].clone()],
        ..cluster.restore_request(&last.as_of, "copy")
    };
    let restore = cluster.client().submit_restore(restore).await;
    cluster.succeeded(restore.expect("a job").job).await;
    accounts.assert_restored("copy", &last.as_of).await;
}

/// Uses localities, a key and history. Kills every process except the members during a compaction,
/// restores to points inside and after the merged layer, and expires the chain.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_chain_is_compacted_under_kills_and_expires_whole() {
    let (mut cluster, accounts) = start(1, 2).await;
    cluster.small_parts(64 << 10, 512 << 10).await;
    let place = |name: &str| format!("file://{}/{name}", cluster.directory().display());
    let plain = [place("home"), place("zone")];
    let stores = [
        format!("{}?HOLDFAST_LOCALITY=default", plain[0]),
        format!("{}?HOLDFAST_LOCALITY=zone%3Dz1", plain[1]),
    ];
    let encryption = Some(v1::EncryptionKeys {
        passphrase: "correct horse".into(),
        ..v1::EncryptionKeys::default()
    });
    let request = |layer: Layer, revision_history| v1::SubmitBackupRequest {
        into: stores[0].clone(),
        more_into: vec![stores[1].clone()],
        layer: Some(layer),
        revision_history,
        encryption: encryption.clone(),
        ..cluster.backup_request(false, false)
    };
    let compaction = v1::SubmitBackupRequest {
        source: String::new(),
        target: None,
        ..request(Layer::Compact(String::new()), false)
    };
    let requests = [
        request(Layer::Full(true), false),
        request(Layer::AppendToLatest(true), false),
        request(Layer::AppendToLatest(true), true),
        request(Layer::AppendToLatest(true), false),
    ];
    let client = cluster.client().clone();
    let mut instants = Vec::new();
    for (number, request) in requests.iter().enumerate() {
        let job = client.submit_backup(request.clone()).await.expect("a job");
        instants.push(cluster.succeeded(job.job).await.as_of);
        // Add data that is in no full, so that there is something to merge. Also record an instant
        // inside the history.
        let late = format!("late{number}");
        Accounts::create(cluster.member_addresses(), &late, ACCOUNTS / 2, ROW).await;
        let writers = accounts.start_writers(ROW);
        tokio::time::sleep(Duration::from_millis(200)).await;
        if number == 1 {
            instants.push(accounts.now().await);
        }
        writers.stop().await;
    }
    let job = client.submit_backup(compaction).await.expect("a job").job;
    cluster.until_fraction(job, 0.1).await;
    for process in cluster.workers.iter_mut().chain(&mut cluster.coordinators) {
        process.kill();
        process.restart();
    }
    // The chain continues meanwhile.
    let next = eventually("the next incremental is accepted", || async {
        client.submit_backup(requests[3].clone()).await.ok()
    })
    .await;
    instants.push(cluster.succeeded(next.job).await.as_of);
    cluster.succeeded(job).await;

    let shown = v1::ShowBackupRequest {
        collection: plain[0].clone(),
        more_collections: vec![plain[1].clone()],
        check_files: true,
        encryption: encryption.clone(),
        ..v1::ShowBackupRequest::default()
    };
    let chain = client.show_backup(shown).await.expect("a chain");
    assert_eq!(chain.problems, Vec::<String>::new());
    let kinds: Vec<_> = chain
        .layers
        .iter()
        .map(|layer| layer.backup_type.as_str())
        .collect();
    let plain_one = "incremental";
    assert_eq!(
        kinds,
        [
            "full",
            plain_one,
            plain_one,
            "compacted",
            plain_one,
            plain_one
        ]
    );
    let residency = v1::CheckResidencyRequest {
        collections: plain.to_vec(),
        subdir: chain.subdir.clone(),
        encryption: encryption.clone(),
    };
    // The killed workers' objects remain until they are swept, after one lease period.
    eventually("all lies where it belongs", || async {
        let seen = client.check_residency(residency.clone()).await;
        (seen.expect("looked at").violations_total == 0).then_some(())
    })
    .await;
    // Restore to instants inside the merged range, at its end, and after it.
    for number in [2, 4, 5] {
        let instant = &instants[number];
        let name = format!("copy{number}");
        let restore = v1::SubmitRestoreRequest {
            from: plain[0].clone(),
            more_from: vec![plain[1].clone()],
            encryption: encryption.clone(),
            ..cluster.restore_request(instant, &name)
        };
        let job = client.submit_restore(restore).await.expect("a job");
        cluster.succeeded(job.job).await;
        accounts.assert_restored(&name, instant).await;
    }

    backup(&cluster, &stores, Layer::Full(true)).await;
    let job = expire(&cluster, &plain, 1).await;
    cluster.succeeded(job).await;
    for place in ["home", "zone"] {
        for gone in [
            chain.subdir.clone(),
            format!("incrementals/{}", chain.subdir),
        ] {
            let found = list_files(cluster.directory().join(place).join(gone));
            assert!(found.is_empty(), "{found:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn what_is_locked_does_not_expire() {
    let weed = Seaweed::shared();
    let (cluster, _) = start(1, 1).await;
    let lock = "HOLDFAST_OBJECT_LOCK_MODE=GOVERNANCE&HOLDFAST_OBJECT_LOCK_RETAIN_DAYS=1";
    let locked = [weed.uri(&weed.locked_bucket(), lock)];
    let free = [weed.uri(&weed.bucket(), "")];
    for stores in [&locked, &free] {
        backup(&cluster, stores, Layer::Full(true)).await;
        backup(&cluster, stores, Layer::Full(true)).await;
    }
    let coordinator = cluster.coordinator_addresses().join(",");
    let expire = |collection: &str| {
        run(&[
            "--coordinator",
            &coordinator,
            "backups",
            "expire",
            collection,
            "--keep-fulls",
            "1",
        ])
    };
    let said = eventually("nobody needs the chain any more", || async {
        let said = expire(&locked[0]);
        assert_eq!(said.code, 0, "{}", said.stderr);
        (!said.stdout.contains("needs it")).then_some(said.stdout)
    })
    .await;
    assert!(said.contains("its objects are locked until"), "{said}");
    assert!(said.contains("nothing to remove"), "{said}");
    assert_eq!(listed(&locked[0]).len(), 2);
    eventually("the other is gone", || async {
        let said = expire(&free[0]);
        assert_eq!(said.code, 0, "{}", said.stderr);
        (listed(&free[0]).len() == 1).then_some(())
    })
    .await;
}
