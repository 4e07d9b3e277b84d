//! A session, and the rights that it has at present.

use holdfast_ledger::{Job, Ledger, Principal, TokenRecord};
use holdfast_types::{Digest, ErrorCode, Fault, Role, RoleGrant, SourceName, Timestamp, UserName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The identity that a caller has proved. Roles are not included, because they are looked up for
/// each call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Subject {
    /// Nothing.
    Anonymous,
    /// Nothing, but the front end trusts the connection.
    Trusted,
    /// The caller holds the cluster key.
    Root,
    /// The caller holds this user's client certificate.
    Certificate(UserName),
    /// The caller knows the password that this user got at this time.
    Password(UserName, Timestamp),
    /// The caller knows the token with this digest.
    Token(Digest),
}

/// A caller, and where it comes from.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CallerOrigin {
    pub(super) subject: Subject,
    /// The client's `host:port`.
    pub(super) address: String,
    /// `grpc`, `sql` or `http`.
    pub(super) interface: String,
}

/// The current rights of a session.
#[derive(Debug, Clone)]
pub(super) struct Rights {
    pub(super) principal: Principal,
    pub(super) grants: BTreeSet<RoleGrant>,
    /// The caller is an admin only because authentication is not required.
    pub(super) by_default: bool,
}

impl Subject {
    pub(super) fn method(&self) -> &'static str {
        match self {
            Self::Anonymous => "none",
            Self::Trusted => "trust",
            Self::Root => "key",
            Self::Certificate(_) => "certificate",
            Self::Password(..) => "password",
            Self::Token(_) => "token",
        }
    }

    pub(super) fn is_anonymous(&self) -> bool {
        matches!(self, Self::Anonymous | Self::Trusted)
    }

    /// The name to record for the subject, even if it has lost its rights.
    pub(super) fn principal(&self, ledger: &Ledger) -> Principal {
        match self {
            Self::Anonymous | Self::Trusted => Principal::Anonymous,
            Self::Root => Principal::Root,
            Self::Certificate(user) | Self::Password(user, _) => Principal::User(user.clone()),
            Self::Token(digest) => ledger
                .token(digest)
                .map(TokenRecord::principal)
                .unwrap_or_default(),
        }
    }
}

impl CallerOrigin {
    /// The client's address without its port.
    pub(super) fn host(&self) -> &str {
        let host = self.address.rsplit_once(':').map(|(host, _)| host);
        host.unwrap_or(&self.address).trim_matches(['[', ']'])
    }
}

impl Rights {
    /// Whether a role covers this source, or with `None` the whole cluster.
    pub(super) fn has(&self, role: Role, source: Option<&str>) -> bool {
        self.grants.iter().any(|grant| {
            let scope = grant.source.as_ref().map(SourceName::as_str);
            grant.role.includes(role) && (scope.is_none() || scope == source)
        })
    }

    /// Whether the caller has a role on the cluster or on any source.
    pub(super) fn has_anywhere(&self, role: Role) -> bool {
        self.grants.iter().any(|grant| grant.role.includes(role))
    }

    pub(super) fn is_admin(&self) -> bool {
        self.has(Role::Admin, None)
    }

    pub(super) fn sees(&self, source: &str) -> bool {
        self.has(Role::Viewer, Some(source))
    }

    pub(super) fn sees_scope(&self, scope: Option<&SourceName>) -> bool {
        self.has(Role::Viewer, scope.map(SourceName::as_str))
    }

    pub(super) fn is_user(&self, name: &str) -> bool {
        matches!(&self.principal, Principal::User(user) if user.as_str() == name)
    }

    pub(super) fn owns(&self, owner: &Principal) -> bool {
        *owner != Principal::Anonymous && *owner == self.principal
    }

    /// The error for a missing right. `needed` completes "this needs …".
    pub(super) fn denied(&self, needed: impl std::fmt::Display) -> Fault {
        let message = format!(
            "permission denied for {}: this needs {needed}",
            self.principal
        );
        Fault::new(ErrorCode::PermissionDenied, message)
            .hint("ask an admin of the cluster; `holdfast whoami` shows your roles")
    }
}

/// Returns the error for all wrong credentials. The error does not reveal whether the user or token
/// exists.
pub(super) fn not_accepted() -> Fault {
    Fault::new(ErrorCode::Unauthenticated, "authentication failed")
        .hint("the credentials are wrong or no longer valid: log in again, or use another token")
}

pub(super) fn no_credentials() -> Fault {
    Fault::new(
        ErrorCode::Unauthenticated,
        "this cluster requires authentication",
    )
    .hint(
        "run `holdfast login`, or use a token, a client certificate or the cluster key; on the \
         cluster's machine, run the command as the user who started it, or with sudo for the service",
    )
}

pub(super) fn expired(at: Timestamp) -> Fault {
    Fault::new(
        ErrorCode::Unauthenticated,
        format!("the token expired at {at}"),
    )
    .hint("log in again, or ask an admin for a new token")
}

/// Requires one of the roles on a source, or with `None` on the cluster.
pub(super) fn require(rights: &Rights, roles: &[Role], source: Option<&str>) -> Result<(), Fault> {
    if roles.iter().any(|role| rights.has(*role, source)) {
        return Ok(());
    }
    Err(rights.denied(match source.map(str::parse::<SourceName>) {
        Some(Ok(source)) => format!("{} on source {source}", list_roles(roles)),
        _ => format!("{} on the cluster", list_roles(roles)),
    }))
}

pub(super) fn list_roles(roles: &[Role]) -> String {
    let names: Vec<&str> = roles.iter().map(|role| role.as_str()).collect();
    format!("the role {}", names.join(" or "))
}

/// Verifications and expiries have no source, so roles on one source see only their own.
pub(super) fn sees_job(rights: &Rights, job: &Job) -> bool {
    match job.spec().source() {
        Some(source) => rights.sees(source.as_str()),
        None => {
            rights.has(Role::Viewer, None)
                || rights.owns(job.owner()) && rights.has_anywhere(Role::Viewer)
        }
    }
}
