//! The replicated state machine, and how Raft, readers and snapshots share it.

use bytes::Bytes;
use holdfast_ledger::LogPosition;
use holdfast_types::{Digest, Fault};
use parking_lot::RwLock;
use std::fmt::{self, Debug};
use std::io;
use std::sync::Arc;

use crate::type_config::{Entry, LogId, SnapshotMeta, StoredMembership, position_of};
use openraft::{BasicNode, EntryPayload, Membership};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A pure state machine that Raft replicates. The same commands in the same order must give the
/// same state, outcomes and digest on every node. Clones must be cheap, because a snapshot is
/// encoded from one while commands are applied.
pub trait StateMachine: Clone + Send + Sync + 'static {
    /// A change.
    type Command: Send + 'static;
    /// The result of a change.
    type Outcome: Send + 'static;

    /// Returns the state before the first command.
    fn empty() -> Self;

    /// Applies one command. This cannot fail: a refusal is an outcome. Entry 0 initialises the
    /// cluster and holds no command.
    fn apply(&mut self, position: LogPosition, command: &Self::Command) -> Self::Outcome;

    /// Advances past an entry that holds no command.
    fn advance(&mut self, position: LogPosition);

    /// Encodes a command as versioned bytes.
    fn encode_command(command: &Self::Command) -> Vec<u8>;

    /// Decodes a command.
    ///
    /// # Errors
    /// The bytes are not a command of a known version.
    fn decode_command(bytes: &[u8]) -> Result<Self::Command, Fault>;

    /// Encodes an outcome, for the node that forwarded the command.
    fn encode_outcome(outcome: &Self::Outcome) -> Vec<u8>;

    /// Decodes an outcome.
    ///
    /// # Errors
    /// The bytes are not an outcome.
    fn decode_outcome(bytes: &[u8]) -> Result<Self::Outcome, Fault>;

    /// Appends the whole state as versioned bytes.
    ///
    /// # Errors
    /// The state cannot be encoded.
    fn write_snapshot(&self, output: &mut Vec<u8>) -> io::Result<()>;

    /// Decodes a whole state.
    ///
    /// # Errors
    /// The bytes are damaged or of an unknown version.
    fn read_snapshot(bytes: &[u8]) -> Result<Self, Fault>;

    /// Returns a digest that is equal on nodes that applied the same commands. It is called often,
    /// so it must be cheap.
    fn digest(&self) -> Digest;
}

/// A callback that runs after each command, with its log position, its outcome and the new state.
/// It runs under the state's lock, so it must be fast and must not read the state in any other way.
pub type Observer<S> = Arc<
    dyn Fn(LogPosition, &<S as StateMachine>::Command, &<S as StateMachine>::Outcome, &S)
        + Send
        + Sync,
>;

/// A state with its applied position and membership, which always change together.
#[derive(Debug)]
pub(crate) struct AppliedState<S> {
    pub(crate) header: SnapshotHeader,
    pub(crate) machine: S,
}

impl<S> AppliedState<S> {
    pub(crate) fn position(&self) -> LogPosition {
        self.header
            .last
            .as_ref()
            .map(position_of)
            .unwrap_or_default()
    }
}

/// The process's single copy of the state. Only Raft writes it.
pub(crate) struct SharedMachine<S: StateMachine> {
    applied: RwLock<AppliedState<S>>,
    observer: Option<Observer<S>>,
}

impl<S: StateMachine> Debug for SharedMachine<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedMachine").finish_non_exhaustive()
    }
}

impl<S: StateMachine> SharedMachine<S> {
    pub(crate) fn new(observer: Option<Observer<S>>) -> Self {
        Self {
            applied: RwLock::new(AppliedState {
                header: SnapshotHeader::default(),
                machine: S::empty(),
            }),
            observer,
        }
    }

    /// Reads the state under its lock. After a panic in `apply`, Raft has stopped and this shows
    /// the state as it was left.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&AppliedState<S>) -> T) -> T {
        read(&self.applied.read())
    }
}

/// Encodes a frozen copy of the state.
pub(crate) type Encoder = Arc<dyn Fn(&mut Vec<u8>) -> io::Result<()> + Send + Sync>;

/// The type-erased state machine, for the storage layer.
pub(crate) trait Machine: Debug + Send + Sync {
    /// Applies one entry. Returns the encoded outcome if the entry holds a command.
    fn apply(&self, entry: Entry) -> Result<Bytes, Fault>;
    /// Checks that the bytes are a valid command.
    fn check(&self, command: &[u8]) -> Result<(), Fault>;
    /// Returns the current header, and an encoder for the current state.
    fn snapshot(&self) -> (SnapshotHeader, Encoder);
    /// Replaces the state with a snapshot.
    fn install(&self, header: SnapshotHeader, state: &[u8]) -> Result<(), Fault>;
    /// Returns the applied position and membership.
    fn header(&self) -> SnapshotHeader;
    /// Returns whether a node is a former member.
    fn is_retired(&self, node: u64) -> bool;
    /// Returns the applied position and the state's digest.
    fn digest(&self) -> (LogPosition, Digest);
}

impl<S: StateMachine> Machine for SharedMachine<S> {
    fn apply(&self, entry: Entry) -> Result<Bytes, Fault> {
        let command = match &entry.payload {
            EntryPayload::Normal(command) => Some(S::decode_command(&command.0)?),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        };
        let position = position_of(&entry.log_id);
        let mut applied = self.applied.write();
        applied.header.last = Some(entry.log_id);
        if let EntryPayload::Membership(membership) = entry.payload {
            applied.header.change_members(entry.log_id, membership);
        }
        let Some(command) = command else {
            applied.machine.advance(position);
            return Ok(Bytes::new());
        };
        let outcome = applied.machine.apply(position, &command);
        if let Some(observer) = &self.observer {
            observer(position, &command, &outcome, &applied.machine);
        }
        drop(applied);
        Ok(S::encode_outcome(&outcome).into())
    }

    fn check(&self, command: &[u8]) -> Result<(), Fault> {
        S::decode_command(command).map(drop)
    }

    fn snapshot(&self) -> (SnapshotHeader, Encoder) {
        let (header, machine) =
            self.read(|applied| (applied.header.clone(), applied.machine.clone()));
        (
            header,
            Arc::new(move |output| machine.write_snapshot(output)),
        )
    }

    fn install(&self, header: SnapshotHeader, state: &[u8]) -> Result<(), Fault> {
        let machine = S::read_snapshot(state)?;
        *self.applied.write() = AppliedState { header, machine };
        Ok(())
    }

    fn header(&self) -> SnapshotHeader {
        self.read(|applied| applied.header.clone())
    }

    fn is_retired(&self, node: u64) -> bool {
        self.read(|applied| applied.header.retired.contains(&node))
    }

    fn digest(&self) -> (LogPosition, Digest) {
        self.read(|applied| (applied.position(), applied.machine.digest()))
    }
}

/// A snapshot's metadata.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    pub(crate) last: Option<LogId>,
    pub(crate) membership: StoredMembership,
    /// The former members, whose ids are never reused.
    pub(crate) retired: BTreeSet<u64>,
}

impl SnapshotHeader {
    /// Sets the membership, and retires the nodes that left.
    pub(crate) fn change_members(&mut self, id: LogId, members: Membership<u64, BasicNode>) {
        let left = self
            .membership
            .nodes()
            .map(|(node, _)| *node)
            .filter(|node| members.get_node(node).is_none());
        self.retired.extend(left);
        self.membership = StoredMembership::new(Some(id), members);
    }

    pub(crate) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.last,
            last_membership: self.membership.clone(),
        }
    }
}
