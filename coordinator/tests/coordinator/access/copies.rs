//! The rights that a schedule's second collection needs.

use holdfast_proto::v1;

use super::{DENIED, VAULT, code, program, schedule, two_sources};
use crate::scene::play;

#[test]
fn only_an_admin_gives_a_schedule_a_copy() {
    play(async {
        let scene = two_sources().await;
        let copy = Some(v1::CopyOptions {
            to: Some(format!("{VAULT}/second")),
            ..Default::default()
        });
        let operator = program(&scene.api, "a", &["operator@bank"]).await;
        let copied = v1::CreateScheduleRequest {
            copy: copy.clone(),
            ..schedule()
        };
        assert_eq!(code(operator.create_schedule(copied).await), DENIED);
        let created = operator.create_schedule(schedule()).await;
        let change = v1::AlterScheduleRequest {
            schedule: created.expect("allowed").schedules[0].id,
            copy,
            ..Default::default()
        };
        assert_eq!(code(operator.alter_schedule(change.clone()).await), DENIED);
        let admin = program(&scene.api, "b", &["admin@bank"]).await;
        admin.alter_schedule(change).await.expect("allowed");
        scene.handle.shutdown().await;
    });
}
