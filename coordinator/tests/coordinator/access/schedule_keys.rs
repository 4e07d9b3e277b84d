//! Restores with the keys that a schedule stores.

use super::{DENIED, EU, VAULT, code, program, restore, schedule, store, two_sources};
use crate::scene::{WorkerBehaviour, full, play};
use holdfast_client::ControlApi;
use holdfast_proto::v1;
use holdfast_types::ErrorCode;

const ELSEWHERE: &str = "memory://elsewhere";

fn keys(passphrase: &str, schedule: u64) -> Option<v1::EncryptionKeys> {
    Some(v1::EncryptionKeys {
        passphrase: passphrase.to_owned(),
        schedule,
        ..Default::default()
    })
}

#[test]
fn only_an_admin_of_its_source_uses_a_schedules_keys_and_only_in_its_collection() {
    play(async {
        let scene = two_sources().await;
        let _worker = scene.worker("w", EU, WorkerBehaviour::Diligent(1)).await;
        let api = &scene.api;
        let allowed = api.allow_store(store(ELSEWHERE, "bank")).await;
        allowed.expect("allowed");
        let backup = |into: &str, encryption| v1::SubmitBackupRequest {
            into: into.to_owned(),
            encryption,
            ..full()
        };
        for into in [VAULT, ELSEWHERE] {
            let submitted = api.submit_backup(backup(into, keys("hush", 0))).await;
            scene
                .job_in(submitted.expect("a job").job, "succeeded")
                .await;
        }
        let request = v1::CreateScheduleRequest {
            encryption: keys("hush", 0),
            ..schedule()
        };
        let id = api
            .create_schedule(request)
            .await
            .expect("a schedule")
            .schedules[0]
            .id;
        let show = |collection: &str, encryption| v1::ShowBackupRequest {
            collection: collection.to_owned(),
            encryption,
            ..Default::default()
        };

        let admin = program(api, "admin", &["admin@bank"]).await;
        let shown = admin.show_backup(show(VAULT, keys("", id))).await;
        assert_eq!(shown.expect("the chain").layers.len(), 1);
        for (request, expected) in [
            (show(ELSEWHERE, keys("", id)), ErrorCode::FailedPrecondition),
            (show(VAULT, keys("hush", id)), ErrorCode::InvalidArgument),
            (show(VAULT, keys("", id + 1)), ErrorCode::PermissionDenied),
        ] {
            assert_eq!(code(admin.show_backup(request).await), Some(expected));
        }
        let writing = admin.submit_backup(backup(VAULT, keys("", id))).await;
        assert_eq!(code(writing), Some(ErrorCode::InvalidArgument));

        let roles = ["restorer@bank", "operator@bank", "admin@shop"];
        let other = program(api, "other", &roles).await;
        let shown = other.show_backup(show(VAULT, keys("", id))).await;
        assert_eq!(code(shown), DENIED);
        let request = v1::SubmitRestoreRequest {
            encryption: keys("", id),
            ..restore("bank")
        };
        assert_eq!(code(other.submit_restore(request).await), DENIED);
        let shown = other.show_backup(show(VAULT, keys("hush", 0))).await;
        shown.expect("a restorer who knows the key");

        // The admin of another source has a schedule with the same key, in the same collection.
        let request = v1::CreateScheduleRequest {
            source: "shop".to_owned(),
            label: "theirs".to_owned(),
            encryption: keys("hush", 0),
            ..schedule()
        };
        let theirs = api.create_schedule(request).await.expect("a schedule");
        let request = show(VAULT, keys("", theirs.schedules[0].id));
        let shown = other.show_backup(request).await;
        assert_eq!(code(shown), Some(ErrorCode::FailedPrecondition));
        scene.handle.shutdown().await;
    });
}

#[test]
fn an_operators_backup_has_the_keys_of_its_source_which_only_an_admin_reads_with() {
    play(async {
        let scene = two_sources().await;
        let _worker = scene.worker("w", EU, WorkerBehaviour::Diligent(1)).await;
        let api = &scene.api;
        let allowed = api.allow_store(store(ELSEWHERE, "bank")).await;
        allowed.expect("allowed");
        let request = v1::CreateScheduleRequest {
            encryption: keys("hush", 0),
            ..schedule()
        };
        api.create_schedule(request).await.expect("a schedule");

        let roles = ["restorer@bank", "operator@bank", "admin@shop"];
        let operator = program(api, "operator", &roles).await;
        let request = v1::SubmitBackupRequest {
            into: ELSEWHERE.to_owned(),
            ..full()
        };
        let job = operator.submit_backup(request).await.expect("a job").job;
        scene.job_in(job, "succeeded").await;

        let show = |encryption| v1::ShowBackupRequest {
            collection: ELSEWHERE.to_owned(),
            encryption,
            ..Default::default()
        };
        let fault = operator.show_backup(show(None)).await.expect_err("no key");
        assert!(fault.message.contains("encrypted"), "{fault}");
        let shown = operator.show_backup(show(keys("hush", 0))).await;
        shown.expect("the schedule's passphrase");
        let admin = program(api, "admin", &["admin@bank"]).await;
        admin.show_backup(show(None)).await.expect("the chain");
        scene.handle.shutdown().await;
    });
}
