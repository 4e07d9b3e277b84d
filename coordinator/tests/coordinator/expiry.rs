//! Expiry: which chains are removed, including across a change of leader and while jobs need them.

use crate::scene::{Scene, WorkerBehaviour, full, incremental, play, until};
use holdfast_client::ControlApi;
use holdfast_collection::SystemStores;
use holdfast_env::Env;
use holdfast_proto::v1;
use holdfast_store_testing::faulty::{FaultPlan, FaultyStores, Injection, StoreFault, StoreOp};
use holdfast_types::{ErrorCode, Timestamp};
use parking_lot::Mutex;
use std::sync::Arc;

const EU: &str = "region=eu";

/// The fault to inject into deletes.
#[derive(Debug, Default)]
struct Deletes(Mutex<Option<StoreFault>>);

impl Deletes {
    fn end_with(&self, fault: Option<StoreFault>) {
        *self.0.lock() = fault;
    }
}

impl FaultPlan for Deletes {
    fn next(&self, operation: StoreOp, _: &str) -> Injection {
        let fault = *self.0.lock();
        Injection {
            fault: if operation == StoreOp::Delete {
                fault
            } else {
                None
            },
            ..Injection::NONE
        }
    }
}

/// Returns a cluster, the fault plan for its deletes, and two chains: one with an incremental, and
/// one with only a full.
async fn with_chains() -> (Scene, Arc<Deletes>, [String; 2]) {
    let plan = Arc::new(Deletes::default());
    let stores = FaultyStores::wrap(
        Arc::new(SystemStores::new(Env::system().disk)),
        plan.clone(),
    );
    let scene = Scene::start_with(&[EU], stores).await;
    let worker = scene.worker("w", EU, WorkerBehaviour::Diligent(2)).await;
    let first = scene.submit(full()).await;
    let first = scene.job_in(first, "succeeded").await.path;
    let second = scene.submit(incremental()).await;
    scene.job_in(second, "succeeded").await;
    let third = scene.submit(full()).await;
    let third = scene.job_in(third, "succeeded").await.path;
    // Wait until these jobs have nothing left to sweep.
    until("the holds are released", || async {
        let status = scene.api.cluster_status().await.expect("a status");
        status.holds.is_empty().then_some(())
    })
    .await;
    drop(worker);
    (scene, plan, [first, third])
}

fn expiry() -> v1::ExpireBackupsRequest {
    v1::ExpireBackupsRequest {
        collection: "memory://vault".into(),
        keep_fulls: 1,
        ..v1::ExpireBackupsRequest::default()
    }
}

/// Retries until an expiry starts. A chain may still count as in use just after its last job.
async fn begun(scene: &Scene, request: &v1::ExpireBackupsRequest) -> v1::ExpireBackupsResponse {
    until("an expiry is begun", || async {
        let answer = scene.api.expire_backups(request.clone()).await;
        let answer = answer.expect("accepted");
        (answer.job != 0).then_some(answer)
    })
    .await
}

async fn listed(scene: &Scene) -> Vec<String> {
    let chains = scene.chains("memory://vault").await.into_iter();
    chains.map(|chain| chain.subdir).collect()
}

fn verify(subdir: &str) -> v1::SubmitVerifyRequest {
    v1::SubmitVerifyRequest {
        from: "memory://vault".into(),
        subdir: subdir.into(),
        ..v1::SubmitVerifyRequest::default()
    }
}

#[test]
fn the_older_chain_goes_whole_and_the_newest_stays() {
    play(async {
        let (scene, _, [old, new]) = with_chains().await;
        let looked = until("nobody needs the chain", || async {
            let request = v1::ExpireBackupsRequest {
                dry_run: true,
                ..expiry()
            };
            let looked = scene.api.expire_backups(request).await.expect("looked at");
            looked.chains[0].expires.then_some(looked)
        })
        .await;
        assert_eq!(looked.job, 0);
        let shown: Vec<_> = looked
            .chains
            .iter()
            .map(|chain| (chain.subdir.as_str(), chain.layers, chain.expires))
            .collect();
        assert_eq!(shown, [(old.as_str(), 2, true), (new.as_str(), 1, false)]);
        assert_eq!(looked.chains[1].reason, "it is the newest restorable chain");
        assert_eq!(listed(&scene).await, [old.as_str(), &new]);

        let answer = begun(&scene, &expiry()).await;
        let job = scene.job_in(answer.job, "succeeded").await;
        assert_eq!(job.kind, "EXPIRE");
        assert!(
            job.description.contains("KEEP LAST 1 FULLS"),
            "{}",
            job.description
        );
        assert_eq!(job.expired.len(), 1);
        assert_eq!(
            (job.expired[0].subdir.as_str(), job.expired[0].refused),
            (old.as_str(), 0)
        );
        assert!(
            job.expired[0].objects > 0 && job.expired[0].bytes > 0,
            "{job:?}"
        );
        assert_eq!(job.notes, Vec::<String>::new());
        assert_eq!(listed(&scene).await, [new.as_str()]);
        let gone = scene
            .api
            .submit_verify(verify(&old))
            .await
            .expect_err("gone");
        assert_eq!(gone.code, ErrorCode::NotFound, "{gone}");
        // Nothing is left to do.
        let again = scene.api.expire_backups(expiry()).await.expect("looked at");
        assert_eq!((again.job, again.chains.len()), (0, 1));
        let worker = scene.worker("w2", EU, WorkerBehaviour::Diligent(2)).await;
        let sound = scene.api.submit_verify(verify(&new)).await.expect("there");
        scene.job_in(sound.job, "succeeded").await;
        drop(worker);
        scene.handle.shutdown().await;
    });
}

#[test]
fn a_removal_goes_on_under_another_leader_and_nobody_begins_to_need_the_chain() {
    play(async {
        let (scene, plan, [old, new]) = with_chains().await;
        plan.end_with(Some(StoreFault::Reject));
        let job = begun(&scene, &expiry()).await.job;
        until("the trouble is shown", || async {
            let job = scene.job(job).await;
            assert_ne!(job.state, "succeeded");
            let waiting = job.waiting.iter();
            let mut waiting = waiting.filter(|why| why.contains("removing an expired chain"));
            waiting.next().map(|_| ())
        })
        .await;
        assert_eq!(listed(&scene).await, [new.as_str()], "it is marked");
        let append = v1::SubmitBackupRequest {
            layer: Some(v1::submit_backup_request::Layer::AppendTo(old.clone())),
            ..full()
        };
        let fault = scene.api.submit_backup(append).await.expect_err("expired");
        assert!(fault.message.contains("has expired"), "{fault}");
        assert!(scene.api.submit_verify(verify(&old)).await.is_err());
        // A cancelled expiry does not end until it has finished the current chain.
        scene.control(job, "cancel").await;
        let scene = scene.restart().await;
        assert_eq!(scene.job(job).await.state, "cancel-requested");
        plan.end_with(None);
        let ended = scene.job_in(job, "canceled").await;
        assert_eq!(ended.expired.len(), 1);
        assert_eq!(listed(&scene).await, [new.as_str()]);
        scene.handle.shutdown().await;
    });
}

#[test]
fn what_a_store_does_not_let_go_is_noted_and_tried_again() {
    play(async {
        let (scene, plan, [old, new]) = with_chains().await;
        plan.end_with(Some(StoreFault::Deny));
        let job = begun(&scene, &expiry()).await.job;
        let job = scene.job_in(job, "succeeded").await;
        assert!(job.expired[0].refused > 0, "{job:?}");
        assert!(
            job.notes[0].contains("refused to delete"),
            "{:?}",
            job.notes
        );
        assert_eq!(listed(&scene).await, [new.as_str()]);
        plan.end_with(None);
        let again = scene.api.expire_backups(expiry()).await.expect("accepted");
        assert_eq!(again.chains[0].subdir, old);
        assert_eq!(
            again.chains[0].reason,
            "it expired earlier, but was not fully removed"
        );
        let job = scene.job_in(again.job, "succeeded").await;
        assert_eq!(job.expired[0].refused, 0);
        let last = scene.api.expire_backups(expiry()).await.expect("looked at");
        assert_eq!((last.job, last.chains.len()), (0, 1));
        scene.handle.shutdown().await;
    });
}

#[test]
fn a_chain_that_is_read_stays() {
    play(async {
        let (scene, _, [old, _]) = with_chains().await;
        // No worker is available to run this job.
        let reader = scene
            .api
            .submit_verify(verify(&old))
            .await
            .expect("accepted");
        let looked = scene.api.expire_backups(expiry()).await.expect("looked at");
        assert_eq!(looked.job, 0);
        let reason = &looked.chains[0].reason;
        assert!(
            reason.contains(&format!("job {} (VERIFY)", reader.job)),
            "{reason}"
        );
        scene.control(reader.job, "cancel").await;
        scene.job_in(reader.job, "canceled").await;
        let answer = begun(&scene, &expiry()).await;
        scene.job_in(answer.job, "succeeded").await;
        scene.handle.shutdown().await;
    });
}

#[test]
fn rules_that_say_nothing_or_too_much_are_refused() {
    play(async {
        let (scene, _, [old, new]) = with_chains().await;
        let rule = |older_than: &str, keep_fulls| v1::ExpireBackupsRequest {
            older_than: older_than.into(),
            keep_fulls,
            ..expiry()
        };
        for (older_than, text) in [
            ("", "no retention rule"),
            ("soon", "neither an age nor a time"),
            ("9000-01-01T00:00:00Z", "in the future"),
        ] {
            let fault = scene.api.expire_backups(rule(older_than, 0)).await;
            let fault = fault.expect_err(older_than);
            assert_eq!(fault.code, ErrorCode::InvalidArgument);
            assert!(fault.message.contains(text), "{fault}");
        }
        let nowhere = v1::ExpireBackupsRequest {
            collection: "memory://nowhere".into(),
            ..expiry()
        };
        let fault = scene
            .api
            .expire_backups(nowhere)
            .await
            .expect_err("no collection");
        assert_eq!(fault.code, ErrorCode::NotFound, "{fault}");
        // Younger chains stay, regardless of the count.
        let looked = scene
            .api
            .expire_backups(rule("1h", 1))
            .await
            .expect("looked at");
        assert_eq!(looked.job, 0);
        assert!(
            looked.chains[0].reason.contains("ends at or after"),
            "{looked:?}"
        );
        let now = scene.env.clock.now();
        let request = rule(&Timestamp::from_millis(now.as_millis()).to_string(), 0);
        let answer = begun(&scene, &request).await;
        scene.job_in(answer.job, "succeeded").await;
        assert_eq!(listed(&scene).await, [new.as_str()]);
        assert_ne!(old, new);
        scene.handle.shutdown().await;
    });
}

#[test]
fn a_schedule_removes_what_it_no_longer_keeps_whoever_leads() {
    play(async {
        let (scene, _, [old, new]) = with_chains().await;
        let worker = scene.worker("w", EU, WorkerBehaviour::Diligent(2)).await;
        let schedule = |keep: &str, keep_fulls| v1::CreateScheduleRequest {
            source: full().source,
            into: "memory://vault".into(),
            recurring: "@yearly".into(),
            ignore_existing_backups: true,
            keep: keep.into(),
            keep_fulls: Some(keep_fulls),
            ..v1::CreateScheduleRequest::default()
        };
        let fault = scene.api.create_schedule(schedule("a while", 0)).await;
        assert!(fault.expect_err("no age").message.contains("a while"));
        let made = scene.api.create_schedule(schedule("", 2)).await;
        let made = made.expect("a schedule").schedules.remove(0);
        assert_eq!((made.keep.as_str(), made.keep_fulls), ("", 2));
        let chains = scene.chains("memory://vault").await;
        assert_eq!(chains[0].kept, "while it is among the last 2 fulls");
        assert_eq!(chains[1].kept, "it is the newest");
        assert_ne!(chains[0].start, chains[0].end, "it has two layers");

        let run = v1::ControlScheduleRequest {
            schedule: made.id,
            verb: "run".into(),
        };
        scene.api.control_schedule(run).await.expect("it runs");
        until("the full is there", || async {
            (listed(&scene).await.len() == 3).then_some(())
        })
        .await;
        drop(worker);
        // The expiry runs exactly once, whether or not it started before the restart.
        let scene = scene.restart().await;
        until("the oldest chain is gone", || async {
            let chains = listed(&scene).await;
            (chains.len() == 2).then(|| assert_eq!(chains[0], new))
        })
        .await;
        let request = v1::ListJobsRequest {
            all: true,
            ..v1::ListJobsRequest::default()
        };
        let jobs = scene.api.list_jobs(request).await.expect("jobs").jobs;
        let expiries: Vec<_> = jobs.iter().filter(|job| job.kind == "EXPIRE").collect();
        assert_eq!(expiries.len(), 1, "{expiries:?}");
        until("the schedule tells of it", || async {
            let schedules = scene.api.list_schedules().await.expect("schedules");
            (schedules.schedules[0].last_expiry == expiries[0].id).then_some(())
        })
        .await;
        assert_ne!(old, new);
        scene.handle.shutdown().await;
    });
}

#[test]
fn an_encrypted_chain_needs_no_key_to_show_that_it_lacks_a_file() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        let worker = scene.worker("w", EU, WorkerBehaviour::Diligent(2)).await;
        let directory = scene.directory.path().join("vault");
        let collection = format!("file://{}", directory.display());
        let mut chains = Vec::new();
        for _ in 0..2 {
            let request = v1::SubmitBackupRequest {
                into: collection.clone(),
                encryption: Some(v1::EncryptionKeys {
                    passphrase: "correct horse".to_owned(),
                    kdf: "pbkdf2-sha256".to_owned(),
                    ..Default::default()
                }),
                ..full()
            };
            let job = scene.submit(request).await;
            chains.push(scene.job_in(job, "succeeded").await.path);
        }
        drop(worker);
        let request = v1::ExpireBackupsRequest {
            collection,
            dry_run: true,
            ..expiry()
        };
        let decide = async || {
            let answer = scene.api.expire_backups(request.clone()).await;
            answer.expect("decided").chains.remove(0)
        };
        until("the older chain would go", || async {
            decide().await.expires.then_some(())
        })
        .await;
        remove_any_file(&directory.join(&chains[1]).join("data"));
        let older = decide().await;
        assert!(
            !older.expires && older.reason.contains("is missing"),
            "{older:?}"
        );
        scene.handle.shutdown().await;
    });
}

#[expect(
    clippy::disallowed_methods,
    reason = "the file is lost behind the store's back"
)]
fn remove_any_file(directory: &std::path::Path) {
    let mut files = std::fs::read_dir(directory).expect("a directory");
    let file = files.next().expect("a file").expect("its name");
    std::fs::remove_file(file.path()).expect("removed");
}
