//! Failing stores and full disks.

use crate::scene::{Scene, WorkerBehaviour, config, full, play, until};
use holdfast_client::ControlApi;
use holdfast_collection::SystemStores;
use holdfast_coordinator::Coordinator;
use holdfast_store_testing::faulty::{FaultPlan, FaultyStores, Injection, StoreFault, StoreOp};
use holdfast_types::{ErrorCode, Millis, Timestamp};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Fails manifest writes while the flag is set.
#[derive(Debug, Default)]
struct NoManifests(AtomicBool);

impl FaultPlan for NoManifests {
    fn next(&self, operation: StoreOp, path: &str) -> Injection {
        let refuses = self.0.load(Ordering::Relaxed);
        Injection {
            delay: Duration::ZERO,
            fault: (refuses && operation == StoreOp::Put && path.contains("MANIFEST"))
                .then_some(StoreFault::Reject),
        }
    }
}

#[test]
fn a_store_that_refuses_is_shown_and_tried_again() {
    play(async {
        let env = crate::scene::node_env();
        let plan = Arc::new(NoManifests::default());
        let stores = FaultyStores::wrap(
            Arc::new(SystemStores::new(Arc::clone(&env.disk))),
            plan.clone(),
        );
        let scene = Scene::start_with(&["region=eu"], stores).await;
        plan.0.store(true, Ordering::Relaxed);
        let _worker = scene
            .worker("w", "region=eu", WorkerBehaviour::Diligent(2))
            .await;
        let job = scene.submit(full()).await;
        let waiting = until("the trouble is shown", || async {
            let job = scene.job(job).await;
            assert_ne!(job.state, "succeeded");
            let store = "waiting for store memory://vault since";
            let shown = job.waiting.iter().find(|why| why.starts_with(store));
            let shown = shown.cloned();
            assert!(shown.is_none() || !job.execution_errors.is_empty());
            shown
        })
        .await;
        assert!(waiting.contains("writing the manifest"), "{waiting}");
        plan.0.store(false, Ordering::Relaxed);
        let done = scene.job_in(job, "succeeded").await;
        assert!(done.waiting.is_empty());
    });
}

#[test]
fn a_member_that_keeps_failing_is_named_with_its_error() {
    play(async {
        let scene = Scene::start(&["region=eu"]).await;
        scene.set("task_backoff_ms", 300).await;
        let began = scene.env.clock.now();
        let clumsy = scene
            .worker("w", "region=eu", WorkerBehaviour::Clumsy(1))
            .await;
        let job = scene.submit(full()).await;
        let waiting = until("the member is named", || async {
            let job = scene.job(job).await;
            job.waiting
                .iter()
                .find(|why| why.contains("not at home"))
                .cloned()
        })
        .await;
        let (text, rest) = waiting.split_once(" since ").expect("since when");
        assert_eq!(text, "waiting for server m1");
        let (since, error) = rest.split_once(", for at most 1d: ").expect("the error");
        let since: Timestamp = since.parse().expect("a time");
        assert!(since.plus(Millis(1_000)) >= began, "{waiting}");
        assert!(error.contains("relation"), "{waiting}");
        // The job keeps showing the time of the first failure, whether or not the task is backing
        // off.
        for _ in 0..20 {
            let seen = scene.job(job).await;
            assert_eq!(seen.waiting, [waiting.as_str()]);
            assert_eq!(seen.running_status, waiting);
            let waits: Vec<_> = seen.waits.iter().map(|wait| &wait.name).collect();
            assert_eq!(waits, ["m1"]);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        drop(clumsy);
        let _worker = scene
            .worker("w2", "region=eu", WorkerBehaviour::Diligent(1))
            .await;
        let done = scene.job_in(job, "succeeded").await;
        assert!(done.waiting.is_empty());
    });
}

#[test]
fn others_do_what_one_worker_cannot() {
    play(async {
        let scene = Scene::start(&["region=eu"]).await;
        scene.set("task_backoff_ms", 1_000).await;
        let clumsy = scene
            .worker("a", "region=eu", WorkerBehaviour::Clumsy(20))
            .await;
        let _diligent = scene
            .worker("b", "region=eu", WorkerBehaviour::Diligent(20))
            .await;
        let job = scene.submit(full()).await;
        let done = scene.job_in(job, "succeeded").await;
        assert_eq!((done.tasks_done, done.waits.len()), (20, 0));
        // It has four slots, and backs off when they have failed.
        let tried = clumsy.seen.borrow().grants.len();
        assert!(tried < 10, "{tried}");
    });
}

#[test]
fn a_coordinator_with_a_full_disk_refuses_new_work_and_serves_the_old() {
    play(async {
        let scene = Scene::start(&["region=eu"]).await;
        let _worker = scene
            .worker("w", "region=eu", WorkerBehaviour::Diligent(1))
            .await;
        let job = scene.submit(full()).await;
        scene.job_in(job, "succeeded").await;
        let Scene {
            handle,
            env,
            stores,
            directory,
            ..
        } = scene;
        handle.shutdown().await;
        let mut cramped = config(directory.path(), 1);
        cramped.raft.disk_reserve = u64::MAX;
        cramped.raft.disk_check_interval = Duration::from_millis(20);
        let handle = Coordinator::start(cramped, env, stores)
            .await
            .expect("a coordinator");
        let api = handle.api();
        let fault = until("new work is refused", || async {
            api.submit_backup(full())
                .await
                .err()
                .filter(|fault| fault.code == ErrorCode::StorageFull)
        })
        .await;
        assert!(fault.hint.is_some(), "{fault}");
        let old = api.get_job(job).await.expect("what is there is served");
        assert_eq!(old.state, "succeeded");
        assert!(api.cluster_status().await.expect("a status").storage_full);
        handle.shutdown().await;
    });
}
