//! A1: no right outlives its user or its source.

use holdfast_types::SourceName;

use super::{InvariantId, Violations};
use crate::ledger::Ledger;

pub(super) fn check(ledger: &Ledger, findings: &mut Violations) {
    let tokens = ledger.tokens().filter_map(|token| token.user.as_ref());
    for user in ledger.access.grants.keys().chain(tokens) {
        findings.expect(InvariantId::A1, ledger.user(user).is_some(), || {
            format!("user {user} is gone, but has roles or tokens")
        });
    }
    let grants = ledger.grants().map(|(_, grant)| grant);
    let grants = grants.chain(ledger.tokens().flat_map(|token| &token.grants));
    let stores = ledger.allowed_stores().map(|store| &store.source);
    let scopes = grants.map(|grant| &grant.source).chain(stores);
    for source in scopes.filter_map(Option::<SourceName>::as_ref) {
        findings.expect(InvariantId::A1, ledger.source(source).is_some(), || {
            format!("source {source} is gone, but rights on it remain")
        });
    }
}
