//! Backup chains of log-based sources, and other holders of the log.

use crate::logged::{full, incremental, refusal, run, start};
use crate::scene::{play, until};
use holdfast_client::ControlApi;
use holdfast_proto::v1;
use holdfast_proto::v1::submit_backup_request::Layer;

#[test]
fn a_full_that_starts_no_chain_does_not_end_the_one_before() {
    play(async {
        let (scene, _workers) = start(1).await;
        let first = run(&scene, full()).await;
        let alone = v1::SubmitBackupRequest {
            start_chain: Some(false),
            ..full()
        };
        let alone = run(&scene, alone).await;
        let submitted = scene.api.submit_backup(incremental()).await;
        let submitted = submitted.expect("accepted");
        assert!(submitted.path.contains(&first.path), "{}", submitted.path);
        let told = submitted.notes.concat();
        assert!(
            told.contains(&first.path) && told.contains(&alone.path),
            "{told}"
        );
        scene.job_in(submitted.job, "succeeded").await;

        // The standalone full cannot be extended, and the error gives the reason.
        let request = v1::SubmitBackupRequest {
            layer: Some(Layer::AppendTo(alone.path)),
            ..incremental()
        };
        let fault = refusal(&scene, request).await;
        assert!(fault.message.contains("without start_chain"), "{fault}");
        scene.handle.shutdown().await;
    });
}

#[test]
fn a_schedule_without_a_chain_keeps_no_hold_and_ends_an_earlier_one() {
    play(async {
        let (scene, _workers) = start(1).await;
        let option = |name: &str, value: &str| {
            let given = vec![v1::JobOption {
                name: name.into(),
                values: vec![value.into()],
            }];
            Some(v1::JobOptions { given })
        };
        let followed = v1::SubmitBackupRequest {
            options: option("recovery_point", "10s"),
            ..full()
        };
        run(&scene, followed).await;
        let count_holds = || async {
            scene
                .api
                .cluster_status()
                .await
                .expect("a status")
                .holds
                .len()
        };
        assert_eq!(count_holds().await, 1);
        let request = v1::CreateScheduleRequest {
            source: full().source,
            into: full().into,
            recurring: "@daily".into(),
            full_backup: "ALWAYS".into(),
            first_run: "now".into(),
            ignore_existing_backups: true,
            ..v1::CreateScheduleRequest::default()
        };
        scene.api.create_schedule(request).await.expect("made");
        until("no hold is left", || async {
            (count_holds().await == 0).then_some(())
        })
        .await;
        let schedules = scene.api.list_schedules().await.expect("a list").schedules;
        assert_ne!(schedules[0].newest_backup, "");
        scene.handle.shutdown().await;
    });
}

#[test]
fn slots_that_belong_to_no_hold_are_told() {
    play(async {
        let (scene, workers) = start(1).await;
        run(&scene, full()).await;
        let status = scene.api.cluster_status().await.expect("a status");
        let slot = |name: String| v1::HoldStanding {
            name,
            ..v1::HoldStanding::default()
        };
        let own = format!("holdfast_t_{}_5", status.holds[0].id);
        let slots = [own, "holdfast_t_7_5".to_owned()].map(slot);
        workers[0].seen.borrow_mut().slots = slots.to_vec();
        until("the other slot is seen", || async {
            let status = scene.api.cluster_status().await.expect("a status");
            let [foreign] = status.foreign_slots.as_slice() else {
                return None;
            };
            let slot = foreign.slot.as_ref()?;
            let names = [&foreign.source, &slot.member, &slot.name];
            assert_eq!(names, ["pg", "s1", "holdfast_t_7_5"]);
            Some(())
        })
        .await;
        scene.handle.shutdown().await;
    });
}
