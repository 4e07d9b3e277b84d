//! Tracks a span's progress and failure. It validates the progress that a source reports, and
//! forwards it to the leader.

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_proto::{LeaseReportBody, SpanWork};
use holdfast_source::{LoadProgress, Notes};
use holdfast_types::{ByteCount, ErrorCode, Fault, KeyRange, Relation, RowCount};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;

use super::misused;
use super::notes::send_notes;
use crate::task::backup::span::note;
use crate::task::context::TaskContext;
use crate::task::frontier::{Frontier, SpanProgress};
use crate::task::halt::Halt;
use crate::task::reporter::Reporter;
use crate::task::stage::StageHandle;

/// The reason why a span cannot continue, if any. Clones share it.
///
/// # Invariants
/// * **Errors are final.** After one failure every call fails, so a source that ignores an error
///   cannot commit incomplete data.
/// * **An abandoned call is an error**, because the data it was writing is lost.
#[derive(Clone, Default)]
pub(crate) struct SpanFailure(Arc<Mutex<Option<Halt>>>);

impl SpanFailure {
    fn lock(&self) -> MutexGuard<'_, Option<Halt>> {
        self.0.lock()
    }

    /// Starts a call from the source. Fails after an error, if the caller's previous call did not
    /// return, or if the gate is closed.
    pub(crate) fn enter(&self, is_busy: bool, context: &TaskContext) -> Result<(), Fault> {
        if let Some(halt) = &*self.lock() {
            return Err(halt_error(halt));
        }
        let admission = if is_busy {
            Err(misused("continued after abandoning a call"))
        } else {
            context.shared.gate.check()
        };
        admission.map_err(|fault| self.halted(fault.into()))
    }

    /// Whether no write and no checkpoint has failed.
    pub(crate) fn is_clear(&self) -> bool {
        self.lock().is_none()
    }

    /// Records why the span cannot continue, and returns the error for the source.
    pub(crate) fn halted(&self, halt: Halt) -> Fault {
        halt_error(self.lock().get_or_insert(halt))
    }
}

/// The checkpoints of one span.
///
/// # Invariants
/// * Those of [`SpanFailure`].
/// * **Checkpoints advance and stay within the span.** The ledger cannot check this, because it
///   sees only sealed bounds.
pub(crate) struct Checkpoints {
    context: TaskContext,
    /// A description of the span, for display.
    doing: String,
    reporter: StageHandle<Reporter>,
    /// The notes to report with the next checkpoint.
    notes: Notes,
    frontier: Frontier,
    /// The remaining range, unencrypted.
    rest: KeyRange,
    /// Whether a call from the source is in progress.
    is_busy: bool,
    is_done: bool,
    failure: SpanFailure,
}

impl Checkpoints {
    /// Creates the checkpoints of a span. `rest` is its unencrypted range from the frontier on.
    pub(crate) fn of(
        context: &TaskContext,
        span: &SpanWork,
        rest: KeyRange,
        doing: &str,
        notes: &Notes,
    ) -> Self {
        Self {
            context: context.clone(),
            doing: doing.to_owned(),
            reporter: context.reporter(),
            notes: notes.clone(),
            frontier: Frontier::of(span),
            rest,
            is_busy: false,
            is_done: false,
            failure: SpanFailure::default(),
        }
    }

    /// Returns the span's shared failure state, for its other writers.
    pub(crate) fn failure(&self) -> SpanFailure {
        self.failure.clone()
    }

    /// Starts a call from the source. Fails after an error, after the last checkpoint, or if the
    /// gate is closed.
    pub(crate) fn enter(&mut self) -> Result<(), Fault> {
        self.failure.enter(self.is_busy, &self.context)?;
        if self.is_done {
            let fault = misused("continued a span that it had ended");
            return Err(self.halted(fault.into()));
        }
        self.is_busy = true;
        Ok(())
    }

    /// Ends a call from the source.
    pub(crate) fn leave<T>(&mut self, outcome: Result<T, Fault>) -> Result<T, Fault> {
        self.is_busy = false;
        self.context.activity.doing(self.doing.as_str());
        outcome.map_err(|fault| self.halted(Halt::from(fault)))
    }

    /// Records why the span cannot continue, and returns the error for the source.
    pub(crate) fn halted(&mut self, halt: Halt) -> Fault {
        self.failure.halted(halt)
    }

    /// Reports everything up to `upto` to the leader, and waits for the commit. Use it only inside
    /// a call.
    pub(crate) async fn commit(
        &mut self,
        upto: Option<Bytes>,
        progress: SpanProgress,
    ) -> Result<(), Fault> {
        let to = upto.as_ref().map(|bound| self.context.seal(bound));
        self.is_done = to.is_none();
        if let Some(bound) = upto {
            let is_beyond = !self.rest.end.is_empty() && bound > self.rest.end;
            if bound <= self.rest.start || is_beyond {
                return Err(misused("reported progress outside its span"));
            }
            self.rest.start = bound;
        }
        if let Err(halt) = send_notes(&self.context, &self.notes).await {
            return Err(self.halted(halt));
        }
        let body = self.frontier.checkpoint(to, progress);
        match self.context.report(&self.reporter, body).await {
            Ok(()) => {
                self.context.activity.committed(0);
                Ok(())
            }
            Err(halt) => Err(self.halted(halt)),
        }
    }

    /// Reports some of the relations that the span found. The rest go with the last checkpoint. Use
    /// it only inside a call.
    pub(crate) async fn report_relations(&mut self, relations: Vec<Relation>) -> Result<(), Fault> {
        let body = LeaseReportBody::Held { relations };
        let told = self.context.report(&self.reporter, body).await;
        told.map_err(|halt| self.halted(halt))
    }

    /// Returns the span's outcome. An earlier failure overrides the source's result.
    pub(crate) fn conclude(self, outcome: Result<(), Halt>) -> Result<(), Halt> {
        let halt = self.failure.lock().take();
        match (halt, outcome) {
            (Some(Halt::Failed(fault)), _) => Err(Halt::Failed(fault.context(self.doing))),
            (Some(halt), _) => Err(halt),
            (None, Err(halt)) => Err(halt),
            (None, Ok(())) if self.is_done => Ok(()),
            (None, Ok(())) => {
                let fault = misused("left a span before its end");
                Err(Halt::Failed(fault.context(self.doing)))
            }
        }
    }
}

/// Converts a halt into the error that the source sees.
fn halt_error(halt: &Halt) -> Fault {
    match halt {
        Halt::Failed(fault) => fault.clone(),
        Halt::Stopped | Halt::Dropped => {
            Fault::new(ErrorCode::Cancelled, "the task was told to stop")
        }
    }
}

#[async_trait]
impl LoadProgress for Checkpoints {
    async fn advance(
        &mut self,
        upto: Option<Bytes>,
        read: ByteCount,
        written: ByteCount,
        rows: RowCount,
    ) -> Result<(), Fault> {
        self.enter()?;
        note(&self.context, read.0, written);
        let progress = SpanProgress {
            read,
            written,
            rows,
            ..SpanProgress::default()
        };
        let outcome = self.commit(upto, progress).await;
        self.leave(outcome)
    }
}
