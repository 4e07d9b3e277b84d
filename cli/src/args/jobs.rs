//! Arguments of the commands for backups, restores and jobs.

use clap::{Args, Subcommand, ValueHint};
use holdfast_types::{AsOf, BackupOptions, Fault, Locality, RestoreOptions};
use std::convert::Infallible;
use std::str::FromStr;

use super::collection::CollectionArg;
use super::customer::LinkFileArgs;
use super::help::{CLUSTER, ENCRYPTION, HERE, NAMES};
use super::keys::KeyArgs;
use super::member::RawAddress;
use super::options::OptionArgs;
use super::times::{self, RestoreTime};

/// The default number of streams for a job that runs without a cluster.
pub const DEFAULT_STREAMS: u32 = 4;

/// The chain that `--append` appends to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AppendTo {
    Latest,
    Subdir(String),
}

impl FromStr for AppendTo {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(if text.eq_ignore_ascii_case("latest") {
            Self::Latest
        } else {
            Self::Subdir(text.to_owned())
        })
    }
}

/// The databases or tables to back up or restore. The default is everything.
#[derive(Debug, Clone, Default, Args)]
pub struct TargetArgs {
    /// Only this database; may be repeated
    #[arg(long, value_name = "NAME", conflicts_with = "table")]
    pub database: Vec<String>,
    /// Only this table; may be repeated
    #[arg(long, short_alias = 't', value_name = "DATABASE.TABLE")]
    pub table: Vec<String>,
}

/// Options for running a job in this process, without a cluster.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = HERE)]
pub struct OneShotArgs {
    /// The role's password, if the address has none; prefer PGPASSWORD or a password file
    #[arg(long, value_name = "PASSWORD")]
    pub password: Option<RawAddress>,
    /// The directory for the state needed to resume after a crash. Default: a directory in your
    /// home
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub state_dir: Option<String>,
    /// How many connections read or write at once
    #[arg(long, alias = "jobs", short_alias = 'j', value_name = "N", default_value_t = DEFAULT_STREAMS, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub streams: u32,
    /// The directory to search first for pg_dump and pg_restore
    #[arg(long, value_name = "DIR", env = "HOLDFAST_PG_TOOLS", value_hint = ValueHint::DirPath)]
    pub pg_tools: Option<String>,
}

impl OneShotArgs {
    /// Rejects `--state-dir`, which applies only to a job that runs in this process.
    pub(crate) fn refuse_state(&self) -> Result<(), Fault> {
        match &self.state_dir {
            None => Ok(()),
            Some(_) => Err(Fault::invalid("--state-dir requires the address of a server, as the source of a backup or as --to of a restore",
            )
            .hint("leave it out: a cluster stores the state of its jobs itself")),
        }
    }
}

/// Arguments of `backup`.
#[derive(Debug, Clone, Args)]
pub struct BackupArgs {
    /// The source: the address of a PostgreSQL server (backs up the database it names, or all), or
    /// a registered source. Then the collection: a directory or a URI
    #[arg(value_name = "SOURCE INTO COLLECTION", num_args = 0..=4, value_hint = ValueHint::AnyPath)]
    pub words: Vec<String>,
    /// The collection; repeat for the stores of several localities, each with its HOLDFAST_LOCALITY
    #[arg(long, value_name = "COLLECTION", value_hint = ValueHint::AnyPath)]
    pub into: Vec<CollectionArg>,
    /// Take a new full backup (the default)
    #[arg(long, conflicts_with = "append")]
    pub full: bool,
    /// Append an incremental to the newest full that allows one, or to the named full
    #[arg(
        long,
        value_name = "SUBDIR",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "latest",
        conflicts_with = "no_chain"
    )]
    pub append: Option<AppendTo>,
    #[command(flatten)]
    pub target: TargetArgs,
    /// The backup's end: a time, an exact position, or -10s. Default: now
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = times::as_of)]
    pub as_of: Option<AsOf>,
    /// Keep every version of every row since the last backup of the chain
    #[arg(long)]
    pub revision_history: bool,
    /// Follow the log afterwards, as with --recovery-point 10s. Without a cluster, the
    /// command keeps running, and continues when it is run again
    #[arg(long, conflicts_with = "no_chain")]
    pub follow: bool,
    #[command(flatten)]
    pub options: OptionArgs<BackupOptions>,
    #[command(flatten)]
    pub keys: KeyArgs,
    /// The function that derives a key from the passphrase of a new chain
    #[arg(long, value_name = "KDF", conflicts_with = "append", value_parser = ["argon2id", "pbkdf2-sha256"], help_heading = ENCRYPTION)]
    pub kdf: Option<String>,
    /// Back up all databases of this server, whichever one the address names. The address is parsed
    /// as in psql, and completed from PGHOST, services and .pgpass
    #[arg(
        long = "source",
        value_name = "postgres://ROLE@HOST/DATABASE",
        conflicts_with_all = ["execution_locality", "request_key", "detach", "no_chain"],
        help_heading = HERE
    )]
    pub server: Option<RawAddress>,
    /// Retain the server's log from now on, so that incrementals can follow
    #[arg(long, conflicts_with_all = ["append", "no_chain"])]
    pub start_chain: bool,
    /// Read large tables from this streaming replica of the server
    #[arg(long, value_name = "postgres://ROLE@HOST", help_heading = HERE)]
    pub replica: Option<RawAddress>,
    #[command(flatten)]
    pub one_shot: OneShotArgs,
    /// Use only workers in this locality
    #[arg(long, value_name = "LOCALITY", help_heading = CLUSTER)]
    pub execution_locality: Option<Locality>,
    /// Repeating a request with the same key gives the same job
    #[arg(long, value_name = "KEY", help_heading = CLUSTER)]
    pub request_key: Option<String>,
    /// Return as soon as the job is accepted
    #[arg(long, help_heading = CLUSTER)]
    pub detach: bool,
}

impl BackupArgs {
    /// Returns the first given option that requires a cluster.
    pub(crate) fn option_of_cluster(&self) -> Option<&'static str> {
        first_given([
            ("--no-chain", self.options.parsed.no_chain),
            ("--execution-locality", self.execution_locality.is_some()),
            ("--request-key", self.request_key.is_some()),
            ("--detach", self.detach),
        ])
    }
}

/// Returns the name of the first option that was given.
fn first_given<const N: usize>(options: [(&'static str, bool); N]) -> Option<&'static str> {
    let given = options.into_iter().find(|(_, is_given)| *is_given);
    given.map(|(name, _)| name)
}

/// Arguments of `restore`.
#[derive(Debug, Default, Args)]
#[command(mut_arg("globals_only", |flag| flag.conflicts_with_all(["database", "table", "globals"])))]
pub struct RestoreArgs {
    /// A source's name, or a collection: a directory or a URI. With FROM, all its databases are
    /// restored; otherwise you choose one
    #[arg(value_name = "[FROM] SOURCE|COLLECTION", num_args = 0..=5, value_hint = ValueHint::AnyPath)]
    pub words: Vec<String>,
    /// The collection; repeat to list all its stores, the default store first. With a cluster, the
    /// default is the collection that has backups of the named objects
    #[arg(long, value_name = "COLLECTION", value_hint = ValueHint::AnyPath)]
    pub from: Vec<CollectionArg>,
    /// Restore to this PostgreSQL server from this process, without a cluster. The address is
    /// parsed as in psql. The restored database takes the name in the address, if that name is free
    #[arg(
        long,
        alias = "dbname",
        short_alias = 'd',
        value_name = "postgres://ROLE@HOST/DATABASE",
        conflicts_with_all = ["local", "into_source", "execution_locality", "request_key", "detach"]
    )]
    pub to: Option<RawAddress>,
    /// The chain: LATEST, a subdirectory as listed by `backups list`, or a backup id as listed by
    /// `backups list --ids`
    #[arg(long, default_value = "LATEST")]
    pub subdir: String,
    #[command(flatten)]
    pub target: TargetArgs,
    /// Any time that the backups cover, such as
    /// "2026-12-22 06:00", 06:00 or "10 minutes ago" in this machine's time zone, the name of a point,
    /// before:ID or after:ID of a transaction, or an LSN of one PostgreSQL server, such as
    /// 16/B374D848. Default: `latest`, the newest state
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = times::restore_time)]
    pub as_of: Option<RestoreTime>,
    /// Restore only this member of the backup, to the member of the same name or to MEMBER; may be
    /// repeated
    #[arg(long, value_name = "NAME[=MEMBER]")]
    pub only: Vec<String>,
    /// Change nothing; report for every object whether it can be restored, and if not, why
    #[arg(long, conflicts_with_all = ["local", "detach", "request_key", "state_dir"])]
    pub dry_run: bool,
    /// With --table: put the tables into this database, which must exist
    #[arg(
        long,
        value_name = "NAME",
        requires = "table",
        conflicts_with = "database",
        help_heading = NAMES
    )]
    pub into_db: Option<String>,
    /// With one database: restore it under this name
    #[arg(
        long,
        value_name = "NAME",
        conflicts_with = "table",
        help_heading = NAMES
    )]
    pub new_db_name: Option<String>,
    /// PostgreSQL, with --table: put the tables into this schema
    #[arg(long, value_name = "NAME", requires = "table", help_heading = NAMES)]
    pub into_schema: Option<String>,
    /// PostgreSQL, with one --table: restore it under this name
    #[arg(long, value_name = "NAME", requires = "table", help_heading = NAMES)]
    pub new_table_name: Option<String>,
    /// PostgreSQL, with --table: fail if a table of that name exists. Without this option or
    /// --strict, the restored tables then get unused names, such as orders_20261222_0600
    #[arg(long, help_heading = NAMES)]
    pub fail_if_exists: bool,
    #[command(flatten)]
    pub options: OptionArgs<RestoreOptions>,
    #[command(flatten)]
    pub link_files: LinkFileArgs,
    #[command(flatten)]
    pub keys: KeyArgs,
    #[command(flatten)]
    pub one_shot: OneShotArgs,
    /// Run the restore in this process, into the given members
    #[arg(long, requires = "member", help_heading = HERE)]
    pub local: bool,
    /// With --local: a member to restore into, named as in the backup; may be repeated
    #[arg(long, value_name = "NAME=ADDRESS", requires = "local", help_heading = HERE)]
    pub member: Vec<RawAddress>,
    /// The registered source to restore into. Default: the one that was backed up
    #[arg(long, value_name = "SOURCE", conflicts_with = "local", help_heading = CLUSTER)]
    pub into_source: Option<String>,
    /// Use only workers in this locality
    #[arg(long, value_name = "LOCALITY", conflicts_with = "local", help_heading = CLUSTER)]
    pub execution_locality: Option<Locality>,
    /// Repeating a request with the same key gives the same job
    #[arg(long, value_name = "KEY", conflicts_with = "local", help_heading = CLUSTER)]
    pub request_key: Option<String>,
    /// Return as soon as the job is accepted
    #[arg(long, conflicts_with = "local", help_heading = CLUSTER)]
    pub detach: bool,
    /// Open an encrypted chain with the keys that this schedule stores
    #[arg(
        long,
        value_name = "ID",
        conflicts_with_all = ["local", "to", "passphrase", "passphrase_file", "kms", "kms_file"],
        help_heading = CLUSTER
    )]
    pub schedule_keys: Option<std::num::NonZeroU64>,
}

impl RestoreArgs {
    /// Returns `--as-of`, unless it names a point or a transaction.
    pub fn time(&self) -> Option<AsOf> {
        match self.as_of.as_ref()? {
            RestoreTime::At(as_of) => Some(*as_of),
            RestoreTime::Point(_) | RestoreTime::Side(_) => None,
        }
    }
}

impl RestoreArgs {
    /// Returns the first given option that does not apply to a restore to a server address.
    pub(crate) fn option_of_cluster(&self) -> Option<&'static str> {
        first_given([
            ("--local", self.local),
            ("--into-source", self.into_source.is_some()),
            ("--schedule-keys", self.schedule_keys.is_some()),
            ("--execution-locality", self.execution_locality.is_some()),
            ("--request-key", self.request_key.is_some()),
            ("--detach", self.detach),
        ])
    }
}

#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// List jobs, unfinished ones first
    #[command(alias = "ls")]
    List {
        /// Include jobs that ended more than 12 hours ago
        #[arg(long)]
        all: bool,
        /// Only jobs in this state; may be repeated
        #[arg(long, value_name = "STATE")]
        state: Vec<String>,
        /// Only runs of this schedule, by number or label; may be repeated
        #[arg(long, value_name = "SCHEDULE")]
        schedule: Vec<String>,
        /// The maximum number of jobs to list
        #[arg(long, default_value_t = 100)]
        limit: u32,
    },
    /// Show a job with its members and tasks; without a number, list the jobs
    Show {
        /// The job to show
        job: Option<u64>,
    },
    /// Follow a job until it ends
    Watch {
        /// The job to follow
        job: u64,
    },
    /// Stop a job and keep its progress
    Pause {
        /// The job to pause
        job: u64,
        /// A reason to show with the job
        #[arg(long, default_value = "")]
        reason: String,
        /// Return when the job is paused
        #[arg(long)]
        wait: bool,
    },
    /// Resume a paused job where it stopped
    Resume {
        /// The job to resume
        job: u64,
        /// Follow the job until it ends
        #[arg(long)]
        wait: bool,
    },
    /// Stop a job and undo what it has done
    Cancel {
        /// The job to cancel
        job: u64,
        /// A reason to show with the job
        #[arg(long, default_value = "")]
        reason: String,
        /// Return when everything is undone
        #[arg(long)]
        wait: bool,
    },
}
