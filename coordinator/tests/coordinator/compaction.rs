//! Compaction with fake workers: which layers are merged, who uses them, and which requests are
//! refused.

use crate::scene::{Scene, WorkerBehaviour, full, incremental, play, until};
use holdfast_client::ControlApi;
use holdfast_proto::v1;
use holdfast_types::{ErrorCode, JobSpec};
use v1::submit_backup_request::Layer;

const EU: &str = "region=eu";

fn compaction() -> v1::SubmitBackupRequest {
    v1::SubmitBackupRequest {
        into: "memory://vault".into(),
        layer: Some(Layer::Compact("LATEST".into())),
        ..v1::SubmitBackupRequest::default()
    }
}

async fn done(scene: &Scene, request: v1::SubmitBackupRequest) -> v1::Job {
    let job = scene.submit(request).await;
    scene.job_in(job, "succeeded").await
}

async fn shown(scene: &Scene) -> v1::ShowBackupResponse {
    let request = v1::ShowBackupRequest {
        collection: "memory://vault".into(),
        ..v1::ShowBackupRequest::default()
    };
    scene.api.show_backup(request).await.expect("a chain")
}

#[test]
fn a_chain_is_compacted_and_goes_on() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        let worker = scene.worker("w", EU, WorkerBehaviour::Diligent(2)).await;
        done(&scene, full()).await;
        let refusal = scene.api.submit_backup(compaction()).await;
        let refusal = refusal.expect_err("a full only");
        assert_eq!(refusal.code, ErrorCode::FailedPrecondition);
        assert!(refusal.message.contains("nothing to compact"), "{refusal}");
        for _ in 0..3 {
            done(&scene, incremental()).await;
        }
        let before = shown(&scene).await;
        let job = done(&scene, compaction()).await;
        assert_eq!((job.kind.as_str(), job.hold), ("BACKUP", 0));
        assert!(
            job.description.starts_with("COMPACT 3 layers FROM"),
            "{}",
            job.description
        );
        let after = shown(&scene).await;
        assert_eq!(after.restorable, before.restorable);
        assert_eq!(after.problems, Vec::<String>::new());
        let kinds: Vec<_> = after
            .layers
            .iter()
            .map(|layer| layer.backup_type.as_str())
            .collect();
        let usual = "incremental";
        assert_eq!(kinds, ["full", usual, usual, "compacted", usual]);

        let verify = v1::SubmitVerifyRequest {
            from: "memory://vault".into(),
            layer_end: after.layers[3].end.clone(),
            ..v1::SubmitVerifyRequest::default()
        };
        let verify = scene.api.submit_verify(verify).await.expect("accepted");
        let both = scene.job_in(verify.job, "succeeded").await.description;
        assert!(both.starts_with("VERIFY 2 layers"), "{both}");

        let next = done(&scene, incremental()).await;
        let specs = std::mem::take(&mut worker.seen.borrow_mut().specs);
        let last = specs.last();
        let Some(JobSpec::Backup(spec)) = last else {
            panic!("no backup: {last:?}");
        };
        let parent = spec.parent.as_ref().map(|parent| parent.path.to_string());
        let original = before.layers.last().map(|layer| layer.path.clone());
        assert_eq!(parent, original, "{} continues what was backed up", next.id);
        let job = done(&scene, compaction()).await;
        assert!(
            job.description.starts_with("COMPACT 2 layers FROM"),
            "{}",
            job.description
        );
        drop(worker);
        scene.handle.shutdown().await;
    });
}

#[test]
fn what_has_no_meaning_for_a_compaction_is_refused() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        type Change = fn(&mut v1::SubmitBackupRequest);
        let cases: [(Change, &str); 4] = [
            (|request| request.source = "bank".into(), "a source"),
            (|request| request.as_of = "-10s".into(), "AS OF"),
            (
                |request| request.revision_history = true,
                "revision_history",
            ),
            (|request| request.start_chain = Some(true), "start_chain"),
        ];
        for (change, word) in cases {
            let mut request = compaction();
            change(&mut request);
            let fault = scene.api.submit_backup(request).await.expect_err(word);
            assert_eq!(fault.code, ErrorCode::InvalidArgument);
            assert!(fault.message.contains(word), "{fault}");
        }
        scene.handle.shutdown().await;
    });
}

/// Lets a schedule take the last of some incrementals, and waits until they are compacted.
async fn check_schedule_compacts(scene: Scene, options: Option<v1::JobOptions>, layers: usize) {
    let worker = scene.worker("w", EU, WorkerBehaviour::Diligent(1)).await;
    let request = v1::CreateScheduleRequest {
        source: "bank".into(),
        into: "memory://vault".into(),
        recurring: "@hourly".into(),
        full_backup: "@weekly".into(),
        first_run: "now".into(),
        options,
        ..v1::CreateScheduleRequest::default()
    };
    let made = scene.api.create_schedule(request).await.expect("made");
    for _ in 1..layers {
        let next = until("there is a layer to continue", || async {
            scene.api.submit_backup(incremental()).await.ok()
        })
        .await;
        scene.job_in(next.job, "succeeded").await;
    }
    let run = v1::ControlScheduleRequest {
        schedule: made.schedules[0].id,
        verb: "run".into(),
    };
    until("an incremental is due", || async {
        scene.api.control_schedule(run.clone()).await.ok()
    })
    .await;
    let description = format!("COMPACT {layers} layers");
    let job = until("the chain is compacted", || async {
        let jobs = v1::ListJobsRequest::default();
        let jobs = scene.api.list_jobs(jobs).await.expect("a list").jobs;
        jobs.into_iter()
            .find(|job| job.description.starts_with(&description))
    })
    .await;
    scene.job_in(job.id, "succeeded").await;
    drop(worker);
    scene.handle.shutdown().await;
}

#[test]
fn a_schedule_has_its_chain_compacted() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        scene.set("compact_at_layers", 2).await;
        check_schedule_compacts(scene, None, 2).await;
    });
}

#[test]
fn only_a_schedule_can_ask_for_compaction() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        let options = Some(v1::JobOptions {
            given: vec![v1::JobOption {
                name: "compact".into(),
                values: vec!["true".into()],
            }],
        });
        let backup = v1::SubmitBackupRequest {
            options: options.clone(),
            ..full()
        };
        let refusal = scene.api.submit_backup(backup).await.expect_err("a backup");
        assert!(refusal.message.contains("option of schedules"), "{refusal}");
        check_schedule_compacts(scene, options, 24).await;
    });
}

#[test]
fn descriptions_are_listed_and_outlive_a_compaction() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        let _worker = scene.worker("w", EU, WorkerBehaviour::Diligent(2)).await;
        let described = |text: &str, request| v1::SubmitBackupRequest {
            options: Some(v1::JobOptions {
                given: vec![v1::JobOption {
                    name: "description".into(),
                    values: vec![text.into()],
                }],
            }),
            ..request
        };
        let refusal = scene.api.submit_backup(described("a\nb", full())).await;
        assert_eq!(
            refusal.expect_err("two lines").code,
            ErrorCode::InvalidArgument
        );
        let job = done(&scene, described("first", full())).await;
        assert!(
            job.description.ends_with("WITH description = 'first'"),
            "{job:?}"
        );
        done(&scene, incremental()).await;
        done(&scene, incremental()).await;
        done(&scene, described("last", incremental())).await;
        done(&scene, compaction()).await;

        assert_eq!(
            shown(&scene).await.layers[0].options["description"],
            "first"
        );
        let chain = scene.chains("memory://vault").await.remove(0);
        assert_eq!(chain.options["description"], "first");
        let backups = chain.backups.iter();
        let texts = backups.map(|backup| backup.options.get("description").map(String::as_str));
        assert_eq!(
            texts.collect::<Vec<_>>(),
            [Some("first"), None, None, Some("last")]
        );
    });
}
