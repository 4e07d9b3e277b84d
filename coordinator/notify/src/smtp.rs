//! Submits mail over SMTP.
//!
//! This module opens the connection and starts TLS, so that the address policy and the channel's
//! authorities apply. lettre then speaks SMTP over it.

use holdfast_env::{Env, Socket};
use holdfast_http::{CONNECT_TIMEOUT, allowed_addresses};
use holdfast_types::{ErrorCode, Fault, printable};
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::{AsyncSmtpConnection, AsyncTokioStream};
use lettre::transport::smtp::commands::{Ehlo, Starttls};
use lettre::transport::smtp::extension::ClientId;
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};
use tokio::io::{
    AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, ReadBuf,
};
use tokio_rustls::TlsConnector;

use crate::destination::{Destination, Encryption, MailAccount, authorities};

/// The most that is read from a server before TLS, and again after it, in bytes.
const MAX_INPUT: u64 = 64 << 10;
/// lettre expects a greeting on every new stream, but a server does not repeat it after STARTTLS.
const REPEATED_GREETING: &[u8] = b"220 ready\r\n";
/// How long the server may take to respond to QUIT.
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Submits one mail over a new connection.
pub(crate) async fn send(
    env: &Env,
    to: &Destination,
    account: &MailAccount,
    mail: &lettre::Message,
) -> Result<(), Fault> {
    let host = to
        .url
        .host_str()
        .unwrap_or_default()
        .trim_matches(['[', ']']);
    let (mut socket, peer) = connect(env, host, account.port).await?;
    let client = client_id(env, mail).await;
    let mut greeting: &[u8] = &[];
    if account.encryption == Encryption::StartTls {
        request_tls(&mut socket, &client).await?;
        greeting = REPEATED_GREETING;
    }
    if account.encryption != Encryption::None {
        socket = handshake(env, socket, host, &to.ca_certificates).await?;
    }
    let (reader, writer) = tokio::io::split(socket);
    let reader = greeting.chain(reader).take(MAX_INPUT);
    let stream = Box::new(SmtpStream {
        socket: Mutex::new(Box::new(tokio::io::join(reader, writer))),
        peer,
    });

    let session = AsyncSmtpConnection::connect_with_transport(stream, &client).await;
    let mut session = session.map_err(|error| smtp_error("the greeting", &error))?;
    if let Some((user, password)) = &account.login {
        let credentials = Credentials::new(user.clone(), password.expose().to_owned());
        let mechanisms = [Mechanism::Plain, Mechanism::Login];
        let login = session.auth(&mechanisms, &credentials).await;
        login.map_err(|error| smtp_error("the login", &error))?;
    }
    let result = session.send(mail.envelope(), &mail.formatted()).await;
    result.map_err(|error| smtp_error("the mail", &error))?;
    // The server has accepted the mail, so a failure now must not cause a second one.
    drop(tokio::time::timeout(QUIT_TIMEOUT, session.quit()).await);
    Ok(())
}

/// Returns the name for EHLO, which must be fully qualified: this machine's, or else the sender's
/// domain.
async fn client_id(env: &Env, mail: &lettre::Message) -> ClientId {
    let disk = Arc::clone(&env.disk);
    let own = env
        .blocking(move || disk.read("/proc/sys/kernel/hostname"))
        .await;
    let own = String::from_utf8(own.unwrap_or_default()).unwrap_or_default();
    let sender = mail.envelope().from().map_or("", |from| from.domain());
    let is_qualified = |name: &&str| name.contains('.') && name.is_ascii();
    let name = [own.trim(), sender].into_iter().find(is_qualified);
    name.map_or_else(ClientId::default, |name| ClientId::Domain(name.to_owned()))
}

/// Connects to the first allowed address of the host that accepts the connection.
async fn connect(env: &Env, host: &str, port: u16) -> Result<(Box<dyn Socket>, SocketAddr), Fault> {
    let mut last_error = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in allowed_addresses(&env.addresses, host, port).await? {
        let text = address.to_string();
        match env.net.connect_within(&text, CONNECT_TIMEOUT).await {
            Ok(connection) => return Ok((connection.socket, address)),
            Err(error) => last_error = error,
        }
    }
    Err(io_error("the connection to the mail server", &last_error))
}

/// Reads the greeting, and sends EHLO and STARTTLS. Plaintext that follows the last reply is
/// discarded with the buffer, so it cannot pass for a part of the encrypted session.
async fn request_tls(socket: &mut Box<dyn Socket>, client: &ClientId) -> Result<(), Fault> {
    let failed = |error: io::Error| io_error("STARTTLS", &error);
    let mut stream = BufReader::new(socket.take(MAX_INPUT));
    for (command, code) in [
        (String::new(), "220"),
        (Ehlo::new(client.clone()).to_string(), "250"),
        (Starttls.to_string(), "220"),
    ] {
        let socket = stream.get_mut().get_mut();
        socket.write_all(command.as_bytes()).await.map_err(failed)?;
        socket.flush().await.map_err(failed)?;
        let mut line = String::new();
        // A hyphen after the code means that the reply continues.
        while line.is_empty() || line.as_bytes().get(3) == Some(&b'-') {
            line.clear();
            if stream.read_line(&mut line).await.map_err(failed)? == 0 {
                return Err(failed(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        if !line.starts_with(code) {
            let message = format!("STARTTLS failed: {}", printable(line.trim_end()));
            return Err(
                Fault::unavailable(message).hint("for a relay without TLS, use smtp+plain://")
            );
        }
    }
    Ok(())
}

/// Starts TLS, and verifies that the server's certificate is valid for `host`.
async fn handshake(
    env: &Env,
    socket: Box<dyn Socket>,
    host: &str,
    ca_certificates: &str,
) -> Result<Box<dyn Socket>, Fault> {
    let failed = |error: &dyn fmt::Display| io_error("TLS with the mail server", error);
    let mut roots = authorities(ca_certificates)?;
    let system = env.blocking(rustls_native_certs::load_native_certs).await;
    roots.add_parsable_certificates(system.certs);
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| failed(&error))?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let name = ServerName::try_from(host.to_owned()).map_err(|error| failed(&error))?;
    let connector = TlsConnector::from(Arc::new(config));
    match connector.connect(name, socket).await {
        Ok(stream) => Ok(Box::new(stream)),
        Err(error) => Err(failed(&error)),
    }
}

fn io_error(step: &str, error: &dyn fmt::Display) -> Fault {
    Fault::unavailable(format!("{step} failed: {error}"))
}

fn smtp_error(step: &str, error: &lettre::transport::smtp::Error) -> Fault {
    let code = if error.is_permanent() {
        ErrorCode::FailedPrecondition
    } else {
        ErrorCode::Unavailable
    };
    let reason = printable(&error.to_string());
    Fault::new(code, format!("SMTP failed at {step}: {reason}"))
}

/// A socket in the form that lettre takes.
struct SmtpStream {
    /// Never locked: the mutex only makes the stream `Sync`.
    socket: Mutex<Box<dyn Socket>>,
    peer: SocketAddr,
}

impl SmtpStream {
    fn socket(&mut self) -> Pin<&mut Box<dyn Socket>> {
        Pin::new(self.socket.get_mut())
    }
}

impl fmt::Debug for SmtpStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SmtpStream({})", self.peer)
    }
}

impl AsyncTokioStream for SmtpStream {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.peer)
    }
}

impl AsyncRead for SmtpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.socket().poll_read(context, buffer)
    }
}

impl AsyncWrite for SmtpStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.socket().poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().poll_shutdown(context)
    }
}
