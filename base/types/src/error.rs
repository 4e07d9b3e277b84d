//! The error type that every front end shows: a stable code, a message that names the object, and a
//! hint.

use serde::{Deserialize, Serialize};
use std::fmt;

use crate::added;
use crate::cause::Cause;
use crate::fault_kind::FaultKind;
use crate::party::Party;

/// A stable error code. `docs/reference/ERRORS.md` describes each one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ErrorCode {
    /// An argument is malformed or out of range.
    InvalidArgument,
    /// The named job, source, table, collection or layer does not exist.
    NotFound,
    /// The name is taken.
    AlreadyExists,
    /// The request is valid, but not in the current state.
    FailedPrecondition,
    /// The chain rules forbid this backup.
    ChainRule,
    /// The requested time cannot be restored.
    NotCovered,
    /// The source has already discarded history that is needed.
    HistoryGone,
    /// This node is not the leader, and none is known.
    NoLeader,
    /// The request was sent, but its outcome is unknown. Retry with the same idempotency key.
    Unknown,
    /// The peer is currently unreachable.
    Unavailable,
    /// A limit was reached: too many requests in flight, or a message that is too large.
    ResourceExhausted,
    /// A disk or a store is full.
    StorageFull,
    /// Stored bytes do not match their digest, or cannot be decoded.
    Corrupted,
    /// The caller belongs to another cluster.
    WrongCluster,
    /// Work arrived under a lease that is no longer current.
    StaleEpoch,
    /// The operation was cancelled.
    Cancelled,
    /// The deadline expired.
    DeadlineExceeded,
    /// This source, store or version does not support the feature.
    Unsupported,
    /// A bug in Holdfast.
    Internal,
    /// The caller has not proved who it is.
    Unauthenticated,
    /// The caller is known, but lacks the right to do this.
    PermissionDenied,
}

impl ErrorCode {
    /// Returns whether the same request may succeed later without intervention.
    #[must_use]
    pub fn is_retryable(self) -> bool {
        match self {
            Self::NoLeader
            | Self::Unknown
            | Self::Unavailable
            | Self::ResourceExhausted
            | Self::StorageFull
            | Self::DeadlineExceeded => true,
            Self::InvalidArgument
            | Self::NotFound
            | Self::AlreadyExists
            | Self::FailedPrecondition
            | Self::ChainRule
            | Self::NotCovered
            | Self::HistoryGone
            | Self::Corrupted
            | Self::WrongCluster
            | Self::StaleEpoch
            | Self::Cancelled
            | Self::Unsupported
            | Self::Internal
            | Self::Unauthenticated
            | Self::PermissionDenied => false,
        }
    }

    /// Returns the stable name used in output and on the wire, such as `chain-rule`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::InvalidArgument => "invalid-argument",
            Self::NotFound => "not-found",
            Self::AlreadyExists => "already-exists",
            Self::FailedPrecondition => "failed-precondition",
            Self::ChainRule => "chain-rule",
            Self::NotCovered => "not-covered",
            Self::HistoryGone => "history-gone",
            Self::NoLeader => "no-leader",
            Self::Unknown => "unknown-outcome",
            Self::Unavailable => "unavailable",
            Self::ResourceExhausted => "resource-exhausted",
            Self::StorageFull => "storage-full",
            Self::Corrupted => "corrupted",
            Self::WrongCluster => "wrong-cluster",
            Self::StaleEpoch => "stale-epoch",
            Self::Cancelled => "cancelled",
            Self::DeadlineExceeded => "deadline-exceeded",
            Self::Unsupported => "unsupported",
            Self::Internal => "internal",
            Self::Unauthenticated => "unauthenticated",
            Self::PermissionDenied => "permission-denied",
        }
    }

    /// Parses the stable name. An unknown code, such as a newer peer's, becomes
    /// [`ErrorCode::Internal`].
    #[must_use]
    pub fn from_wire(text: &str) -> Self {
        Self::ALL
            .into_iter()
            .find(|code| code.as_str() == text)
            .unwrap_or(Self::Internal)
    }

    /// Every code, for tables and tests.
    pub const ALL: [Self; 21] = [
        Self::InvalidArgument,
        Self::NotFound,
        Self::AlreadyExists,
        Self::FailedPrecondition,
        Self::ChainRule,
        Self::NotCovered,
        Self::HistoryGone,
        Self::NoLeader,
        Self::Unknown,
        Self::Unavailable,
        Self::ResourceExhausted,
        Self::StorageFull,
        Self::Corrupted,
        Self::WrongCluster,
        Self::StaleEpoch,
        Self::Cancelled,
        Self::DeadlineExceeded,
        Self::Unsupported,
        Self::Internal,
        Self::Unauthenticated,
        Self::PermissionDenied,
    ];
}

/// An error as the operator sees it. It travels unchanged from its origin through the ledger and
/// the wire to the front end.
///
/// The message is in lower case, names the affected object, and never contains row values or
/// credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// The stable code.
    pub code: ErrorCode,
    /// What happened, and to which object.
    pub message: String,
    /// The suggested remedy, if there is one.
    pub hint: Option<String>,
    /// The responsible party, if known. It is not stored with the error.
    #[serde(skip)]
    pub party: Option<Party>,
    /// What caused it, for code in the same process. Code never decides by the message.
    #[serde(skip)]
    pub cause: Cause,
    /// What caused it, for other processes. Read it with [`Self::find_kind`].
    #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
    pub kind: Option<Box<FaultKind>>,
}

impl Fault {
    /// Creates an error without a hint.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            hint: None,
            party: None,
            cause: Cause::default(),
            kind: None,
        }
    }

    /// Creates the error for a malformed request.
    #[must_use]
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::InvalidArgument, message)
    }

    /// Creates the error for something that does not exist.
    #[must_use]
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::NotFound, message)
    }

    /// Creates the error for a request that the current state does not allow.
    #[must_use]
    pub fn precondition(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::FailedPrecondition, message)
    }

    /// Creates the error for an outage, which a retry may outlast.
    #[must_use]
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Unavailable, message)
    }

    /// Creates the error for a defect of Holdfast.
    #[must_use]
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Internal, message)
    }

    /// Creates the error for damaged data.
    #[must_use]
    pub fn corrupted(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Corrupted, message)
    }

    /// Creates the error for something that Holdfast or a server cannot do.
    #[must_use]
    pub fn unsupported(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Unsupported, message)
    }

    /// Adds a hint.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Sets the cause.
    #[must_use]
    pub fn caused_by(mut self, cause: Cause) -> Self {
        self.cause = cause;
        self
    }

    /// Sets the kind.
    #[must_use]
    pub fn with_kind(mut self, kind: FaultKind) -> Self {
        self.kind = Some(Box::new(kind));
        self
    }

    /// Returns the kind, also of an error from an older release.
    #[must_use]
    pub fn find_kind(&self) -> Option<FaultKind> {
        FaultKind::find(self.kind.as_deref().cloned(), &self.message)
    }

    /// Sets the responsible party, unless one is already set.
    #[must_use]
    pub fn blame(mut self, party: Party) -> Self {
        self.party = self.party.or(Some(party));
        self
    }

    /// Prefixes the message with the failed operation: `context: message`.
    #[must_use]
    pub fn context(mut self, context: impl fmt::Display) -> Self {
        self.message = format!("{context}: {}", self.message);
        self
    }

    /// Returns whether the same request may succeed later without intervention.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.code.is_retryable()
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match &self.hint {
            Some(hint) => write!(f, " ({hint})"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Fault {}
