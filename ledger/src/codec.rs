//! The encoding of records: commands, outcomes and the sections of snapshots.
//!
//! A record is a version (u16, little endian) and a value. Version 1 is positional (postcard).
//! Version 2 is tagged: MessagePack with the names of fields and variants. Both are read for ever,
//! and `tests/compat/` has fixtures of each.
//!
//! Only spans are still written in version 1, which takes less space. A record's bytes depend only on its
//! value, which the chain digest relies on.

use std::cell::Cell;

use holdfast_types::Fault;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize};

use crate::command::{Action, Command};
use crate::outcome::Outcome;

const POSITIONAL: u16 = 1;
const TAGGED: u16 = 2;

/// The deepest nesting that is read in a tagged record. It protects the stack.
const MAX_DEPTH: usize = 64;

const UPGRADE: &str = "run the newest release on every coordinator";

/// Encodes a command.
#[must_use]
pub fn encode_command(command: &Command) -> Vec<u8> {
    encode_tagged(command)
}

/// Decodes a command.
///
/// # Errors
/// [`ErrorCode::Corrupted`](holdfast_types::ErrorCode::Corrupted) for bytes that are not a command, [`ErrorCode::Unsupported`](holdfast_types::ErrorCode::Unsupported) for a
/// newer version's.
pub fn decode_command(bytes: &[u8]) -> Result<Command, Fault> {
    decode("command", bytes)
}

/// Encodes an outcome.
#[must_use]
pub fn encode_outcome(outcome: &Outcome) -> Vec<u8> {
    encode_tagged(outcome)
}

/// Decodes an outcome.
///
/// # Errors
/// [`ErrorCode::Corrupted`](holdfast_types::ErrorCode::Corrupted) for bytes that are not an outcome, [`ErrorCode::Unsupported`](holdfast_types::ErrorCode::Unsupported) for a
/// newer version's.
pub fn decode_outcome(bytes: &[u8]) -> Result<Outcome, Fault> {
    decode("outcome", bytes)
}

/// Encodes a record in version 1, unless an added field has a value.
pub(crate) fn encode_compact<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = POSITIONAL.to_le_bytes().to_vec();
    match postcard::to_extend(value, &mut bytes) {
        Ok(_) => bytes,
        Err(_) => encode_tagged(value),
    }
}

/// Encodes a record in version 2.
pub(crate) fn encode_tagged<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = TAGGED.to_le_bytes().to_vec();
    // The helpers in `added` recognise a tagged encoding by the human-readable flag.
    let mut serializer = rmp_serde::Serializer::new(&mut bytes)
        .with_struct_map()
        .with_human_readable();
    // Writing to memory cannot fail, and every type here is plain data of known length.
    (value.serialize(&mut serializer)).expect("plain data is always encodable");
    bytes
}

/// Decodes a record of any version. `what` names it in errors.
pub(crate) fn decode<T: DeserializeOwned>(what: &str, bytes: &[u8]) -> Result<T, Fault> {
    let Some((version, payload)) = bytes.split_first_chunk::<2>() else {
        return Err(corrupted(format!("the {what} has no version")));
    };
    let value = match u16::from_le_bytes(*version) {
        POSITIONAL => decode_positional(payload),
        TAGGED => decode_tagged(payload),
        0 => return Err(corrupted(format!("the {what} has an unknown version"))),
        newer => {
            let message =
                format!("the {what} has version {newer}, and this build reads up to {TAGGED}");
            return Err(Fault::unsupported(message).hint(UPGRADE));
        }
    };
    value.map_err(|error| error.context(format_args!("the {what} cannot be read")))
}

/// Decodes a positional value that fills the bytes.
pub(crate) fn decode_positional<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Fault> {
    // The error describes the damage, and never includes content.
    let (value, rest) =
        postcard::take_from_bytes(bytes).map_err(|error| corrupted(error.to_string()))?;
    check_end(rest).map(|()| value)
}

/// Decodes a tagged value that fills the bytes. An unknown field is an error: a coordinator that
/// ignored it would reach another state than the others.
fn decode_tagged<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Fault> {
    let open = || {
        let mut deserializer = rmp_serde::Deserializer::new(payload).with_human_readable();
        deserializer.set_max_depth(MAX_DEPTH);
        deserializer
    };
    let mut has_unknown_field = false;
    let mut deserializer = open();
    let value = serde_ignored::deserialize(&mut deserializer, |_| has_unknown_field = true)
        // That stops at a map whose keys are tuples, as a running job has in a snapshot.
        .or_else(|_| {
            deserializer = open();
            T::deserialize(&mut deserializer)
        })
        // The library's error may quote content, so it is not passed on.
        .map_err(|_| {
            corrupted("it is damaged, or a newer release wrote it".to_owned()).hint(UPGRADE)
        })?;
    check_end(deserializer.get_ref())?;
    if has_unknown_field {
        let message = "it has a field that this build does not know";
        return Err(Fault::unsupported(message).hint(UPGRADE));
    }
    Ok(value)
}

fn check_end(rest: &[u8]) -> Result<(), Fault> {
    match rest.len() {
        0 => Ok(()),
        extra => Err(corrupted(format!("{extra} trailing bytes"))),
    }
}

fn corrupted(what: String) -> Fault {
    Fault::corrupted(what)
}

thread_local! {
    static INSIDE_BATCH: Cell<bool> = const { Cell::new(false) };
}

/// Decodes the actions of a batch, and rejects nested batches. At a few bytes per level, they could
/// exhaust the stack.
pub(crate) fn flat_batch<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<Action>, D::Error> {
    struct Leave;
    impl Drop for Leave {
        fn drop(&mut self) {
            INSIDE_BATCH.with(|inside| inside.set(false));
        }
    }
    if INSIDE_BATCH.with(|inside| inside.replace(true)) {
        return Err(D::Error::custom("a batch cannot hold a batch"));
    }
    let _leave = Leave;
    Vec::deserialize(deserializer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;
    use holdfast_types::added;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Old {
        first: u32,
        last: u32,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct New {
        first: u32,
        #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
        note: Option<String>,
        last: u32,
    }

    fn new(note: Option<&str>) -> Vec<New> {
        let one = |first| New {
            first,
            note: note.map(str::to_owned),
            last: 9,
        };
        vec![one(1), one(2)]
    }

    #[test]
    fn an_added_field_with_its_default_changes_no_bytes() {
        let old = vec![Old { first: 1, last: 9 }, Old { first: 2, last: 9 }];
        assert_eq!(encode_compact(&new(None)), encode_compact(&old));
        assert_eq!(encode_tagged(&new(None)), encode_tagged(&old));
        for bytes in [encode_compact(&old), encode_tagged(&old)] {
            assert_eq!(decode("record", &bytes), Ok(new(None)));
        }
    }

    #[test]
    fn an_added_field_with_a_value_is_never_lost() {
        let value = new(Some("secret"));
        let bytes = encode_compact(&value);
        assert_eq!(decode("record", &bytes), Ok(value));
        let fault = decode::<Vec<Old>>("record", &bytes).expect_err("an unknown field");
        assert_eq!(fault.code, ErrorCode::Unsupported);
    }
}
