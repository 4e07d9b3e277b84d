//! The running digest of all commands and outcomes.
//!
//! A refusal counts by its code only, so its words may change. Each `RaiseLevel` restarts the digest, because
//! two releases need not compute it alike.

use holdfast_types::{Digest, Fault};

use crate::codec;
use crate::command::Command;
use crate::ledger::LogPosition;
use crate::outcome::Outcome;

/// The digest after one more command.
pub(crate) fn fold(
    chain: Digest,
    position: LogPosition,
    command: &Command,
    outcome: &Outcome,
) -> Digest {
    let outcome = outcome.map_faults(|fault| Fault::new(fault.code, ""));
    let bytes = [
        chain.0.as_slice(),
        &position.term.to_le_bytes(),
        &position.index.to_le_bytes(),
        &codec::encode_command(command),
        &codec::encode_outcome(&outcome),
    ];
    Digest::of(&bytes.concat())
}
