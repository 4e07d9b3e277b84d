//! The contract of a restore test that needs no member.

use async_trait::async_trait;
use holdfast_types::{ByteCount, Fault, RowSum};
use std::fmt::Debug;

use crate::logged::{LayerReader, LoggedRestore};

/// How a restore test on a private server ended, if it did not fail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PrivateTestOutcome {
    /// It has restored and checked these rows.
    Restored(RowSum),
    /// This machine has no server that can hold the backup. The error says why, and names the way out.
    NoServer(Fault),
}

/// Tests restores on private servers, which it starts on this machine.
#[async_trait]
pub trait PrivateTester: Debug + Send + Sync {
    /// Restores one member's part of a backup, whose rows have about this `size`, and checks the result. The
    /// server is removed when the call ends or is dropped, and when the process dies.
    async fn test(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
        size: ByteCount,
    ) -> Result<PrivateTestOutcome, Fault>;
}
