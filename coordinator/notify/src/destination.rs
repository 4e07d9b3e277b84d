//! The settings of a channel, and their validation.

use aws_lc_rs::hmac;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_env::is_loopback_host;
use holdfast_types::{ChannelKind, Fault, Secret};
use lettre::message::Mailbox;
use percent_encoding::percent_decode_str;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::Deserialize;
use serde_json::json;
use std::fmt;
use std::ops::RangeInclusive;
use url::Url;

/// The maximum length of a URL, a secret or a mail address, in bytes.
const MAX_TEXT: usize = 2048;
/// The maximum length of the certificates, in bytes.
const MAX_CERTIFICATES: usize = 32 << 10;
/// The maximum number of recipients.
const MAX_RECIPIENTS: usize = 20;
/// The length of a signing key in bytes, as Standard Webhooks specifies it.
const KEY_LENGTH: RangeInclusive<usize> = 24..=64;
/// The path of Alertmanager's API below its base URL.
const ALERTS_PATH: &str = "/api/v2/alerts";

/// A channel's settings as an admin gave them. Unused ones are empty.
#[derive(Debug, Clone, Deserialize)]
pub struct ChannelSettings {
    /// The receiver's URL.
    pub url: Secret,
    /// The signing secret of a webhook, or the password for mail.
    pub secret: Secret,
    /// The sender of mail.
    pub mail_from: String,
    /// The recipients of mail.
    pub mail_to: Vec<String>,
    /// Authorities (PEM) to trust as well as the system's.
    pub ca_certificates: String,
}

impl ChannelSettings {
    /// Encodes the settings for sealing. The names are part of the stored format.
    #[must_use]
    pub fn encode(&self) -> Secret {
        let document = json!({
            "url": self.url.expose(),
            "secret": self.secret.expose(),
            "mail_from": self.mail_from,
            "mail_to": self.mail_to,
            "ca_certificates": self.ca_certificates,
        });
        Secret::new(document.to_string())
    }

    /// Decodes the result of [`Self::encode`].
    ///
    /// # Errors
    /// The text is something else.
    pub fn decode(text: &str) -> Result<Self, Fault> {
        serde_json::from_str(text).map_err(|_| {
            Fault::corrupted("the channel's settings are unreadable")
                .hint("give them again with `holdfast notify add --replace`")
        })
    }
}

/// A validated receiver. `Display` and `Debug` show no secrets.
pub struct Destination {
    pub(crate) url: Url,
    pub(crate) protocol: Protocol,
    pub(crate) ca_certificates: String,
}

/// A kind of channel, with the settings that only this kind has.
pub(crate) enum Protocol {
    Webhook(Box<hmac::Key>),
    Slack,
    Alertmanager,
    Heartbeat,
    Mail(Box<MailAccount>),
}

/// How mail is submitted, and to whom.
pub(crate) struct MailAccount {
    pub(crate) encryption: Encryption,
    pub(crate) port: u16,
    /// The user and the password. Never set with [`Encryption::None`].
    pub(crate) login: Option<(String, Secret)>,
    pub(crate) from: Mailbox,
    pub(crate) to: Vec<Mailbox>,
}

/// When an SMTP connection starts TLS.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encryption {
    None,
    StartTls,
    Implicit,
}

impl Destination {
    /// Validates a channel's settings, without connecting.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidArgument`](holdfast_types::ErrorCode::InvalidArgument). The error quotes neither the URL nor the secret.
    pub fn new(kind: ChannelKind, settings: &ChannelSettings) -> Result<Self, Fault> {
        let secret = settings.secret.expose();
        if settings.url.expose().len().max(secret.len()) > MAX_TEXT {
            let message = format!("a channel's URL and secret have at most {MAX_TEXT} bytes each");
            return Err(Fault::invalid(message));
        }
        let mut url = Url::parse(settings.url.expose())
            .map_err(|error| Fault::invalid(format!("the channel's URL is invalid: {error}")))?;
        if url.host_str().is_none_or(str::is_empty) {
            return Err(Fault::invalid("the channel's URL has no host"));
        }
        authorities(&settings.ca_certificates)?;
        if kind != ChannelKind::Mail {
            check_web(kind, &url, settings)?;
        }
        let protocol = match kind {
            ChannelKind::Webhook => Protocol::Webhook(Box::new(signing_key(secret)?)),
            ChannelKind::Slack => Protocol::Slack,
            ChannelKind::Heartbeat => Protocol::Heartbeat,
            ChannelKind::Alertmanager => {
                let base = url.path().trim_end_matches('/');
                let path = format!("{}{ALERTS_PATH}", base.trim_end_matches(ALERTS_PATH));
                url.set_path(&path);
                Protocol::Alertmanager
            }
            ChannelKind::Mail => Protocol::Mail(Box::new(mail_account(&url, settings)?)),
        };
        Ok(Self {
            url,
            protocol,
            ca_certificates: settings.ca_certificates.clone(),
        })
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self.url.host_str().unwrap_or_default();
        write!(f, "{}://{host}", self.url.scheme())?;
        if let Some(port) = self.url.port() {
            write!(f, ":{port}")?;
        }
        if let Protocol::Mail(account) = &self.protocol {
            let to: Vec<_> = account
                .to
                .iter()
                .map(|recipient| recipient.email.to_string())
                .collect();
            write!(f, " to {}", to.join(", "))?;
        }
        Ok(())
    }
}

impl fmt::Debug for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Destination({self})")
    }
}

/// Checks the settings of the kinds that use HTTP.
fn check_web(kind: ChannelKind, url: &Url, settings: &ChannelSettings) -> Result<(), Fault> {
    if !matches!(url.scheme(), "https" | "http") {
        let message =
            format!("the URL of a channel of kind {kind} begins with https:// or http://");
        return Err(Fault::invalid(message));
    }
    if !settings.mail_from.is_empty() || !settings.mail_to.is_empty() {
        return Err(Fault::invalid(
            "only mail channels have a sender and recipients",
        ));
    }
    if kind != ChannelKind::Webhook && !settings.secret.expose().is_empty() {
        return Err(
            Fault::invalid(format!("a channel of kind {kind} takes no secret"))
                .hint("for basic authentication, use https://USER:PASSWORD@HOST"),
        );
    }
    let is_local = url.host_str().is_some_and(is_loopback_host);
    if url.password().is_some() && url.scheme() == "http" && !is_local {
        return Err(
            Fault::invalid("a password is not sent to another machine without TLS")
                .hint("use https://"),
        );
    }
    Ok(())
}

pub(crate) fn signing_key(secret: &str) -> Result<hmac::Key, Fault> {
    let key = secret.strip_prefix("whsec_");
    match key.and_then(|key| STANDARD.decode(key).ok()) {
        Some(key) if KEY_LENGTH.contains(&key.len()) => Ok(hmac::Key::new(hmac::HMAC_SHA256, &key)),
        _ => Err(Fault::invalid(
            "a webhook needs a signing secret: whsec_ and 24 to 64 bytes in base64",
        )
        .hint("create one with: echo whsec_$(openssl rand -base64 32)")),
    }
}

fn mail_account(url: &Url, settings: &ChannelSettings) -> Result<MailAccount, Fault> {
    let (encryption, port) = match url.scheme() {
        "smtp" => (Encryption::StartTls, 587),
        "smtps" => (Encryption::Implicit, 465),
        "smtp+plain" => (Encryption::None, 25),
        _ => {
            return Err(
                Fault::invalid("the URL of a mail channel has an unknown scheme")
                    .hint("use smtp:// for STARTTLS, smtps:// for implicit TLS, or smtp+plain://"),
            );
        }
    };
    if url.password().is_some() || url.query().is_some() || !matches!(url.path(), "" | "/") {
        return Err(
            Fault::invalid("the URL of a mail channel has only a user, a host and a port")
                .hint("give the password as the channel's secret"),
        );
    }
    let user = percent_decode_str(url.username()).decode_utf8_lossy();
    let login = match (user.is_empty(), settings.secret.expose().is_empty()) {
        (true, true) => None,
        _ if encryption == Encryption::None => {
            return Err(Fault::invalid("a password is not sent without TLS")
                .hint("use smtp:// or smtps://, or leave out the user and the secret"));
        }
        (false, false) => Some((user.into_owned(), settings.secret.clone())),
        _ => {
            return Err(Fault::invalid("a login needs both a user and a password")
                .hint("use smtp://USER@HOST, and give the password as the channel's secret"));
        }
    };
    if settings.mail_from.is_empty() || !(1..=MAX_RECIPIENTS).contains(&settings.mail_to.len()) {
        let message = format!("a mail channel needs a sender and 1 to {MAX_RECIPIENTS} recipients");
        return Err(Fault::invalid(message));
    }
    let to = settings.mail_to.iter().map(|to| mailbox(to));
    Ok(MailAccount {
        encryption,
        port: url.port().unwrap_or(port),
        login,
        from: mailbox(&settings.mail_from)?,
        to: to.collect::<Result<_, _>>()?,
    })
}

fn mailbox(text: &str) -> Result<Mailbox, Fault> {
    let is_one_line = text.len() <= MAX_TEXT && !text.contains(char::is_control);
    let parsed = is_one_line.then(|| text.trim().parse().ok()).flatten();
    parsed.ok_or_else(|| {
        let shown: String = text.chars().take(80).collect();
        Fault::invalid(format!(
            "\"{}\" is not a mail address",
            shown.escape_debug()
        ))
        .hint("write ann@example.com, or Ann <ann@example.com>")
    })
}

/// Parses certificate authorities from PEM. An empty text has none.
pub(crate) fn authorities(pem: &str) -> Result<RootCertStore, Fault> {
    let unusable = || {
        Fault::invalid(format!(
            "the channel's authorities must be certificates in PEM, at most {MAX_CERTIFICATES} bytes"
        ))
    };
    if pem.len() > MAX_CERTIFICATES {
        return Err(unusable());
    }
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        let certificate = certificate.map_err(|_| unusable())?;
        roots.add(certificate).map_err(|_| unusable())?;
    }
    if roots.is_empty() && !pem.is_empty() {
        Err(unusable())
    } else {
        Ok(roots)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ChannelKind::{Alertmanager, Mail, Slack, Webhook};
    use holdfast_types::ErrorCode;

    const KEY: &str = "whsec_canarycanarycanarycanarycanaryAA";

    fn settings(kind: ChannelKind, url: &str, secret: &str) -> ChannelSettings {
        let address = (kind == Mail).then(|| "Ann <ann@example.com>".to_owned());
        ChannelSettings {
            url: Secret::new(url),
            secret: Secret::new(secret),
            mail_from: address.clone().unwrap_or_default(),
            mail_to: address.into_iter().collect(),
            ca_certificates: String::new(),
        }
    }

    #[test]
    fn a_destination_shows_no_secret() {
        for (kind, url, secret, shown) in [
            (Webhook, "https://h/canary?canary", KEY, "https://h"),
            (
                Slack,
                "https://u:canary@h:8443/canary",
                "",
                "https://h:8443",
            ),
            (Alertmanager, "http://u:canary@[::1]", "", "http://[::1]"),
            (Mail, "smtp://u@h", "canary", "smtp://h to ann@example.com"),
        ] {
            let stored = settings(kind, url, secret).encode();
            let settings = ChannelSettings::decode(stored.expose()).expect(url);
            let destination = Destination::new(kind, &settings).expect(url);
            assert_eq!(destination.to_string(), shown);
            assert!(!format!("{destination:?} {settings:?}").contains("canary"));
        }
    }

    #[test]
    fn stored_settings_stay_readable() {
        let stored = r#"{"url":"smtps://a%40b@h","secret":"pw","mail_from":"a@b.example",
            "mail_to":["c@d.example"],"ca_certificates":""}"#;
        let settings = ChannelSettings::decode(stored).expect("settings");
        let Protocol::Mail(account) = Destination::new(Mail, &settings).expect("valid").protocol
        else {
            panic!("not mail");
        };
        assert_eq!(account.login, Some(("a@b".to_owned(), Secret::new("pw"))));
        assert_eq!(account.port, 465);
    }

    #[test]
    fn invalid_settings_are_refused_without_quoting_secrets() {
        let long = format!("https://h/{}", "canary".repeat(400));
        for (kind, url, secret, reason) in [
            (Webhook, "canary", KEY, "URL is invalid"),
            (Webhook, "file:///canary", KEY, "no host"),
            (Webhook, "ftp://h/canary", KEY, "https://"),
            (Webhook, "https://h", "", "signing secret"),
            (Webhook, "https://h", "whsec_canaryAA", "signing secret"),
            (Slack, long.as_str(), "", "at most 2048"),
            (Slack, "https://h", "canary", "takes no secret"),
            (Alertmanager, "http://u:canary@h", "", "without TLS"),
            (Mail, "https://h", "", "unknown scheme"),
            (Mail, "smtp://u:canary@h", "", "only a user"),
            (Mail, "smtp://h", "canary", "both a user"),
            (Mail, "smtp+plain://u@localhost", "canary", "without TLS"),
        ] {
            let fault = Destination::new(kind, &settings(kind, url, secret)).expect_err(reason);
            assert!(fault.message.contains(reason), "{fault}");
            assert!(!fault.to_string().contains("canary"), "{fault}");
        }
    }

    #[test]
    fn addresses_and_authorities_are_checked() {
        type Change = fn(&mut ChannelSettings);
        let changes: [Change; 6] = [
            |settings| settings.mail_to.clear(),
            |settings| settings.mail_to = vec![settings.mail_from.clone(); MAX_RECIPIENTS + 1],
            |settings| settings.mail_to[0].push_str("\r\nBcc: eve@example.com"),
            |settings| {
                settings.mail_from = "\"a\r\nBcc: eve@example.com\" <a@example.com>".to_owned()
            },
            |settings| settings.mail_from = "ann".to_owned(),
            |settings| settings.ca_certificates = "not PEM".to_owned(),
        ];
        for change in changes {
            let mut settings = settings(Mail, "smtp://h", "");
            change(&mut settings);
            let fault = Destination::new(Mail, &settings).expect_err("invalid");
            assert_eq!(fault.code, ErrorCode::InvalidArgument);
        }
    }

    #[test]
    fn the_path_of_alertmanagers_api_is_added_once() {
        for url in ["http://h/am", "http://h/am/", "http://h/am/api/v2/alerts"] {
            let found = Destination::new(Alertmanager, &settings(Alertmanager, url, ""));
            assert_eq!(found.expect(url).url.path(), "/am/api/v2/alerts");
        }
    }
}
