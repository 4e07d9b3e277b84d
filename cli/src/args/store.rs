//! Options that control a process's access to stores.

use clap::Args;
use holdfast_collection::{StoreLimit, StoreOptions};
use holdfast_env::{AddressPolicy, AddressRange, Env, PathPolicy, without_mark};
use holdfast_types::Fault;
use std::sync::Arc;

use crate::text_file::read_file;

/// Options that control a process's access to stores.
#[derive(Debug, Clone, Default, Args)]
pub struct StoreArgs {
    /// The root directory of nodelocal://self/; must be the same file system for all processes
    #[arg(long, value_name = "DIR")]
    pub external_io_dir: Option<String>,
    /// A directory that may hold collections; may be repeated. Paths that are not allowed are
    /// refused if a coordinator allows any, or listens beyond loopback
    #[arg(long, value_name = "DIR")]
    pub external_io_allow_dir: Vec<String>,
    /// A file, or a directory of files, that requests may name then (sslrootcert, sslkey,
    /// VAULT_CACERT and the like); may be repeated
    #[arg(long, value_name = "FILE")]
    pub external_io_allow_file: Vec<String>,
    /// A link-local or cloud metadata address, or a range, that the endpoints of stores and key
    /// management services may have; may be repeated
    #[arg(long, value_name = "IP[/BITS]")]
    pub external_io_allow_address: Vec<AddressRange>,
    /// Refuse AUTH=implicit, so that no URI can use the credentials of this process's environment
    /// or machine
    #[arg(long)]
    pub external_io_disable_implicit_credentials: bool,
    /// Refuse store endpoints other than the providers' own
    #[arg(long)]
    pub external_io_disable_http: bool,
    /// PEM certificates to trust for stores, in addition to those of the system
    #[arg(long, value_name = "FILE")]
    pub store_ca: Option<String>,
    /// This process's maximum rate per second across all stores of one kind; may be repeated
    #[arg(long, value_name = "s3:write=50MiB")]
    pub store_limit: Vec<StoreLimit>,
}

impl StoreArgs {
    /// Returns `env` with the addresses and paths that these flags allow. Call it once for each
    /// role: a coordinator and a worker learn separately whether paths are confined.
    pub fn restrict(&self, env: &Env) -> Env {
        let directories = self
            .external_io_dir
            .iter()
            .chain(&self.external_io_allow_dir);
        let files = self.external_io_allow_file.clone();
        Env {
            addresses: AddressPolicy::default().allowing(&self.external_io_allow_address),
            paths: PathPolicy::new(directories.cloned().collect(), files),
            ..env.clone()
        }
    }

    /// Converts the arguments to store options.
    pub async fn options(&self, env: &Env) -> Result<StoreOptions, Fault> {
        let certificates: Option<Arc<[u8]>> = match self.store_ca.clone() {
            None => None,
            Some(path) => Some(without_mark(&read_file(env, path).await?).into()),
        };
        Ok(StoreOptions {
            external_io_dir: self.external_io_dir.clone(),
            implicit_credentials: !self.external_io_disable_implicit_credentials,
            custom_endpoints: !self.external_io_disable_http,
            certificates,
            limits: self.store_limit.clone(),
        })
    }
}
