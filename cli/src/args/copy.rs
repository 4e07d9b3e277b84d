//! Arguments for second collections.

use clap::{Args, ValueHint};
use holdfast_client::v1;
use holdfast_types::Locality;

use super::collection::CollectionArg;
use super::help::{CLUSTER, COPYING};

/// Arguments of `copy`.
#[derive(Debug, Args)]
pub struct CopyArgs {
    /// A source's name, or the collection to read: a directory or a URI
    #[arg(value_hint = ValueHint::AnyPath)]
    pub from: CollectionArg,
    /// The collection to add to
    #[arg(value_hint = ValueHint::AnyPath)]
    pub to: CollectionArg,
    /// Only this chain: LATEST, or a subdirectory as listed; may be repeated
    #[arg(long, value_name = "SUBDIR")]
    pub subdir: Vec<String>,
    /// Another store of FROM; may be repeated
    #[arg(long, value_name = "URI")]
    pub also: Vec<CollectionArg>,
    /// Another store of TO, for a locality; may be repeated
    #[arg(long, value_name = "URI")]
    pub also_to: Vec<CollectionArg>,
    /// Let the data of a locality go to the default store of TO, if that has no store for it
    #[arg(long)]
    pub merge_localities: bool,
    /// Copy in this process, without a cluster
    #[arg(long)]
    pub local: bool,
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

/// A schedule's second collection.
#[derive(Debug, Args)]
#[command(next_help_heading = COPYING)]
pub struct ScheduleCopyArgs {
    /// Keep this second collection current; repeat for the stores of several localities. Empty
    /// stops the copying
    #[arg(long, value_name = "COLLECTION", value_hint = ValueHint::AnyPath)]
    pub copy_to: Vec<String>,
    /// As --keep, for the copy. Without any rule, it keeps everything
    #[arg(long, value_name = "AGE")]
    copy_keep: Option<String>,
    /// As --keep-fulls, for the copy
    #[arg(long, value_name = "NUMBER")]
    copy_keep_fulls: Option<u32>,
    /// As --keep-daily, for the copy
    #[arg(long, value_name = "DAYS")]
    copy_keep_daily: Option<u32>,
    /// As --keep-weekly, for the copy
    #[arg(long, value_name = "WEEKS")]
    copy_keep_weekly: Option<u32>,
    /// As --keep-monthly, for the copy
    #[arg(long, value_name = "MONTHS")]
    copy_keep_monthly: Option<u32>,
    /// As --keep-yearly, for the copy
    #[arg(long, value_name = "YEARS")]
    copy_keep_yearly: Option<u32>,
    /// As --shed, for the copy
    #[arg(long, value_name = "false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    copy_shed: Option<bool>,
    /// Let the data of a locality go to the copy's default store, if it has no store for it
    #[arg(long, value_name = "false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    merge_localities: Option<bool>,
    /// Let restore tests read the copy instead of the first collection
    #[arg(long, value_name = "false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    prove_copy: Option<bool>,
}

impl ScheduleCopyArgs {
    pub(super) const FLAGS: [&str; 10] = [
        "copy_to",
        "copy_keep",
        "copy_keep_fulls",
        "copy_keep_daily",
        "copy_keep_weekly",
        "copy_keep_monthly",
        "copy_keep_yearly",
        "copy_shed",
        "merge_localities",
        "prove_copy",
    ];

    /// Returns the options, if any are given. `stores` are the URIs of `copy_to`.
    pub fn wire(&self, stores: Vec<String>) -> Option<v1::CopyOptions> {
        let mut stores = stores.into_iter();
        let calendar = v1::Calendar {
            daily: self.copy_keep_daily,
            weekly: self.copy_keep_weekly,
            monthly: self.copy_keep_monthly,
            yearly: self.copy_keep_yearly,
            shed: self.copy_shed,
        };
        let options = v1::CopyOptions {
            to: stores.next(),
            more_to: stores.collect(),
            keep: self.copy_keep.clone(),
            keep_fulls: self.copy_keep_fulls,
            keep_calendar: calendar.given(),
            merge_localities: self.merge_localities,
            tested: self.prove_copy,
        };
        (options != v1::CopyOptions::default()).then_some(options)
    }
}
