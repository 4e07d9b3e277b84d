//! The databases that a source lists as protected or not, with fake followers.

use crate::logged::{full, incremental, run, start};
use crate::members::holds;
use crate::scene::{FakeWorker, Scene, play, until};
use holdfast_client::ControlApi;
use holdfast_proto::{Lease, LeaseReportBody, v1};
use holdfast_types::{ByteCount, Hlc, HoldId, LogGap, LogReport};
use std::time::Duration;

/// Takes a full with a recovery point, and returns the lease of its follower.
async fn follow(scene: &Scene, worker: &FakeWorker) -> Lease {
    let given = vec![v1::JobOption {
        name: "recovery_point".into(),
        values: vec!["10s".into()],
    }];
    let request = v1::SubmitBackupRequest {
        options: Some(v1::JobOptions { given }),
        ..full()
    };
    run(scene, request).await;
    until("the log is followed", || async { worker.held().pop() }).await
}

async fn list_databases(scene: &Scene) -> Vec<v1::DatabaseProtection> {
    let sources = scene.api.list_sources().await.expect("listed").sources;
    let source = sources.into_iter().find(|source| source.name == "pg");
    source.expect("the source").databases
}

#[test]
fn a_database_that_is_followed_is_not_also_listed_as_new() {
    play(async {
        let (scene, workers) = start(1).await;
        let lease = follow(&scene, &workers[0]).await;
        let now = scene.env.clock.now();
        let gaps = ["bank", "extra"].map(|name| LogGap {
            object: LogGap::name_database(name),
            reason: LogGap::NEW.to_owned(),
            until: now,
        });
        let report = LogReport {
            database: "bank".to_owned(),
            base: Hlc::ZERO,
            end: 1,
            until: now,
            written: ByteCount(0),
            gaps: gaps.to_vec(),
            gaps_total: 2,
            needs_layer: true,
            error: None,
            error_kind: None,
            complete_until: None,
            hindrance: None,
            large_changes: Vec::new(),
            open_transaction: None,
        };
        let body = LeaseReportBody::Collected(Box::new(report));
        workers[0].report(lease, body).await;
        let names = until("the report has arrived", || async {
            let databases = list_databases(&scene).await.into_iter();
            let names: Vec<String> = databases.map(|listed| listed.database).collect();
            (names.len() > 1).then_some(names)
        })
        .await;
        assert_eq!(names, ["bank", "extra"]);
        scene.handle.shutdown().await;
    });
}

#[test]
fn a_broken_chain_is_owed_only_until_another_collection_protects_its_target() {
    const OTHER: &str = "memory://other";
    play(async {
        let (scene, workers) = start(1).await;
        let follower = follow(&scene, &workers[0]).await.task.job.0;
        let hold = holds(&scene).await.remove(0).id;
        workers[0].seen.borrow_mut().emptied = Some(HoldId(hold));
        // The failure must have a later time than the full.
        tokio::time::sleep(Duration::from_millis(20)).await;
        let job = scene.submit(incremental()).await;
        scene.job_in(job, "failed").await;
        // The failure may have released the hold already.
        let request = v1::DropHoldRequest { hold, force: true };
        let _ = scene.api.drop_hold(request).await;
        scene.job_in(follower, "succeeded").await;
        let owed = list_databases(&scene).await;
        assert!(owed[0].recovery_point_seconds > 0.0, "{owed:?}");

        let request = v1::CreateScheduleRequest {
            source: full().source,
            into: OTHER.into(),
            recurring: "@yearly".into(),
            ..v1::CreateScheduleRequest::default()
        };
        scene.api.create_schedule(request).await.expect("made");
        let databases = list_databases(&scene).await.into_iter();
        let collections: Vec<String> = databases.map(|listed| listed.collection).collect();
        assert_eq!(collections, [OTHER]);
        scene.handle.shutdown().await;
    });
}
