//! Decides how a command proves who it is, and how it verifies the coordinators.
//!
//! Flags win over the environment, and the environment wins over the profile. Without any of them,
//! a command presents the key of a process on this machine, if its user can read that.

use holdfast_client::{ClientOptions, Credentials, GrpcClient, TOKEN_PREFIX};
use holdfast_env::{Env, decode_text, is_loopback};
use holdfast_node::{Tls, TlsOptions, authority_of};
use holdfast_types::{Fault, Secret};

use crate::args::CredentialArgs;
use crate::local_keys::net_with_local_keys;
use crate::profile::Profile;
use crate::roles::read_key;
use crate::text_file::{read_file, read_line};

/// How a command reaches the cluster.
#[derive(Debug, Clone)]
pub(crate) struct Connector {
    /// Its network shows the command's key or certificate, if there is one.
    env: Env,
    credentials: Option<Credentials>,
    /// Whether every connection verifies the coordinator's certificate.
    is_verified: bool,
    /// The profile, if the command uses its coordinators or its token.
    pub(crate) profile: Option<Profile>,
}

/// Returns a variable of the environment, unless it is empty.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl CredentialArgs {
    /// Whether these options say who the caller is.
    fn names_caller(&self) -> bool {
        let files = [
            &self.key_file,
            &self.certs_dir,
            &self.token_file,
            &self.user,
        ];
        self.token.is_some() || files.iter().any(|given| given.is_some())
    }

    /// Adds the environment, except for HOLDFAST_KEY_FILE, which has rules of its own.
    pub(crate) fn with_environment(mut self) -> Self {
        if !self.names_caller() {
            self.token = variable("HOLDFAST_TOKEN").map(Secret::new);
            self.token_file = variable("HOLDFAST_TOKEN_FILE");
            self.user = variable("HOLDFAST_USER");
        }
        if self.key_file.is_none() {
            self.certs_dir = self.certs_dir.or_else(|| variable("HOLDFAST_CERTS_DIR"));
            self.ca_file = self.ca_file.or_else(|| variable("HOLDFAST_CA_FILE"));
        }
        self
    }

    /// Returns the token or password that these options name.
    async fn credentials(&self, env: &Env) -> Result<Option<Credentials>, Fault> {
        let token = match (&self.token, &self.token_file) {
            (Some(token), _) => Some(token.clone()),
            (None, Some(file)) => Some(Secret::new(read_line(env, file, "token").await?)),
            (None, None) => None,
        };
        if let Some(token) = token {
            let text = token.expose().trim();
            if !text.starts_with(TOKEN_PREFIX) || !text.bytes().all(|byte| byte.is_ascii_graphic())
            {
                return Err(Fault::invalid(format!(
                    "this is not a token: tokens begin with {TOKEN_PREFIX}"
                ))
                .hint("give the secret that `holdfast token add` printed, not the token's name"));
            }
            return Ok(Some(Credentials::Token(Secret::new(text))));
        }
        let Some(user) = self.user.clone() else {
            return Ok(None);
        };
        let certificate = self
            .certs_dir
            .iter()
            .map(|directory| format!("{directory}/client.{user}.crt"));
        if certificate
            .clone()
            .any(|path| env.disk.exists(&path).unwrap_or(true))
        {
            return Ok(None);
        }
        let Some(file) = variable("HOLDFAST_PASSWORD_FILE") else {
            let missing = certificate.map(|path| format!(": there is no {path}"));
            let missing: String = missing.collect();
            return Err(Fault::invalid(format!(
                "user {user} needs a password or a certificate{missing}"
            ))
            .hint("run `holdfast login`, set HOLDFAST_PASSWORD_FILE, or give --certs-dir"));
        };
        let password = Secret::new(read_line(env, &file, "password").await?);
        Ok(Some(Credentials::Password { user, password }))
    }

    /// Returns the authority, in PEM format, that these options name for verifying coordinators.
    pub async fn authority(&self, env: &Env) -> Result<Option<String>, Fault> {
        let in_directory = self
            .certs_dir
            .as_ref()
            .map(|directory| format!("{directory}/ca.crt"));
        if let Some(path) = self.ca_file.clone().or(in_directory) {
            holdfast_node::CertificateInfo::read(env.disk.as_ref(), &path)?;
            return decode_text(&path, read_file(env, path.clone()).await?).map(Some);
        }
        match &self.key_file {
            Some(path) => Ok(Some(authority_of(&read_key(env, path).await?)?.0)),
            None => Ok(None),
        }
    }
}

impl Connector {
    /// Connects without TLS and without credentials.
    pub(crate) fn anonymous(env: &Env) -> Self {
        Self {
            env: env.clone(),
            credentials: None,
            is_verified: false,
            profile: None,
        }
    }

    /// Sends a token or password, if any, to coordinators that the authority vouches for.
    pub(crate) async fn trusting(
        env: &Env,
        authority: Option<String>,
        credentials: Option<Credentials>,
    ) -> Result<Self, Fault> {
        let options = authority.map(|authority| TlsOptions {
            ca_pem: Some(authority),
            ..TlsOptions::default()
        });
        let connector = match options {
            Some(options) => Self::over_tls(env, options).await?,
            None => Self::anonymous(env),
        };
        Ok(Self {
            credentials,
            ..connector
        })
    }

    async fn over_tls(env: &Env, options: TlsOptions) -> Result<Self, Fault> {
        Ok(Self {
            env: Tls::start(env, options).await?.env(),
            is_verified: true,
            ..Self::anonymous(env)
        })
    }

    /// Chooses among the options, the environment and the profile. `named` are the coordinators
    /// that the command names.
    pub(crate) async fn choose(
        env: &Env,
        given: &CredentialArgs,
        named: &[String],
    ) -> Result<Self, Fault> {
        let mut credentials = given.credentials(env).await?;
        if credentials.is_none() && given.names_caller() {
            let key = match (&given.key_file, &given.user) {
                (Some(path), None) => Some(read_key(env, path).await?),
                _ => None,
            };
            let options = TlsOptions {
                certs_dir: if key.is_none() {
                    given.certs_dir.clone()
                } else {
                    None
                },
                key,
                user: given.user.clone(),
                ca_file: given.ca_file.clone(),
                ..TlsOptions::default()
            };
            return Self::over_tls(env, options).await;
        }
        // Scripts set this variable for `holdfast start`, so its file may not be there yet.
        let key = match variable("HOLDFAST_KEY_FILE") {
            Some(path) => read_key(env, &path).await.ok(),
            None => None,
        };
        let mut authority = given.authority(env).await?;
        match (&key, &credentials, &authority) {
            (Some(key), None, _) => {
                let options = TlsOptions {
                    key: Some(key.clone()),
                    ca_pem: authority,
                    ..TlsOptions::default()
                };
                return Self::over_tls(env, options).await;
            }
            (Some(key), Some(_), None) => authority = Some(authority_of(key)?.0),
            _ => {}
        }
        let path = if credentials.is_none() || authority.is_none() {
            Profile::path()
        } else {
            None
        };
        let profile = path.map(|path| Profile::read(&path)).transpose()?.flatten();
        let profile = profile.filter(|profile| profile.covers(named));
        if let Some(profile) = &profile {
            authority = authority.or_else(|| profile.authority.clone());
            if credentials.is_none() {
                profile.check_expiry(env)?;
                credentials = Some(Credentials::Token(profile.token.clone()));
            }
        }
        let is_unnamed = authority.is_none() && credentials.is_none();
        let mut connector = Self::trusting(env, authority, credentials).await?;
        if is_unnamed {
            connector.env.net = net_with_local_keys(env);
        }
        Ok(Self {
            profile,
            ..connector
        })
    }

    /// Returns a client. Connecting is lazy.
    pub(crate) fn client(&self, coordinators: &[String]) -> Result<GrpcClient, Fault> {
        self.client_with(coordinators, ClientOptions::default())
    }

    /// Like [`Self::client`], with other times to wait.
    pub(crate) fn client_with(
        &self,
        coordinators: &[String],
        options: ClientOptions,
    ) -> Result<GrpcClient, Fault> {
        let exposed = coordinators.iter().find(|address| !is_loopback(address));
        if let Some(address) = exposed
            && self.credentials.is_some()
            && !self.is_verified
        {
            let message = format!(
                "credentials are sent to {address} only if its certificate can be verified"
            );
            return Err(Fault::invalid(message).hint(
                "give the cluster's certificate authority with --ca-file or HOLDFAST_CA_FILE",
            ));
        }
        let options = ClientOptions {
            credentials: self.credentials.clone(),
            // A busy machine may need seconds for a handshake.
            connect_timeout: std::time::Duration::from_secs(3),
            ..options
        };
        GrpcClient::new(self.env.clone(), coordinators, options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_token_goes_without_tls_only_to_loopback() {
        let token = Some(Credentials::Token(Secret::new("hft_canary")));
        let connector = Connector::trusting(&Env::system(), None, token).await;
        let connector = connector.expect("a connector");
        // No call is made, so nothing connects.
        let client = |all: &[&str]| {
            let all: Vec<String> = all.iter().map(ToString::to_string).collect();
            connector.client(&all)
        };
        assert!(client(&["127.0.0.1:1", "localhost:1", "[::1]:1"]).is_ok());
        for far in ["192.0.2.1:1", "127.example:1", "localhost.example:1"] {
            let fault = client(&["127.0.0.1:1", far]).expect_err(far);
            assert!(fault.message.contains(far), "{fault}");
        }
        assert!(!format!("{connector:?}").contains("canary"));
    }
}
