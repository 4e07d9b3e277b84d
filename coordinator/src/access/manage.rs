//! The calls that manage roles, tokens and allowed stores. The guard has admitted them.

use holdfast_client::TOKEN_PREFIX;
use holdfast_ledger::{AccessChange, Action, AllowedStore, Outcome, Principal, TokenRecord};
use holdfast_proto::v1;
use holdfast_types::{
    Digest, Fault, Millis, Role, RoleGrant, SourceName, Timestamp, TokenName, UserName,
};
use std::collections::BTreeSet;
use std::fmt::Write;
use zeroize::Zeroizing;

use super::call;
use super::last_admin::{self, CLUSTER_ADMIN};
use super::prefix;
use super::rights::{Subject, not_accepted};
use crate::core::Core;
use crate::replica::wrong_outcome;

const HOUR: u64 = 3600 * 1000;
const DAY: u64 = 24 * HOUR;
/// The default and the longest lifetime of a program's token.
const TOKEN_LIFETIME: (Millis, Millis) = (Millis(90 * DAY), Millis(3653 * DAY));
/// The default and the longest lifetime of a login token.
const LOGIN_LIFETIME: (Millis, Millis) = (Millis(12 * HOUR), Millis(30 * DAY));

/// Makes a change. Returns whether everything already was as asked.
async fn change(core: &Core, change: AccessChange) -> Result<bool, Fault> {
    let no_op = match core.replica.propose(Action::Access(change)).await? {
        Outcome::Done => false,
        Outcome::NoOp => true,
        Outcome::Refused(fault) => return Err(fault),
        other => return Err(wrong_outcome(&other)),
    };
    // The caller's next call to this coordinator must see the change, which is made in any case.
    drop(core.replica.linearizable().await);
    Ok(no_op)
}

pub(crate) async fn grant_role(
    core: &Core,
    request: v1::RoleRequest,
) -> Result<v1::RoleResponse, Fault> {
    let grant = RoleGrant::parse(&request.role, &request.source)?;
    let no_op = change(core, AccessChange::Grant(request.user.parse()?, grant)).await?;
    Ok(v1::RoleResponse { no_op })
}

pub(crate) async fn revoke_role(
    core: &Core,
    request: v1::RoleRequest,
) -> Result<v1::RoleResponse, Fault> {
    let grant = RoleGrant::parse(&request.role, &request.source)?;
    let user = request.user.parse()?;
    if grant == CLUSTER_ADMIN {
        last_admin::require_another(core, &user).await?;
    }
    let no_op = change(core, AccessChange::Revoke(user, grant)).await?;
    Ok(v1::RoleResponse { no_op })
}

pub(crate) fn list_grants(core: &Core, user: &str) -> v1::ListGrantsResponse {
    let grants = core.replica.read(|ledger| {
        let grants = ledger.grants();
        let grants = grants.filter(|(name, _)| user.is_empty() || name.as_str() == user);
        let view = |(name, grant): (&UserName, &RoleGrant)| v1::UserGrant {
            user: name.to_string(),
            role: grant.role.to_string(),
            source: wire_text(grant.source.as_ref()),
        };
        grants.map(view).collect()
    });
    v1::ListGrantsResponse { grants }
}

/// Allows or disallows a store.
pub(crate) async fn change_store(
    core: &Core,
    request: v1::AllowedStore,
    make: fn(AllowedStore) -> AccessChange,
) -> Result<v1::AllowStoreResponse, Fault> {
    let source = Some(request.source).filter(|source| !source.is_empty());
    let store = AllowedStore {
        prefix: prefix::normalize(&Zeroizing::new(request.prefix))?,
        source: source.map(SourceName::new).transpose()?,
    };
    let no_op = change(core, make(store)).await?;
    Ok(v1::AllowStoreResponse { no_op })
}

pub(crate) fn list_stores(core: &Core) -> v1::ListAllowedStoresResponse {
    let view = |store: &AllowedStore| v1::AllowedStore {
        prefix: store.prefix.clone(),
        source: wire_text(store.source.as_ref()),
    };
    let stores = core
        .replica
        .read(|ledger| ledger.allowed_stores().map(view).collect());
    v1::ListAllowedStoresResponse { stores }
}

pub(crate) async fn create_token(
    core: &Core,
    request: v1::CreateTokenRequest,
) -> Result<v1::NewToken, Fault> {
    let grants = request.roles.iter();
    let grants = grants.map(|grant| RoleGrant::parse(&grant.role, &grant.source));
    let grants: BTreeSet<RoleGrant> = grants.collect::<Result<_, _>>()?;
    if grants.is_empty() {
        return Err(Fault::invalid("a token needs a role")
            .hint("give it viewer, operator, restorer, promoter or admin"));
    }
    let name = match request.name.as_str() {
        "" => drawn_name(core, "token")?,
        name if name.starts_with(TOKEN_PREFIX) => {
            let message = format!("a token's name cannot start with {TOKEN_PREFIX}");
            return Err(Fault::invalid(message));
        }
        name => name.parse()?,
    };
    let lifetime = lifetime(request.lifetime_ms, TOKEN_LIFETIME)?;
    issue(core, name, lifetime, grants, None).await
}

pub(crate) async fn login(core: &Core, request: v1::LoginRequest) -> Result<v1::NewToken, Fault> {
    // A login needs a password. If a token could be exchanged for a new token, access would never
    // expire.
    let Subject::Password(user, since) = subject() else {
        let message = "logging in needs a user's name and password";
        return Err(Fault::invalid(message));
    };
    let lifetime = lifetime(request.lifetime_ms, LOGIN_LIFETIME)?;
    let name = drawn_name(core, "login")?;
    issue(core, name, lifetime, BTreeSet::new(), Some((user, since))).await
}

fn drawn_name(core: &Core, kind: &str) -> Result<TokenName, Fault> {
    TokenName::new(format!("{kind}-{:012x}", core.env.entropy.next_u64() >> 16))
}

fn lifetime(millis: u64, (default, longest): (Millis, Millis)) -> Result<Millis, Fault> {
    match Millis(millis) {
        Millis(0) => Ok(default),
        given if given <= longest => Ok(given),
        _ => {
            let message = format!("this token can last at most {} days", longest.0 / DAY);
            Err(Fault::invalid(message))
        }
    }
}

async fn issue(
    core: &Core,
    name: TokenName,
    lifetime: Millis,
    grants: BTreeSet<RoleGrant>,
    login: Option<(UserName, Timestamp)>,
) -> Result<v1::NewToken, Fault> {
    let mut random = Zeroizing::new([0u8; 32]);
    core.env.entropy.fill(random.as_mut());
    let mut secret = String::with_capacity(TOKEN_PREFIX.len() + 2 * random.len());
    secret.push_str(TOKEN_PREFIX);
    for byte in random.iter() {
        // Writing to a string cannot fail.
        let _ = write!(secret, "{byte:02x}");
    }
    let (now, (user, password_of)) = (core.env.clock.now(), login.unzip());
    let token = Box::new(TokenRecord {
        name,
        digest: Digest::of(secret.as_bytes()),
        grants,
        user,
        created_by: call::current().map_or(Principal::Root, |call| call.rights.principal.clone()),
        created_at: now,
        expires_at: now.plus(lifetime),
        last_used: None,
    });
    let view = token_view(&token, now);
    change(core, AccessChange::CreateToken { token, password_of }).await?;
    Ok(v1::NewToken {
        token: Some(view),
        secret,
    })
}

pub(crate) fn list_tokens(core: &Core) -> v1::ListTokensResponse {
    let now = core.env.clock.now();
    let mut tokens: Vec<v1::Token> = core.replica.read(|ledger| {
        ledger
            .tokens()
            .map(|token| token_view(token, now))
            .collect()
    });
    tokens.sort_by(|a, b| a.name.cmp(&b.name));
    v1::ListTokensResponse { tokens }
}

pub(crate) async fn revoke_token(core: &Core, name: &str) -> Result<(), Fault> {
    let name = match (name, subject()) {
        ("", Subject::Token(digest)) => {
            let name = core
                .replica
                .read(|ledger| Some(ledger.token(&digest)?.name.clone()));
            name.ok_or_else(not_accepted)?
        }
        (name, _) if name.is_empty() || name.starts_with(TOKEN_PREFIX) => {
            return Err(Fault::invalid("give the token's name")
                .hint("list the tokens with `holdfast token list`"));
        }
        (name, _) => name.parse()?,
    };
    change(core, AccessChange::RevokeToken(name))
        .await
        .map(drop)
}

pub(crate) fn who_am_i(core: &Core) -> v1::Caller {
    let subject = subject();
    let (name, roles) = match call::current() {
        Some(call) => (call.rights.principal.clone(), views(&call.rights.grants)),
        None => {
            let role = Role::Admin.to_string();
            let source = String::new();
            (Principal::Root, vec![v1::RoleGrant { role, source }])
        }
    };
    let expires = match &subject {
        Subject::Token(digest) => core
            .replica
            .read(|ledger| Some(ledger.token(digest)?.expires_at)),
        _ => None,
    };
    v1::Caller {
        name: name.to_string(),
        method: subject.method().to_owned(),
        roles,
        expires: wire_text(expires.as_ref()),
        authentication_required: core.config.secure,
    }
}

/// Returns the identity that the caller has proved. A caller in this process that bypasses the
/// guard holds the cluster key.
fn subject() -> Subject {
    call::current().map_or(Subject::Root, |call| call.session.subject.clone())
}

fn token_view(token: &TokenRecord, now: Timestamp) -> v1::Token {
    v1::Token {
        name: token.name.to_string(),
        roles: views(&token.grants),
        user: wire_text(token.user.as_ref()),
        created_by: token.created_by.to_string(),
        created: token.created_at.to_string(),
        expires: token.expires_at.to_string(),
        expired: now >= token.expires_at,
        last_used: wire_text(token.last_used.as_ref()),
    }
}

fn views(grants: &BTreeSet<RoleGrant>) -> Vec<v1::RoleGrant> {
    let view = |grant: &RoleGrant| v1::RoleGrant {
        role: grant.role.to_string(),
        source: wire_text(grant.source.as_ref()),
    };
    grants.iter().map(view).collect()
}

fn wire_text(value: Option<&impl ToString>) -> String {
    value.map(ToString::to_string).unwrap_or_default()
}
