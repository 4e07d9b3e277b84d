//! The receiver of the audit log outside the ledger.

use std::fmt;
use std::sync::Arc;

/// Receives every entry of the cluster's audit log as one line of JSON, without a newline.
///
/// The sink runs off the event loop and may block. After a restart, the output continues where it
/// stopped. A crash may repeat a few entries, with the same `id`.
#[derive(Clone)]
pub struct AuditSink(pub(super) Arc<dyn Fn(&str) + Send + Sync>);

impl AuditSink {
    /// Takes the function that writes a line.
    pub fn new(write: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self(Arc::new(write))
    }
}

impl fmt::Debug for AuditSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AuditSink")
    }
}
