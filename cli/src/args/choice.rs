//! The arguments that choose a collection to read, and a database in it.

use clap::{Args, ValueHint};
use std::num::NonZeroU64;

use super::collection::CollectionArg;
use super::help::CLUSTER;
use super::keys::KeyArgs;

/// A collection, by its place or by what it has backups of.
#[derive(Debug, Args)]
pub struct CollectionChoice {
    /// A registered source or one of its databases, or else a collection: a directory or a URI
    #[arg(index = 1, value_name = "SOURCE|COLLECTION", required_unless_present = "from", value_hint = ValueHint::AnyPath)]
    pub what: Option<String>,
    /// The collection; repeat to list all its stores, the default store first
    #[arg(long, value_name = "COLLECTION", value_hint = ValueHint::AnyPath)]
    pub from: Vec<CollectionArg>,
    /// Only this database
    #[arg(long, value_name = "NAME")]
    pub database: Option<String>,
    /// Only this member of the backup
    #[arg(long, value_name = "NAME")]
    pub member: Option<String>,
    #[command(flatten)]
    pub keys: KeyArgs,
    /// Open encrypted chains with the keys that this schedule stores. Default: the source's schedule
    #[arg(long, value_name = "ID", conflicts_with_all = ["passphrase", "passphrase_file", "kms", "kms_file"], help_heading = CLUSTER)]
    pub schedule_keys: Option<NonZeroU64>,
}
