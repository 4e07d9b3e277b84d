//! The only code that takes a decision from Holdfast's own sentences.
//!
//! The notes and errors in the ledgers of releases up to 0.5.0 have no kinds, and neither have those that are stored
//! during an upgrade. This file recognises their text. It has its own copy of each sentence, and never changes: old
//! log entries are applied again.
//!
//! The module is private, so that other crates can only ask for a kind.

mod stored_forms;

use crate::{FaultKind, NoteKind};

/// Recognises a note. A coordinator may have put a member's name before it.
pub(crate) fn read_note(text: &str) -> Option<NoteKind> {
    if text.starts_with("next: ") {
        return Some(NoteKind::NextStep);
    }
    if text.starts_with("open: ") {
        return Some(NoteKind::OpenEarly);
    }
    if let Some(description) = text.strip_prefix("only a sample was tested: ") {
        let description = description.to_owned();
        return Some(NoteKind::Sample { description });
    }
    if text == "the standby was dropped" {
        return Some(NoteKind::StandbyDropped);
    }
    let own = strip_member(text);
    if own.starts_with("access: ") {
        return Some(NoteKind::Access);
    }
    if let Some(time) = own.strip_prefix("data as of: ") {
        return time.parse().ok().map(NoteKind::DataAsOf);
    }
    stored_forms::find_move(text).map(NoteKind::MovedDatabase)
}

fn strip_member(note: &str) -> &str {
    let named = note.strip_prefix("member ");
    let parts = named.and_then(|named| named.split_once(": "));
    parts.map_or(note, |(_, own)| own)
}

/// Recognises the cause in an error's message.
pub(crate) fn read_fault(message: &str) -> Option<FaultKind> {
    if let Some(moved) = stored_forms::find_move(message) {
        return Some(FaultKind::MovedDatabase(moved));
    }
    for state in ["28P01", "28000"] {
        if message.contains(&format!("({state})")) {
            let sql_state = state.to_owned();
            return Some(FaultKind::Server { sql_state });
        }
    }
    if message.contains("cannot be reached") {
        return Some(FaultKind::Unreachable);
    }
    let lacks_full = message.contains("no finished full backup");
    lacks_full.then_some(FaultKind::NoFullBackup)
}

#[cfg(test)]
mod tests;
