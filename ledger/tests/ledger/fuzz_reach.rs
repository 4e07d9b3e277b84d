//! Checks which states the fuzzer reaches.

use holdfast_ledger::Ledger;
use holdfast_types::{JobState, Phase, ScheduledLayer, SealedBytes};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

use crate::fuzz::{choices, play};
use crate::secrets::RESEALED;

/// Returns labels for the interesting conditions in a state.
fn marks(ledger: &Ledger) -> Vec<String> {
    let mut marks = Vec::new();
    for job in ledger.jobs() {
        let kind = job.kind();
        marks.push(format!("{kind} {}", job.state()));
        if !job.state().is_terminal() {
            marks.push(format!("{kind} {}", job.phase()));
        }
        let counters = job.counters();
        let shown = [
            ("revoked lease", job.lingering().next().is_some()),
            ("revoked lease after the end", {
                job.state().is_terminal() && job.lingering().next().is_some()
            }),
            ("sealed part", job.sealed_part().is_some()),
            ("two parts", job.parts().len() > 1),
            ("redone", counters.bytes_redone.0 > 0),
            ("layer of a canceled job", {
                job.is_committed() && job.state() == JobState::Canceled
            }),
            ("swept", job.swept().is_some()),
            ("somebody is waited for", !job.outages().is_empty()),
            ("somebody was given up", {
                (job.fault()).is_some_and(|fault| fault.message.contains("given up after 20ms"))
            }),
        ];
        let shown = shown.into_iter().filter(|(_, seen)| *seen);
        marks.extend(shown.map(|(mark, _)| mark.to_owned()));
    }
    if ledger
        .catalogue()
        .iter()
        .any(|layer| layer.parent.is_some())
    {
        marks.push("incremental layer".into());
    }
    if ledger.holds().any(|hold| hold.releasing.is_some()) {
        marks.push("hold being released".into());
    }
    if ledger.grants().next().is_some() && ledger.tokens().any(|token| token.user.is_some()) {
        marks.push("user with a role and a login".into());
    }
    let is_resealed = |sealed: &SealedBytes| sealed.as_bytes().first() == Some(&RESEALED);
    if ledger.users().any(|user| is_resealed(&user.sealed)) {
        marks.push("verifier sealed again".into());
    }
    let members = ledger.sources().flat_map(|source| &source.members);
    if members.flat_map(|member| &member.secret).any(is_resealed) {
        marks.push("password sealed again".into());
    }
    let mut results = ledger.restore_tests().filter_map(|test| test.last.as_ref());
    if results.any(|result| result.restore.is_some()) {
        marks.push("restore test whose job ended".into());
    }
    if ledger
        .notifications()
        .any(|notification| notification.resolved.is_some())
    {
        marks.push("resolved notification in a queue".into());
    }
    for schedule in ledger.schedules() {
        let last = schedule.last.as_ref();
        let shown = [
            ("run under way", {
                ledger.runs_under_way(schedule.id).next().is_some()
            }),
            ("run that succeeded", {
                last.is_some_and(|last| last.job.is_some() && last.result == Some(Ok(())))
            }),
            ("run that could not begin", {
                last.is_some_and(|last| last.job.is_none())
            }),
            ("incrementals that wait", schedule.waits_for_full),
            ("incrementals that need wait no more", {
                schedule.layer == ScheduledLayer::Incremental && schedule.is_active()
            }),
            ("failures in a row", schedule.failures_in_a_row > 1),
        ];
        let shown = shown.into_iter().filter(|(_, seen)| *seen);
        marks.extend(shown.map(|(mark, _)| mark.to_owned()));
    }
    marks
}

/// The maximum number of runs. Most rare states appear in the first few hundred.
const MAX_FUZZ_RUNS: u32 = 5000;

/// Checks that the fuzzer reaches rare states repeatedly. Otherwise it would find nothing.
#[test]
fn the_fuzz_reaches_what_is_rare() {
    let kinds = ["BACKUP", "RESTORE", "VERIFY"];
    let mut expected: Vec<String> = [
        "revoked lease",
        "revoked lease after the end",
        "sealed part",
        "two parts",
        "redone",
        "layer of a canceled job",
        "swept",
        "somebody is waited for",
        "somebody was given up",
        "incremental layer",
        "hold being released",
        "RESTORE revert-failed",
        "run under way",
        "run that succeeded",
        "run that could not begin",
        "incrementals that wait",
        "incrementals that need wait no more",
        "failures in a row",
        "user with a role and a login",
        "verifier sealed again",
        "password sealed again",
        "restore test whose job ended",
        "resolved notification in a queue",
    ]
    .map(str::to_owned)
    .to_vec();
    for kind in kinds {
        expected.extend(
            JobState::ALL
                .into_iter()
                .filter(|state| *state != JobState::RevertFailed)
                // Only a restore spends time in the reverting state.
                .filter(|state| *state != JobState::Reverting || kind == "RESTORE")
                .map(|state| format!("{kind} {state}")),
        );
        expected.push(format!("{kind} {}", Phase::Transferring));
    }
    let mut runner = TestRunner::deterministic();
    for _ in 0..MAX_FUZZ_RUNS {
        if expected.is_empty() {
            return;
        }
        let choices = choices()
            .new_tree(&mut runner)
            .expect("choices can be made")
            .current();
        play(choices, |ledger| {
            let seen = marks(ledger);
            expected.retain(|mark| !seen.contains(mark));
        });
    }
    panic!("not reached in {MAX_FUZZ_RUNS} plays: {expected:?}");
}
