//! The logins that a connection accepts: those of `require_auth`, or as strong as its source remembers.

use holdfast_types::{Fault, LoginMethod, LoginStrength, SeenLogins};
use parking_lot::Mutex;
use std::sync::Arc;

use super::{Dsn, TlsMode};

/// The methods of libpq's `require_auth` that no session can use.
const FOREIGN_METHODS: [&str; 3] = ["gss", "sspi", "oauth"];

/// Collects the logins of a worker's sources.
#[derive(Debug, Clone, Default)]
pub struct LoginLog(Arc<Mutex<SeenLogins>>);

impl LoginLog {
    /// Returns the logins since the last call.
    #[must_use]
    pub fn take(&self) -> SeenLogins {
        std::mem::take(&mut *self.0.lock())
    }
}

/// Ties connections to the registered address that they come from.
#[derive(Debug, Clone)]
pub struct Registration {
    address: String,
    log: LoginLog,
    /// The part of the remembered login that the address does not overrule.
    demands: LoginStrength,
}

impl PartialEq for Registration {
    fn eq(&self, other: &Self) -> bool {
        self.address == other.address && self.demands == other.demands
    }
}

impl Eq for Registration {}

impl Dsn {
    /// Makes connections refuse less than `remembered`, and adds their logins to `log` under `address`. An
    /// explicit `sslmode` or `require_auth` stays as it is.
    #[must_use]
    pub fn registered(mut self, address: &str, remembered: LoginStrength, log: &LoginLog) -> Self {
        let mut demands = LoginStrength::default();
        if remembered.has_tls && self.is_tls_implied && self.tls == TlsMode::Prefer {
            demands.has_tls = true;
            self.tls = TlsMode::Require;
        }
        if remembered.method != LoginMethod::None && self.login_methods.is_none() {
            demands.method = remembered.method;
            let methods = LoginMethod::ALL.into_iter();
            self.login_methods = Some(methods.filter(|own| *own >= remembered.method).collect());
        }
        self.registration = Some(Registration {
            address: address.to_owned(),
            log: log.clone(),
            demands,
        });
        self
    }

    /// Returns the value of `require_auth`, if some method is refused.
    #[must_use]
    pub fn write_login_methods(&self) -> Option<String> {
        let methods = self.login_methods.as_ref()?.iter();
        let names: Vec<_> = methods.map(|method| method.as_str()).collect();
        Some(names.join(","))
    }

    pub(crate) fn record_login(&self, login: LoginStrength) {
        if let Some(Registration { address, log, .. }) = &self.registration {
            log.0.lock().insert(address.clone(), login);
        }
    }

    /// Refuses a method that the server asks for, unless it is allowed.
    pub(crate) fn check_login_method(&self, method: LoginMethod) -> Result<(), Fault> {
        let allowed = self.login_methods.as_ref();
        if allowed.is_none_or(|allowed| allowed.contains(&method)) {
            return Ok(());
        }
        let request = match method {
            LoginMethod::None => "asks for no password",
            LoginMethod::Password => "asks for the password in clear",
            LoginMethod::Md5 => "asks for the password as MD5",
            LoginMethod::Scram => "asks for SCRAM",
        };
        let name = method.as_str();
        Err(match self.find_demands().method {
            LoginMethod::None => {
                Fault::precondition(format!("the server {request}, which require_auth forbids"))
                    .hint(format!(
                        "change pg_hba.conf, or allow {name} in require_auth"
                    ))
            }
            earlier => Fault::precondition(format!(
                "the server {request}, but it has used {} before",
                earlier.as_str()
            ))
            .hint(allow_downgrade(&format!("require_auth={name}"))),
        })
    }

    /// Builds the error for a server without the TLS that the connection needs.
    pub(crate) fn refuse_plaintext(&self) -> Fault {
        if self.find_demands().has_tls {
            return Fault::precondition(format!("{self} does not offer TLS, but it has before"))
                .hint(allow_downgrade("sslmode=prefer"));
        }
        Fault::precondition(format!(
            "{self} does not offer TLS, but sslmode={} requires it",
            self.tls.as_str()
        ))
        .hint("enable ssl on the server, or connect with sslmode=prefer")
    }

    fn find_demands(&self) -> LoginStrength {
        let registration = self.registration.as_ref();
        registration.map_or_else(LoginStrength::default, |own| own.demands)
    }
}

fn allow_downgrade(setting: &str) -> String {
    format!(
        "somebody else may answer at this address; if the change is intended, add {setting} to the address with `holdfast source update`"
    )
}

/// Reads `require_auth`: a list of the allowed methods, or of the forbidden ones, each after a `!`.
pub(super) fn read_login_methods(text: &str) -> Result<Vec<LoginMethod>, Fault> {
    let forbids = text.starts_with('!');
    let is_known = |name: &&str| {
        FOREIGN_METHODS.contains(name) || LoginMethod::ALL.map(LoginMethod::as_str).contains(name)
    };
    let prefix = if forbids { "!" } else { "" };
    let names = text.split(',');
    let names = names.map(|name| name.strip_prefix(prefix).filter(is_known));
    let names: Vec<&str> = names.collect::<Option<_>>().unwrap_or_default();
    let methods = LoginMethod::ALL.into_iter();
    let allowed: Vec<_> = methods
        .filter(|method| names.contains(&method.as_str()) != forbids)
        .collect();
    if names.is_empty() || allowed.is_empty() {
        return Err(Fault::invalid(
            "require_auth must allow one of scram-sha-256, md5, password, none",
        )
        .hint("list the allowed methods, or put a ! before each forbidden one"));
    }
    Ok(allowed)
}
