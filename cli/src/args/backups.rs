//! Arguments of the commands that work on the contents of collections.

use clap::{Args, Subcommand, ValueHint};
use holdfast_types::{AsOf, Locality, Timestamp};

use super::calendar::CalendarArgs;
use super::collection::CollectionArg;
use super::help::CLUSTER;
use super::keys::KeyArgs;
use super::times;

/// Arguments of `verify`.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// A source's name, or a collection: a directory or a URI
    #[arg(value_name = "COLLECTION", num_args = 0..=2, value_hint = ValueHint::AnyPath)]
    pub words: Vec<String>,
    /// The collection; repeat to list all its stores, the default store first
    #[arg(long, value_name = "COLLECTION", required_unless_present = "words", value_hint = ValueHint::AnyPath)]
    pub from: Vec<CollectionArg>,
    /// Only this chain: LATEST, or a subdirectory as listed by `backups list`
    #[arg(long)]
    pub subdir: Option<String>,
    /// Only the layer that ends at this time, as shown by `backups show`
    #[arg(long, value_name = "TIME", value_parser = times::as_of)]
    pub layer_end: Option<AsOf>,
    /// Only check that every object exists and has the right length, without reading it
    #[arg(long)]
    pub check_files: bool,
    /// Verify in this process, without a cluster
    #[arg(long)]
    pub local: bool,
    #[command(flatten)]
    pub keys: KeyArgs,
    /// Use only workers in this locality
    #[arg(long, value_name = "LOCALITY", conflicts_with = "local", help_heading = CLUSTER)]
    pub execution_locality: Option<Locality>,
    /// Repeating a request with the same key gives the same job
    #[arg(long, value_name = "KEY", conflicts_with = "local", help_heading = CLUSTER)]
    pub request_key: Option<String>,
    /// Return as soon as the job is accepted
    #[arg(long, conflicts_with = "local", help_heading = CLUSTER)]
    pub detach: bool,
}

/// Arguments of `backups expire`. A chain expires only if all given rules allow it.
#[derive(Debug, Args)]
pub struct ExpireArgs {
    /// A source's name, or a collection: a directory or a URI
    #[arg(value_hint = ValueHint::AnyPath)]
    pub collection: CollectionArg,
    /// Another store of the collection; may be repeated
    #[arg(long, value_name = "URI")]
    pub also: Vec<CollectionArg>,
    /// Expire chains that end before this age (30d, 2w, 12h) or time. Every later restore point is
    /// kept
    #[arg(long, value_name = "AGE", required_unless_present_any = CalendarArgs::RULES.into_iter().chain(["keep_fulls"]), value_parser = times::older_than)]
    pub older_than: Option<String>,
    /// Expire chains that have at least this many newer fulls of the same data
    #[arg(long, alias = "keep-last", value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub keep_fulls: Option<u32>,
    #[command(flatten)]
    pub calendar: CalendarArgs,
    /// Only show which chains would be removed, and why the others are kept
    #[arg(long)]
    pub dry_run: bool,
    /// Remove the chains in this process, without a cluster
    #[arg(long, conflicts_with_all = ["detach", "request_key"])]
    pub local: bool,
    #[command(flatten)]
    pub keys: KeyArgs,
    /// Repeating a request with the same key gives the same job
    #[arg(long, value_name = "KEY", help_heading = CLUSTER)]
    pub request_key: Option<String>,
    /// Return as soon as the job is accepted
    #[arg(long, conflicts_with = "dry_run", help_heading = CLUSTER)]
    pub detach: bool,
}

/// One chain of a collection.
#[derive(Debug, Args)]
pub struct NamedChainArgs {
    /// A source's name, or a collection: a directory or a URI
    #[arg(value_hint = ValueHint::AnyPath)]
    pub collection: CollectionArg,
    /// The chain: a subdirectory as listed, or LATEST
    pub subdir: String,
    /// Change the collection from this process, without a cluster
    #[arg(long)]
    pub local: bool,
}

/// Arguments of `backups remove`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    #[command(flatten)]
    pub chain: NamedChainArgs,
    /// Another store of the collection; may be repeated
    #[arg(long, value_name = "URI")]
    pub also: Vec<CollectionArg>,
    /// Remove the chain, after showing it. Without this, a terminal is asked
    #[arg(long, short = 'y')]
    pub yes: bool,
    #[command(flatten)]
    pub keys: KeyArgs,
}

/// Arguments of `backups compact`.
#[derive(Debug, Args)]
pub struct CompactArgs {
    /// All stores of the collection, the default store first
    #[arg(required = true, value_name = "COLLECTION", value_hint = ValueHint::AnyPath)]
    pub collections: Vec<CollectionArg>,
    /// The chain: LATEST, or a subdirectory as listed
    #[arg(long, default_value = "LATEST")]
    pub subdir: String,
    /// Use only workers in this locality
    #[arg(long, value_name = "LOCALITY")]
    pub execution_locality: Option<Locality>,
    /// Return as soon as the job is accepted
    #[arg(long)]
    pub detach: bool,
    /// Repeating a request with the same key gives the same job
    #[arg(long, value_name = "KEY")]
    pub request_key: Option<String>,
    #[command(flatten)]
    pub keys: KeyArgs,
}

/// Arguments of `backups list`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// The collection: a directory or a URI. Default: the one that the cluster's schedules write to
    #[arg(value_hint = ValueHint::AnyPath)]
    pub collection: Option<CollectionArg>,
    /// List every backup of each chain with its id; `restore` and `backups show` accept an id
    /// instead of a subdirectory
    #[arg(long)]
    pub ids: bool,
    /// Read the collection in this process, without a cluster
    #[arg(long)]
    pub local: bool,
}

/// Arguments of `backups report`.
#[derive(Debug, Args)]
pub struct ReportArgs {
    /// The collection, or the name of a source. Default: the collection that the cluster's
    /// schedules write to
    #[arg(value_name = "COLLECTION|SOURCE", value_hint = ValueHint::AnyPath)]
    pub collection: Option<CollectionArg>,
    /// The start of the period: a time (2026-01-01) or an age (90d). Default: the first test
    #[arg(long, value_name = "TIME", value_parser = times::instant)]
    pub since: Option<Timestamp>,
    /// The end of the period, which is not part of it. Default: now
    #[arg(long, value_name = "TIME", value_parser = times::instant)]
    pub until: Option<Timestamp>,
    /// Read the collection in this process, without a cluster
    #[arg(long)]
    pub local: bool,
    #[command(flatten)]
    pub keys: KeyArgs,
}

/// Arguments of `backups`. A collection without a subcommand means `list`.
#[derive(Debug, Args)]
pub struct BackupsArgs {
    #[command(subcommand)]
    pub command: Option<BackupsCommand>,
    /// List the backups in this collection
    #[arg(value_hint = ValueHint::AnyPath)]
    pub collection: Option<CollectionArg>,
}

#[derive(Debug, Subcommand)]
pub enum BackupsCommand {
    /// List the chains of a collection, newest first
    #[command(alias = "ls")]
    List(ListArgs),
    /// Merge the incrementals of a chain into one additional layer, so that a restore reads fewer
    /// layers; nothing is removed
    Compact(Box<CompactArgs>),
    /// Remove expired chains: only whole chains, and never the newest restorable backup of any data
    #[command(alias = "forget")]
    Expire(Box<ExpireArgs>),
    /// Remove one chain, after a dry run
    #[command(alias = "rm")]
    Remove(Box<RemoveArgs>),
    /// Keep a chain, whatever the rules say, until it is unpinned
    Pin {
        #[command(flatten)]
        chain: NamedChainArgs,
        /// Why it is kept; listings show this
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Leave a pinned chain to the rules again
    Unpin(NamedChainArgs),
    /// Confirm that the source was emptied or replaced on purpose, which ends the alarm
    Confirm {
        /// The collection: a directory or a URI. Default: the one that the cluster's schedules
        /// write to
        #[arg(value_hint = ValueHint::AnyPath)]
        collection: Option<CollectionArg>,
        /// Write to the collection in this process, without a cluster
        #[arg(long)]
        local: bool,
    },
    /// List the restore tests of a period, their failures, and the weeks without a passed test
    Report(ReportArgs),
    /// Show which bytes of a chain are in which store; fails if any are in the wrong store
    Residency {
        /// All stores of the collection, the default store first
        #[arg(required = true, value_name = "COLLECTION", value_hint = ValueHint::AnyPath)]
        collections: Vec<CollectionArg>,
        /// The chain: LATEST, or a subdirectory as listed
        #[arg(long, default_value = "LATEST")]
        subdir: String,
        /// Read the stores in this process, without a cluster
        #[arg(long)]
        local: bool,
        #[command(flatten)]
        keys: Box<KeyArgs>,
    },
    /// Show the layers of a chain, their tables, and what can be restored
    Show {
        /// The collection: a directory or a URI. Default: the one that the cluster's schedules
        /// write to
        #[arg(value_hint = ValueHint::AnyPath)]
        collection: Option<CollectionArg>,
        /// The chain: LATEST, a subdirectory, or a backup id, as listed
        #[arg(default_value = "LATEST")]
        subdir: String,
        /// Also compare every object's length with the store
        #[arg(long)]
        check_files: bool,
        /// Another store of the collection; may be repeated
        #[arg(long, value_name = "URI")]
        also: Vec<CollectionArg>,
        /// Read the collection in this process, without a cluster
        #[arg(long)]
        local: bool,
        #[command(flatten)]
        keys: Box<KeyArgs>,
    },
}
