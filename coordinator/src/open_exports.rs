//! The exports that a leader has open.

use holdfast_types::{Digest, RestoreSpec};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct OpenExport {
    pub(crate) spec: Arc<RestoreSpec>,
    /// When it was last used, on the monotonic clock.
    pub(crate) used: Duration,
    /// Whether more than its definitions was asked for, which the collection's report lists.
    pub(crate) is_recorded: bool,
}

/// The open exports, by their names.
#[derive(Debug, Default)]
pub(crate) struct Exports(pub(crate) Mutex<BTreeMap<Digest, OpenExport>>);
