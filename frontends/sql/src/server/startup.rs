//! Session startup: encryption, cancel requests and admission.

use std::sync::Arc;

use pgwire::messages::response::{GssEncResponse, SslResponse, TransactionStatus};
use pgwire::messages::startup::{
    Authentication, BackendKeyData, NegotiateProtocolVersion, SecretKey, Startup,
};
use pgwire::messages::{
    PgWireBackendMessage, PgWireFrontendMessage, ProtocolVersion, SslNegotiationMetaMessage,
};
use tokio::sync::OwnedSemaphorePermit;

use super::ServerContext;
use super::codec::WireError;
use super::login::{self, LoginError};
use super::registry::{Registration, Registry};
use super::wire::{ConnectionLost, Wire};
use crate::error::{SqlError, state};
use crate::exec::{Executor, SqlSession};

/// The maximum number of encryption requests per connection. Of the two kinds, one is declined and
/// the other is granted or declined.
const MAX_REQUESTS: usize = 2;

/// An admitted session that is ready to run.
pub(super) struct NewSession {
    pub(super) session: SqlSession,
    /// Runs statements with the rights of the session's caller.
    pub(super) executor: Executor,
    pub(super) registration: Registration,
    /// Counts the session against the concurrency limit.
    pub(super) permit: OwnedSemaphorePermit,
}

/// Reads the startup message and logs the client in. Returns `None` if the connection has ended.
pub(super) async fn start(
    wire: &mut Wire,
    shared: &Arc<ServerContext>,
    peer: &str,
) -> Option<NewSession> {
    let startup = read(wire, shared).await?;
    wire.started();
    let admitted = admit(wire, &startup, shared, peer).await;
    let (session, executor, permit) = match admitted {
        Ok(admitted) => admitted,
        Err(LoginError::Told(error)) => {
            wire.fatal(error).await;
            return None;
        }
        Err(LoginError::Lost) => return None,
    };
    wire.admitted();
    let registration = Registry::enter(shared);
    let greeted = greet(wire, &startup, &session, &registration).await;
    greeted.ok().map(|()| NewSession {
        session,
        executor,
        registration,
        permit,
    })
}

async fn read(wire: &mut Wire, shared: &ServerContext) -> Option<Startup> {
    match read_startup_message(wire, shared).await {
        Ok(startup) => Some(startup),
        Err(LoginError::Told(error)) => {
            wire.fatal(error).await;
            None
        }
        Err(LoginError::Lost) => None,
    }
}

/// Handles negotiation messages until the startup message arrives.
async fn read_startup_message(
    wire: &mut Wire,
    shared: &ServerContext,
) -> Result<Startup, LoginError> {
    for _ in 0..=MAX_REQUESTS {
        let identity = match wire.identity() {
            None => shared.identity().await,
            Some(_) => None,
        };
        let message = match (wire.next().await.ok_or(LoginError::Lost)?, &identity) {
            (Ok(message), _) => message,
            (Err(WireError::Handshake), Some(identity)) => {
                wire.encrypt_at_once(identity.clone()).await?;
                continue;
            }
            (Err(error), _) => return Err(error.into()),
        };
        let answer = match (message, identity) {
            (PgWireFrontendMessage::Startup(startup), _) => return Ok(startup),
            (PgWireFrontendMessage::CancelRequest(request), _) => {
                let secret = request.secret_key.as_i32();
                shared.registry.cancel(request.pid, secret);
                return Err(LoginError::Lost);
            }
            (
                PgWireFrontendMessage::SslNegotiation(SslNegotiationMetaMessage::PostgresGss(_)),
                _,
            ) => PgWireBackendMessage::GssEncResponse(GssEncResponse::Refuse),
            (_, Some(identity)) => {
                let accept = PgWireBackendMessage::SslResponse(SslResponse::Accept);
                wire.feed(accept).await?;
                wire.flush().await?;
                wire.encrypt(identity).await?;
                continue;
            }
            (_, None) => PgWireBackendMessage::SslResponse(SslResponse::Refuse),
        };
        wire.feed(answer).await?;
        wire.flush().await?;
    }
    Err(LoginError::Lost)
}

async fn admit(
    wire: &mut Wire,
    startup: &Startup,
    shared: &Arc<ServerContext>,
    peer: &str,
) -> Result<(SqlSession, Executor, OwnedSemaphorePermit), LoginError> {
    if startup.parameters.contains_key("replication") {
        return Err(SqlError::meaningless(
            "a Holdfast coordinator does not accept replication connections",
        )
        .into());
    }
    let user = startup.parameters.get("user").map_or("", String::as_str);
    if user.is_empty() {
        return Err(SqlError::new(
            state::INVALID_AUTHORIZATION,
            "no PostgreSQL user name specified in startup packet",
        )
        .into());
    }
    let (name, api) = login::check(wire, shared, user, peer).await?;
    let Ok(permit) = Arc::clone(&shared.sessions).try_acquire_owned() else {
        return Err(
            SqlError::new(state::TOO_MANY_CONNECTIONS, "too many sessions already")
                .hint("end one of them, or connect to another coordinator")
                .into(),
        );
    };
    let database = startup
        .parameters
        .get("database")
        .map_or(user, String::as_str);
    let mut session = SqlSession::new(&name, database);
    for (name, value) in &startup.parameters {
        match name.as_str() {
            "user" | "database" => {}
            "options" => options(&mut session, value),
            name => session.start_with(name, value),
        }
    }
    Ok((session, Executor::new(api, shared.env.clone()), permit))
}

/// Applies `-c name=value` and `--name=value`, as in PGOPTIONS.
fn options(session: &mut SqlSession, text: &str) {
    let mut words = text.split_whitespace();
    while let Some(word) = words.next() {
        let setting = match word {
            "-c" => words.next(),
            word => word.strip_prefix("-c").or_else(|| word.strip_prefix("--")),
        };
        if let Some((name, value)) = setting.and_then(|setting| setting.split_once('=')) {
            session.start_with(&name.replace('-', "_"), value);
        }
    }
}

async fn greet(
    wire: &mut Wire,
    startup: &Startup,
    session: &SqlSession,
    registration: &Registration,
) -> Result<(), ConnectionLost> {
    let extensions: Vec<String> = (startup.parameters.keys())
        .filter(|name| name.starts_with("_pq_."))
        .cloned()
        .collect();
    if startup.protocol_number_minor > 0 || !extensions.is_empty() {
        let newest = ProtocolVersion::PROTOCOL3_0.into();
        let negotiate = NegotiateProtocolVersion::new(newest, extensions);
        wire.feed(PgWireBackendMessage::NegotiateProtocolVersion(negotiate))
            .await?;
    }
    wire.feed(PgWireBackendMessage::Authentication(Authentication::Ok))
        .await?;
    for (name, value) in session.reported() {
        wire.parameter(name, value).await?;
    }
    let key = BackendKeyData::new(registration.number, SecretKey::I32(registration.secret));
    wire.feed(PgWireBackendMessage::BackendKeyData(key)).await?;
    wire.ready(TransactionStatus::Idle).await
}
