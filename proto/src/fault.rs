//! Converts a [`Fault`] to and from a gRPC status. The status message is its text, and the details
//! are an encoded [`v1::Fault`], which preserves the code and hint. A status without such details
//! comes from the transport.

use holdfast_types::{ErrorCode, Fault};
use prost::Message;
use tonic::{Code, Status};

use crate::v1;

/// The maximum length of a message or hint, in bytes. A status travels in HTTP/2 headers, which
/// peers limit to 16 KiB. That must fit the message and hint in the details (a third longer in
/// base64), and the status message ([`MAX_STATUS_LENGTH`]).
const MAX_TEXT_LENGTH: usize = 3 * 1024;
/// The maximum length of a status message in its header, where each non-ASCII byte takes three.
/// Only third-party clients read it; ours read the details.
const MAX_STATUS_LENGTH: usize = 4 * 1024;

/// Whether a call is idempotent, which determines the error for a lost response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallKind {
    /// The call only reads, or is idempotent. A lost response gives `Unavailable`.
    Repeatable,
    /// The call is not idempotent. A lost response gives `Unknown`.
    Mutation,
}

/// Converts a fault to a status.
#[must_use]
pub fn fault_to_status(fault: &Fault) -> Status {
    let wire = fault_to_wire(fault);
    let message = status_message(&wire.message);
    Status::with_details(grpc_code(fault.code), message, wire.encode_to_vec().into())
}

/// Returns the fault that a status carries, or a fault for the transport error.
#[must_use]
pub fn status_to_fault(status: &Status, call: CallKind) -> Fault {
    if let Ok(wire) = v1::Fault::decode(status.details())
        && !wire.code.is_empty()
    {
        return wire_to_fault(wire);
    }
    if let Some(fault) = handshake_fault(status) {
        return fault.clone();
    }
    let code = match status.code() {
        Code::InvalidArgument | Code::OutOfRange => ErrorCode::InvalidArgument,
        Code::NotFound => ErrorCode::NotFound,
        Code::AlreadyExists => ErrorCode::AlreadyExists,
        Code::FailedPrecondition => ErrorCode::FailedPrecondition,
        Code::Unauthenticated => ErrorCode::Unauthenticated,
        Code::PermissionDenied => ErrorCode::PermissionDenied,
        Code::ResourceExhausted => ErrorCode::ResourceExhausted,
        Code::Unimplemented => ErrorCode::Unsupported,
        Code::DataLoss => ErrorCode::Corrupted,
        // A channel timeout arrives as Cancelled. Nothing else on this side produces that status.
        Code::DeadlineExceeded | Code::Cancelled => lost(call, ErrorCode::DeadlineExceeded),
        Code::Ok | Code::Unavailable | Code::Aborted | Code::Unknown | Code::Internal => {
            lost(call, ErrorCode::Unavailable)
        }
    };
    Fault::new(code, transport_message(status))
}

/// Converts a fault to a protocol message.
#[must_use]
pub fn fault_to_wire(fault: &Fault) -> v1::Fault {
    v1::Fault {
        code: fault.code.as_str().to_owned(),
        message: cut(&fault.message),
        hint: fault.hint.as_deref().map(cut).unwrap_or_default(),
        kind: fault.kind.as_deref().map(|kind| Box::new(kind.into())),
    }
}

/// Converts a protocol message to a fault. An unknown code, from a newer peer, becomes
/// [`ErrorCode::Internal`].
#[must_use]
pub fn wire_to_fault(wire: v1::Fault) -> Fault {
    let mut fault = Fault::new(ErrorCode::from_wire(&wire.code), wire.message);
    fault.kind = wire.kind.and_then(|kind| kind.read()).map(Box::new);
    if wire.hint.is_empty() {
        fault
    } else {
        fault.hint(wire.hint)
    }
}

/// Returns the reason that the network gave for refusing a connection, if it gave one.
fn handshake_fault(status: &Status) -> Option<&Fault> {
    let first = std::error::Error::source(status);
    std::iter::successors(first, |error| error.source()).find_map(|error| {
        error
            .downcast_ref::<std::io::Error>()?
            .get_ref()?
            .downcast_ref()
    })
}

fn lost(call: CallKind, otherwise: ErrorCode) -> ErrorCode {
    match call {
        CallKind::Repeatable => otherwise,
        CallKind::Mutation => ErrorCode::Unknown,
    }
}

/// Returns the transport's message with its innermost cause, which is the informative one
/// ("connection refused").
fn transport_message(status: &Status) -> String {
    let mut text = if status.message().is_empty() {
        status.code().description().to_lowercase()
    } else {
        cut(status.message())
    };
    let mut cause = std::error::Error::source(status);
    let mut last = None;
    while let Some(error) = cause {
        last = Some(error.to_string());
        cause = error.source();
    }
    if let Some(last) = last
        && !text.contains(&last)
    {
        text = format!("{text}: {}", cut(&last));
    }
    text
}

fn grpc_code(code: ErrorCode) -> Code {
    match code {
        ErrorCode::InvalidArgument => Code::InvalidArgument,
        ErrorCode::NotFound => Code::NotFound,
        ErrorCode::AlreadyExists => Code::AlreadyExists,
        ErrorCode::FailedPrecondition
        | ErrorCode::ChainRule
        | ErrorCode::NotCovered
        | ErrorCode::HistoryGone
        | ErrorCode::WrongCluster
        | ErrorCode::StaleEpoch => Code::FailedPrecondition,
        ErrorCode::NoLeader | ErrorCode::Unavailable => Code::Unavailable,
        ErrorCode::Unknown => Code::Unknown,
        ErrorCode::ResourceExhausted | ErrorCode::StorageFull => Code::ResourceExhausted,
        ErrorCode::Corrupted => Code::DataLoss,
        ErrorCode::Cancelled => Code::Cancelled,
        ErrorCode::DeadlineExceeded => Code::DeadlineExceeded,
        ErrorCode::Unsupported => Code::Unimplemented,
        ErrorCode::Unauthenticated => Code::Unauthenticated,
        ErrorCode::PermissionDenied => Code::PermissionDenied,
        // `ErrorCode` may grow. A code that is missing from this table is a bug, but still arrives
        // in the details.
        _ => Code::Internal,
    }
}

/// Truncates a text to [`MAX_TEXT_LENGTH`] bytes, and appends a note if it was longer.
fn cut(text: &str) -> String {
    if text.len() <= MAX_TEXT_LENGTH {
        return text.to_owned();
    }
    let end = text.floor_char_boundary(MAX_TEXT_LENGTH);
    let left = text.len() - end;
    format!("{}… [cut: {left} more bytes]", &text[..end])
}

/// Truncates a message to fit in a header.
fn status_message(text: &str) -> String {
    let mut length = 0;
    let fits = |character: &char| {
        // Headers encode other characters as `%xx`. Overestimating a few is safe.
        let is_plain = character.is_ascii_alphanumeric() || "_-.,:;/()'".contains(*character);
        length += if is_plain {
            1
        } else {
            3 * character.len_utf8()
        };
        length <= MAX_STATUS_LENGTH
    };
    let kept: String = text.chars().take_while(fits).collect();
    if kept.len() < text.len() {
        format!("{kept}…")
    } else {
        kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_survives_the_wire_with_message_and_hint() {
        for code in ErrorCode::ALL {
            for call in [CallKind::Repeatable, CallKind::Mutation] {
                let plain = Fault::new(code, "table \"app.t\" is in the way");
                let hinted = plain.clone().hint("rename it");
                assert_eq!(status_to_fault(&fault_to_status(&plain), call), plain);
                assert_eq!(status_to_fault(&fault_to_status(&hinted), call), hinted);
            }
        }
    }

    #[test]
    fn a_lost_answer_of_a_mutation_is_unknown() {
        for code in [Code::Unavailable, Code::Cancelled, Code::Unknown] {
            let status = Status::new(code, "transport error");
            let mutation = status_to_fault(&status, CallKind::Mutation);
            assert_eq!(mutation.code, ErrorCode::Unknown);
            let read = status_to_fault(&status, CallKind::Repeatable);
            assert!(read.is_retryable() && read.code != ErrorCode::Unknown);
        }
    }

    #[test]
    fn endless_messages_are_cut_between_characters() {
        for letter in ["a", "%", "ä", "表", "🐘"] {
            let text = letter.repeat(100_000);
            let status = fault_to_status(&Fault::internal(&text).hint(&text));
            let back = status_to_fault(&status, CallKind::Repeatable);
            let (kept, note) = back.message.split_once('…').expect("cut");
            assert!(kept.len() > 3000 && text.starts_with(kept));
            assert_eq!(
                note,
                format!(" [cut: {} more bytes]", text.len() - kept.len())
            );
            // Compute the header size as HTTP/2 does.
            let answer = status.into_http::<()>();
            let headers = answer.headers().iter();
            let size: usize = headers
                .map(|(name, value)| name.as_str().len() + value.len() + 32)
                .sum();
            assert!(size < 15 * 1024, "{letter}: {size} bytes");
        }
    }

    #[test]
    fn garbage_details_are_a_transport_fault() {
        let status =
            Status::with_details(Code::Internal, "boom", b"\xff\xff\xff"[..].to_vec().into());
        let fault = status_to_fault(&status, CallKind::Repeatable);
        assert_eq!(fault.code, ErrorCode::Unavailable);
    }
}
