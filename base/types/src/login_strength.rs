//! How well a connection to a server protects the password and the rows.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How a client proves its password, from the weakest way to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LoginMethod {
    /// The server asks for no password.
    #[default]
    None,
    /// The server gets the password itself, as it must for a cloud provider's token.
    Password,
    /// The server gets a hash.
    Md5,
    /// SCRAM-SHA-256: the server must also prove that it knows the password.
    Scram,
}

impl LoginMethod {
    /// All methods, in order.
    pub const ALL: [Self; 4] = [Self::None, Self::Password, Self::Md5, Self::Scram];

    /// Returns the name in libpq's `require_auth`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Password => "password",
            Self::Md5 => "md5",
            Self::Scram => "scram-sha-256",
        }
    }
}

/// The protection of a login. The default is none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LoginStrength {
    /// Whether the connection has TLS.
    pub has_tls: bool,
    /// How the password is proved.
    pub method: LoginMethod,
}

/// The logins that have succeeded, by the address of a member or a replica.
pub type SeenLogins = BTreeMap<String, LoginStrength>;

impl LoginStrength {
    /// Adds the protection of another login. A password in clear is none.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        let method = self.method.max(other.method);
        Self {
            has_tls: self.has_tls || other.has_tls,
            method: match method {
                LoginMethod::Password => LoginMethod::None,
                _ => method,
            },
        }
    }
}
