//! Arguments of commands about backups and jobs.

use clap::{Args, Subcommand, ValueHint};
use holdfast_types::{AsOf, ErrorCode, Fault, Locality};
use std::convert::Infallible;
use std::str::FromStr;

use super::help::{CLUSTER, ENCRYPTION, HERE, LEFT_OUT, NAMES};
use super::options::{BackupOptionArgs, RestoreOptionArgs};
use super::{CollectionArg, KeyArgs, RawAddress, times};

/// Streams of a job that is run without a cluster.
pub(crate) const DEFAULT_STREAMS: u32 = 4;

/// What `--append` appends to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AppendTo {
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

/// What is backed up or restored: everything, unless narrowed.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct TargetArgs {
    /// Only this database; may be repeated
    #[arg(long, value_name = "NAME", conflicts_with = "table")]
    pub(crate) database: Vec<String>,
    /// Only this table; may be repeated
    #[arg(long, short_alias = 't', value_name = "DATABASE.TABLE")]
    pub(crate) table: Vec<String>,
}

/// Running a job in this process, without a cluster.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = HERE)]
pub(crate) struct OneShotArgs {
    /// The role's password, where the address has none; better in PGPASSWORD or a password file than here
    #[arg(long, value_name = "PASSWORD")]
    pub(crate) password: Option<RawAddress>,
    /// Where what is needed to go on after a crash is kept; a directory in your home if left out
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub(crate) state_dir: Option<String>,
    /// How many connections read or write at once
    #[arg(long, alias = "jobs", short_alias = 'j', value_name = "N", default_value_t = DEFAULT_STREAMS, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(crate) streams: u32,
    /// Where pg_dump and pg_restore are looked for first
    #[arg(long, value_name = "DIR", env = "HOLDFAST_PG_TOOLS", value_hint = ValueHint::DirPath)]
    pub(crate) pg_tools: Option<String>,
}

impl OneShotArgs {
    /// Only a job in this process has a state that outlives it.
    pub(crate) fn refuse_state(&self) -> Result<(), Fault> {
        match &self.state_dir {
            None => Ok(()),
            Some(_) => Err(Fault::new(
                ErrorCode::InvalidArgument,
                "--state-dir goes with the address of a server: the source of a backup, or --to of a restore",
            )
            .hint("leave it out: a cluster keeps the state of its jobs by itself")),
        }
    }
}

/// What is backed up, and into which collection.
#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// What is backed up: a PostgreSQL server by its address (the database that it names, or all), or a registered source. Then the collection: a directory, or a URI
    #[arg(value_name = "SOURCE INTO COLLECTION", num_args = 0..=4, value_hint = ValueHint::AnyPath)]
    pub(crate) words: Vec<String>,
    /// The collection; repeated, the stores of several localities, each with its HOLDFAST_LOCALITY
    #[arg(long, value_name = "COLLECTION", value_hint = ValueHint::AnyPath)]
    pub(crate) into: Vec<CollectionArg>,
    /// A new full backup (the default)
    #[arg(long, conflicts_with = "append")]
    pub(crate) full: bool,
    /// An incremental on the newest full that one can follow, or on the one named
    #[arg(
        long,
        value_name = "SUBDIR",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "latest"
    )]
    pub(crate) append: Option<AppendTo>,
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// The backup's end: a time, an exact position, or -10s; now if left out
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = times::as_of)]
    pub(crate) as_of: Option<AsOf>,
    /// Keep every version of every row since the last backup of the chain
    #[arg(long)]
    pub(crate) revision_history: bool,
    #[command(flatten)]
    pub(crate) options: BackupOptionArgs,
    #[command(flatten)]
    pub(crate) keys: KeyArgs,
    /// How a key follows from the passphrase of a new chain
    #[arg(long, value_name = "KDF", conflicts_with = "append", value_parser = ["argon2id", "pbkdf2-sha256"], help_heading = ENCRYPTION)]
    pub(crate) kdf: Option<String>,
    /// All databases of this server, whichever one the address names. It is read as psql reads one, and completed from PGHOST, services and .pgpass
    #[arg(
        long = "source",
        value_name = "postgres://ROLE@HOST/DATABASE",
        conflicts_with_all = ["execution_locality", "request_key", "detach", "no_chain"],
        help_heading = HERE
    )]
    pub(crate) server: Option<RawAddress>,
    /// Keep the server's log from now on, so that incrementals can follow
    #[arg(long, conflicts_with = "append", help_heading = HERE)]
    pub(crate) start_chain: bool,
    #[command(flatten)]
    pub(crate) one_shot: OneShotArgs,
    /// A PostgreSQL full that no incremental will follow: the servers need not keep their log
    #[arg(long, conflicts_with = "append", help_heading = CLUSTER)]
    pub(crate) no_chain: bool,
    /// Only workers in this locality take part
    #[arg(long, value_name = "LOCALITY", help_heading = CLUSTER)]
    pub(crate) execution_locality: Option<Locality>,
    /// The same key never makes two jobs
    #[arg(long, value_name = "KEY", help_heading = CLUSTER)]
    pub(crate) request_key: Option<String>,
    /// Return as soon as the job is accepted
    #[arg(long, help_heading = CLUSTER)]
    pub(crate) detach: bool,
}

impl BackupArgs {
    /// The first option that only a cluster knows.
    pub(crate) fn option_of_cluster(&self) -> Option<&'static str> {
        first_given([
            ("--no-chain", self.no_chain),
            ("--execution-locality", self.execution_locality.is_some()),
            ("--request-key", self.request_key.is_some()),
            ("--detach", self.detach),
        ])
    }
}

/// The first option that was given.
fn first_given<const N: usize>(options: [(&'static str, bool); N]) -> Option<&'static str> {
    let given = options.into_iter().find(|(_, is_given)| *is_given);
    given.map(|(name, _)| name)
}

/// What is restored, from which collection, and onto what.
#[derive(Debug, Args)]
#[command(mut_arg("globals_only", |flag| flag.conflicts_with_all(["database", "table"])))]
pub(crate) struct RestoreArgs {
    /// The collection: a directory, or a URI. FROM before it means everything in it; without, and with several databases in it, you are asked which
    #[arg(value_name = "[FROM] COLLECTION", num_args = 0..=5, value_hint = ValueHint::AnyPath)]
    pub(crate) words: Vec<String>,
    /// The collection; repeated, all its stores, that of the default part first. With a cluster it may be left out: then it is the one that has the backups of what is named
    #[arg(long, value_name = "COLLECTION", value_hint = ValueHint::AnyPath)]
    pub(crate) from: Vec<CollectionArg>,
    /// Without a cluster: restore onto this PostgreSQL server, from this process; its address is read as psql reads one. What is restored gets the name of the database in it, if that is free
    #[arg(
        long,
        alias = "dbname",
        short_alias = 'd',
        value_name = "postgres://ROLE@HOST/DATABASE",
        conflicts_with_all = ["local", "into_source", "execution_locality", "request_key", "detach"]
    )]
    pub(crate) to: Option<RawAddress>,
    /// Which chain: LATEST, a subdirectory as listed by `backups list`, or the id of a backup as listed by `backups list --ids`
    #[arg(long, default_value = "LATEST")]
    pub(crate) subdir: String,
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// Any covered instant, such as "2026-12-22 06:00", 06:00 or "10 minutes ago" in the time zone of this machine, or a place in one PostgreSQL server's log, such as 16/B374D848; the chain's end if left out
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = times::as_of)]
    pub(crate) as_of: Option<AsOf>,
    /// Only this member of the backup, onto the one of its name or onto MEMBER; may be repeated
    #[arg(long, value_name = "NAME[=MEMBER]")]
    pub(crate) only: Vec<String>,
    /// Change nothing: say of every object whether it can be restored, and what stands in the way
    #[arg(long, conflicts_with_all = ["local", "detach", "request_key", "state_dir"])]
    pub(crate) dry_run: bool,
    /// With --table: put the tables into this database, which must exist
    #[arg(
        long,
        value_name = "NAME",
        requires = "table",
        conflicts_with = "database",
        help_heading = NAMES
    )]
    pub(crate) into_db: Option<String>,
    /// With one --database: restore it under this name
    #[arg(
        long,
        value_name = "NAME",
        requires = "database",
        conflicts_with = "table",
        help_heading = NAMES
    )]
    pub(crate) new_db_name: Option<String>,
    /// PostgreSQL, with --table: put the tables into this schema
    #[arg(long, value_name = "NAME", requires = "table", help_heading = NAMES)]
    pub(crate) into_schema: Option<String>,
    /// PostgreSQL, with one --table: restore it under this name
    #[arg(long, value_name = "NAME", requires = "table", help_heading = NAMES)]
    pub(crate) new_table_name: Option<String>,
    /// PostgreSQL, with --table: refuse the restore if there is a table of that name. Without, and without --strict, the restored tables get free names then, such as orders_20261222_0600
    #[arg(long, help_heading = NAMES)]
    pub(crate) fail_if_exists: bool,
    #[command(flatten)]
    pub(crate) options: RestoreOptionArgs,
    /// PostgreSQL: everything but the rows
    #[arg(long, help_heading = LEFT_OUT)]
    pub(crate) schema_only: bool,
    /// PostgreSQL, with --schema-only: read and compare all rows as a restore would, and write none
    #[arg(long, requires = "schema_only", help_heading = LEFT_OUT)]
    pub(crate) verify_backup_table_data: bool,
    /// PostgreSQL: leave out foreign keys to tables that neither are restored nor exist
    #[arg(long, help_heading = LEFT_OUT)]
    pub(crate) skip_missing_foreign_keys: bool,
    /// PostgreSQL, with --table: leave out defaults that use a sequence which neither is restored nor exists
    #[arg(long, requires = "table", help_heading = LEFT_OUT)]
    pub(crate) skip_missing_sequences: bool,
    /// PostgreSQL, with --table: let a sequence of another table come along, without its owner
    #[arg(long, requires = "table", help_heading = LEFT_OUT)]
    pub(crate) skip_missing_sequence_owners: bool,
    /// PostgreSQL: everything belongs to the role that restores
    #[arg(long, help_heading = LEFT_OUT)]
    pub(crate) no_owner: bool,
    /// PostgreSQL: what belongs to a role that does not exist belongs to the role that restores; policies and user mappings of such roles are left out
    #[arg(long, help_heading = LEFT_OUT)]
    pub(crate) skip_missing_roles: bool,
    /// PostgreSQL: grant no rights; without, those of roles that exist are granted
    #[arg(long, help_heading = LEFT_OUT)]
    pub(crate) no_grants: bool,
    #[command(flatten)]
    pub(crate) keys: KeyArgs,
    #[command(flatten)]
    pub(crate) one_shot: OneShotArgs,
    /// Run the restore in this process, into the given members
    #[arg(long, requires = "member", help_heading = HERE)]
    pub(crate) local: bool,
    /// With --local: a member to write, named as in the backup; may be repeated
    #[arg(long, value_name = "NAME=ADDRESS", requires = "local", help_heading = HERE)]
    pub(crate) member: Vec<RawAddress>,
    /// The registered source to write; the one that was backed up if left out
    #[arg(long, value_name = "SOURCE", conflicts_with = "local", help_heading = CLUSTER)]
    pub(crate) into_source: Option<String>,
    /// Only workers in this locality take part
    #[arg(long, value_name = "LOCALITY", conflicts_with = "local", help_heading = CLUSTER)]
    pub(crate) execution_locality: Option<Locality>,
    /// The same key never makes two jobs
    #[arg(long, value_name = "KEY", conflicts_with = "local", help_heading = CLUSTER)]
    pub(crate) request_key: Option<String>,
    /// Return as soon as the job is accepted
    #[arg(long, conflicts_with = "local", help_heading = CLUSTER)]
    pub(crate) detach: bool,
}

impl RestoreArgs {
    /// The first option that a restore onto the address of a server does not know.
    pub(crate) fn option_of_cluster(&self) -> Option<&'static str> {
        first_given([
            ("--local", self.local),
            ("--into-source", self.into_source.is_some()),
            ("--execution-locality", self.execution_locality.is_some()),
            ("--request-key", self.request_key.is_some()),
            ("--detach", self.detach),
        ])
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum JobCommand {
    /// Jobs, unfinished first
    #[command(alias = "ls")]
    List {
        /// Also those that ended more than 12 hours ago
        #[arg(long)]
        all: bool,
        /// Only this state; may be repeated
        #[arg(long, value_name = "STATE")]
        state: Vec<String>,
        /// Only runs of this schedule: its number, or its label; may be repeated
        #[arg(long, value_name = "SCHEDULE")]
        schedule: Vec<String>,
        /// At most this many
        #[arg(long, default_value_t = 100)]
        limit: u32,
    },
    /// One job with its members and tasks; without its number, the list
    Show {
        /// The job
        job: Option<u64>,
    },
    /// Follow a job to its end
    Watch {
        /// The job
        job: u64,
    },
    /// Stop a job and keep what it has done
    Pause {
        /// The job
        job: u64,
        /// Shown with the job
        #[arg(long, default_value = "")]
        reason: String,
        /// Return when the job is paused
        #[arg(long)]
        wait: bool,
    },
    /// Let a paused job go on where it stopped
    Resume {
        /// The job
        job: u64,
        /// Follow the job to its end
        #[arg(long)]
        wait: bool,
    },
    /// Stop a job and undo what it has done
    Cancel {
        /// The job
        job: u64,
        /// Shown with the job
        #[arg(long, default_value = "")]
        reason: String,
        /// Return when everything is undone
        #[arg(long)]
        wait: bool,
    },
}
