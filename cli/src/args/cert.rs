//! Arguments of `holdfast cert`.

use clap::{Args, Subcommand};
use holdfast_types::{Millis, UserName};

use super::times;

#[derive(Debug, Subcommand)]
pub enum CertCommand {
    /// Create a certificate authority: ca.crt and its key
    CreateCa {
        #[command(flatten)]
        files: IssueArgs,
        /// How long the authority is valid: 365d, 8760h
        #[arg(long, value_name = "TIME", default_value = "3660d", value_parser = times::age)]
        lifetime: Millis,
        /// Use the key in --ca-key if it exists
        #[arg(long)]
        allow_ca_key_reuse: bool,
    },
    /// Create the certificate of a coordinator, worker or member: node.crt and node.key
    CreateNode {
        /// Every host name and IP address at which others reach the process
        #[arg(value_name = "HOST", required = true, value_delimiter = ',')]
        hosts: Vec<String>,
        #[command(flatten)]
        files: IssueArgs,
        /// How long it is valid, at most as long as the authority: 365d, 8760h
        #[arg(long, value_name = "TIME", default_value = "1830d", value_parser = times::age)]
        lifetime: Millis,
    },
    /// Create the certificate of a user: client.USER.crt and client.USER.key
    CreateClient {
        /// The user. root is the built-in admin; node is any process of the cluster
        #[arg(id = "client", value_name = "USER")]
        user: UserName,
        #[command(flatten)]
        files: IssueArgs,
        /// How long it is valid, at most as long as the authority: 365d, 8760h
        #[arg(long, value_name = "TIME", default_value = "1830d", value_parser = times::age)]
        lifetime: Millis,
    },
    /// List the certificates in a directory, and when they expire
    #[command(alias = "ls")]
    List {
        /// The directory
        #[arg(long, value_name = "DIR", env = "HOLDFAST_CERTS_DIR")]
        certs_dir: String,
    },
    /// Print the certificate authority derived from the cluster key, for clients to trust
    ShowCa {
        /// The cluster key. Default: that of the coordinator on this machine
        #[arg(long, value_name = "FILE", env = "HOLDFAST_KEY_FILE")]
        key_file: Option<String>,
    },
}

/// The files that a new certificate involves.
#[derive(Debug, Args)]
pub struct IssueArgs {
    /// The directory with ca.crt, where new files go
    #[arg(long, value_name = "DIR", env = "HOLDFAST_CERTS_DIR")]
    pub certs_dir: String,
    /// The private key of the authority. Keep it off the cluster's machines
    #[arg(long, value_name = "FILE", env = "HOLDFAST_CA_KEY")]
    pub ca_key: String,
    /// Replace existing files. A new authority is added to ca.crt, before the old ones
    #[arg(long)]
    pub overwrite: bool,
}
