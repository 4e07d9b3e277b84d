//! Commands decode to what was encoded, and damaged ones are refused.
//!
//! These tests are not next to the code, because the unit tests would then compile all decoders again.

use holdfast_ledger::{Action, Command, decode_command, encode_command};
use holdfast_types::{ClusterId, ErrorCode, Timestamp};

fn command(action: Action) -> Command {
    Command {
        call: None,
        at: Timestamp::from_millis(7),
        action,
    }
}

#[test]
fn what_was_encoded_is_decoded() {
    let init = command(Action::InitCluster {
        cluster: ClusterId([7; 16]),
    });
    let batch = command(Action::Batch(vec![
        init.action.clone(),
        init.action.clone(),
    ]));
    for value in [init, batch] {
        assert_eq!(decode_command(&encode_command(&value)), Ok(value));
    }
}

#[test]
fn damage_is_named() {
    // In version 1: the time, and a batch of none.
    let positional = vec![1, 0, 0, 1, 0];
    for bytes in [
        positional,
        encode_command(&command(Action::RaiseLevel { level: 1 })),
    ] {
        assert!(decode_command(&bytes).is_ok());
        for cut in 0..bytes.len() {
            let fault = decode_command(&bytes[..cut]).expect_err("cut short");
            assert_eq!(fault.code, ErrorCode::Corrupted);
        }
        let mut longer = bytes.clone();
        longer.push(0);
        assert_eq!(
            decode_command(&longer).expect_err("too long").code,
            ErrorCode::Corrupted
        );
        let mut newer = bytes;
        newer[0] = 200;
        assert_eq!(
            decode_command(&newer).expect_err("newer").code,
            ErrorCode::Unsupported
        );
    }
}

#[test]
fn deep_tagged_records_do_not_exhaust_the_stack() {
    // An unknown field that holds a million nested arrays.
    let mut unknown = b"\x02\x00\x81\xa1x".to_vec();
    unknown.resize(1_000_000, 0x91);
    let mut batches = b"\x02\x00\x81\xa6action".to_vec();
    batches.extend(b"\x81\xa5Batch\x91".repeat(1_000_000));
    for bytes in [unknown, batches] {
        let fault = decode_command(&bytes).expect_err("too deep");
        assert_eq!(fault.code, ErrorCode::Corrupted);
    }
}

#[test]
fn nested_batches_do_not_exhaust_the_stack() {
    // Version, time, then "batch of one" a million times over.
    let mut bytes = vec![1, 0, 0];
    for _ in 0..1_000_000 {
        bytes.extend_from_slice(&[1, 1]);
    }
    assert!(decode_command(&bytes).is_err());
    let flat = command(Action::Batch(Vec::new()));
    assert_eq!(
        decode_command(&encode_command(&flat)),
        Ok(flat),
        "the guard is lifted afterwards"
    );
}
