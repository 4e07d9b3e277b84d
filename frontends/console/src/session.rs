//! What the console keeps in a browser: cookies and form tokens.
//!
//! A session is a login token of the cluster, in a cookie. The console stores nothing, so a session
//! works on every coordinator, survives restarts, and ends when its token does.

use axum::response::Response;
use holdfast_client::{Credentials, Interface, Origin, Proof};
use holdfast_env::{Entropy, Identity};
use holdfast_types::{Digest, Hasher, Secret};
use http::request::Parts;
use http::{HeaderValue, Method, Uri, header};
use maud::{Html, html};
use std::collections::BTreeMap;

use crate::params::Params;
use crate::ui::links::segment;

/// The field of a form that holds its token.
const FORM_TOKEN: &str = "csrf";
/// The most characters of a notice, which must fit into a cookie.
const MAX_NOTICE_CHARS: usize = 300;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cookie {
    /// The token that the caller logged in with.
    Session,
    /// A random value that form tokens are bound to while there is no session.
    Visitor,
    /// A message for the next page.
    Notice,
    /// The browser's time zone, which the script sets.
    Zone,
    /// Set if the reader prefers UTC.
    Utc,
}

/// A request as its browser sent it. It has no `Debug`, because it holds secrets.
#[derive(Clone)]
pub(crate) struct Browser {
    pub(crate) params: Params,
    /// Whether the request only reads.
    pub(crate) is_get: bool,
    uri: Uri,
    peer: String,
    identity: Identity,
    cookies: BTreeMap<String, String>,
    /// The value for [`Cookie::Visitor`] if the browser has none.
    new_visitor: String,
    /// Makes the form token differ in every response.
    nonce: String,
}

impl Browser {
    pub(crate) fn new(
        request: &Parts,
        form: &[u8],
        peer: &str,
        identity: &Identity,
        entropy: &dyn Entropy,
    ) -> Self {
        let lines = request.headers.get_all(header::COOKIE).into_iter();
        let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let cookies =
            pairs.filter_map(|pair| url::form_urlencoded::parse(pair.trim_ascii()).next());
        let random = || format!("{:016x}{:016x}", entropy.next_u64(), entropy.next_u64());
        Self {
            params: Params::parse(form, request.uri.query().unwrap_or_default()),
            is_get: matches!(request.method, Method::GET | Method::HEAD),
            uri: request.uri.clone(),
            peer: peer.to_owned(),
            identity: identity.clone(),
            cookies: cookies
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
            new_visitor: random(),
            nonce: random(),
        }
    }

    pub(crate) fn path(&self) -> &str {
        self.uri.path()
    }

    /// Returns the address to come back to after a detour, such as logging in.
    pub(crate) fn return_path(&self) -> &str {
        let path = self.uri.path_and_query().map(|path| path.as_str());
        let path = path.filter(|path| self.is_get && crate::reply::is_local(path));
        path.unwrap_or("/")
    }

    fn is_tls(&self) -> bool {
        self.identity != Identity::Plaintext
    }

    /// Browsers accept a cookie named `__Host-…` only from this very host, over TLS.
    fn cookie_name(&self, cookie: Cookie) -> String {
        let name = match cookie {
            Cookie::Session => "holdfast_session",
            Cookie::Visitor => "holdfast_visitor",
            Cookie::Notice => "holdfast_notice",
            Cookie::Utc => "holdfast_utc",
            Cookie::Zone => return "holdfast_zone".to_owned(),
        };
        format!("{}{name}", if self.is_tls() { "__Host-" } else { "" })
    }

    /// Returns a cookie's value, or the empty text.
    pub(crate) fn cookie(&self, cookie: Cookie) -> &str {
        let value = self.cookies.get(&self.cookie_name(cookie));
        value.map_or("", String::as_str)
    }

    /// Sets a cookie. The empty text removes it.
    pub(crate) fn set(&self, response: &mut Response, cookie: Cookie, value: &str) {
        let lifetime = match cookie {
            _ if value.is_empty() => "; Max-Age=0",
            Cookie::Notice => "; Max-Age=60",
            Cookie::Zone | Cookie::Utc => "; Max-Age=31536000",
            Cookie::Session | Cookie::Visitor => "",
        };
        let value = segment(&value.chars().take(MAX_NOTICE_CHARS).collect::<String>());
        let secure = if self.is_tls() { "; Secure" } else { "" };
        let name = self.cookie_name(cookie);
        let line = format!("{name}={value}; Path=/; HttpOnly; SameSite=Lax{secure}{lifetime}");
        if let Ok(mut line) = HeaderValue::try_from(line) {
            line.set_sensitive(true);
            response.headers_mut().append(header::SET_COOKIE, line);
        }
    }

    /// Gives the browser what its forms are bound to, unless it has that.
    pub(crate) fn remember(&self, response: &mut Response) {
        if self.form_key().is_none() {
            self.set(response, Cookie::Visitor, &self.new_visitor);
        }
    }

    pub(crate) fn has_session(&self) -> bool {
        !self.cookie(Cookie::Session).is_empty()
    }

    pub(crate) fn origin(&self) -> Origin {
        Origin {
            address: self.peer.clone(),
            interface: Interface::Http,
        }
    }

    /// Returns what the browser has presented: a session, a client certificate, or nothing.
    pub(crate) fn proof(&self) -> Proof {
        match self.cookie(Cookie::Session) {
            "" => Proof::Connection(self.identity.clone()),
            token => Proof::Credentials(Credentials::Token(Secret::new(token))),
        }
    }

    /// The secret that form tokens are derived from. Other sites can neither read nor guess it.
    fn form_key(&self) -> Option<&str> {
        let keys = [Cookie::Session, Cookie::Visitor].map(|cookie| self.cookie(cookie));
        keys.into_iter().find(|key| !key.is_empty())
    }

    /// Returns the hidden field that every `POST` form needs.
    pub(crate) fn csrf(&self) -> Html {
        let key = self.form_key().unwrap_or(&self.new_visitor);
        let token = format!("{}.{}", self.nonce, signature(key, &self.nonce));
        html! { input type="hidden" name=(FORM_TOKEN) value=(token); }
    }

    /// Returns whether the form comes from a page that this browser got from the console.
    pub(crate) fn has_form_token(&self) -> bool {
        let token = self.params.first(FORM_TOKEN).split_once('.');
        self.form_key()
            .zip(token)
            .is_some_and(|(key, (nonce, given))| {
                // Comparing digests hides from a timing attack how much of the signature is right.
                let expected = signature(key, nonce).to_string();
                Digest::of(expected.as_bytes()) == Digest::of(given.as_bytes())
            })
    }
}

/// BLAKE3 has no length extension, so a key in front of the message makes it a MAC.
fn signature(key: &str, nonce: &str) -> Digest {
    Hasher::new()
        .update(b"holdfast console form")
        .update(&Digest::of(key.as_bytes()).0)
        .update(nonce.as_bytes())
        .finish()
}
