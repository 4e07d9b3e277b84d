//! The audit entries that are not in the ledger yet.

use holdfast_ledger::{AuditEntry, AuditResult};
use holdfast_types::Digest;
use std::collections::BTreeSet;

/// The audit entries and uses of tokens that wait for the next proposal.
#[derive(Debug, Default)]
pub(super) struct Pending {
    pub(super) entries: Vec<AuditEntry>,
    pub(super) used_tokens: BTreeSet<Digest>,
}

impl Pending {
    pub(super) fn add(&mut self, mut entry: AuditEntry) {
        let bound = match entry.result {
            AuditResult::Ok => 512,
            AuditResult::Failed | AuditResult::Denied => 64,
            AuditResult::Unauthenticated => 16,
        };
        let alike = self
            .entries
            .iter()
            .filter(|pending| pending.result == entry.result);
        if alike.count() >= bound && !self.entries.iter().any(|pending| is_same(pending, &entry)) {
            entry = AuditEntry {
                at: entry.at,
                action: "Other".to_owned(),
                detail: "too many different calls to list".to_owned(),
                result: entry.result,
                count: entry.count,
                ..AuditEntry::default()
            };
        }
        match self
            .entries
            .iter_mut()
            .find(|pending| is_same(pending, &entry))
        {
            Some(same) => same.count = same.count.saturating_add(entry.count),
            None => self.entries.push(entry),
        }
    }
}

fn is_same(a: &AuditEntry, b: &AuditEntry) -> bool {
    (a.result, &a.address, &a.caller, &a.action) == (b.result, &b.address, &b.caller, &b.action)
        && (&a.method, &a.interface, &a.source) == (&b.method, &b.interface, &b.source)
        && (&a.detail, &a.error) == (&b.detail, &b.error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_summed_up_and_displaces_nothing() {
        let mut pending = Pending::default();
        let entry = |result, host: u32| AuditEntry {
            address: host.to_string(),
            result,
            count: 1,
            ..AuditEntry::default()
        };
        for attempt in 0..10_000 {
            pending.add(entry(AuditResult::Unauthenticated, attempt % 1000));
        }
        assert_eq!(pending.entries.len(), 17);
        assert_eq!(pending.entries[0].count, 10);
        assert_eq!(
            pending.entries.iter().map(|entry| entry.count).sum::<u64>(),
            10_000
        );
        pending.add(entry(AuditResult::Denied, 7));
        assert_eq!(pending.entries.last(), Some(&entry(AuditResult::Denied, 7)));
    }
}
