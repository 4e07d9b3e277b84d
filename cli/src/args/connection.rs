//! Arguments of the commands for external connections.

use clap::{Args, Subcommand, ValueHint};

use super::collection::CollectionArg;

#[derive(Debug, Subcommand)]
pub enum ConnectionCommand {
    /// Store a URI and its secrets under a name, for use as external://NAME/path
    Add(ConnectionArgs),
    /// Change the URI. Secrets can change at any time, the destination only while no job uses it
    Update(ConnectionArgs),
    /// Remove a connection; the data in its store is kept
    #[command(alias = "rm")]
    Remove {
        /// The connection's name
        name: String,
    },
    /// List all connections, without their secrets
    #[command(alias = "ls")]
    List,
    /// Show one connection or all, without their secrets
    Show {
        /// The connection's name
        name: Option<String>,
    },
    /// Have every worker write, read back and remove test data in the store
    Check {
        /// The connection, or a URI
        connection: String,
        /// How many MiB each worker writes and reads
        #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u64).range(1..=256))]
        transfer_mib: u64,
    },
}

/// A connection's name and URI.
#[derive(Debug, Args)]
pub struct ConnectionArgs {
    /// The connection's name
    pub name: String,
    /// The URI of a store, with all parameters, or a directory; other users of this machine can see
    /// this argument
    #[arg(value_name = "URI", conflicts_with_all = ["uri", "uri_file"], value_hint = ValueHint::AnyPath)]
    pub store: Option<CollectionArg>,
    /// The URI or directory, given as an option
    #[arg(long = "as", value_name = "URI", required_unless_present_any = ["store", "uri_file"])]
    pub uri: Option<CollectionArg>,
    /// A file that contains the URI
    #[arg(long, value_name = "FILE", conflicts_with = "uri", value_hint = ValueHint::FilePath)]
    pub uri_file: Option<String>,
}
