//! The rights that restore tests need.

use holdfast_proto::v1;
use holdfast_types::ErrorCode;

use super::{DENIED, code, program, schedule, two_sources};
use crate::scene::play;

#[test]
fn a_restore_test_needs_the_right_to_restore_on_both_sources() {
    play(async {
        let scene = two_sources().await;
        let request = |into: &str| v1::CreateScheduleRequest {
            restore_test: "yearly".to_owned(),
            restore_test_into: into.to_owned(),
            ..schedule()
        };
        let operator = program(&scene.api, "a", &["operator@bank", "restorer@shop"]).await;
        for into in ["", "shop"] {
            assert_eq!(code(operator.create_schedule(request(into)).await), DENIED);
        }
        let restorer = program(&scene.api, "b", &["operator@bank", "restorer@bank"]).await;
        assert_eq!(
            code(restorer.create_schedule(request("shop")).await),
            DENIED
        );
        let listed = restorer.list_schedules().await.expect("listed");
        assert_eq!(listed.schedules, []);

        let created = restorer.create_schedule(request("")).await;
        let id = created.expect("allowed").schedules[0].id;
        let alter = |when: Option<&str>, into: Option<&str>| v1::AlterScheduleRequest {
            schedule: id,
            restore_test: when.map(str::to_owned),
            restore_test_into: into.map(str::to_owned),
            ..Default::default()
        };
        let moving = alter(None, Some("shop"));
        assert_eq!(code(restorer.alter_schedule(moving.clone()).await), DENIED);
        let admin = program(&scene.api, "c", &["admin"]).await;
        let unknown = admin.alter_schedule(alter(None, Some("nowhere"))).await;
        assert_eq!(code(unknown), Some(ErrorCode::NotFound));
        admin.alter_schedule(moving).await.expect("moved");
        // The scratch source counts although the request does not name it.
        let oftener = restorer.alter_schedule(alter(Some("hourly"), None)).await;
        assert_eq!(code(oftener), DENIED);

        // An operator may run it, but there is no backup yet.
        let verb = "test".to_owned();
        let run = operator.control_schedule(v1::ControlScheduleRequest { schedule: id, verb });
        assert_eq!(code(run.await), Some(ErrorCode::FailedPrecondition));
        let removed = restorer
            .alter_schedule(alter(Some("never"), Some("shop")))
            .await;
        assert_eq!(removed.expect("removed").schedules[0].restore_test, None);

        // Once the schedule has keys, only an admin may put them to use.
        let encrypt = v1::AlterScheduleRequest {
            encryption: Some(v1::EncryptionKeys {
                passphrase: "only the admin knows it".to_owned(),
                kdf: "pbkdf2-sha256".to_owned(),
                ..Default::default()
            }),
            ..alter(None, None)
        };
        admin.alter_schedule(encrypt).await.expect("encrypted");
        let weekly = alter(Some("weekly"), None);
        assert_eq!(code(restorer.alter_schedule(weekly.clone()).await), DENIED);
        admin.alter_schedule(weekly).await.expect("allowed");
        scene.handle.shutdown().await;
    });
}
