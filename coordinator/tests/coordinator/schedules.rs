//! Schedules, with fake workers: what follows the end of a chain, and the time between two chains.

use crate::members::{holds, register_shop};
use crate::scene::{Scene, WorkerBehaviour, play, until};
use holdfast_client::ControlApi;
use holdfast_proto::v1;
use holdfast_types::{ErrorCode, HoldId, Millis, Timestamp};
use std::path::PathBuf;

const EU: &str = "region=eu";
const VAULT: &str = "memory://vault";
const DAY: u64 = 24 * 3_600_000;

/// Creates a schedule that runs now and is not due again during the test. Waits for its first full.
async fn scheduled(scene: &Scene, source: &str, revision_history: bool) {
    // If a regular full were due before the next incremental, the schedule would wait for it.
    let later = scene.env.clock.now().plus(Millis(180 * DAY));
    let request = v1::CreateScheduleRequest {
        source: source.into(),
        into: VAULT.into(),
        revision_history,
        recurring: "@monthly".into(),
        full_backup: later.format("0 0 2 %m *"),
        first_run: "now".into(),
        ..v1::CreateScheduleRequest::default()
    };
    scene.api.create_schedule(request).await.expect("made");
    until("there is a full", || async {
        (half(scene, "INCREMENTAL").await.status == "ACTIVE").then_some(())
    })
    .await;
}

/// Takes an incremental on the first full.
async fn extend_first_chain(scene: &Scene) {
    run(scene, "INCREMENTAL").await;
    newest_has(scene, 2).await;
}

/// Waits until the newest chain has the given number of layers.
async fn newest_has(scene: &Scene, layers: u32) {
    until("an incremental is taken", || async {
        let mut chains = scene.chains(VAULT).await.into_iter();
        let newest = chains.find(|chain| chain.latest)?;
        (newest.layers == layers).then_some(())
    })
    .await;
}

/// Returns the schedule of the given backup type from the pair.
async fn half(scene: &Scene, backup_type: &str) -> v1::Schedule {
    let all = scene.api.list_schedules().await.expect("listed").schedules;
    let found = all
        .into_iter()
        .find(|schedule| schedule.backup_type == backup_type);
    found.expect("a schedule")
}

async fn run(scene: &Scene, backup_type: &str) {
    let request = v1::ControlScheduleRequest {
        schedule: half(scene, backup_type).await.id,
        verb: "run".into(),
    };
    scene.api.control_schedule(request).await.expect("due");
}

/// Waits until there are `count` chains and the schedule extends the newest.
async fn renewed(scene: &Scene, count: usize) {
    until("another chain is gone on with", || async {
        let chains = scene.chains(VAULT).await.len();
        let state = half(scene, "INCREMENTAL").await.state;
        (chains == count && state.is_empty()).then_some(())
    })
    .await;
}

#[test]
fn a_full_follows_at_once_when_a_hold_is_gone() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        register_shop(&scene).await;
        let worker = scene.worker("w", EU, WorkerBehaviour::Diligent(1)).await;
        scheduled(&scene, "shop", false).await;
        extend_first_chain(&scene).await;
        let hold = holds(&scene).await.remove(0);
        drop(worker);
        let idle = scene.worker("w-idle", EU, WorkerBehaviour::Idle(1)).await;
        idle.seen.borrow_mut().dropped = Some(HoldId(hold.id));
        until("the full has started, and says why", || async {
            let state = half(&scene, "INCREMENTAL").await.state;
            let is_told = state.starts_with("chain ended; full started (job ")
                && state.contains("source shop no longer retains the history");
            is_told.then_some(())
        })
        .await;
        drop(idle);
        let _worker = scene.worker("w-2", EU, WorkerBehaviour::Diligent(1)).await;
        renewed(&scene, 2).await;
        scene.handle.shutdown().await;
    });
}

#[test]
fn a_full_follows_at_once_when_an_incremental_finds_no_log() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        register_shop(&scene).await;
        let worker = scene.worker("w", EU, WorkerBehaviour::Diligent(1)).await;
        scheduled(&scene, "shop", false).await;
        extend_first_chain(&scene).await;
        let hold = holds(&scene).await.remove(0);
        worker.seen.borrow_mut().emptied = Some(HoldId(hold.id));
        run(&scene, "INCREMENTAL").await;
        renewed(&scene, 2).await;
        // The next incremental extends the new chain.
        run(&scene, "INCREMENTAL").await;
        newest_has(&scene, 2).await;
        scene.handle.shutdown().await;
    });
}

#[test]
fn a_full_makes_up_for_a_failed_incremental() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        register_shop(&scene).await;
        let worker = scene.worker("w", EU, WorkerBehaviour::Diligent(1)).await;
        scheduled(&scene, "shop", false).await;
        drop(worker);
        run(&scene, "INCREMENTAL").await;
        let job = until("the run has a job", || async {
            half(&scene, "INCREMENTAL").await.running.pop()
        })
        .await;
        scene.control(job, "cancel").await;
        let _worker = scene.worker("w-2", EU, WorkerBehaviour::Diligent(1)).await;
        until("the failure is shown", || async {
            (half(&scene, "INCREMENTAL").await.state_kind == "failed").then_some(())
        })
        .await;
        run(&scene, "FULL").await;
        renewed(&scene, 2).await;
        scene.handle.shutdown().await;
    });
}

#[test]
fn only_one_extra_full_is_taken_at_once_until_an_incremental_follows() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        register_shop(&scene).await;
        let _worker = scene.worker("w", EU, WorkerBehaviour::Diligent(1)).await;
        scheduled(&scene, "shop", true).await;
        let end_chain = || async {
            let mut holds = holds(&scene).await.into_iter();
            let request = v1::DropHoldRequest {
                hold: holds.find(|hold| hold.state == "active")?.id,
                force: true,
            };
            scene.api.drop_hold(request).await.ok()
        };
        until("the first hold is given up", end_chain).await;
        renewed(&scene, 2).await;
        until("the second hold is given up", end_chain).await;
        let incremental = half(&scene, "INCREMENTAL").await;
        let state = &incremental.state;
        assert!(
            state.starts_with("chain ended; a full follows at"),
            "{state}"
        );
        assert!(!incremental.waiting, "no history is kept meanwhile");
        let request = v1::ControlScheduleRequest {
            schedule: incremental.id,
            verb: "run".into(),
        };
        let refused = scene.api.control_schedule(request).await;
        let refused = refused.expect_err("there is nothing to go on with");
        assert_eq!(refused.code, ErrorCode::FailedPrecondition, "{refused}");
        let way_out = refused.hint.expect("a hint");
        assert!(
            way_out.contains(&incremental.partner.to_string()),
            "{way_out}"
        );
        run(&scene, "FULL").await;
        renewed(&scene, 3).await;
        scene.handle.shutdown().await;
    });
}

/// With revision history the older chain gets one more incremental, which ends no earlier than the
/// newer chain begins.
async fn no_instant_is_lost(source: &str) {
    let scene = Scene::start(&[EU]).await;
    register_shop(&scene).await;
    let _worker = scene.worker("w", EU, WorkerBehaviour::Diligent(1)).await;
    scheduled(&scene, source, true).await;
    extend_first_chain(&scene).await;
    run(&scene, "FULL").await;
    let (older, newer) = until("both chains are whole", || async {
        let mut chains = scene.chains(VAULT).await;
        chains.sort_by(|one, other| one.subdir.cmp(&other.subdir));
        let [older, newer]: [v1::Chain; 2] = chains.try_into().ok()?;
        (older.layers == 3).then_some((older, newer))
    })
    .await;
    let time = |text: &str| text.parse::<Timestamp>().expect("a time");
    assert!(
        time(&older.end) >= time(&newer.start),
        "{older:?} {newer:?}"
    );
    until("only the newer chain keeps history", || async {
        (holds(&scene).await.len() <= 1).then_some(())
    })
    .await;

    let inside = Timestamp::from_micros(time(&older.start).as_micros() + 1);
    let request = v1::SubmitRestoreRequest {
        from: VAULT.into(),
        as_of: inside.to_string(),
        target: Some(v1::Target {
            databases: vec!["bank".into()],
            tables: Vec::new(),
        }),
        new_db_name: "copy".into(),
        ..v1::SubmitRestoreRequest::default()
    };
    let answer = scene.api.submit_restore(request).await.expect("accepted");
    assert!(answer.notes[0].contains(&older.subdir), "{answer:?}");
    scene.job_in(answer.job, "succeeded").await;
    scene.handle.shutdown().await;
}

#[test]
fn no_instant_is_lost_between_two_chains_of_a_log() {
    play(no_instant_is_lost("shop"));
}

#[test]
fn no_instant_is_lost_between_two_chains_of_a_store() {
    play(no_instant_is_lost("bank"));
}

#[test]
fn a_schedule_shows_the_connection_that_it_was_given() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        let connection = v1::PutConnectionRequest {
            name: "vault".into(),
            uri: "memory://somewhere".into(),
            alter: false,
        };
        scene.api.put_connection(connection).await.expect("stored");
        let request = v1::CreateScheduleRequest {
            source: "bank".into(),
            into: "external://vault/below".into(),
            recurring: "@yearly".into(),
            ..v1::CreateScheduleRequest::default()
        };
        scene.api.create_schedule(request).await.expect("made");
        let listed = half(&scene, "FULL").await;
        assert_eq!(listed.into, "external://vault/below");
        scene.handle.shutdown().await;
    });
}

#[test]
fn retention_changes_exactly_when_an_alteration_succeeds() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        let _worker = scene.worker("w", EU, WorkerBehaviour::Diligent(1)).await;
        scheduled(&scene, "bank", false).await;
        let keep_two = v1::AlterScheduleRequest {
            schedule: half(&scene, "INCREMENTAL").await.id,
            keep_fulls: Some(2),
            ..v1::AlterScheduleRequest::default()
        };
        let refused = v1::AlterScheduleRequest {
            label: Some("x".repeat(10_000)),
            ..keep_two.clone()
        };
        let fault = scene.api.alter_schedule(refused).await.expect_err("long");
        assert_eq!(fault.code, ErrorCode::InvalidArgument);
        assert_eq!(half(&scene, "FULL").await.keep_fulls, 0);

        // This removes the very schedule that the request names.
        let only_fulls = v1::AlterScheduleRequest {
            full_backup: Some("always".into()),
            ..keep_two
        };
        scene.api.alter_schedule(only_fulls).await.expect("altered");
        assert_eq!(half(&scene, "FULL").await.keep_fulls, 2);
        scene.handle.shutdown().await;
    });
}

/// Creates a schedule whose collection is a directory, and returns that once it has a full.
async fn schedule_into_directory(scene: &Scene) -> PathBuf {
    let mount = scene.directory.path().join("mount");
    let request = v1::CreateScheduleRequest {
        source: "bank".into(),
        into: format!("file://{}", mount.display()),
        recurring: "@monthly".into(),
        full_backup: "@yearly".into(),
        first_run: "now".into(),
        ..v1::CreateScheduleRequest::default()
    };
    scene.api.create_schedule(request).await.expect("made");
    until("there is a full", || async {
        (half(scene, "INCREMENTAL").await.status == "ACTIVE").then_some(())
    })
    .await;
    mount
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the directory is lost behind the store's back"
)]
fn a_schedule_says_why_its_run_cannot_be_submitted() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        let _worker = scene.worker("w", EU, WorkerBehaviour::Diligent(1)).await;
        let mount = schedule_into_directory(&scene).await;
        std::fs::remove_dir_all(&mount).expect("the collection is gone");
        run(&scene, "INCREMENTAL").await;
        let schedule = until("the cause is shown", || async {
            Some(half(&scene, "INCREMENTAL").await).filter(|schedule| !schedule.state.is_empty())
        })
        .await;
        assert!(
            schedule.state.contains("cannot be submitted yet"),
            "{schedule:?}"
        );
        assert!(
            schedule.waiting,
            "it needs no attention before it is overdue"
        );
        // An expiry that took the collection for a missing one would fail for good, and hide that cause.
        let expiry = v1::ExpireBackupsRequest {
            collection: format!("file://{}", mount.display()),
            keep_fulls: 1,
            ..v1::ExpireBackupsRequest::default()
        };
        let fault = scene.api.expire_backups(expiry).await;
        let fault = fault.expect_err("the disk is away");
        assert!(fault.is_retryable(), "{fault:?}");
        scene.handle.shutdown().await;
    });
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the directory is lost behind the store's back"
)]
fn an_unmounted_collection_is_not_taken_to_be_free_of_losses() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        let _worker = scene.worker("w", EU, WorkerBehaviour::Diligent(1)).await;
        let mount = schedule_into_directory(&scene).await;
        assert!(!half(&scene, "FULL").await.losses_unknown);
        std::fs::rename(&mount, mount.with_file_name("away")).expect("the collection is gone");
        // A dangling link keeps a late sweep from creating the directory again.
        std::os::unix::fs::symlink("nowhere", &mount).expect("a link");
        let scene = scene.restart().await;
        assert!(half(&scene, "FULL").await.losses_unknown);
        scene.handle.shutdown().await;
    });
}
