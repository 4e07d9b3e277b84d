//! Arguments of `protect`, `apply` and `unprotect`.

use clap::builder::FalseyValueParser;
use clap::{Args, ValueHint};

use super::help::{ALARMS, ENCRYPTION, NEW_CLUSTER};
use super::keys::KeyArgs;
use super::member::RawAddress;

/// Arguments of `protect`.
#[derive(Debug, Args)]
pub struct ProtectArgs {
    /// postgres://ROLE@HOST/DATABASE INTO COLLECTION. Without a database, all are protected. The
    /// collection is a directory or the URI of a store
    #[arg(value_name = "WORDS", num_args = 2..=3, value_hint = ValueHint::AnyPath)]
    pub words: Vec<RawAddress>,
    /// The name of the source and its schedule. Default: that of the database, or of the host
    #[arg(long)]
    pub name: Option<String>,
    /// The most time whose changes may be lost; none takes only daily full backups. Default: 10s
    #[arg(long, value_name = "TIME|none")]
    pub recovery_point: Option<String>,
    /// How long everything stays restorable. Monthly fulls stay for half a year. Default: 14d, or
    /// as the collection says
    #[arg(long, value_name = "AGE")]
    pub keep: Option<String>,
    /// When to test that the newest backup restores. Default: @weekly
    #[arg(long, value_name = "WHEN|never")]
    pub prove: Option<String>,
    /// The registered source that gets the scratch databases of those tests. Default: a private
    /// server on the worker's machine
    #[arg(long, value_name = "SOURCE")]
    pub prove_into: Option<String>,
    /// Test a rotating sample of at most this many MiB of rows; 0 tests all rows. Default on a
    /// private server: 4096, or what its disk can take
    #[arg(long, value_name = "N")]
    pub prove_limit_mib: Option<u32>,
    /// How many MiB one worker reads per second; 0 for no limit. Default: a limit from 100 GiB on
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(0..=1_048_576))]
    pub max_rate_mib: Option<u64>,
    /// How many GiB of WAL a hold may retain on the server before it is dropped; 0 for the default
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(0..=1_048_576))]
    pub wal_budget_gib: Option<u64>,
    /// Also keep a standby of the database on this server. A database in the address is its name
    #[arg(
        long,
        value_name = "postgres://ROLE@HOST/DATABASE",
        conflicts_with = "detach"
    )]
    pub standby: Option<RawAddress>,
    /// Read large tables from this streaming replica of the server
    #[arg(long, value_name = "postgres://ROLE@HOST|none")]
    pub replica: Option<RawAddress>,
    /// Accept a collection whose backups have other keys or contents, or are not encrypted
    #[arg(long)]
    pub ignore_existing_backups: bool,
    /// Go on in spite of a shortfall: unlimited-wal, if the server cannot limit the WAL that a slot keeps;
    /// publication, to read the log through one, which can make a migration fail; cron-jobs, to leave out the
    /// jobs of pg_cron
    #[arg(long, value_name = "NAME")]
    pub accept: Vec<String>,
    /// Only check, and show the plan
    #[arg(long)]
    pub dry_run: bool,
    /// Ask nothing
    #[arg(long, short = 'y')]
    pub yes: bool,
    /// Do not wait for the first backup and its restore test
    #[arg(long)]
    pub detach: bool,
    /// A URL that is called while everything is protected, for Healthchecks and its like
    #[arg(long, value_name = "URL", env = "HOLDFAST_HEARTBEAT_URL", hide_env_values = true, help_heading = ALARMS)]
    pub heartbeat: Option<RawAddress>,
    /// The URL of a chat or webhook that hears of problems
    #[arg(long, value_name = "URL", env = "HOLDFAST_NOTIFY_URL", hide_env_values = true, help_heading = ALARMS)]
    pub notify: Option<RawAddress>,
    /// Turn a background process into a service of systemd. A new cluster is one where systemd runs
    #[arg(long, help_heading = NEW_CLUSTER)]
    pub service: bool,
    /// Stop the cluster's process first, so that it reads its configuration again, or runs a new release
    #[arg(long, conflicts_with = "dry_run", help_heading = NEW_CLUSTER)]
    pub restart: bool,
    /// Start a background process, which a restart of the machine ends, even where systemd runs
    #[arg(long, env = "HOLDFAST_NO_SERVICE", value_parser = FalseyValueParser::new(), help_heading = NEW_CLUSTER)]
    pub no_service: bool,
    /// The directory of pg_dump and pg_restore. Default: they are searched for
    #[arg(long, value_name = "DIR", env = "HOLDFAST_PG_TOOLS", help_heading = NEW_CLUSTER, value_hint = ValueHint::DirPath)]
    pub pg_tools: Option<String>,
    /// The directory of its configuration and state. Default: ~/.local/state/holdfast/cluster
    #[arg(long, value_name = "DIR", help_heading = NEW_CLUSTER, value_hint = ValueHint::DirPath)]
    pub data_dir: Option<String>,
    /// Its address. Default: 127.0.0.1:7420
    #[arg(long, value_name = "HOST:PORT", help_heading = NEW_CLUSTER)]
    pub listen: Option<String>,
    /// The address of its console. Default: 127.0.0.1:7480
    #[arg(long, value_name = "HOST:PORT", help_heading = NEW_CLUSTER)]
    pub http_addr: Option<String>,
    /// Do not encrypt. Without any key, a passphrase is made in ~/holdfast-NAME.passphrase
    #[arg(long, conflicts_with_all = ["passphrase", "passphrase_file", "kms", "kms_file"], help_heading = ENCRYPTION)]
    pub no_encryption: bool,
    #[command(flatten)]
    pub keys: KeyArgs,
}

/// Arguments of `apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// The fleet file, in TOML
    #[arg(value_hint = ValueHint::FilePath)]
    pub file: String,
    /// Only show the difference
    #[arg(long)]
    pub dry_run: bool,
    /// Only show the difference, and exit with 8 if there is one
    #[arg(long, conflicts_with = "dry_run")]
    pub check: bool,
    /// First make a cluster of the coordinators in --coordinator, if all of them are new
    #[arg(long, conflicts_with_all = ["dry_run", "check"])]
    pub init: bool,
    /// Also remove what the file does not have. Backups always stay
    #[arg(long)]
    pub prune: bool,
    /// Do not ask
    #[arg(long, short = 'y')]
    pub yes: bool,
}

/// Arguments of `unprotect`.
#[derive(Debug, Args)]
pub struct UnprotectArgs {
    /// The source
    #[arg(required_unless_present = "all")]
    pub name: Option<String>,
    /// Every source of the cluster. Run this before you remove Holdfast
    #[arg(long, conflicts_with = "name")]
    pub all: bool,
    /// Only show what would be removed
    #[arg(long)]
    pub dry_run: bool,
    /// Ask nothing
    #[arg(long, short = 'y')]
    pub yes: bool,
    /// Do not wait for a server that is lost. If it comes back, drop its slots yourself
    #[arg(long)]
    pub server_is_lost: bool,
    /// Go on in spite of a shortfall, by the name that the refusal gives it
    #[arg(long, value_name = "NAME")]
    pub accept: Vec<String>,
    /// The directory of the cluster that `protect` started, if that was given one
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub data_dir: Option<String>,
}
