//! Arguments of `point`.

use clap::{Args, Subcommand, ValueHint};
use holdfast_types::{PointName, SourceName};

use super::collection::CollectionArg;
use super::help::CLUSTER;
use super::keys::KeyArgs;

#[derive(Debug, Subcommand)]
pub enum PointCommand {
    /// Have a complete point made, and return when it is durable
    Add(Box<CreatePointArgs>),
    /// List the named points of a collection; this needs no key
    #[command(alias = "ls")]
    List {
        /// A source's name, or a collection: a directory or a URI
        #[arg(value_hint = ValueHint::AnyPath)]
        collection: CollectionArg,
        /// Use the collection from this process, without a cluster
        #[arg(long)]
        local: bool,
    },
}

#[derive(Debug, Args)]
pub struct CreatePointArgs {
    /// The name for `restore --as-of`, such as before-deploy
    pub name: PointName,
    /// The collection that is followed: all its stores, the default store first. A cluster knows it
    #[arg(value_hint = ValueHint::AnyPath)]
    pub collection: Vec<CollectionArg>,
    /// Use the collection from this process, without a cluster
    #[arg(long, requires = "collection")]
    pub local: bool,
    #[command(flatten)]
    pub keys: KeyArgs,
    /// The source, if the cluster follows several
    #[arg(long, value_name = "NAME", conflicts_with = "collection", help_heading = CLUSTER)]
    pub source: Option<SourceName>,
}
