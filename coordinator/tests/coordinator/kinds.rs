//! The kinds of notes and errors on their way from a worker to a client. No text here is one that a release
//! writes, unless a test says so.

use crate::scene::{FakeWorker, Scene, WorkerBehaviour, full, play, until};
use holdfast_client::ControlApi;
use holdfast_proto::{Lease, LeaseReportBody};
use holdfast_types::{Fault, FaultKind, Hlc, MovedDatabase, NoteKind, Party, Timestamp};

const EU: &str = "region=eu";

/// Starts a backup whose only span waits for the test's reports.
async fn start_backup() -> (Scene, FakeWorker, u64, Lease) {
    let scene = Scene::start(&[EU]).await;
    let worker = scene.worker("w", EU, WorkerBehaviour::Idle(1)).await;
    let job = scene.submit(full()).await;
    let lease = until("the span is leased", || async { worker.held().pop() }).await;
    (scene, worker, job, lease)
}

#[test]
fn a_client_reads_notes_by_their_kinds_or_by_the_sentences_of_an_older_worker() {
    let time = Timestamp::from_millis(1000);
    let typed = LeaseReportBody::Notes {
        notes: ["do this", "a while ago", "a remark"]
            .map(String::from)
            .into(),
        problems: vec!["app is locked out".to_owned()],
        kinds: [
            (0, NoteKind::NextStep),
            (1, NoteKind::DataAsOf(time)),
            (3, NoteKind::Access),
        ]
        .into(),
    };
    let released = LeaseReportBody::Notes {
        notes: [
            "next: do this",
            "data as of: 1970-01-01T00:00:01Z",
            "a remark",
        ]
        .map(String::from)
        .into(),
        problems: vec!["access: app is locked out".to_owned()],
        kinds: Default::default(),
    };
    for body in [typed, released] {
        play(async {
            let (scene, worker, job, lease) = start_backup().await;
            worker.report(lease, body).await;
            let job = until("the notes arrive", || async {
                Some(scene.job(job).await).filter(|job| !job.problems.is_empty())
            })
            .await;
            assert!(job.next_steps().eq(["do this"]), "{job:?}");
            assert!(job.plain_notes().eq(["a remark"]), "{job:?}");
            assert_eq!(job.data_as_of(), Hlc::at(time).to_string());
            assert_eq!(job.find_note_kind(&job.problems[0]), Some(NoteKind::Access));
        });
    }
}

#[test]
fn a_wait_has_the_cause_of_its_error() {
    play(async {
        let (scene, worker, job, lease) = start_backup().await;
        let fault = Fault::unavailable("any words")
            .with_kind(FaultKind::Unreachable)
            .blame(Party::Member);
        worker
            .report(lease, LeaseReportBody::Failed { fault })
            .await;
        let wait = until("the job waits", || async {
            scene.job(job).await.waits.pop()
        })
        .await;
        assert_eq!(wait.find_error_kind(), Some(FaultKind::Unreachable));
    });
}

#[test]
fn a_move_is_found_by_its_kind_or_by_the_sentence_of_an_older_worker() {
    let moved = MovedDatabase {
        database: "shop".to_owned(),
        place: "shop on db2:5432".to_owned(),
    };
    for fault in [
        Fault::not_found("any words").with_kind(FaultKind::MovedDatabase(moved)),
        Fault::not_found(r#"a cutover has moved database "shop" to "shop on db2:5432""#),
    ] {
        play(async {
            let (scene, worker, job, lease) = start_backup().await;
            worker
                .report(lease, LeaseReportBody::Failed { fault })
                .await;
            scene.job_in(job, "failed").await;
            let sources = scene.api.list_sources().await.expect("the sources").sources;
            let places: Vec<_> = sources[0].moved.iter().map(|moved| &moved.place).collect();
            assert_eq!(places, ["shop on db2:5432"]);
        });
    }
}
