//! The exports that a leader has open.

use holdfast_types::{Digest, RestoreSpec};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The open exports, each with the monotonic time at which it was last used.
#[derive(Debug, Default)]
pub(crate) struct Exports(pub(crate) Mutex<BTreeMap<Digest, (Arc<RestoreSpec>, Duration)>>);
