//! Roles, tokens, allowed stores and the audit log.

use std::sync::Arc;

use holdfast_types::{
    Digest, ErrorCode, Fault, Millis, RoleGrant, SourceName, Timestamp, TokenName, UserName,
};

use super::Apply;
use super::users::unknown as unknown_user;
use crate::access::{AccessChange, AllowedStore, TokenRecord};
use crate::audit::AuditEntry;
use crate::outcome::Outcome;

/// Roles of one user or token.
const MAX_GRANTS: usize = 256;
/// Tokens of programs.
const MAX_TOKENS: usize = 10_000;
/// Login tokens of one user. One more replaces the oldest.
const MAX_LOGINS: usize = 16;
/// How long a program's token stays listed after it has expired.
const EXPIRED_KEPT: Millis = Millis(30 * 24 * 3600 * 1000);
/// Allowed stores.
const MAX_STORES: usize = 4_096;
/// Bytes of an allowed store's prefix.
const MAX_PREFIX: usize = 2_048;

impl Apply<'_> {
    pub(super) fn change_access(&mut self, change: &AccessChange) -> Result<Outcome, Fault> {
        let changed = match change {
            AccessChange::Grant(user, grant) => self.grant_role(user, grant)?,
            AccessChange::Revoke(user, grant) => {
                self.ledger.user(user).ok_or_else(|| unknown_user(user))?;
                let grants = self.ledger.access.grants.get_mut(user);
                grants.is_some_and(|grants| grants.remove(grant))
            }
            AccessChange::CreateToken { token, password_of } => {
                self.check_token(token, *password_of)?;
                self.store_token(token);
                true
            }
            AccessChange::RevokeToken(name) => {
                let digest = self.token_named(name).ok_or_else(|| {
                    Fault::not_found("there is no token of that name")
                        .hint("list the tokens with `holdfast token list`")
                })?;
                self.ledger.access.tokens.remove(&digest).is_some()
            }
            AccessChange::Allow(store) => self.allow_store(store)?,
            AccessChange::Disallow(store) => self.ledger.access.stores.remove(store),
            AccessChange::Record {
                entries,
                used_tokens,
            } => {
                self.record_access(entries, used_tokens);
                true
            }
        };
        Ok(if changed {
            Outcome::Done
        } else {
            Outcome::NoOp
        })
    }

    fn grant_role(&mut self, user: &UserName, grant: &RoleGrant) -> Result<bool, Fault> {
        self.ledger.user(user).ok_or_else(|| unknown_user(user))?;
        self.check_scope(grant.source.as_ref())?;
        if let Some(grants) = self.ledger.grants_of(user)
            && grants.len() >= MAX_GRANTS
            && !grants.contains(grant)
        {
            return Err(too_many_grants());
        }
        let grants = self.ledger.access.grants.entry(user.clone()).or_default();
        Ok(grants.insert(grant.clone()))
    }

    fn check_scope(&self, source: Option<&SourceName>) -> Result<(), Fault> {
        source.map_or(Ok(()), |source| self.registered(source).map(drop))
    }

    fn token_named(&self, name: &TokenName) -> Option<Digest> {
        let found = self.ledger.tokens().find(|token| token.name == *name);
        found.map(|token| token.digest)
    }

    fn check_token(
        &self,
        token: &TokenRecord,
        password_of: Option<Timestamp>,
    ) -> Result<(), Fault> {
        if self.token_named(&token.name).is_some() || self.ledger.token(&token.digest).is_some() {
            let message = format!("token {} exists already", token.name);
            return Err(Fault::new(ErrorCode::AlreadyExists, message)
                .hint("choose another name, or revoke that token first"));
        }
        if token.grants.len() > MAX_GRANTS {
            return Err(too_many_grants());
        }
        for grant in &token.grants {
            self.check_scope(grant.source.as_ref())?;
        }
        if let Some(name) = &token.user {
            let user = self.ledger.user(name).ok_or_else(|| unknown_user(name))?;
            if Some(user.changed_at) != password_of {
                let message = format!("the password of user {name} has just changed");
                return Err(Fault::new(ErrorCode::Unauthenticated, message).hint("log in again"));
            }
            return Ok(());
        }
        let kept = self.ledger.tokens().filter(|token| is_kept(token, self.at));
        if kept.filter(|token| token.user.is_none()).count() >= MAX_TOKENS {
            let message = format!("there are {MAX_TOKENS} tokens already");
            return Err(Fault::precondition(message).hint("revoke one that is no longer used"));
        }
        Ok(())
    }

    fn store_token(&mut self, token: &TokenRecord) {
        let tokens = &mut self.ledger.access.tokens;
        let at = self.at;
        tokens.retain(|_, token| is_kept(token, at));
        let logins = tokens.values();
        let logins = logins.filter(|login| login.user.is_some() && login.user == token.user);
        let logins: Vec<_> = logins
            .map(|login| (login.created_at, login.digest))
            .collect();
        if logins.len() >= MAX_LOGINS
            && let Some((_, oldest)) = logins.iter().min()
        {
            tokens.remove(oldest);
        }
        tokens.insert(token.digest, Arc::new(token.clone()));
    }

    fn allow_store(&mut self, store: &AllowedStore) -> Result<bool, Fault> {
        self.check_scope(store.source.as_ref())?;
        if store.prefix.len() > MAX_PREFIX {
            let message = format!("the prefix is longer than {MAX_PREFIX} bytes");
            return Err(Fault::invalid(message));
        }
        let stores = &mut self.ledger.access.stores;
        if stores.len() >= MAX_STORES && !stores.contains(store) {
            let message = format!("{MAX_STORES} stores are allowed already");
            return Err(Fault::precondition(message).hint("disallow one that is no longer used"));
        }
        Ok(stores.insert(store.clone()))
    }

    fn record_access(&mut self, entries: &[AuditEntry], used_tokens: &[Digest]) {
        for entry in entries {
            self.ledger.audit.append(entry.clone());
        }
        for digest in used_tokens {
            if let Some(token) = self.ledger.access.tokens.get_mut(digest) {
                Arc::make_mut(token).last_used = Some(self.at);
            }
        }
    }

    /// Puts the call behind a command that took effect into the audit log.
    pub(crate) fn record_call(&mut self, call: &AuditEntry, outcome: &Outcome) {
        let mut entry = call.clone();
        if let Outcome::Job { job, .. } = outcome {
            entry.job = Some(*job);
            // A restore or a compaction learns its source from the backup.
            if let Some(source) = self.ledger.job(*job).and_then(|job| job.spec.source()) {
                entry.source = source.to_string();
            }
        }
        self.ledger.audit.append(entry);
    }

    /// Revokes a user's login tokens.
    pub(super) fn end_logins(&mut self, user: &UserName) {
        let tokens = &mut self.ledger.access.tokens;
        tokens.retain(|_, token| token.user.as_ref() != Some(user));
    }

    /// Removes all rights on a source, so that a later source of that name inherits none.
    pub(super) fn forget_rights_on(&mut self, source: &SourceName) {
        let is_other = |scope: &Option<SourceName>| scope.as_ref() != Some(source);
        let access = &mut self.ledger.access;
        access.stores.retain(|store| is_other(&store.source));
        for grants in access.grants.values_mut() {
            grants.retain(|grant| is_other(&grant.source));
        }
        for token in access.tokens.values_mut() {
            if !token.grants.iter().all(|grant| is_other(&grant.source)) {
                let grants = &mut Arc::make_mut(token).grants;
                grants.retain(|grant| is_other(&grant.source));
            }
        }
    }
}

fn is_kept(token: &TokenRecord, now: Timestamp) -> bool {
    match token.user {
        Some(_) => now < token.expires_at,
        None => now < token.expires_at.plus(EXPIRED_KEPT),
    }
}

fn too_many_grants() -> Fault {
    let message = format!("a user or token has at most {MAX_GRANTS} roles");
    Fault::precondition(message).hint("grant the role on the cluster instead")
}
