//! `holdfast cluster-key`.

use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub struct ClusterKeyArgs {
    /// The cluster key file to show or change
    #[arg(long, global = true, value_name = "FILE", env = "HOLDFAST_KEY_FILE")]
    pub key_file: Option<String>,
    #[command(subcommand)]
    pub command: ClusterKeyCommand,
}

#[derive(Debug, Clone, Copy, Subcommand)]
pub enum ClusterKeyCommand {
    /// Show the keys of each process, what still needs an old key, and the next step
    Status,
    /// Step 1: add a new key to the key file
    Add {
        /// Continue even if a process has a different key file, or does not answer
        #[arg(long)]
        force: bool,
    },
    /// Step 2: make the new key the one that seals and signs
    Promote {
        /// Continue although a process may lack the new key, and will then be locked out
        #[arg(long)]
        force: bool,
    },
    /// Step 3: remove the old key from the key file
    #[command(alias = "rm")]
    Remove {
        /// If the old key may still be needed, lock its holders out and keep it only for decrypting
        #[arg(long)]
        force: bool,
    },
}
