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

use holdfast_types::Timestamp;

use self::commands::{
    commands, commands_with_options, cutover_commands, held_commands, history_commands,
    later_commands, later_table_commands, mask_commands, moving_commands, old_server_commands,
    placing_commands, replacement_commands, replica_commands, resealing_commands, sample_commands,
    shortfall_commands, waiting_commands,
};

fn directory() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../tests/compat")
}

/// Concatenates byte strings, each prefixed with its length.
pub(crate) fn pack(records: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for record in records {
        bytes.extend_from_slice(&(record.len() as u32).to_le_bytes());
        bytes.extend_from_slice(record);
    }
    bytes
}

pub(crate) fn unpack(mut bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut records = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk::<4>() {
        let (record, rest) = rest.split_at(u32::from_le_bytes(*length) as usize);
        records.push(record.to_vec());
        bytes = rest;
    }
    records
}

/// Returns the named fixture, which must equal today's bytes. Writes a missing fixture on request.
pub(crate) fn fixture(name: &str, today: &[u8]) -> Vec<u8> {
    let path = directory().join(name);
    if std::env::var_os("HOLDFAST_WRITE_FIXTURES").is_some() && !path.exists() {
        std::fs::create_dir_all(path.parent().expect("a directory")).expect("made");
        std::fs::write(&path, today).expect("written");
    }
    let kept = std::fs::read(path).expect(name);
    assert!(
        kept == today,
        "{name}: what is written differs from the fixture"
    );
    kept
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

/// The same state at command level 1, whose snapshot has version 2.
pub(crate) fn raised(ledger: &Ledger) -> Ledger {
    let mut ledger = ledger.clone();
    let raise = Command {
        call: None,
        at: Timestamp::default(),
        action: Action::RaiseLevel { level: 1 },
    };
    ledger.apply(ledger.applied(), &raise);
    ledger
}

/// A command in version 2, even if version 1 can express it. Any command is written this way when
/// it shares a batch with a newer one.
pub(crate) fn tagged(command: &Command) -> Vec<u8> {
    let mut bytes = vec![2, 0];
    let mut serializer = rmp_serde::Serializer::new(&mut bytes)
        .with_struct_map()
        .with_human_readable();
    serde::Serialize::serialize(command, &mut serializer).expect("encoded");
    bytes
}

fn pin_commands(name: &str, commands: &[Command], encode: fn(&Command) -> Vec<u8>) {
    let encoded: Vec<_> = commands.iter().map(encode).collect();
    let read: Vec<_> = unpack(&fixture(name, &pack(&encoded)))
        .iter()
        .map(|bytes| decode_command(bytes).expect("a command"))
        .collect();
    assert_eq!(read, commands, "{name}");
}

/// Returns the state that was read from the fixture.
fn pin_snapshot(name: &str, ledger: &Ledger, version: u8) -> Ledger {
    let kept = fixture(name, &snapshot(ledger));
    assert_eq!(kept[8..10], [version, 0], "{name}");
    let read = Ledger::read_snapshot(kept.as_slice()).expect("a snapshot");
    assert_eq!(read.digest(), ledger.digest(), "{name}");
    read
}

/// Pins the tagged form of commands that version 1 can express, and of their state.
fn pin_tagged(name: &str, commands: &[Command]) {
    pin_commands(&format!("ledger-v2/{name}-commands.bin"), commands, tagged);
    let ledger = raised(&apply_all(commands).0);
    pin_snapshot(&format!("ledger-v2/{name}-snapshot.bin"), &ledger, 2);
}

#[test]
fn version_1_is_read_and_written_as_ever() {
    for (folder, commands, reworded) in [
        ("ledger-v1", commands(), 1),
        ("ledger-v1-keep", later_commands(), 0),
    ] {
        pin_commands(&format!("{folder}/commands.bin"), &commands, encode_command);
        let (ledger, outcomes) = apply_all(&commands);
        // The snapshot holds the chain digest, which covers every byte of the released outcomes.
        let read = pin_snapshot(&format!("{folder}/snapshot.bin"), &ledger, 1);
        assert_eq!(raised(&read).digest(), raised(&ledger).digest());

        let kept = std::fs::read(directory().join(folder).join("outcomes.bin")).expect(folder);
        let kept = unpack(&kept);
        assert_eq!(kept.len(), outcomes.len(), "{folder}");
        let mut other_messages = 0;
        for (bytes, mut today) in kept.iter().zip(outcomes) {
            let released = decode_outcome(bytes).expect("an outcome");
            if let (Outcome::Refused(today), Outcome::Refused(released)) = (&mut today, released) {
                other_messages += usize::from(today.message != released.message);
                today.message = released.message;
            }
            assert_eq!(&encode_outcome(&today), bytes, "{folder}");
        }
        assert_eq!(other_messages, reworded, "{folder}");
    }
}

#[test]
fn version_2_is_read_and_written_as_ever() {
    pin_tagged("basic", &commands());
    pin_tagged("keep", &later_commands());
    let log = crate::findings::half_done().0.log.into_iter();
    pin_tagged(
        "findings",
        &log.map(|(_, command)| command).collect::<Vec<_>>(),
    );
    // The state's level stays 0 in most of these: the content alone decides the snapshot's version.
    for (name, commands, snapshot_version) in [
        ("options", commands_with_options(), 2),
        ("moves", moving_commands(), 2),
        ("reseal", resealing_commands(), 2),
        ("places", placing_commands(), 1),
        ("held", held_commands(), 1),
        ("outages", waiting_commands(), 2),
        ("access", crate::access::commands(), 2),
        ("restore-test", crate::restore_test::commands(), 2),
        ("notify", crate::notify::commands(), 2),
        ("trend", crate::trend::commands(), 2),
        ("follow", crate::follow::commands(), 2),
        ("shortfalls", shortfall_commands(), 2),
        ("points", crate::follow::point_commands(), 2),
        ("bursts", crate::follow::burst_commands(), 2),
        ("comparisons", crate::comparisons::commands(), 2),
        ("undos", crate::undos::commands(), 2),
        ("customer", crate::undos::customer_commands(), 2),
        ("mask", mask_commands(), 2),
        ("replacement", replacement_commands(), 2),
        ("cutover", cutover_commands(), 2),
        ("replica", replica_commands(), 2),
        ("lone", crate::follow::lone_commands(), 2),
        ("rewind", crate::schedules::rewind_commands(), 1),
        ("follower-settings", crate::follow::settings_commands(), 2),
        (
            "unstarted-tests",
            crate::restore_test::unstarted_commands(),
            2,
        ),
        ("sample", sample_commands(), 2),
        ("later-tables", later_table_commands(), 2),
        ("histories", history_commands(), 2),
        ("old-server", old_server_commands(), 2),
        ("kinds", crate::kinds::commands(), 2),
        ("logins", crate::moves::login_commands(), 2),
    ] {
        let file = |part| format!("ledger-v2/{name}-{part}.bin");
        pin_commands(&file("commands"), &commands, encode_command);
        assert!(
            commands
                .iter()
                .any(|command| encode_command(command)[0] == 2),
            "{name}"
        );
        let (ledger, outcomes) = apply_all(&commands);
        let outcomes: Vec<_> = outcomes.iter().map(encode_outcome).collect();
        fixture(&file("outcomes"), &pack(&outcomes));
        pin_snapshot(&file("snapshot"), &ledger, snapshot_version);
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
        }
    }
    let mut seen = [false; 47];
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
        .chain(placing_commands());
    for command in all.chain(waiting_commands()) {
        seen[number(&command.action)] = true;
        if let Action::Batch(actions) = &command.action {
            for action in actions {
                seen[number(action)] = true;
            }
        }
    }
    assert_eq!(seen, [true; 47]);
}
