//! The calls that wait for a store, so that a task can name the store that holds it up.

use holdfast_env::Clock;
use holdfast_http::TransferProgress;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// The state of the call that has waited longest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreWait {
    /// The number of the store, as in [`holdfast_types::Party::Store`].
    pub store: u16,
    /// The time in which the call should have moved, and has not.
    pub silence: Duration,
    /// The age of the oldest open call.
    pub age: Duration,
    /// The error of its last attempt.
    pub error: Option<String>,
}

#[derive(Debug)]
struct CallState {
    store: u16,
    began: Duration,
    /// The monotonic time from which the call counts as silent.
    silent_from: Duration,
    error: Option<String>,
}

#[derive(Debug, Default)]
struct CallTable {
    begun: u64,
    open: BTreeMap<u64, CallState>,
}

/// The open calls of one task. All clones share them.
#[derive(Debug, Clone)]
pub struct OpenCalls {
    clock: Arc<dyn Clock>,
    table: Arc<Mutex<CallTable>>,
}

impl OpenCalls {
    /// Creates an empty list.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            table: Arc::default(),
        }
    }

    /// Records a call to a store, with all its attempts, until the result is dropped.
    #[must_use]
    pub fn begin(&self, store: u16) -> OpenCall {
        let began = self.clock.monotonic();
        let state = CallState {
            store,
            began,
            silent_from: began,
            error: None,
        };
        let mut table = self.table.lock();
        table.begun += 1;
        let number = table.begun;
        table.open.insert(number, state);
        OpenCall {
            calls: self.clone(),
            number,
        }
    }

    /// Returns the call that has been silent for longest, if any is open.
    #[must_use]
    pub fn find_longest_wait(&self) -> Option<StoreWait> {
        let table = self.table.lock();
        let longest = table.open.values().min_by_key(|call| call.silent_from)?;
        let oldest = table.open.values().next()?;
        let now = self.clock.monotonic();
        let mut of_store = table
            .open
            .values()
            .filter(|call| call.store == longest.store);
        Some(StoreWait {
            store: longest.store,
            silence: now.saturating_sub(longest.silent_from),
            age: now.saturating_sub(oldest.began),
            error: of_store.find_map(|call| call.error.clone()),
        })
    }
}

/// One entry of [`OpenCalls`].
#[derive(Debug)]
pub struct OpenCall {
    calls: OpenCalls,
    number: u64,
}

impl OpenCall {
    /// Runs one attempt. Once an attempt has failed, moving bytes prove nothing: they may only fill
    /// the buffers of a new connection.
    pub async fn attempt<T>(&self, attempt: impl Future<Output = T>) -> T {
        let (attempt, mut moves) = TransferProgress::watch(attempt);
        let mut attempt = pin!(attempt);
        loop {
            tokio::select! {
                biased;
                outcome = &mut attempt => return outcome,
                Ok(()) = moves.changed() => {
                    let silence = *moves.borrow_and_update();
                    self.record_move(silence);
                }
            }
        }
    }

    fn record_move(&self, silence: Duration) {
        let mut table = self.calls.table.lock();
        if let Some(call) = table.open.get_mut(&self.number)
            && call.error.is_none()
        {
            call.silent_from = self.calls.clock.monotonic().saturating_add(silence);
        }
    }

    /// Records why an attempt has failed.
    pub fn record_error(&self, error: String) {
        let now = self.calls.clock.monotonic();
        if let Some(call) = self.calls.table.lock().open.get_mut(&self.number) {
            call.silent_from = call.silent_from.min(now);
            call.error = Some(error);
        }
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.calls.table.lock().open.remove(&self.number);
    }
}
