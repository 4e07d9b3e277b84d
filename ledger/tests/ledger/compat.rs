//! Bytes that were ever written are read for ever. `tests/compat/ledger-v1*` holds commands,
//! outcomes and snapshots as the first release wrote them. `tests/compat/ledger-v2*` holds the
//! tagged encoding, and so fixes the names of fields and variants.
//!
//! `cargo xtask fixtures` writes missing fixtures. It never overwrites one.

#![expect(
    clippy::disallowed_methods,
    reason = "fixtures are files, and only this test looks for the switch"
)]

mod commands;

use std::path::PathBuf;

use holdfast_ledger::{
    Action, Command, Ledger, LogPosition, Outcome, decode_command, decode_outcome, encode_command,
    encode_outcome,
};

use holdfast_types::{Digest, Timestamp};

use self::commands::{
    commands, commands_with_options, cutover_commands, held_commands, history_commands,
    later_commands, later_table_commands, mask_commands, moving_commands, old_server_commands,
    placing_commands, plain_restore_commands, replacement_commands, replica_commands,
    resealing_commands, sample_commands, shortfall_commands, waiting_commands,
};

/// The fixtures in which a job has options that it never obeyed, and that are dropped when it is read.
const HAVE_IGNORED_OPTIONS: [&str; 5] = ["/points-", "/undos-", "/customer-", "/sample-", "/mask-"];

fn directory() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../tests/compat")
}

/// Concatenates byte strings, each prefixed with its length.
fn pack(records: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for record in records {
        bytes.extend_from_slice(&(record.len() as u32).to_le_bytes());
        bytes.extend_from_slice(&record);
    }
    bytes
}

fn unpack(mut bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut records = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk::<4>() {
        let (record, rest) = rest.split_at(u32::from_le_bytes(*length) as usize);
        records.push(record.to_vec());
        bytes = rest;
    }
    records
}

/// Returns the named fixture. On request, a missing one gets today's bytes.
pub(crate) fn read_fixture(name: &str, today: &[u8]) -> Vec<u8> {
    let path = directory().join(name);
    if std::env::var_os("HOLDFAST_WRITE_FIXTURES").is_some() && !path.exists() {
        std::fs::write(&path, today).expect("written");
    }
    std::fs::read(path).expect(name)
}

fn apply_all(commands: &[Command]) -> (Ledger, Vec<Outcome>) {
    let mut ledger = Ledger::new();
    let outcomes = (1u64..)
        .zip(commands)
        .map(|(index, command)| ledger.apply(LogPosition { term: 1, index }, command).0)
        .collect();
    (ledger, outcomes)
}

pub(crate) fn snapshot(ledger: &Ledger) -> Vec<u8> {
    let mut bytes = Vec::new();
    ledger.write_snapshot(&mut bytes).expect("written");
    bytes
}

/// Returns the digest of a state without its chain digest, which each release computes in its own way.
fn digest_contents(mut ledger: Ledger) -> Digest {
    let raise = Command {
        call: None,
        at: Timestamp::default(),
        action: Action::RaiseLevel { level: u32::MAX },
    };
    ledger.apply(ledger.applied(), &raise);
    ledger.digest()
}

/// Checks that the fixtures whose names begin with `prefix` hold these commands, and the state after them.
fn check_commands_and_state(prefix: &str, commands: &[Command]) {
    let name = format!("{prefix}commands.bin");
    let kept = unpack(&read_fixture(
        &name,
        &pack(commands.iter().map(encode_command)),
    ));
    assert_eq!(kept.len(), commands.len(), "{name}");
    for (bytes, command) in kept.iter().zip(commands) {
        assert_eq!(decode_command(bytes).as_ref(), Ok(command), "{name}");
        // The release before must read what this one writes. The order of a job's options does not matter to it.
        if bytes[0] == 2 && !HAVE_IGNORED_OPTIONS.iter().any(|own| prefix.contains(own)) {
            let [kept, today] = [bytes.clone(), encode_command(command)].map(|mut bytes| {
                bytes.sort_unstable();
                bytes
            });
            assert!(kept == today, "{name}: {command:?} is written differently");
        }
    }
    let (ledger, _) = apply_all(commands);
    let name = format!("{prefix}snapshot.bin");
    let kept = read_fixture(&name, &snapshot(&ledger));
    let read = Ledger::read_snapshot(kept.as_slice()).expect("a snapshot");
    assert_eq!(digest_contents(read), digest_contents(ledger), "{name}");
}

/// Checks that the commands still have the outcomes of a fixture. A refusal may have other words.
fn check_outcomes(prefix: &str, commands: &[Command]) {
    let name = format!("{prefix}outcomes.bin");
    let (_, outcomes) = apply_all(commands);
    let kept = unpack(&read_fixture(
        &name,
        &pack(outcomes.iter().map(encode_outcome)),
    ));
    assert_eq!(kept.len(), outcomes.len(), "{name}");
    for (bytes, today) in kept.iter().zip(outcomes) {
        match (decode_outcome(bytes).expect("an outcome"), today) {
            (Outcome::Refused(kept), Outcome::Refused(today)) => {
                assert_eq!(kept.code, today.code, "{name}")
            }
            (kept, today) => assert_eq!(kept, today, "{name}"),
        }
    }
}

fn findings_commands() -> Vec<Command> {
    let log = crate::findings::half_done().0.log.into_iter();
    log.map(|(_, command)| command).collect()
}

#[test]
fn version_1_is_read() {
    for (prefix, commands) in [
        ("ledger-v1/", commands()),
        ("ledger-v1-keep/", later_commands()),
    ] {
        check_commands_and_state(prefix, &commands);
        check_outcomes(prefix, &commands);
    }
    check_commands_and_state("ledger-v1/findings-", &findings_commands());
}

#[test]
fn version_2_is_read_and_written_as_ever() {
    check_commands_and_state("ledger-v2/basic-", &commands());
    check_commands_and_state("ledger-v2/keep-", &later_commands());
    check_commands_and_state("ledger-v2/findings-", &findings_commands());
    for (name, commands) in [
        ("options", commands_with_options()),
        ("moves", moving_commands()),
        ("reseal", resealing_commands()),
        ("places", placing_commands()),
        ("held", held_commands()),
        ("outages", waiting_commands()),
        ("access", crate::access::commands()),
        ("restore-test", crate::restore_test::commands()),
        ("notify", crate::notify::commands()),
        ("trend", crate::trend::commands()),
        ("follow", crate::follow::commands()),
        ("shortfalls", shortfall_commands()),
        ("points", crate::follow::point_commands()),
        ("bursts", crate::follow::burst_commands()),
        ("comparisons", crate::comparisons::commands()),
        ("undos", crate::undos::commands()),
        ("customer", crate::undos::customer_commands()),
        ("deletions", crate::undos::deletion_commands()),
        ("mask", mask_commands()),
        ("replacement", replacement_commands()),
        ("cutover", cutover_commands()),
        ("replica", replica_commands()),
        ("lone", crate::follow::lone_commands()),
        ("rewind", crate::schedules::rewind_commands()),
        ("follower-settings", crate::follow::settings_commands()),
        ("unstarted-tests", crate::restore_test::unstarted_commands()),
        ("sample", plain_restore_commands()),
        ("sampled-test", sample_commands()),
        ("later-tables", later_table_commands()),
        ("histories", history_commands()),
        ("old-server", old_server_commands()),
        ("kinds", crate::kinds::commands()),
        ("logins", crate::moves::login_commands()),
        ("refreshes", crate::refresh::commands()),
    ] {
        let prefix = format!("ledger-v2/{name}-");
        check_commands_and_state(&prefix, &commands);
        check_outcomes(&prefix, &commands);
    }
}

#[test]
fn the_fixture_holds_every_action() {
    // An exhaustive match, so that a new variant does not compile until the fixture has it.
    fn number(action: &Action) -> usize {
        match action {
            Action::InitCluster { .. } => 0,
            Action::Batch(_) => 1,
            Action::RegisterSource { .. } => 2,
            Action::UpdateSource { .. } => 3,
            Action::DropSource { .. } => 4,
            Action::SetSetting { .. } => 5,
            Action::RegisterWorker { .. } => 6,
            Action::ExpireWorker { .. } => 7,
            Action::SubmitJob { .. } => 8,
            Action::StartJob { .. } => 9,
            Action::ControlJob { .. } => 10,
            Action::FailJob { .. } => 11,
            Action::GrantLeases { .. } => 12,
            Action::Reports { .. } => 13,
            Action::PartWritten { .. } => 14,
            Action::LayerCommitted { .. } => 15,
            Action::HoldReleased { .. } => 16,
            Action::JobSwept { .. } => 17,
            Action::ForgetJobs { .. } => 18,
            Action::HoldAdvanced { .. } => 19,
            Action::DropHold { .. } => 20,
            Action::CreateSchedule { .. } => 21,
            Action::AlterSchedule { .. } => 22,
            Action::ControlSchedule { .. } => 23,
            Action::PlanSchedule { .. } => 24,
            Action::FireSchedule { .. } => 25,
            Action::PutConnection { .. } => 26,
            Action::DropConnection { .. } => 27,
            Action::PutUser { .. } => 28,
            Action::DropUser { .. } => 29,
            Action::BeginExpiry { .. } => 30,
            Action::ChainExpired { .. } => 31,
            Action::KeepChains { .. } => 32,
            Action::ExpiryBegun { .. } => 33,
            Action::FormerHoldReleased { .. } => 34,
            Action::JobWaits { .. } => 35,
            Action::RaiseLevel { .. } => 36,
            Action::Reseal { .. } => 37,
            Action::Access(_) => 38,
            Action::RestoreTest { .. } => 39,
            Action::Notify(_) => 40,
            Action::RecordTrends { .. } => 41,
            Action::Acknowledge { .. } => 42,
            Action::NoteLoneFollowers { .. } => 43,
            Action::LoneFollowerStopped { .. } => 44,
            Action::RewindSchedule { .. } => 45,
            Action::RememberLogin { .. } => 46,
            Action::Refresh { .. } => 47,
        }
    }
    let mut seen = [false; 48];
    let all = (commands().into_iter())
        .chain(later_commands())
        .chain(commands_with_options())
        .chain(resealing_commands())
        .chain(moving_commands())
        .chain(crate::access::commands())
        .chain(crate::restore_test::commands())
        .chain(crate::notify::commands())
        .chain(crate::trend::commands())
        .chain(crate::follow::lone_commands())
        .chain(crate::schedules::rewind_commands())
        .chain(crate::moves::login_commands())
        .chain(crate::refresh::commands())
        .chain(placing_commands());
    for command in all.chain(waiting_commands()) {
        seen[number(&command.action)] = true;
        if let Action::Batch(actions) = &command.action {
            for action in actions {
                seen[number(action)] = true;
            }
        }
    }
    assert_eq!(seen, [true; 48]);
}
