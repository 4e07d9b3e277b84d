//! Logins: by client certificate, password or token, or by where the client connects from.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, Bytes};
use holdfast_client::{ControlApi, Credential, Credentials, Interface, Origin, Proof};
use holdfast_env::{Identity, is_loopback};
use holdfast_types::{ErrorCode, Secret};
use pgwire::messages::startup::{Authentication, PasswordMessageFamily};
use pgwire::messages::{PgWireBackendMessage, PgWireFrontendMessage};

use super::ServerContext;
use super::codec::WireError;
use super::scram::{BOUND, Exchange, PLAIN, ScramError};
use super::wire::{ConnectionLost, Wire};
use crate::error::{SqlError, state};

/// The nonce length in bytes, as in PostgreSQL.
const NONCE: usize = 18;
/// The user name with which a client announces a token as its password, unless a user has it.
const TOKEN_USER: &str = "token";

/// The reason why a login failed.
pub(super) enum LoginError {
    /// An error to send to the client.
    Told(SqlError),
    /// The connection was lost.
    Lost,
}

impl From<SqlError> for LoginError {
    fn from(error: SqlError) -> Self {
        Self::Told(error)
    }
}

impl From<ConnectionLost> for LoginError {
    fn from(_: ConnectionLost) -> Self {
        Self::Lost
    }
}

impl From<WireError> for LoginError {
    fn from(error: WireError) -> Self {
        match error {
            WireError::Broken(error) => Self::Told(error),
            // Do not reply to unreadable input or an unexpected handshake.
            WireError::Io | WireError::Handshake => Self::Lost,
        }
    }
}

fn refuse(message: &str) -> SqlError {
    SqlError::new(state::INVALID_AUTHORIZATION, message)
}

/// Lets a client in, or does not. Returns the session's user name and its API.
pub(super) async fn check(
    wire: &mut Wire,
    shared: &ServerContext,
    user: &str,
    peer: &str,
) -> Result<(String, Arc<dyn ControlApi>), LoginError> {
    let (proof, last_message) = proof(wire, shared, user, peer).await?;
    let is_token = matches!(proof, Proof::Credentials(_));
    let is_password = is_token || matches!(proof, Proof::Scram { .. });
    let origin = Origin {
        address: peer.to_owned(),
        interface: Interface::Sql,
    };
    let api = shared.logins.log_in(origin, proof).await;
    let api = api.map_err(|fault| match fault.code {
        ErrorCode::Unauthenticated if is_password => SqlError::new(
            state::INVALID_PASSWORD,
            format!("password authentication failed for user \"{user}\""),
        ),
        _ => SqlError::from(fault),
    })?;
    if let Some(message) = last_message {
        wire.feed(PgWireBackendMessage::Authentication(message))
            .await?;
    }
    let name = if is_token {
        api.who_am_i().await.map_err(SqlError::from)?.name
    } else {
        user.to_owned()
    };
    Ok((name, api))
}

/// Obtains the client's proof, and the message that it gets only if the proof is accepted.
async fn proof(
    wire: &mut Wire,
    shared: &ServerContext,
    user: &str,
    peer: &str,
) -> Result<(Proof, Option<Authentication>), LoginError> {
    // Clients send their default certificate even when they log in as somebody else.
    if matches!(wire.client(), Identity::User(name) if name == user) {
        return Ok((Proof::Connection(wire.client().clone()), None));
    }
    let is_local = is_loopback(peer);
    if is_local && shared.access.trusts_loopback && !shared.logins.requires_authentication() {
        return Ok((Proof::Trusted, None));
    }
    let is_private = is_local || wire.identity().is_some();
    if !is_private && !shared.access.allows_plaintext {
        return Err(unencrypted(shared, "connections from other machines")
            .await
            .into());
    }
    let credential = shared.logins.credential(user).await;
    let credential = credential.map_err(SqlError::from)?;
    if user == TOKEN_USER
        && !credential
            .as_ref()
            .is_some_and(|credential| credential.exists)
    {
        // The cluster has only a token's digest, so the client must send the token itself.
        if !is_private {
            return Err(unencrypted(shared, "logins with a token").await.into());
        }
        send_request(wire, Authentication::CleartextPassword).await?;
        let body = answer(wire).await?;
        let token = String::from_utf8_lossy(body.strip_suffix(b"\0").unwrap_or(&body));
        return Ok((
            Proof::Credentials(Credentials::Token(Secret::new(token))),
            None,
        ));
    }
    let Some(credential) = credential else {
        return Err(refuse("connections are refused: there are no users yet")
            .hint("create the first one with `holdfast user add NAME`; or start the coordinator with --sql-trust-loopback, to admit everybody who connects from its machine")
            .into());
    };
    let verifier = credential.verifier.clone();
    let last_message = scram(wire, shared, credential).await?;
    let proof = Proof::Scram {
        user: user.to_owned(),
        matched: last_message.is_some().then_some(verifier),
    };
    Ok((proof, last_message))
}

async fn unencrypted(shared: &ServerContext, what: &str) -> SqlError {
    refuse(&format!("{what} must be encrypted")).hint(match shared.identity().await {
        Some(_) => "connect with sslmode=require, or better verify-full",
        None => "start the coordinator with --sql-cert and --sql-key, or connect from its machine, for example through ssh",
    })
}

/// Runs a SCRAM exchange. Returns the server's last message, or `None` for a wrong password.
async fn scram(
    wire: &mut Wire,
    shared: &ServerContext,
    credential: Credential,
) -> Result<Option<Authentication>, LoginError> {
    let end_point = wire
        .identity()
        .and_then(|identity| identity.end_point.clone());
    let mut mechanisms = vec![PLAIN.to_owned()];
    if end_point.is_some() {
        mechanisms.insert(0, BOUND.to_owned());
    }
    send_request(wire, Authentication::SASL(mechanisms.clone())).await?;
    let (mechanism, message) = first(answer(wire).await?)?;
    if !mechanisms.contains(&mechanism) {
        return Err(SqlError::new(
            state::PROTOCOL_VIOLATION,
            "client selected an invalid SASL authentication mechanism",
        )
        .into());
    }
    let mut nonce = [0; NONCE];
    shared.env.entropy.fill(&mut nonce);
    let nonce = STANDARD.encode(nonce);
    let begun = Exchange::begin(
        credential,
        &mechanism,
        end_point.as_deref(),
        &message,
        &nonce,
    );
    let finished = match begun {
        Ok(exchange) => {
            let server_first = Bytes::copy_from_slice(exchange.server_first().as_bytes());
            send_request(wire, Authentication::SASLContinue(server_first)).await?;
            exchange.finish(&answer(wire).await?)
        }
        Err(error) => Err(error),
    };
    match finished {
        Ok(signature) => Ok(Some(Authentication::SASLFinal(Bytes::from(signature)))),
        Err(ScramError::WrongPassword) => Ok(None),
        Err(ScramError::Broken(error)) => Err(error.into()),
    }
}

async fn send_request(wire: &mut Wire, question: Authentication) -> Result<(), LoginError> {
    let message = PgWireBackendMessage::Authentication(question);
    wire.feed(message).await?;
    Ok(wire.flush().await?)
}

/// Reads the body of the client's next message.
async fn answer(wire: &mut Wire) -> Result<Bytes, LoginError> {
    match wire.next().await {
        Some(Ok(PgWireFrontendMessage::PasswordMessageFamily(PasswordMessageFamily::Raw(
            body,
        )))) => Ok(body.freeze()),
        Some(Ok(_)) => Err(SqlError::new(
            state::PROTOCOL_VIOLATION,
            "expected a password or SASL response",
        )
        .into()),
        Some(Err(error)) => Err(error.into()),
        None => Err(LoginError::Lost),
    }
}

/// Parses the client's chosen mechanism and its first message.
fn first(mut body: Bytes) -> Result<(String, Bytes), SqlError> {
    let malformed = || SqlError::new(state::PROTOCOL_VIOLATION, "malformed SASL initial response");
    let end = body.iter().position(|byte| *byte == 0);
    let name = body.split_to(end.ok_or_else(malformed)?);
    let name = String::from_utf8(name.to_vec()).map_err(|_| malformed())?;
    body.advance(1);
    if body.len() < 4 {
        return Err(malformed());
    }
    let length = usize::try_from(body.get_i32()).map_err(|_| malformed())?;
    if length == body.len() {
        Ok((name, body))
    } else {
        Err(malformed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_first_answer_has_a_mechanism_and_a_message() {
        let body = Bytes::from_static(b"SCRAM-SHA-256\0\0\0\0\x03abc");
        let (mechanism, message) = first(body).expect("well-formed");
        assert_eq!((mechanism.as_str(), &message[..]), (PLAIN, &b"abc"[..]));
        for body in [
            &b""[..],
            b"SCRAM-SHA-256",
            b"SCRAM-SHA-256\0",
            b"SCRAM-SHA-256\0\0\0\0\x04abc",
            b"SCRAM-SHA-256\0\0\0\0\x02abc",
            // The protocol lets a client omit the message, but no client of this mechanism does.
            b"SCRAM-SHA-256\0\xff\xff\xff\xff",
            b"\xff\0\0\0\0\x01a",
        ] {
            let error = first(Bytes::from_static(body)).expect_err("malformed");
            assert_eq!(error.state, "08P01");
        }
    }

    proptest! {
        #[test]
        fn no_bytes_break_it(bytes: Vec<u8>) {
            let _ = first(Bytes::from(bytes));
        }
    }
}
