//! Checks a caller's credentials, and starts a session.

use async_trait::async_trait;
use holdfast_client::{ControlApi, Credential, Credentials, Interface, Logins, Origin, Proof};
use holdfast_env::{Identity, is_loopback};
use holdfast_ledger::Principal;
use holdfast_node::password_matches;
use holdfast_proto::Peer;
use holdfast_types::{Digest, ErrorCode, Fault, ScramVerifier, Secret, UserName};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::SemaphorePermit;
use tonic::metadata::MetadataMap;

use super::call::CALLER;
use super::guard::{confirm, is_current};
use super::rights::{Subject, not_accepted};
use super::shares::Share;
use super::{CallerOrigin, Guard, audit};
use crate::api::{Coordinator, PASSED_ON, users};
use crate::core::Core;

/// How long the answer to a wrong password waits.
const PENALTY: Duration = Duration::from_secs(1);
/// The most rounds that the server hashes a password with. A user may choose the verifier.
pub(crate) const MAX_ITERATIONS: u32 = 1_000_000;

#[async_trait]
impl Logins for Coordinator {
    fn requires_authentication(&self) -> bool {
        self.core().config.secure
    }

    async fn credential(&self, user: &str) -> Result<Option<Credential>, Fault> {
        // An old state could accept a dropped user, or a former password.
        self.freshen().await?;
        users::credential(self.core(), user)
    }

    async fn log_in(&self, origin: Origin, proof: Proof) -> Result<Arc<dyn ControlApi>, Fault> {
        let session = authenticate(self.core(), origin, proof).await?;
        Ok(Arc::new(Guard::new(self.clone(), session, false)))
    }
}

/// Returns the API of the caller of a gRPC request.
pub(crate) async fn of_request(
    api: &Coordinator,
    peer: &Peer,
    headers: &MetadataMap,
) -> Result<Guard, Fault> {
    let core = api.core();
    let identity = peer.identity.get();
    let is_plaintext = *identity == Identity::Plaintext;
    let is_node = *identity == Identity::Node;
    let answering = if is_node && headers.contains_key(PASSED_ON) {
        api.local()
    } else {
        api.clone()
    };
    if is_node && let Some(caller) = headers.get_bin(CALLER) {
        let bytes = caller.to_bytes().map_err(|_| not_accepted())?;
        let session = serde_json::from_slice(&bytes).map_err(|_| not_accepted())?;
        return Ok(Guard::new(answering, session, true));
    }
    let origin = Origin {
        address: peer.address.clone(),
        interface: Interface::Grpc,
    };
    let proof = match headers.get("authorization") {
        None => Proof::Connection(identity.clone()),
        Some(_) if is_plaintext && !is_loopback(&peer.address) => {
            let message = "credentials from another machine need TLS";
            let fault = Fault::new(ErrorCode::Unauthenticated, message)
                .hint("connect with TLS, and replace the credentials that were just sent");
            return Err(refuse(core, &anonymous(origin), fault));
        }
        Some(header) => Proof::Header(Secret::new(header.to_str().unwrap_or_default())),
    };
    let session = authenticate(core, origin, proof).await?;
    Ok(Guard::new(answering, session, false))
}

fn anonymous(origin: Origin) -> CallerOrigin {
    let interface = match origin.interface {
        Interface::Grpc => "grpc",
        Interface::Sql => "sql",
        Interface::Http => "http",
    };
    CallerOrigin {
        subject: Subject::Anonymous,
        address: origin.address,
        interface: interface.to_owned(),
    }
}

async fn authenticate(core: &Core, origin: Origin, proof: Proof) -> Result<CallerOrigin, Fault> {
    let mut session = anonymous(origin);
    session.subject = match proof {
        Proof::Connection(Identity::Plaintext | Identity::Anonymous) => Subject::Anonymous,
        Proof::Trusted => Subject::Trusted,
        Proof::Connection(Identity::Node) => Subject::Root,
        // As in CockroachDB, `client.root.crt` is the built-in admin's.
        Proof::Connection(Identity::User(name)) if name == "root" => Subject::Root,
        Proof::Connection(Identity::User(name)) => match name.parse() {
            Ok(name) => Subject::Certificate(name),
            Err(_) => return Err(refuse(core, &session, not_accepted())),
        },
        Proof::Header(header) => match Credentials::from_header(header.expose()) {
            Some(credentials) => subject_of(core, &session, credentials).await?,
            None => return Err(refuse(core, &session, not_accepted())),
        },
        Proof::Credentials(credentials) => subject_of(core, &session, credentials).await?,
        Proof::Scram { user, matched } => conclude(core, &session, &user, matched).await?,
    };
    let mut rights = session.subject.rights(core);
    let is_in_ledger = !session.subject.is_anonymous() && session.subject != Subject::Root;
    if is_in_ledger && (rights.is_err() || !is_current(core)) {
        // The user or token may be newer, or older, than this coordinator's state.
        let _permit = slow_login(core, &session)?;
        confirm(core).await?;
        rights = session.subject.rights(core);
    }
    match rights {
        Ok(_) => Ok(session),
        Err(fault) => Err(refuse(core, &session, fault)),
    }
}

async fn subject_of(
    core: &Core,
    session: &CallerOrigin,
    credentials: Credentials,
) -> Result<Subject, Fault> {
    match credentials {
        // A token has 256 random bits. It cannot be guessed, and the time of a look-up by its
        // digest reveals nothing about it.
        Credentials::Token(token) => Ok(Subject::Token(Digest::of(token.expose().as_bytes()))),
        Credentials::Password { user, password } => {
            let now = core.env.clock.monotonic();
            let wait = core.access.throttle.lock().wait(&user, session.host(), now);
            let matched = match wait {
                Some(_) => check_password(core, session, &user, password).await?,
                None => return Err(refuse_password(core, session, &user, too_many())),
            };
            conclude(core, session, &user, matched).await
        }
    }
}

/// Returns the verifier that the password fits. An unknown user takes as long as a known one.
async fn check_password(
    core: &Core,
    session: &CallerOrigin,
    user: &str,
    password: Secret,
) -> Result<Option<ScramVerifier>, Fault> {
    let _permit = slow_login(core, session)?;
    confirm(core).await?;
    let Some(Credential { verifier, .. }) = users::credential(core, user)? else {
        return Ok(None);
    };
    // The hash keeps its permit even if the client goes away.
    let permit = Arc::clone(&core.access.hashes).acquire_owned().await;
    let hashing = core.env.blocking(move || {
        let _permit = permit;
        let fits =
            verifier.iterations <= MAX_ITERATIONS && password_matches(password.expose(), &verifier);
        fits.then_some(verifier)
    });
    Ok(hashing.await)
}

/// Ends an attempt with a password, when its turn has come.
async fn conclude(
    core: &Core,
    session: &CallerOrigin,
    user: &str,
    matched: Option<ScramVerifier>,
) -> Result<Subject, Fault> {
    let subject = matched.and_then(|matched| {
        let name: UserName = user.parse().ok()?;
        let record = core.replica.read(|ledger| ledger.user(&name).cloned())?;
        // The password may have changed during the exchange.
        let current = core.config.cluster_key.open_verifier(&name, &record.sealed);
        (current.ok()? == matched).then_some(Subject::Password(name, record.changed_at))
    });
    let now = core.env.clock.monotonic();
    let wait = core
        .access
        .throttle
        .lock()
        .take_turn(user, session.host(), subject.is_some(), now);
    let Some(wait) = wait else {
        return Err(refuse_password(core, session, user, too_many()));
    };
    // The failure is recorded before the wait, because the client may disconnect during the wait.
    let result = subject.ok_or_else(|| refuse_password(core, session, user, not_accepted()));
    let wait = wait
        + if result.is_ok() {
            Duration::ZERO
        } else {
            PENALTY
        };
    if !wait.is_zero() {
        tokio::time::sleep(wait).await;
    }
    result
}

fn slow_login<'a>(
    core: &'a Core,
    session: &CallerOrigin,
) -> Result<(Share, SemaphorePermit<'a>), Fault> {
    let share = core.access.slow_logins_of_hosts.take(&session.address);
    share
        .zip(core.access.slow_logins.try_acquire().ok())
        .ok_or_else(|| {
            Fault::new(
                ErrorCode::ResourceExhausted,
                "too many logins are in progress",
            )
            .hint("try again in a moment")
        })
}

fn too_many() -> Fault {
    let message = "too many wrong passwords came from this address";
    Fault::new(ErrorCode::ResourceExhausted, message).hint("try again in a few seconds")
}

fn refuse(core: &Core, session: &CallerOrigin, fault: Fault) -> Fault {
    audit::refused(core, session.entry(core, "Authenticate"), &fault);
    fault
}

/// Records the name only if it is a user's. Otherwise it may be a password in the wrong field.
fn refuse_password(core: &Core, session: &CallerOrigin, user: &str, fault: Fault) -> Fault {
    let name = user.parse::<UserName>().ok();
    let name = name.filter(|name| core.replica.read(|ledger| ledger.user(name).is_some()));
    let mut entry = session.entry(core, "Authenticate");
    entry.caller = name.map_or(Principal::Anonymous, Principal::User);
    "password".clone_into(&mut entry.method);
    audit::refused(core, entry, &fault);
    fault
}
