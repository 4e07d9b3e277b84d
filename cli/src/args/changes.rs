//! Arguments of `changes` and `undo`.

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, ValueHint};
use holdfast_types::AsOf;
use holdfast_types::transaction_list::TransactionList;
use holdfast_types::undo::OnConflict;

use super::choice::CollectionChoice;
use super::customer::CustomerArgs;
use super::help::{CLUSTER, HERE};
use super::member::RawAddress;
use super::times;

/// Selects changes in a collection.
#[derive(Debug, Args)]
pub struct ScopeArgs {
    /// Only this transaction, by its number or the LSN of its commit; may be repeated, or be a list
    /// with commas, spaces or lines
    #[arg(long, value_name = "ID", conflicts_with_all = ["since", "until"])]
    pub transaction: Vec<TransactionList>,
    /// After this time, such as "2 hours ago" or 06:00, in this machine's time zone
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = times::as_of)]
    pub since: Option<AsOf>,
    /// Up to this time
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = times::as_of)]
    pub until: Option<AsOf>,
    /// Only tables that match TABLE, SCHEMA.TABLE or DATABASE.SCHEMA.TABLE, with their partitions;
    /// may be repeated
    #[arg(long, short_alias = 't', value_name = "PATTERN")]
    pub table: Vec<String>,
    #[command(flatten)]
    pub source: CollectionChoice,
}

/// Selects transactions by what they changed.
#[derive(Debug, Args)]
pub struct FilterArgs {
    /// Only transactions with changes of this kind: insert, update, delete, truncate or schema; may be
    /// repeated. With --for, `all` takes every change, and not only the deletions
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    pub kind: Vec<String>,
    /// Only transactions with at least this many such rows, truncations and dropped tables
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    pub min_rows: u64,
    /// Only transactions with an update that changes this column; may be repeated
    #[arg(long, value_name = "NAME")]
    pub column: Vec<String>,
    /// Only transactions with a new or deleted row that meets this SQL condition, such as
    /// "price = old.price * 100"
    #[arg(long = "where", value_name = "CONDITION", value_parser = NonEmptyStringValueParser::new())]
    pub condition: Option<String>,
}

/// Arguments of `changes`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("values").args(["key", "condition"])))]
pub struct ChangesArgs {
    #[command(flatten)]
    pub filter: FilterArgs,
    #[command(flatten)]
    pub customer: CustomerArgs,
    /// List the largest first, instead of the newest
    #[arg(long)]
    pub largest: bool,
    /// Show the versions of one row of --table; repeat for each column of its key
    #[arg(long, value_name = "COLUMN=VALUE", requires = "table", conflicts_with_all = ["kind", "min_rows", "column", "largest", "transaction", "for"])]
    pub key: Vec<String>,
    /// The most transactions or versions to show, up to 1000
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub limit: u32,
    /// A server that evaluates --where, or shows rare types for --key. A cluster asks the source
    #[arg(long, value_name = "postgres://ROLE@HOST", requires = "values", help_heading = HERE)]
    pub server: Option<RawAddress>,
    /// Use the collection from this process, without a cluster
    #[arg(long, help_heading = HERE)]
    pub local: bool,
    #[command(flatten, next_help_heading = None)]
    pub scope: ScopeArgs,
}

/// Arguments of `undo`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("changes").args(["transaction", "since", "dropped_column"]).required(true).multiple(true)))]
pub struct UndoArgs {
    /// Write the rows, after showing the plan. Without this, a terminal is asked
    #[arg(long, short = 'y')]
    pub yes: bool,
    /// Instead, write a script for review and for psql; - is standard output
    #[arg(long, value_name = "FILE", conflicts_with = "yes", value_hint = ValueHint::FilePath)]
    pub sql: Option<String>,
    /// Bring back the values of this dropped column of --table; may be repeated
    #[arg(long, value_name = "NAME", requires = "table", conflicts_with = "for")]
    pub dropped_column: Vec<String>,
    #[command(flatten)]
    pub filter: FilterArgs,
    #[command(flatten)]
    pub customer: CustomerArgs,
    /// With --for: show how each table belongs to the customer
    #[arg(long, requires = "for")]
    pub paths: bool,
    /// What to do if rows were changed again since: merge, stop, skip or overwrite
    #[arg(long, value_name = "WHAT", default_value = "merge")]
    pub on_conflict: OnConflict,
    /// Write in spite of a shortfall that the plan names; may be repeated
    #[arg(long, value_name = "NAME")]
    pub accept: Vec<String>,
    /// List every conflict in the plan, and not only the first 1000
    #[arg(long, conflicts_with = "sql")]
    pub all_conflicts: bool,
    /// Let triggers and rules act on the undo's own changes
    #[arg(long)]
    pub fire_triggers: bool,
    /// Leave tables alone that match a pattern; may be repeated
    #[arg(long, short_alias = 'T', value_name = "PATTERN")]
    pub exclude_table: Vec<String>,
    /// The live database, if it has another name than in the backup
    #[arg(long, value_name = "NAME")]
    pub into_db: Option<String>,
    /// Write to the database although it is not the one that was backed up, such as a restored copy
    #[arg(long)]
    pub other_database: bool,
    /// Write to this PostgreSQL server from this process, without a cluster
    #[arg(long, value_name = "postgres://ROLE@HOST/DATABASE", conflicts_with_all = ["into_source", "request_key", "detach", "schedule_keys"], help_heading = HERE)]
    pub to: Option<RawAddress>,
    /// The registered source whose credentials write the rows. Default: the one that was backed up
    #[arg(long, value_name = "SOURCE", help_heading = CLUSTER)]
    pub into_source: Option<String>,
    /// Repeating a request with the same key gives the same job
    #[arg(long, value_name = "KEY", requires = "yes", help_heading = CLUSTER)]
    pub request_key: Option<String>,
    /// Return as soon as the job is accepted
    #[arg(long, requires = "yes", help_heading = CLUSTER)]
    pub detach: bool,
    #[command(flatten, next_help_heading = None)]
    pub scope: ScopeArgs,
}
