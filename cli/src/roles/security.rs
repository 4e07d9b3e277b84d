//! How a role protects its connections.

use holdfast_env::{Env, Net, PlaintextPolicy};
use holdfast_node::{ClusterKey, Tls, TlsOptions};
use holdfast_types::Fault;
use std::net::IpAddr;
use std::sync::Arc;

use super::key_file::read_key;

/// The options that all roles of a process share.
#[derive(Debug, Clone, Default)]
pub struct Security {
    /// Never use or serve plaintext. A coordinator also requires authentication.
    pub secure: bool,
    /// A directory with the process's own certificates.
    pub certs_dir: Option<String>,
}

impl Security {
    /// Returns the options of a member with a process of its own: its key file makes it secure.
    pub fn for_member(has_key: bool) -> Self {
        Self {
            secure: has_key,
            certs_dir: None,
        }
    }

    /// Sets up TLS for a role that is reached at these addresses (`host:port`).
    pub(super) async fn tls(
        &self,
        env: &Env,
        key: &ClusterKey,
        addresses: &[&str],
    ) -> Result<Tls, Fault> {
        let hosts = addresses.iter().map(|address| host_of(address));
        let is_any = |host: &str| host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
        let options = TlsOptions {
            key: Some(key.clone()),
            certs_dir: self.certs_dir.clone(),
            hosts: hosts.filter(|host| !is_any(host)).map(Into::into).collect(),
            ..TlsOptions::default()
        };
        Tls::start(env, options).await
    }

    /// Returns a new policy for the role.
    pub(super) fn plaintext(&self) -> PlaintextPolicy {
        if self.secure {
            PlaintextPolicy::refused()
        } else {
            PlaintextPolicy::allowed()
        }
    }

    /// Returns the network on which a worker reaches `mvcc` members.
    pub(super) fn member_net(&self, tls: &Tls) -> Arc<dyn Net> {
        if self.secure {
            tls.net(PlaintextPolicy::refused())
        } else {
            tls.lenient_net()
        }
    }
}

/// Returns the network on which a client with this key file reaches members, only over TLS.
pub async fn keyed_net(env: &Env, key_file: &str) -> Result<Arc<dyn Net>, Fault> {
    let key = read_key(env, key_file).await?;
    Ok(Tls::of_key(env, &key).net(PlaintextPolicy::refused()))
}

fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}
