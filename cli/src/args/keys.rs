//! Arguments for the keys of encrypted chains.

use clap::{Args, Subcommand, ValueHint};

use super::collection::CollectionArg;
use super::help::ENCRYPTION;
use super::member::RawAddress;

/// The keys that open an encrypted chain, or that encrypt a new one. Later arguments inherit this
/// help heading unless they set their own.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = ENCRYPTION)]
pub struct KeyArgs {
    /// A file whose first line is the passphrase; `-` reads it from standard input
    #[arg(long, value_name = "FILE", conflicts_with = "passphrase", value_hint = ValueHint::FilePath)]
    pub passphrase_file: Option<String>,
    /// Ask for the passphrase on the terminal
    #[arg(long)]
    pub passphrase: bool,
    /// The passphrase, from the environment only
    #[arg(
        long = "passphrase-of-environment",
        env = "HOLDFAST_PASSPHRASE",
        hide = true,
        hide_env_values = true
    )]
    pub environment: Option<RawAddress>,
    /// A key in a key management service (aws:///…, gs:///…, azure-kms:///…, vault://…); may be
    /// repeated, and any one of them opens the chain
    #[arg(long, value_name = "URI")]
    pub kms: Vec<RawAddress>,
    /// A file of such URIs, one per line, which keeps their credentials out of the process list
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub kms_file: Option<String>,
}

/// The keys to add to a chain.
#[derive(Debug, Clone, Default, Args)]
pub struct NewKeyArgs {
    /// A file whose first line is an additional passphrase; `-` reads it from standard input
    #[arg(long, value_name = "FILE")]
    pub new_passphrase_file: Option<String>,
    /// An additional key in a key management service; may be repeated
    #[arg(long, value_name = "URI")]
    pub new_kms: Vec<RawAddress>,
    /// A file of such URIs, one per line
    #[arg(long, value_name = "FILE")]
    pub new_kms_file: Option<String>,
    /// The function that derives a key from the new passphrase
    #[arg(long, value_name = "KDF", value_parser = ["argon2id", "pbkdf2-sha256"])]
    pub new_kdf: Option<String>,
}

/// The chain that a `keys` command works on, and whether to use a cluster.
#[derive(Debug, Clone, Args)]
pub struct ChainArgs {
    /// A source's name, or a collection: a directory or a URI
    #[arg(value_hint = ValueHint::AnyPath)]
    pub collection: CollectionArg,
    /// The chain: LATEST, or a subdirectory as listed
    #[arg(default_value = "LATEST")]
    pub subdir: String,
    /// Use the collection from this process, without a cluster
    #[arg(long)]
    pub local: bool,
}

#[derive(Debug, Subcommand)]
pub enum KeysCommand {
    /// List the keys that open a chain; this needs no key
    #[command(aliases = ["list", "ls"])]
    Show {
        #[command(flatten)]
        chain: ChainArgs,
    },
    /// Add keys to a chain, using a key that already opens it
    Add {
        #[command(flatten)]
        chain: ChainArgs,
        #[command(flatten)]
        keys: KeyArgs,
        #[command(flatten)]
        further: NewKeyArgs,
    },
    /// Remove a key from a chain, using a key that currently opens it
    #[command(alias = "rm")]
    Remove {
        #[command(flatten)]
        chain: ChainArgs,
        /// The id of the key to remove, as listed by `keys show`; may be repeated
        #[arg(long, value_name = "ID", required = true)]
        id: Vec<String>,
        #[command(flatten)]
        keys: KeyArgs,
    },
}
