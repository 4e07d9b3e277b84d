//! Who may do what: the roles of users, tokens, and allowed stores.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use holdfast_types::{Digest, RoleGrant, SourceName, Timestamp, TokenName, UserName};
use serde::{Deserialize, Serialize};

use crate::audit::AuditEntry;
use crate::ledger::Ledger;

/// Who makes a call, or owns a job or a schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Principal {
    /// A caller without credentials, or the cluster itself.
    #[default]
    Anonymous,
    /// Whoever holds the cluster key.
    Root,
    /// A user.
    User(UserName),
    /// A program with a token of its own.
    Token(TokenName),
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anonymous => Ok(()),
            Self::Root => f.write_str("root"),
            Self::User(name) => name.fmt(f),
            Self::Token(name) => write!(f, "token:{name}"),
        }
    }
}

/// A token. Its secret is stored nowhere.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// Unique in the cluster.
    pub name: TokenName,
    /// The digest of the secret.
    pub digest: Digest,
    /// The roles of a program's token.
    pub grants: BTreeSet<RoleGrant>,
    /// The user that a login token acts as.
    pub user: Option<UserName>,
    /// Who created it.
    pub created_by: Principal,
    /// When it was created.
    pub created_at: Timestamp,
    /// When it stops working.
    pub expires_at: Timestamp,
    /// When it was last used, roughly.
    pub last_used: Option<Timestamp>,
}

impl TokenRecord {
    /// Who a call with this token is from.
    #[must_use]
    pub fn principal(&self) -> Principal {
        match &self.user {
            Some(user) => Principal::User(user.clone()),
            None => Principal::Token(self.name.clone()),
        }
    }
}

/// Stores or KMS keys that callers may name without being admins of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AllowedStore {
    /// A URI without credentials. The coordinator interprets it.
    pub prefix: String,
    /// The source whose backups it is for. `None`: it is for roles on the whole cluster.
    pub source: Option<SourceName>,
}

/// A change to who may do what. Append variants at the end only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// Gives a user a role.
    Grant(UserName, RoleGrant),
    /// Takes a role from a user.
    Revoke(UserName, RoleGrant),
    /// Stores a token, and forgets tokens that are no longer of interest.
    CreateToken {
        /// The token.
        token: Box<TokenRecord>,
        /// For a login token: when the user got the password that was checked. The change is
        /// refused if the user has another one by now.
        password_of: Option<Timestamp>,
    },
    /// Forgets a token.
    RevokeToken(TokenName),
    /// Allows a store.
    Allow(AllowedStore),
    /// Takes that back.
    Disallow(AllowedStore),
    /// Records what a coordinator has collected since its last such change.
    Record {
        /// Calls that no other command carried into the audit log.
        entries: Vec<AuditEntry>,
        /// The digests of tokens that were used.
        used_tokens: Vec<Digest>,
    },
}

impl AccessChange {}

/// The replicated part of access control, apart from the users themselves.
#[derive(Debug, Clone, Default)]
pub(crate) struct AccessState {
    /// A user's set stays when it becomes empty: that user has been granted something before.
    pub(crate) grants: BTreeMap<UserName, BTreeSet<RoleGrant>>,
    pub(crate) tokens: BTreeMap<Digest, Arc<TokenRecord>>,
    pub(crate) stores: BTreeSet<AllowedStore>,
}

impl Ledger {
    /// A user's roles. `None` if the user was never granted one.
    #[must_use]
    pub fn grants_of(&self, user: &UserName) -> Option<&BTreeSet<RoleGrant>> {
        self.access.grants.get(user)
    }

    /// Every role of every user, ordered by user.
    pub fn grants(&self) -> impl Iterator<Item = (&UserName, &RoleGrant)> {
        let users = self.access.grants.iter();
        users.flat_map(|(user, grants)| grants.iter().map(move |grant| (user, grant)))
    }

    /// The token whose secret has this digest. It may have expired.
    #[must_use]
    pub fn token(&self, digest: &Digest) -> Option<&TokenRecord> {
        self.access.tokens.get(digest).map(Arc::as_ref)
    }

    /// Every token.
    pub fn tokens(&self) -> impl Iterator<Item = &TokenRecord> {
        self.access.tokens.values().map(Arc::as_ref)
    }

    /// Every allowed store.
    pub fn allowed_stores(&self) -> impl Iterator<Item = &AllowedStore> {
        self.access.stores.iter()
    }
}
