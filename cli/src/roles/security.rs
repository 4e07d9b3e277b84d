//! How a role protects its connections.

use holdfast_env::{Env, Net, is_loopback};
use holdfast_node::{ClusterKey, Tls, TlsOptions};
use holdfast_types::Fault;
use std::net::IpAddr;
use std::sync::Arc;

use super::key_file::read_key;

/// The options that all roles of a process share.
#[derive(Debug, Clone)]
pub struct Security {
    /// Clients must prove who they are, and a worker uses only members that have the cluster key.
    pub secure: bool,
    /// A directory with the process's own certificates.
    pub certs_dir: Option<String>,
}

impl Default for Security {
    fn default() -> Self {
        Self {
            secure: true,
            certs_dir: None,
        }
    }
}

impl Security {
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

    /// Returns the network on which a worker reaches `mvcc` members.
    pub(super) fn member_net(&self, tls: &Tls) -> Arc<dyn Net> {
        if self.secure {
            tls.net()
        } else {
            tls.net_with_keyless_members()
        }
    }
}

/// Fails if other machines could reach a port that needs no credentials.
pub(crate) fn require_loopback(address: &str) -> Result<(), Fault> {
    if is_loopback(address) {
        return Ok(());
    }
    Err(Fault::invalid(format!(
        "everybody who reaches {address} could read and change all data without credentials"
    )))
}

/// Returns the network on which a client with this key file reaches processes, only over TLS.
pub async fn keyed_net(env: &Env, key_file: &str) -> Result<Arc<dyn Net>, Fault> {
    let key = read_key(env, key_file).await?;
    Ok(Tls::of_key(env, &key).net())
}

fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}
