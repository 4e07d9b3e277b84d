//! Users of the SQL port.

use holdfast_client::Credential;
use holdfast_ledger::{Action, Outcome};
use holdfast_node::{password_matches, verifier_of};
use holdfast_proto::v1;
use holdfast_types::{Fault, ScramVerifier, SealedBytes, Secret, UserName, UserRecord};

use crate::access::last_admin;
use crate::access::login::MAX_ITERATIONS;
use crate::core::Core;
use crate::replica::wrong_outcome;

/// The holder of the cluster key, a process's certificate, a SQL login with a token, and a caller
/// without credentials.
const RESERVED_NAMES: [&str; 4] = ["root", "node", "token", "anonymous"];

/// Creates a user, or changes or removes a user's password.
pub(super) async fn put(core: &Core, request: v1::PutUserRequest) -> Result<v1::User, Fault> {
    let password = Secret::new(request.password);
    let name: UserName = request.name.parse()?;
    if !request.alter {
        check_new_name(&name)?;
    } else if request.no_password {
        last_admin::require_another(core, &name).await?;
    }
    let sealed = if !request.no_password {
        let entropy = core.env.entropy.clone();
        let user = name.clone();
        // Hashing takes milliseconds by design.
        let hashing = core.env.blocking(move || {
            let verifier = verifier_of(password.expose(), entropy.as_ref())?;
            check_new_verifier(&user, &verifier).map(|()| verifier)
        });
        let verifier = hashing.await?;
        core.config.cluster_key.seal_verifier(&name, &verifier)
    } else if password.expose().is_empty() {
        SealedBytes::default()
    } else {
        let message = format!("user {name} is given both a password and no_password");
        return Err(Fault::invalid(message).hint("set only one of them"));
    };
    let now = core.env.clock.now();
    let record = UserRecord {
        sealed,
        created_at: now,
        changed_at: now,
        name: name.clone(),
    };
    let action = Action::PutUser {
        user: record.clone(),
        alter: request.alter,
    };
    match core.replica.propose(action).await? {
        // Prefer the ledger's record if this node has applied it, because an update keeps the
        // creation time.
        Outcome::Done | Outcome::NoOp => Ok(v1::User {
            changed: view(&record).changed,
            ..(core.replica).read(|ledger| view(ledger.user(&name).unwrap_or(&record)))
        }),
        Outcome::Refused(fault) => Err(fault),
        other => Err(wrong_outcome(&other)),
    }
}

/// Refuses a name that the audit log or a login would take for somebody else's.
fn check_new_name(name: &UserName) -> Result<(), Fault> {
    let text = name.as_str();
    let reason = if RESERVED_NAMES.contains(&text.to_lowercase().as_str()) {
        "Holdfast uses that name itself"
    } else if text.contains(':') {
        "a colon ends the name in a login, and marks tokens in the audit log"
    } else if !stringprep::saslprep(text).is_ok_and(|prepared| prepared == text) {
        "it has a character that is invisible, or stands for another"
    } else {
        return Ok(());
    };
    let message = format!("a user cannot be called {}: {reason}", text.escape_debug());
    Err(Fault::invalid(message).hint("choose another name"))
}

/// Refuses a password that cannot log in, or that anybody would try first. Clients may send only the
/// verifier.
fn check_new_verifier(name: &UserName, verifier: &ScramVerifier) -> Result<(), Fault> {
    if verifier.iterations > MAX_ITERATIONS {
        let message = format!("the verifier has more than {MAX_ITERATIONS} iterations");
        return Err(Fault::invalid(message).hint("give the password itself"));
    }
    if password_matches(name.as_str(), verifier) {
        let message = format!("the password of user {name} is the user's name");
        return Err(Fault::invalid(message).hint("choose another password"));
    }
    Ok(())
}

/// Removes a user.
pub(super) async fn forget(core: &Core, name: &str) -> Result<(), Fault> {
    let user = name.parse()?;
    last_admin::require_another(core, &user).await?;
    core.replica.make(Action::DropUser { user }).await
}

/// Lists all users.
pub(super) fn list(core: &Core) -> v1::ListUsersResponse {
    let users = core
        .replica
        .read(|ledger| ledger.users().map(view).collect());
    v1::ListUsersResponse { users }
}

/// Returns the credential that a user's password is checked against. Returns `None` if there are no
/// users and authentication is not required.
pub(crate) fn credential(core: &Core, user: &str) -> Result<Option<Credential>, Fault> {
    let key = &core.config.cluster_key;
    // Treat an invalid name like an unknown one.
    let name: Option<UserName> = user.parse().ok();
    let (found, is_empty) = core.replica.read(|ledger| {
        let found = name.as_ref().and_then(|name| ledger.user(name));
        (found.cloned(), ledger.users().next().is_none())
    });
    // A stranger must not learn that there are no users.
    if is_empty && !core.config.secure {
        return Ok(None);
    }
    // Derive this for every name, so that the timing does not reveal which users exist. Decrypting
    // a real verifier takes only microseconds.
    let nobody = key.verifier_of_nobody(user);
    // A user without a password looks like an unknown one.
    Ok(Some(match found.filter(UserRecord::has_password) {
        Some(record) => Credential {
            verifier: key.open_verifier(&record.name, &record.sealed)?,
            exists: true,
        },
        None => Credential {
            verifier: nobody,
            exists: false,
        },
    }))
}

fn view(record: &UserRecord) -> v1::User {
    v1::User {
        name: record.name.to_string(),
        created: record.created_at.to_string(),
        changed: if record.has_password() {
            record.changed_at.to_string()
        } else {
            String::new()
        },
    }
}
