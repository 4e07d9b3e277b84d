//! The audit log: who did what, from where, when, and with which result.

use std::collections::VecDeque;
use std::sync::Arc;

use holdfast_types::{JobId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::access::Principal;
use crate::ledger::Ledger;

/// The longest `detail` of an entry, in bytes.
const MAX_DETAIL: usize = 512;
/// The longest of its other texts, in bytes.
const MAX_TEXT: usize = 200;

/// How a call ended. Append variants at the end only.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AuditResult {
    /// It succeeded.
    #[default]
    Ok,
    /// It was allowed, and failed.
    Failed,
    /// The caller lacked a right.
    Denied,
    /// The caller's credentials were wrong or missing.
    Unauthenticated,
}

impl AuditResult {
    /// Every result.
    pub const ALL: [Self; 4] = [Self::Ok, Self::Failed, Self::Denied, Self::Unauthenticated];

    /// The name that users see.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed => "failed",
            Self::Denied => "denied",
            Self::Unauthenticated => "unauthenticated",
        }
    }

    /// How many entries with this result the log keeps. Each result has its own bound, so that a
    /// flood of refused attempts displaces no change.
    #[must_use]
    pub fn kept(self) -> usize {
        match self {
            Self::Ok => 20_000,
            Self::Failed | Self::Denied | Self::Unauthenticated => 2_000,
        }
    }
}

/// One call, or several equal ones. It never holds a secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// Assigned by the ledger, from 1 on.
    pub id: u64,
    /// When the first call arrived.
    pub at: Timestamp,
    /// Who called.
    pub caller: Principal,
    /// How the caller authenticated.
    pub method: String,
    /// The client's host.
    pub address: String,
    /// The protocol.
    pub interface: String,
    /// The call's name.
    pub action: String,
    /// The source that it concerns, or empty.
    pub source: String,
    /// Its arguments.
    pub detail: String,
    /// How it ended.
    pub result: AuditResult,
    /// Why it did not succeed.
    pub error: String,
    /// The job that it created.
    pub job: Option<JobId>,
    /// How many calls the entry stands for.
    pub count: u64,
}

impl AuditEntry {
    /// Cuts the texts to their bounds.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        for (text, bound) in [
            (&mut self.method, MAX_TEXT),
            (&mut self.address, MAX_TEXT),
            (&mut self.interface, MAX_TEXT),
            (&mut self.action, MAX_TEXT),
            (&mut self.source, MAX_TEXT),
            (&mut self.error, MAX_TEXT),
            (&mut self.detail, MAX_DETAIL),
        ] {
            let end = (0..=bound).rev().find(|end| text.is_char_boundary(*end));
            text.truncate(end.unwrap_or(0));
            text.shrink_to_fit();
        }
        self
    }
}

/// The newest entries of each result, oldest first.
#[derive(Debug, Clone, Default)]
pub(crate) struct AuditLog([VecDeque<Arc<AuditEntry>>; AuditResult::ALL.len()]);

impl AuditLog {
    /// Appends an entry under the next id.
    pub(crate) fn append(&mut self, entry: AuditEntry) {
        let newest = self.0.iter().filter_map(VecDeque::back);
        let id = newest.map(|entry| entry.id).max().unwrap_or(0) + 1;
        self.insert(AuditEntry { id, ..entry }.bounded());
    }

    /// Appends an entry that has its id.
    pub(crate) fn insert(&mut self, entry: AuditEntry) {
        let entries = &mut self.0[entry.result as usize];
        if entries.len() >= entry.result.kept() {
            entries.pop_front();
        }
        entries.push_back(Arc::new(entry));
    }

    /// Every entry, grouped by result.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &AuditEntry> {
        self.0.iter().flatten().map(Arc::as_ref)
    }
}

impl Ledger {
    /// The audit log, newest first.
    pub fn audit(&self) -> impl Iterator<Item = &Arc<AuditEntry>> {
        let mut lists = self
            .audit
            .0
            .each_ref()
            .map(|entries| entries.iter().rev().peekable());
        std::iter::from_fn(move || {
            let heads = lists.iter_mut();
            let heads = heads.filter_map(|list| Some((list.peek()?.id, list)));
            heads.max_by_key(|(id, _)| *id)?.1.next()
        })
    }
}
