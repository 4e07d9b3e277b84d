//! Checks a call's rule, runs the call, and records it.

use futures::future::BoxFuture;
use holdfast_ledger::{AuditEntry, AuditResult};
use holdfast_types::{ErrorCode, Fault};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tracing::Instrument;

use super::call::{CALL, Call};
use super::rights::{Rights, Subject};
use super::rule::Rule;
use super::{CallerOrigin, audit};
use crate::api::Coordinator;
use crate::core::Core;

/// The maximum age of the state that rights are read from. This bounds how long a revoked right
/// still works on a coordinator that lags behind or is cut off.
const MAX_STATE_AGE: Duration = Duration::from_secs(3);

/// The `ControlApi` of one caller. Clones share the session.
#[derive(Debug, Clone)]
pub(crate) struct Guard {
    pub(super) inner: Coordinator,
    pub(super) session: Arc<Mutex<CallerOrigin>>,
    /// Another coordinator passed the call on, and records whatever no command carries.
    is_passed_on: bool,
}

impl Guard {
    pub(super) fn new(inner: Coordinator, session: CallerOrigin, is_passed_on: bool) -> Self {
        Self {
            inner,
            session: Arc::new(Mutex::new(session)),
            is_passed_on,
        }
    }

    pub(super) fn core(&self) -> &Core {
        self.inner.core()
    }

    /// Runs `work` if the rule admits the caller.
    pub(super) async fn run<T: Send>(
        &self,
        rule: Rule,
        work: BoxFuture<'_, Result<T, Fault>>,
    ) -> Result<T, Fault> {
        self.run_for(rule, work).await.map(|(answer, _)| answer)
    }

    /// Like [`Self::run`], and also returns the rights to filter the answer by.
    pub(super) async fn run_for<T: Send>(
        &self,
        rule: Rule,
        work: BoxFuture<'_, Result<T, Fault>>,
    ) -> Result<(T, Rights), Fault> {
        let mut answer = None;
        let work = async {
            answer = Some(work.await?);
            Ok(())
        };
        let rights = self.supervise(rule, Box::pin(work)).await?;
        Ok((answer.expect("the work has succeeded"), rights))
    }

    /// Admits, runs and records a call. It knows nothing of the answer's type and boxes its future,
    /// so that it is compiled once and not for each call.
    fn supervise<'a>(
        &'a self,
        rule: Rule,
        work: BoxFuture<'a, Result<(), Fault>>,
    ) -> BoxFuture<'a, Result<Rights, Fault>> {
        Box::pin(async move {
            let core = self.core();
            let session = self.session.lock().clone();
            let rights = self.admit(&session, &rule).await?;
            if !self.is_passed_on {
                audit::note_use(core, &session.subject);
            }
            // The SQL port opens its own tracing span.
            let span = if rule.is_change && session.interface == "grpc" {
                let user = Some(rights.principal.to_string()).filter(|name| !name.is_empty());
                tracing::info_span!("request", by = %session.address, user)
            } else {
                tracing::Span::none()
            };
            let call = Arc::new(Call {
                entry: rule.is_change.then(|| rule.entry(core, &session)),
                session,
                rights,
                is_recorded: AtomicBool::new(false),
            });
            let mut record = AuditRecorder {
                guard: self,
                call: &call,
                result: Err(ErrorCode::Unknown),
            };
            let answer = CALL.scope(Arc::clone(&call), work.instrument(span)).await;
            record.result = answer.as_ref().copied().map_err(|fault| fault.code);
            drop(record);
            match answer {
                Ok(()) => Ok(call.rights.clone()),
                Err(fault) => Err(self.failed(&call.session, &rule, fault)),
            }
        })
    }

    /// Returns the caller's rights if they satisfy the rule.
    pub(super) async fn admit(&self, session: &CallerOrigin, rule: &Rule) -> Result<Rights, Fault> {
        let core = self.core();
        let subject = &session.subject;
        let mut checked = self.check(session, rule);
        let needs_leader = match &checked {
            _ if *subject == Subject::Root => false,
            // The right may have been granted a moment ago, through another coordinator.
            Err(_) => !subject.is_anonymous(),
            // With `secure` off, reading and founding work without a leader.
            Ok(rights) if rights.by_default && !matches!(subject, Subject::Token(_)) => {
                rule.is_change && !rule.founds && !is_current(core)
            }
            Ok(_) => !is_current(core),
        };
        if needs_leader {
            if checked.as_ref().is_ok_and(|rights| rights.by_default) {
                // The change was not sent, whatever the cause, so the client may repeat it.
                core.replica.linearizable().await.map_err(|fault| Fault {
                    code: ErrorCode::NoLeader,
                    ..fault
                })?
            } else {
                confirm(core).await?
            }
            checked = self.check(session, rule);
        }
        checked.map_err(|fault| self.failed(session, rule, fault))
    }

    fn check(&self, session: &CallerOrigin, rule: &Rule) -> Result<Rights, Fault> {
        let rights = session.subject.rights(self.core())?;
        rule.check(self.core(), &session.subject, &rights)?;
        Ok(rights)
    }

    /// Records an error if it is a refusal.
    pub(super) fn failed(&self, session: &CallerOrigin, rule: &Rule, fault: Fault) -> Fault {
        if is_refusal(fault.code) && !self.is_passed_on {
            audit::refused(self.core(), rule.entry(self.core(), session), &fault);
        }
        fault
    }
}

fn is_refusal(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::PermissionDenied | ErrorCode::Unauthenticated
    )
}

/// Records a change that no command carried, even if the call is cancelled.
struct AuditRecorder<'a> {
    guard: &'a Guard,
    call: &'a Call,
    result: Result<(), ErrorCode>,
}

impl Drop for AuditRecorder<'_> {
    fn drop(&mut self) {
        let (Some(entry), false) = (&self.call.entry, self.guard.is_passed_on) else {
            return;
        };
        let entry = match self.result {
            Ok(()) if self.call.is_recorded.load(Ordering::Relaxed) => return,
            Ok(()) => entry.clone(),
            Err(code) if is_refusal(code) => return,
            // Only the error's code is recorded, because its message may quote the caller's input.
            Err(code) => AuditEntry {
                result: AuditResult::Failed,
                error: code.as_str().to_owned(),
                ..entry.clone()
            },
        };
        audit::queue(self.guard.core(), entry);
    }
}

/// Whether this coordinator's state is recent enough to read rights from.
pub(super) fn is_current(core: &Core) -> bool {
    core.replica.was_current_within(MAX_STATE_AGE)
}

/// Brings this coordinator's state up to date. The error is safe for strangers.
pub(super) async fn confirm(core: &Core) -> Result<(), Fault> {
    core.replica.linearizable().await.map_err(|_| {
        let message = "this coordinator cannot check credentials, because it cannot reach a leader";
        Fault::new(ErrorCode::NoLeader, message)
            .hint("try again in a moment; the cluster key works without a leader")
    })
}
