//! The running digest of all commands and outcomes.
//!
//! At command level 0 it is computed as coordinators of that level compute it, which includes the
//! text of refusals. The first `RaiseLevel` restarts it. From then on a refusal counts by its code
//! only, so releases may word it differently.

use holdfast_types::{Digest, Fault};

use crate::codec;
use crate::command::Command;
use crate::ledger::LogPosition;
use crate::outcome::Outcome;
use crate::version_1;

/// The digest after one more command. `level` is the command level after that command.
pub(crate) fn fold(
    chain: Digest,
    level: u32,
    position: LogPosition,
    command: &Command,
    outcome: &Outcome,
) -> Digest {
    if level == 0 && version_1::has_variant(&command.action) {
        let entry = (
            position,
            command,
            outcome.map_faults(version_1::digest_fault),
        );
        if let Some(bytes) = codec::positional(&entry, chain.0.to_vec()) {
            return Digest::of(&bytes);
        }
    }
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
