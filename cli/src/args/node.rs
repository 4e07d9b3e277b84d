//! Arguments of commands about processes, clusters and sources.

use clap::builder::{BoolishValueParser, TypedValueParser};
use clap::{Args, Subcommand, ValueEnum};
use holdfast_types::{AsOf, Locality, Millis, SourceName, TableName, WorkerId};
use std::str::FromStr;

use super::{CollectionArg, DEFAULT_COORDINATOR, DEFAULT_MEMBER, RawAddress, StoreArgs, times};

/// The roles that a process runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum NodeRole {
    Coordinator,
    Worker,
    Both,
}

/// A coordinator on the command line: `ID=HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeAddress {
    pub(crate) node: u64,
    pub(crate) address: String,
}

impl FromStr for NodeAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (node, address) = text.split_once('=').ok_or("write ID=HOST:PORT")?;
        let node = node
            .parse()
            .ok()
            .filter(|node| *node > 0)
            .ok_or_else(|| format!("\"{node}\" is not a node id: a number from 1"))?;
        if !address.contains(':') {
            return Err(format!("\"{address}\" is not HOST:PORT"));
        }
        Ok(Self {
            node,
            address: address.to_owned(),
        })
    }
}

/// An mvcc member to serve: `NAME=DIR[@HOST:PORT]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MvccMember {
    pub(crate) name: SourceName,
    pub(crate) directory: String,
    pub(crate) listen: String,
}

impl FromStr for MvccMember {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, rest) = text.split_once('=').ok_or("write NAME=DIR[@HOST:PORT]")?;
        let (directory, listen) = rest.rsplit_once('@').unwrap_or((rest, DEFAULT_MEMBER));
        if directory.is_empty() {
            return Err("the directory is missing: write NAME=DIR[@HOST:PORT]".to_owned());
        }
        Ok(Self {
            name: SourceName::new(name).map_err(|fault| fault.to_string())?,
            directory: directory.to_owned(),
            listen: listen.to_owned(),
        })
    }
}

#[derive(Debug, Args)]
pub(crate) struct StartArgs {
    /// A file in TOML with these options as keys. Flags and the environment win over it
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<String>,
    /// What this process does
    #[arg(long, value_enum, default_value = "both")]
    pub(crate) role: NodeRole,
    /// A whole cluster in this one process: coordinator, worker, and a key file if there is none
    #[arg(long, conflicts_with_all = ["role", "join", "node_id"])]
    pub(crate) single: bool,
    /// This coordinator's number, never used twice in a cluster
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) node_id: u64,
    /// Where the coordinator listens; port 0 takes a free one
    #[arg(long, value_name = "HOST:PORT", default_value = DEFAULT_COORDINATOR)]
    pub(crate) listen: String,
    /// How others reach the coordinator, if not by what it listens on
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) advertise: Option<String>,
    /// The coordinators, for a process that is a worker only
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub(crate) join: Vec<String>,
    /// Where the coordinator keeps its log; needed by coordinators
    #[arg(long, value_name = "DIR", required_if_eq_any = [("role", "coordinator"), ("role", "both")])]
    pub(crate) data_dir: Option<String>,
    /// The cluster key that all processes share; with --single, made in the data directory if left out
    #[arg(long, value_name = "FILE", env = "HOLDFAST_KEY_FILE")]
    pub(crate) key_file: Option<String>,
    /// Require authentication for everything, and never talk to another process without TLS
    #[arg(long, env = "HOLDFAST_SECURE", value_parser = BoolishValueParser::new())]
    pub(crate) secure: bool,
    /// Own certificates: ca.crt, node.crt and node.key. They are read again when they change
    #[arg(long, value_name = "DIR", env = "HOLDFAST_CERTS_DIR")]
    pub(crate) certs_dir: Option<String>,
    /// Where this process is: region=eu,zone=b
    #[arg(long, value_name = "LOCALITY", default_value = "")]
    pub(crate) locality: Locality,
    /// How many tasks the worker does at once
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub(crate) slots: u32,
    /// The worker's name, unique in the cluster; with a coordinator in the process, w and its number if left out
    #[arg(long, value_name = "NAME", required_if_eq("role", "worker"))]
    pub(crate) worker_id: Option<WorkerId>,
    /// Where the worker puts what does not fit into memory; emptied at its start. Below --data-dir, or a temporary directory, if left out
    #[arg(long, value_name = "DIR")]
    pub(crate) work_dir: Option<String>,
    /// Where the worker looks for pg_dump and pg_restore first
    #[arg(long, value_name = "DIR", env = "HOLDFAST_PG_TOOLS")]
    pub(crate) pg_tools: Option<String>,
    #[command(flatten)]
    pub(crate) stores: StoreArgs,
    /// Also serve a member of the embedded store; with --single it is registered as a source of that name
    #[arg(long, value_name = "NAME=DIR[@HOST:PORT]")]
    pub(crate) mvcc: Vec<MvccMember>,
    /// Where the coordinator listens for SQL, as PostgreSQL's clients speak it; port 0 takes a free one. Nowhere if left out
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) sql_addr: Option<String>,
    /// Let everybody who connects from this machine run SQL, under any name and without a password, until authentication is required
    #[arg(long, requires = "sql_addr")]
    pub(crate) sql_trust_loopback: bool,
    /// The certificate, as PEM, that SQL is encrypted with; it is read again when it changes
    #[arg(long, value_name = "FILE", requires = "sql_addr", requires = "sql_key")]
    pub(crate) sql_cert: Option<String>,
    /// The private key of --sql-cert, as PEM
    #[arg(long, value_name = "FILE", requires = "sql_cert")]
    pub(crate) sql_key: Option<String>,
    /// Let users of other machines run SQL without encryption: whoever is on the way reads and changes statements, URIs with secrets among them
    #[arg(long, requires = "sql_addr")]
    pub(crate) sql_allow_plaintext: bool,
    /// Where the coordinator shows Prometheus, at /metrics, how the cluster is. Port 0 takes a free one. Nowhere if left out
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) metrics_addr: Option<String>,
    /// Also append this coordinator's audit entries to a file, as JSON lines; `-` is stderr
    #[arg(long, value_name = "FILE")]
    pub(crate) audit_log: Option<String>,
    /// Log as JSON lines
    #[arg(long)]
    pub(crate) log_json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// All coordinators of the new cluster; the one that is asked, alone, if left out
    #[arg(long, value_name = "ID=HOST:PORT", value_delimiter = ',')]
    pub(crate) members: Vec<NodeAddress>,
    /// Require authentication from the start
    #[arg(long)]
    pub(crate) secure: bool,
    /// Alone: make a new cluster key file at this path, and nothing else. With --members or
    /// --secure: the cluster key to authenticate with
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<String>,
    /// A collection, which other programs want to have prepared
    #[arg(hide = true, conflicts_with_all = ["members", "key_file", "secure"])]
    pub(crate) collection: Option<CollectionArg>,
}

#[derive(Debug, Args)]
pub(crate) struct SourceArgs {
    /// Its name
    pub(crate) name: String,
    /// Its kind, mvcc or postgres; what the addresses of its members are if left out
    #[arg(long)]
    pub(crate) kind: Option<String>,
    /// Its only member: HOST:PORT, or postgres://ROLE@HOST[:PORT]/DATABASE and whatever else psql reads
    #[arg(value_name = "ADDRESS[@LOCALITY]", conflicts_with = "member")]
    pub(crate) address: Option<RawAddress>,
    /// One of its members; may be repeated
    #[arg(
        long,
        required_unless_present = "address",
        value_name = "NAME=ADDRESS[@LOCALITY]"
    )]
    pub(crate) member: Vec<RawAddress>,
    /// The password of members whose address has none; better in PGPASSWORD or a password file than here
    #[arg(long, value_name = "PASSWORD")]
    pub(crate) password: Option<RawAddress>,
    #[command(flatten)]
    pub(crate) limits: LimitArgs,
}

/// What backups may take of each member of the command, where that is a PostgreSQL server.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct LimitArgs {
    /// PostgreSQL: how many sessions of one worker read rows at once; 0 for as many as usual
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=64))]
    pub(crate) streams: Option<u32>,
    /// PostgreSQL: how many MiB of rows one worker reads a second; 0 for no limit
    #[arg(long = "max-rate-mib", value_name = "N", value_parser = clap::value_parser!(u64).range(0..=1_048_576).map(|mib| mib << 20))]
    pub(crate) bytes_per_second: Option<u64>,
    /// PostgreSQL: how many GiB of log a hold may keep on the server before it is given up; 0 for what is usual
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(0..=1_048_576))]
    pub(crate) wal_budget_gib: Option<u64>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SourceCommand {
    /// Register a source
    #[command(alias = "create")]
    Add(SourceArgs),
    /// Replace the members of a source; a member of the same server and role keeps its password
    #[command(alias = "alter")]
    Update {
        #[command(flatten)]
        source: SourceArgs,
        /// Forget the passwords of all members
        #[arg(long)]
        clear_passwords: bool,
    },
    /// Look at the members: what a backup gets, what keeps it from being made, and what mends that
    Check {
        /// Its name
        name: String,
        /// Only this member; may be repeated
        #[arg(long, value_name = "NAME")]
        member: Vec<String>,
    },
    /// All sources
    #[command(alias = "ls")]
    List,
    /// One source, or all
    Show {
        /// Its name
        name: Option<String>,
    },
    /// Forget a source; its backups stay
    #[command(aliases = ["rm", "remove", "delete"])]
    Drop {
        /// Its name
        name: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum HoldCommand {
    /// All holds on the history of sources
    #[command(alias = "ls")]
    List,
    /// One hold, or all
    Show {
        /// The hold
        hold: Option<u64>,
    },
    /// Give up the hold of a chain: nothing can be appended to it any more
    #[command(aliases = ["rm", "remove", "delete"])]
    Drop {
        /// The hold
        hold: u64,
        /// Also if a schedule needs it, whose next backup is then a full
        #[arg(long)]
        force: bool,
    },
}

/// How `holdfast health` judges and answers.
#[derive(Debug, Args)]
pub(crate) struct HealthArgs {
    /// Also tell sources whose newest backup is older (30d, 36h, 90min)
    #[arg(long, value_name = "AGE", value_parser = times::age)]
    pub(crate) max_age: Option<Millis>,
    /// Answer as Nagios, Icinga and their like expect it of a plugin: in one line, with exit codes 0 OK, 1 WARNING, 2 CRITICAL
    #[arg(long)]
    pub(crate) nagios: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum WorkerCommand {
    /// The workers, those that are missing too
    #[command(alias = "ls")]
    List,
    /// One worker, or all
    Show {
        /// Its name
        #[arg(value_name = "NAME")]
        worker: Option<String>,
    },
    /// Take a worker that is missing off the list
    #[command(aliases = ["rm", "drop", "delete"])]
    Remove {
        /// Its name
        #[arg(value_name = "NAME")]
        worker: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// The coordinators
    #[command(alias = "ls")]
    List,
    /// One coordinator, or all
    Show {
        /// Its number
        #[arg(value_name = "ID")]
        node: Option<u64>,
    },
    /// Add a coordinator that was started and waits
    Add {
        /// Its number and address
        #[arg(value_name = "ID=HOST:PORT")]
        node: NodeAddress,
        /// Remove this coordinator in the same step
        #[arg(long, value_name = "ID")]
        replace: Option<u64>,
    },
    /// Remove a coordinator
    #[command(aliases = ["rm", "drop", "delete"])]
    Remove {
        /// Its number
        #[arg(value_name = "ID")]
        node: u64,
        /// Also if no majority would be left that answers: the cluster then stands still
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum SettingCommand {
    /// All settings and their values
    #[command(alias = "ls")]
    List,
    /// One setting, or all
    #[command(alias = "get")]
    Show {
        /// Its name, as listed
        name: Option<String>,
    },
    /// Change a setting
    Set {
        /// Its name, as listed
        name: String,
        /// Its new value
        value: u64,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum MvccCommand {
    /// Serve a member until SIGTERM or Ctrl-C
    Serve {
        /// Where its data is; made if it is not there
        #[arg(long, value_name = "DIR")]
        data_dir: String,
        /// Where it listens; port 0 takes a free one
        #[arg(long, value_name = "HOST:PORT", default_value = DEFAULT_MEMBER)]
        listen: String,
        /// How long history is kept, in seconds
        #[arg(long, value_name = "SECONDS")]
        ttl_s: Option<u64>,
        /// The cluster key. With it, the member serves only its holders, and only over TLS
        #[arg(long, value_name = "FILE")]
        key_file: Option<String>,
        /// Own certificates: ca.crt, node.crt and node.key
        #[arg(long, value_name = "DIR", requires = "key_file")]
        certs_dir: Option<String>,
    },
    /// What a member holds
    Status {
        #[command(flatten)]
        member: MemberArg,
    },
    /// Make a database
    CreateDatabase {
        /// Its name
        name: String,
        #[command(flatten)]
        member: MemberArg,
    },
    /// Make a table, and its database if it is not there
    CreateTable {
        /// The table
        #[arg(value_name = "DATABASE.TABLE")]
        table: TableName,
        #[command(flatten)]
        member: MemberArg,
    },
    /// Write a row
    Put {
        /// The table
        #[arg(value_name = "DATABASE.TABLE")]
        table: TableName,
        /// Its key
        key: String,
        /// Its value
        value: String,
        #[command(flatten)]
        member: MemberArg,
    },
    /// Delete a row
    Delete {
        /// The table
        #[arg(value_name = "DATABASE.TABLE")]
        table: TableName,
        /// Its key
        key: String,
        #[command(flatten)]
        member: MemberArg,
    },
    /// Read a row
    Get {
        /// The table
        #[arg(value_name = "DATABASE.TABLE")]
        table: TableName,
        /// Its key
        key: String,
        /// As it was then: a time, an exact position, or -10s
        #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = times::as_of)]
        as_of: Option<AsOf>,
        #[command(flatten)]
        member: MemberArg,
    },
    /// Read all rows of a table
    Scan {
        /// The table
        #[arg(value_name = "DATABASE.TABLE")]
        table: TableName,
        /// As it was then: a time, an exact position, or -10s
        #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = times::as_of)]
        as_of: Option<AsOf>,
        /// At most this many
        #[arg(long, default_value_t = 1000)]
        limit: usize,
        #[command(flatten)]
        member: MemberArg,
    },
}

#[derive(Debug, Args)]
pub(crate) struct MemberArg {
    /// The member
    #[arg(long, value_name = "HOST:PORT", default_value = DEFAULT_MEMBER)]
    pub(crate) member: String,
    /// The cluster key, for a member that has one; the file in HOLDFAST_KEY_FILE if left out
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct DemoArgs {
    /// Real child processes, killed by kill -9, instead of threads of this one
    #[arg(long)]
    pub(crate) processes: bool,
    /// How many accounts each of the three members has
    #[arg(long, default_value_t = 60_000, value_parser = clap::value_parser!(u32).range(1000..))]
    pub(crate) accounts: u32,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    /// Backup and restore of an embedded store, against copying the same bytes
    Copy {
        /// Size of the data, in MiB
        #[arg(long, default_value_t = 512, value_parser = clap::value_parser!(u64).range(1..))]
        size_mib: u64,
        /// Where the data and the collection go; a temporary directory if left out
        #[arg(long, value_name = "DIR")]
        directory: Option<String>,
    },
    /// Kill -9 of leaders and workers in the middle of backups: how long a job is idle, and what is done again
    Kills {
        /// How often each is killed
        #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
        rounds: u32,
        /// Size of the data, in MiB
        #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u64).range(1..))]
        size_mib: u64,
        /// Size of a part, in KiB
        #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u64).range(1..=1_048_576))]
        part_kib: u64,
        /// Where everything goes; a temporary directory if left out
        #[arg(long, value_name = "DIR")]
        directory: Option<String>,
    },
    /// Peak memory of a worker process against the size of the table that it backs up and restores
    Memory {
        /// Sizes of the table, in MiB
        #[arg(long, value_delimiter = ',', default_values_t = [64, 256, 1024], value_parser = clap::value_parser!(u64).range(1..))]
        sizes_mib: Vec<u64>,
        /// How many tasks the worker does at once
        #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=1024))]
        slots: u32,
        /// Where everything goes; a temporary directory if left out
        #[arg(long, value_name = "DIR")]
        directory: Option<String>,
    },
    /// Backup and restore of a PostgreSQL server, against COPY, pg_dump, pg_restore and pgBackRest, on databases made for it
    Postgres {
        /// A server on which the role may make databases. Its address is read as psql reads one
        #[arg(long, value_name = "postgres://ROLE@HOST/DATABASE")]
        server: RawAddress,
        /// The role's password, where the address has none; better in PGPASSWORD or a password file than here
        #[arg(long, value_name = "PASSWORD")]
        password: Option<RawAddress>,
        /// Size of the data, in MiB
        #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u64).range(1..))]
        size_mib: u64,
        /// Tables of 20 rows in a database of their own, beside one of 10 MB in 50 tables; 0 measures neither
        #[arg(long, value_name = "N", default_value_t = 5000, value_parser = clap::value_parser!(u32).range(..=100_000))]
        small_tables: u32,
        /// How often each is measured; what is shown are medians
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
        rounds: u32,
        /// Where dumps and collections go; a temporary directory if left out
        #[arg(long, value_name = "DIR")]
        directory: Option<String>,
    },
    /// The cost of TLS for a backup, for checkpoints and for the submission of a job
    Tls {
        /// Size of the data, in MiB
        #[arg(long, default_value_t = 512, value_parser = clap::value_parser!(u64).range(1..=1_048_576))]
        size_mib: u64,
        /// How many checkpoints are sent
        #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
        spans: u32,
        /// How often each is measured; the medians are shown
        #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
        rounds: u32,
        /// Where everything goes; a temporary directory if left out
        #[arg(long, value_name = "DIR")]
        directory: Option<String>,
    },
    /// A job of very many spans: coordinators as processes of their own, workers that only say that they did it
    Spans {
        /// How many spans the job has
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..=4_000_000))]
        spans: u32,
        /// How many coordinators there are
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=5))]
        coordinators: u64,
        /// How many workers there are
        #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1024))]
        workers: u32,
        /// How many tasks each worker does at once
        #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=1024))]
        slots: u32,
        /// Where everything goes; a temporary directory if left out
        #[arg(long, value_name = "DIR")]
        directory: Option<String>,
    },
}
