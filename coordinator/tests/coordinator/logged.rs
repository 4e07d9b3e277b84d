//! Jobs of log-based sources, with fake workers.

use crate::scene::{AHEAD, BARE, FakeWorker, LOOSE, Scene, WorkerBehaviour, give_up, play, until};
use holdfast_client::ControlApi;
use holdfast_proto::v1;
use holdfast_proto::v1::submit_backup_request::Layer;
use holdfast_types::{ErrorCode, JobSpec, Position, SourceKind};

const EU: &str = "region=eu";
const US: &str = "region=us";
pub(crate) const CANARY: &str = "canary-5ecret";

pub(crate) fn servers(name: &str, members: &[(&str, &str)]) -> v1::RegisterSourceRequest {
    v1::RegisterSourceRequest {
        name: name.into(),
        kind: "postgres".into(),
        members: members
            .iter()
            .map(|(name, locality)| v1::Member {
                name: (*name).into(),
                locality: (*locality).into(),
                address: format!("postgres://app@{name}.example/bank"),
                password: CANARY.into(),
                ..v1::Member::default()
            })
            .collect(),
    }
}

pub(crate) fn full() -> v1::SubmitBackupRequest {
    v1::SubmitBackupRequest {
        source: "pg".into(),
        start_chain: Some(true),
        ..crate::scene::full()
    }
}

pub(crate) fn incremental() -> v1::SubmitBackupRequest {
    v1::SubmitBackupRequest {
        layer: Some(Layer::AppendToLatest(true)),
        revision_history: true,
        start_chain: None,
        ..full()
    }
}

fn restore() -> v1::SubmitRestoreRequest {
    v1::SubmitRestoreRequest {
        from: "memory://vault".into(),
        ..v1::SubmitRestoreRequest::default()
    }
}

fn target(databases: &[&str], tables: &[&str]) -> Option<v1::Target> {
    Some(v1::Target {
        databases: databases.iter().map(ToString::to_string).collect(),
        tables: tables.iter().map(ToString::to_string).collect(),
    })
}

/// Starts a coordinator with source `pg`, and one worker per member. The members are `s1` in eu
/// and, if there are two, `s2` in us.
pub(crate) async fn start(members: usize) -> (Scene, Vec<FakeWorker>) {
    let scene = Scene::start(&[EU]).await;
    let all = [("s1", EU), ("s2", US)];
    let request = servers("pg", &all[..members]);
    scene
        .api
        .register_source(request)
        .await
        .expect("registered");
    let mut workers = Vec::new();
    for (name, place) in &all[..members] {
        workers.push(
            scene
                .worker(&format!("w-{name}"), place, WorkerBehaviour::Diligent(1))
                .await,
        );
    }
    (scene, workers)
}

pub(crate) async fn run(scene: &Scene, request: v1::SubmitBackupRequest) -> v1::Job {
    let job = scene.submit(request).await;
    scene.job_in(job, "succeeded").await
}

async fn shown(scene: &Scene) -> v1::ShowBackupResponse {
    let request = v1::ShowBackupRequest {
        collection: "memory://vault".into(),
        subdir: String::new(),
        check_files: true,
        more_collections: Vec::new(),
        encryption: None,
        list_files: false,
        as_of: String::new(),
        log_windows: false,
        retention: false,
    };
    scene.api.show_backup(request).await.expect("a chain")
}

pub(crate) async fn refusal(
    scene: &Scene,
    request: v1::SubmitBackupRequest,
) -> holdfast_types::Fault {
    let fault = scene.api.submit_backup(request).await.expect_err("refused");
    assert!(fault.hint.is_some(), "{fault}");
    fault
}

#[test]
fn a_chain_ends_where_its_servers_are_and_keeps_their_log() {
    play(async {
        let (scene, workers) = start(1).await;
        let began = scene.env.clock.now();
        let first = run(&scene, full()).await;
        let base = shown(&scene).await;
        let end = base.layers[0].end.clone();
        let at: holdfast_types::Timestamp = end.parse().expect("a time");
        assert!(
            at > began,
            "{at} is when it was all read, not when it began at {began}"
        );
        assert_eq!(base.restorable, std::slice::from_ref(&end));
        assert_eq!(
            first
                .as_of
                .parse::<holdfast_types::AsOf>()
                .and_then(|as_of| as_of.instant(at))
                .map(|end| end.wall),
            Ok(at)
        );
        let tables: Vec<(&str, u64)> = base.layers[0]
            .tables
            .iter()
            .map(|table| (table.table.as_str(), table.rows))
            .collect();
        assert_eq!(tables, [("", 1), ("public.accounts", 1)]);
        // The chain keeps its hold, which is advanced on the server.
        until("the hold is moved", || async {
            (workers[0].seen.borrow().holds_advanced == 1).then_some(())
        })
        .await;
        let status = scene.api.cluster_status().await.expect("a status");
        assert_eq!(status.holds.len(), 1);
        assert_eq!(status.holds[0].state, "active");

        run(&scene, incremental()).await;
        until("the hold is moved again", || async {
            (workers[0].seen.borrow().holds_advanced == 2).then_some(())
        })
        .await;
        let chain = shown(&scene).await;
        assert_eq!(chain.problems, Vec::<String>::new());
        let newest = chain.layers[1].end.clone();
        assert_eq!(chain.layers[1].start, end);
        assert_eq!(
            chain.restorable,
            [end.clone(), format!("({end}, {newest}]")]
        );
        restores(&scene, &workers[0], &end, &newest).await;
        scene.handle.shutdown().await;
    });
}

/// Tests restores of the chain that ends at `newest` and has history since `end`.
async fn restores(scene: &Scene, worker: &FakeWorker, end: &str, newest: &str) {
    let told = || match worker.seen.borrow().specs.last() {
        Some(JobSpec::Restore(spec)) => spec.clone(),
        other => panic!("{other:?}"),
    };
    let from: holdfast_types::Timestamp = end.parse().expect("a time");
    let inside = holdfast_types::Timestamp::from_micros(from.as_micros() + 1).to_string();
    for (as_of, layers, expected) in [
        ("", 2, newest),
        (newest, 2, newest),
        (inside.as_str(), 2, inside.as_str()),
        (end, 1, end),
    ] {
        let request = v1::SubmitRestoreRequest {
            as_of: as_of.into(),
            schema_only: true,
            ..restore()
        };
        let submitted = scene.api.submit_restore(request).await.expect("accepted");
        scene.job_in(submitted.job, "succeeded").await;
        let spec = told();
        assert_eq!(spec.kind, SourceKind::Postgres);
        let Position::Hlc(as_of) = spec.as_of else {
            panic!("{}", spec.as_of);
        };
        assert_eq!(
            (spec.layers.len(), as_of.wall.to_string()),
            (layers, expected.to_owned())
        );
        assert!(spec.options().schema_only && spec.tables.is_empty());
    }
    let table = v1::SubmitRestoreRequest {
        target: target(&[], &["bank.public.*"]),
        into_db: "copy".into(),
        into_schema: "old".into(),
        ..restore()
    };
    let job = scene
        .api
        .submit_restore(table.clone())
        .await
        .expect("accepted")
        .job;
    scene.job_in(job, "succeeded").await;
    let spec = told();
    let old = "bank.public.accounts";
    let new = "copy.old.accounts";
    let pairs: Vec<_> = spec
        .tables
        .iter()
        .map(|(old, new)| (old.to_string(), new.to_string()))
        .collect();
    assert_eq!(pairs, [(old.to_owned(), new.to_owned())]);
    assert_eq!(spec.target.to_string(), format!("TABLE {old}"));
    assert!(spec.into_existing);
    let beside = v1::SubmitRestoreRequest {
        new_name_if_exists: true,
        ..table.clone()
    };
    let stale = v1::SubmitRestoreRequest {
        expected_name: new.to_owned(),
        ..beside.clone()
    };
    let fault = scene.api.submit_restore(stale).await.expect_err("taken");
    assert_eq!(fault.code, ErrorCode::FailedPrecondition, "{fault}");
    let submitted = scene.api.submit_restore(beside).await.expect("accepted");
    let note = submitted.notes.join("; ");
    assert!(note.contains("copy.old.accounts already exists"), "{note}");
    scene.job_in(submitted.job, "succeeded").await;
    let spec = told();
    let ending = spec.resolved.name_ending.expect("a free one");
    assert!(ending.ends_with("_2") && note.ends_with(&ending), "{note}");
    let late = v1::SubmitRestoreRequest {
        as_of: "2999-01-01T00:00:00Z".into(),
        ..restore()
    };
    let cases = [
        (late, ErrorCode::NotCovered, "no backup covers that time"),
        (
            v1::SubmitRestoreRequest {
                target: target(&[], &["bank.nothing.*"]),
                ..restore()
            },
            ErrorCode::NotFound,
            "the backup has no",
        ),
        (
            v1::SubmitRestoreRequest {
                new_table_name: "x".into(),
                ..table
            },
            ErrorCode::InvalidArgument,
            "exactly one table",
        ),
        (
            v1::SubmitRestoreRequest {
                members: vec!["s9".into()],
                ..restore()
            },
            ErrorCode::NotFound,
            "member s9 of the backup cannot be restored",
        ),
        (
            v1::SubmitRestoreRequest {
                into_source: "bank".into(),
                ..restore()
            },
            ErrorCode::InvalidArgument,
            "is of kind mvcc",
        ),
    ];
    for (request, code, text) in cases {
        let fault = scene.api.submit_restore(request).await.expect_err(text);
        assert_eq!(fault.code, code, "{fault}");
        assert!(fault.message.contains(text), "{fault}");
    }
}

#[test]
fn a_chain_of_servers_is_compacted_and_goes_on() {
    play(async {
        let (scene, workers) = start(1).await;
        run(&scene, full()).await;
        for _ in 0..2 {
            run(&scene, incremental()).await;
        }
        let before = shown(&scene).await;
        let compaction = v1::SubmitBackupRequest {
            into: "memory://vault".into(),
            layer: Some(Layer::Compact("LATEST".into())),
            ..v1::SubmitBackupRequest::default()
        };
        let job = run(&scene, compaction).await;
        assert_eq!(job.hold, 0, "the server keeps nothing for it");
        let after = shown(&scene).await;
        assert_eq!(after.restorable, before.restorable);
        assert_eq!(after.problems, Vec::<String>::new());
        let kinds: Vec<_> = after
            .layers
            .iter()
            .map(|layer| layer.backup_type.as_str())
            .collect();
        assert_eq!(kinds, ["full", "incremental", "compacted", "incremental"]);

        run(&scene, incremental()).await;
        let job = scene.api.submit_restore(restore()).await.expect("accepted");
        scene.job_in(job.job, "succeeded").await;
        let Some(JobSpec::Restore(spec)) = workers[0].seen.borrow().specs.last().cloned() else {
            panic!("no restore");
        };
        assert_eq!(spec.layers.len(), 3, "the full, what was merged, the next");
        scene.handle.shutdown().await;
    });
}

#[test]
fn servers_end_one_after_another_and_only_their_common_history_is_restored() {
    play(async {
        let (scene, _workers) = start(2).await;
        run(&scene, full()).await;
        run(&scene, incremental()).await;
        let chain = shown(&scene).await;
        let first = &chain.layers[0].end;
        let last = &chain.layers[1].end;
        // The members settle at different times. The window ends with the first, the layer with the
        // last.
        assert_eq!(chain.restorable.len(), 3, "{:?}", chain.restorable);
        assert_eq!(&chain.restorable[0], first);
        assert!(chain.restorable[1].starts_with(&format!("({first}, ")));
        assert_eq!(&chain.restorable[2], last);
        // Restore one member onto another server.
        let spare = servers("spare", &[("x", "region=ap")]);
        scene.api.register_source(spare).await.expect("registered");
        let worker = scene
            .worker("w-x", "region=ap", WorkerBehaviour::Diligent(1))
            .await;
        let request = |members: &[&str]| v1::SubmitRestoreRequest {
            into_source: "spare".into(),
            members: members.iter().map(ToString::to_string).collect(),
            ..restore()
        };
        let fault = scene
            .api
            .submit_restore(request(&[]))
            .await
            .expect_err("which one?");
        assert!(fault.message.contains("has no counterpart"), "{fault}");
        let job = scene
            .api
            .submit_restore(request(&["s2=x"]))
            .await
            .expect("accepted")
            .job;
        scene.job_in(job, "succeeded").await;
        let Some(JobSpec::Restore(spec)) = worker.seen.borrow().specs.last().cloned() else {
            panic!("no restore");
        };
        let members: Vec<_> = spec
            .members
            .iter()
            .map(|member| format!("{}>{}", member.from, member.member.name))
            .collect();
        assert_eq!(members, ["s2>x"]);
        assert!(spec.members[0].member.secret.is_some());
        scene.handle.shutdown().await;
    });
}

#[test]
fn what_a_log_cannot_do_is_refused() {
    play(async {
        let (scene, workers) = start(1).await;
        let fault = refusal(
            &scene,
            v1::SubmitBackupRequest {
                as_of: "-10s".into(),
                ..full()
            },
        )
        .await;
        assert_eq!(fault.code, ErrorCode::Unsupported, "{fault}");
        // A full that starts no chain cannot be extended.
        run(
            &scene,
            v1::SubmitBackupRequest {
                start_chain: Some(false),
                ..full()
            },
        )
        .await;
        until("the hold is released", || async {
            (workers[0].seen.borrow().holds_released == 1).then_some(())
        })
        .await;
        let fault = refusal(&scene, incremental()).await;
        assert_eq!(fault.code, ErrorCode::ChainRule, "{fault}");
        assert!(
            fault.message.contains("no longer retains the history"),
            "{fault}"
        );

        // A normal full can be extended until its hold is dropped.
        run(&scene, full()).await;
        run(&scene, incremental()).await;
        let status = scene.api.cluster_status().await.expect("a status");
        let hold = status.holds[0].id;
        scene.api.drop_hold(give_up(hold)).await.expect("given up");
        let fault = refusal(&scene, incremental()).await;
        assert_eq!(fault.code, ErrorCode::ChainRule, "{fault}");
        scene.handle.shutdown().await;
    });
}

#[test]
fn a_server_whose_clock_is_ahead_is_gone_on_with() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        let request = servers("pg", &[(AHEAD, EU)]);
        scene
            .api
            .register_source(request)
            .await
            .expect("registered");
        let _worker = scene.worker("w", EU, WorkerBehaviour::Diligent(1)).await;
        run(&scene, full()).await;
        let first = run(&scene, incremental()).await;
        let second = run(&scene, incremental()).await;
        let chain = shown(&scene).await;
        assert_eq!(chain.problems, Vec::<String>::new());
        let paths: Vec<&str> = chain
            .layers
            .iter()
            .map(|layer| layer.path.as_str())
            .collect();
        assert_eq!(paths[1..], [first.path.as_str(), second.path.as_str()]);
        assert!(
            paths.is_sorted_by(|a, b| a.len() < b.len() || a < b),
            "{paths:?}"
        );
        let ends: Vec<&str> = chain
            .layers
            .iter()
            .map(|layer| layer.end.as_str())
            .collect();
        assert!(ends.is_sorted_by(|a, b| a < b), "{ends:?}");
        scene.handle.shutdown().await;
    });
}

#[test]
fn a_chain_takes_one_incremental_at_a_time() {
    play(async {
        let (scene, workers) = start(1).await;
        run(&scene, full()).await;
        drop(workers);
        let _idle = scene.worker("w-idle", EU, WorkerBehaviour::Idle(1)).await;
        let job = scene.submit(incremental()).await;
        // Within the same hundredth of a second, it would be refused for using the same directory.
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        let fault = refusal(&scene, incremental()).await;
        assert_eq!(fault.code, ErrorCode::FailedPrecondition, "{fault}");
        assert!(
            fault.message.contains(&format!("job {job} is writing")),
            "{fault}"
        );
        // The cancelled job leaves the chain unchanged.
        scene.control(job, "cancel").await;
        scene.job_in(job, "canceled").await;
        let status = scene.api.cluster_status().await.expect("a status");
        assert_eq!(status.holds[0].state, "active");
        drop(_idle);
        let _worker = scene
            .worker("w-new", EU, WorkerBehaviour::Diligent(1))
            .await;
        run(&scene, incremental()).await;
        scene.handle.shutdown().await;
    });
}

/// Starts a source whose servers share one locality, and a worker there.
async fn fleet(members: &[&str]) -> (Scene, FakeWorker) {
    let scene = Scene::start(&[EU]).await;
    let members: Vec<_> = members.iter().map(|name| (*name, EU)).collect();
    let request = servers("pg", &members);
    scene
        .api
        .register_source(request)
        .await
        .expect("registered");
    let worker = scene.worker("w", EU, WorkerBehaviour::Diligent(1)).await;
    (scene, worker)
}

#[test]
fn servers_need_not_all_have_what_is_backed_up_but_one_must() {
    play(async {
        let (scene, worker) = fleet(&["s1", BARE]).await;
        let named = |name: &str, request: v1::SubmitBackupRequest| v1::SubmitBackupRequest {
            target: target(&[name], &[]),
            ..request
        };
        let job = scene.submit(named("nowhere", full())).await;
        let failed = scene.job_in(job, "failed").await;
        let fault = failed.error.expect("a reason");
        assert!(
            fault
                .message
                .contains("\"nowhere\" does not exist on any member"),
            "{fault:?}"
        );
        run(&scene, named("bank", full())).await;
        run(&scene, named("bank", incremental())).await;
        let chain = shown(&scene).await;
        assert_eq!(chain.problems, Vec::<String>::new());
        assert_eq!(chain.layers.len(), 2);
        until("the hold is moved on the one that has it", || async {
            let status = scene.api.cluster_status().await.expect("a status");
            let moved = worker.seen.borrow().holds_advanced == 2;
            (moved && status.holds.iter().any(|hold| hold.state == "active")).then_some(())
        })
        .await;
        let request = v1::SubmitRestoreRequest {
            target: target(&["bank"], &[]),
            new_db_name: "copy".into(),
            ..restore()
        };
        let job = scene.api.submit_restore(request).await.expect("accepted");
        scene.job_in(job.job, "succeeded").await;
        let Some(JobSpec::Restore(spec)) = worker.seen.borrow().specs.last().cloned() else {
            panic!("no restore");
        };
        let members: Vec<_> = spec
            .members
            .iter()
            .map(|member| member.from.to_string())
            .collect();
        assert_eq!(members, ["s1"]);
        scene.handle.shutdown().await;
    });
}

#[test]
fn nothing_follows_a_backup_in_snapshot_mode() {
    play(async {
        let (scene, worker) = fleet(&["s1", LOOSE]).await;
        run(&scene, full()).await;
        until("the hold is released", || async {
            (worker.seen.borrow().holds_released == 2).then_some(())
        })
        .await;
        let fault = refusal(&scene, incremental()).await;
        assert_eq!(fault.code, ErrorCode::ChainRule, "{fault}");
        assert!(fault.message.contains("snapshot mode"), "{fault}");
        assert_eq!(worker.seen.borrow().holds_advanced, 0);
        scene.handle.shutdown().await;
    });
}
