//! `holdfast login`, `logout` and `whoami`.

use holdfast_client::{ControlApi, Credentials, v1};
use holdfast_env::is_loopback;
use holdfast_node::presented_authority;
use holdfast_types::{ErrorCode, Fault, Secret};
use serde_json::json;
use std::io::Write;

use crate::args::LoginArgs;
use crate::context::Context;
use crate::credentials::Connector;
use crate::exit::Exit;
use crate::password;
use crate::profile::Profile;
use crate::text_file::read_line;
use crate::views::caller_text;

fn profile_path() -> Result<String, Fault> {
    Profile::path().ok_or_else(|| {
        Fault::invalid("there is no home directory for the profile")
            .hint("name a file in HOLDFAST_PROFILE")
    })
}

pub(super) async fn login(context: &Context, arguments: LoginArgs) -> Result<Exit, Fault> {
    let env = &context.env;
    let path = profile_path()?;
    // A damaged profile is replaced.
    let previous = Profile::read(&path).ok().flatten();
    let previous = previous.filter(|profile| profile.covers(context.named_coordinators()));
    let coordinators = match (&previous, context.named_coordinators()) {
        (Some(profile), []) => profile.coordinators.clone(),
        _ => context.coordinators.clone(),
    };
    let user = arguments
        .name
        .or_else(|| context.credentials.user.clone())
        .or_else(|| previous.as_ref().map(|profile| profile.user.clone()))
        .ok_or_else(|| Fault::invalid("no user is named").hint("run `holdfast login USER`"))?;
    let authority = match arguments.ca_fingerprint.as_deref() {
        Some(expected) => Some(confirmed_authority(context, &coordinators, Some(expected)).await?),
        None => {
            let given = context.credentials.authority(env).await?;
            match given.or(previous.and_then(|profile| profile.authority)) {
                None if coordinators.iter().all(|address| is_loopback(address)) => None,
                None => Some(confirmed_authority(context, &coordinators, None).await?),
                known => known,
            }
        }
    };
    let password = match &arguments.password_file {
        Some(file) => Secret::new(read_line(env, file, "password").await?),
        None => {
            password::ask_for(&user).map_err(|fault| fault.hint("give it with --password-file"))?
        }
    };
    let credentials = Credentials::Password {
        user: user.clone(),
        password,
    };
    let connector = Connector::trusting(env, authority.clone(), Some(credentials)).await?;
    let request = v1::LoginRequest {
        lifetime_ms: arguments.expires.0,
    };
    let created = connector.client(&coordinators)?.login(request).await?;
    let profile = Profile {
        coordinators,
        user,
        expires: created.token.unwrap_or_default().expires,
        token: Secret::new(created.secret),
        authority,
        directory: None,
    };
    profile.write(env, &path).await?;
    for name in [
        "HOLDFAST_TOKEN",
        "HOLDFAST_TOKEN_FILE",
        "HOLDFAST_USER",
        "HOLDFAST_CERTS_DIR",
        "HOLDFAST_KEY_FILE",
    ] {
        if std::env::var_os(name).is_some_and(|value| !value.is_empty()) {
            context
                .output
                .warning(&format!("{name} overrides this login: unset it"));
        }
    }
    let Profile { user, expires, .. } = &profile;
    let view = json!({ "user": user, "expires": expires, "profile": path });
    context
        .output
        .result(&view, || format!("logged in as {user} until {expires}"));
    Ok(Exit::Ok)
}

/// Returns the authority that the cluster presents, if it has the expected fingerprint or a person
/// confirms it.
async fn confirmed_authority(
    context: &Context,
    coordinators: &[String],
    expected: Option<&str>,
) -> Result<String, Fault> {
    let mut presented = Err(Fault::invalid("no coordinator is named").hint("give --coordinator"));
    for address in coordinators {
        presented = presented_authority(&context.env, address).await;
        if presented.is_ok() {
            break;
        }
    }
    let (authority, info) = presented?;
    let actual = info.fingerprint;
    let compare = "`holdfast cert show-ca` prints the right one on a coordinator's machine";
    if let Some(expected) = expected {
        if expected
            .trim()
            .replace(':', "")
            .eq_ignore_ascii_case(&actual)
        {
            return Ok(authority);
        }
        let message =
            format!("the cluster's certificate authority has another fingerprint: {actual}");
        let hint = format!("check the address and the fingerprint; {compare}");
        return Err(Fault::new(ErrorCode::WrongCluster, message).hint(hint));
    }
    let unknown =
        format!("the cluster presents a certificate authority with the fingerprint {actual}");
    if context.output.can_ask() {
        let mut reply = String::new();
        let asked = write!(
            std::io::stderr(),
            "{unknown}\n{compare}\nTrust it? (yes/no) "
        )
        .and_then(|()| std::io::stdin().read_line(&mut reply));
        if asked.is_ok() && reply.trim().eq_ignore_ascii_case("yes") {
            return Ok(authority);
        }
    }
    Err(Fault::invalid(format!("{unknown}, which is not confirmed"))
        .hint(format!("give --ca-file, or --ca-fingerprint; {compare}")))
}

pub(super) async fn logout(context: &Context) -> Result<Exit, Fault> {
    let env = &context.env;
    let path = profile_path()?;
    let Some(profile) = Profile::read(&path)? else {
        let view = json!({ "user": null, "revoked": false });
        context.output.result(&view, || "not logged in".to_owned());
        return Ok(Exit::Ok);
    };
    let revoke = async {
        let token = Some(Credentials::Token(profile.token.clone()));
        let connector = Connector::trusting(env, profile.authority.clone(), token).await?;
        connector
            .client(&profile.coordinators)?
            .revoke_token("")
            .await
    };
    let revoked = revoke.await;
    env.disk
        .remove(&path)
        .map_err(|error| Fault::unavailable(format!("cannot remove {path}: {error}")))?;
    let Profile { user, expires, .. } = &profile;
    if let Some(fault) = revoked
        .as_ref()
        .err()
        .filter(|fault| fault.code != ErrorCode::Unauthenticated)
    {
        let reason = &fault.message;
        let text = format!("the token was not revoked, and is valid until {expires}: {reason}");
        context.output.warning(&text);
    }
    let view = json!({ "user": user, "revoked": revoked.is_ok() });
    context
        .output
        .result(&view, || format!("{user} is logged out"));
    Ok(Exit::Ok)
}

pub(super) async fn whoami(context: &Context) -> Result<Exit, Fault> {
    let caller = context.client()?.who_am_i().await?;
    context
        .output
        .result(&caller, || caller_text(&caller, &context.coordinators));
    Ok(Exit::Ok)
}
