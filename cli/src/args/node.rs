//! Arguments of the commands for processes, clusters and sources.

use clap::builder::{BoolishValueParser, TypedValueParser};
use clap::{ArgAction, Args, Subcommand, ValueEnum};
use holdfast_types::{AsOf, Locality, Millis, SourceName, TableName, WorkerId};
use std::str::FromStr;

use super::collection::CollectionArg;
use super::member::RawAddress;
use super::store::StoreArgs;
use super::times;

/// The default listen address of coordinators.
pub(crate) const DEFAULT_COORDINATOR: &str = "127.0.0.1:7420";
/// The default listen address of mvcc members.
pub(crate) const DEFAULT_MEMBER: &str = "127.0.0.1:7430";

/// The roles that a process runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum NodeRole {
    Coordinator,
    Worker,
    Both,
}

/// A coordinator on the command line: `ID=HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddress {
    pub node: u64,
    pub address: String,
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
pub struct MvccMember {
    pub name: SourceName,
    pub directory: String,
    pub listen: String,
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
pub struct StartArgs {
    /// A TOML file with these options as keys. Flags and environment variables override it
    #[arg(long, value_name = "FILE")]
    pub config: Option<String>,
    /// The role of this process
    #[arg(long, value_enum, default_value = "both")]
    pub role: NodeRole,
    /// Run a whole cluster in this process: a coordinator and a worker. Creates a key file if there
    /// is none
    #[arg(long, conflicts_with_all = ["role", "join", "node_id"])]
    pub single: bool,
    /// This coordinator's number, which must never be reused in a cluster
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub node_id: u64,
    /// The coordinator's listen address; port 0 picks a free port
    #[arg(long, value_name = "HOST:PORT", default_value = DEFAULT_COORDINATOR)]
    pub listen: String,
    /// The address at which others reach the coordinator, if it differs from the listen address
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// The coordinators to connect to, for a process that is only a worker
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub join: Vec<String>,
    /// The directory for the coordinator's log; required for coordinators
    #[arg(long, value_name = "DIR", required_if_eq_any = [("role", "coordinator"), ("role", "both")])]
    pub data_dir: Option<String>,
    /// The cluster key that all processes share; with --single, created in the data directory if
    /// omitted
    #[arg(long, value_name = "FILE", env = "HOLDFAST_KEY_FILE")]
    pub key_file: Option<String>,
    /// Require a login from every client. It can be turned off only if all addresses are on
    /// loopback, and every user of this machine is then an admin
    #[arg(long, env = "HOLDFAST_SECURE", value_name = "BOOL", value_parser = BoolishValueParser::new(),
        action = ArgAction::Set, num_args = 0..=1, require_equals = true,
        default_value_t = true, default_missing_value = "true")]
    pub secure: bool,
    /// Your own certificates: ca.crt, node.crt and node.key. They are read again when they change
    #[arg(long, value_name = "DIR", env = "HOLDFAST_CERTS_DIR")]
    pub certs_dir: Option<String>,
    /// The locality of this process: region=eu,zone=b
    #[arg(long, value_name = "LOCALITY", default_value = "")]
    pub locality: Locality,
    /// How many tasks the worker runs at once
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub slots: u32,
    /// The worker's name, unique in the cluster. If the process is also a coordinator, the default
    /// is w followed by its number
    #[arg(long, value_name = "NAME", required_if_eq("role", "worker"))]
    pub worker_id: Option<WorkerId>,
    /// The worker's directory for data that does not fit in memory; emptied at startup. Default:
    /// below --data-dir, or a temporary directory
    #[arg(long, value_name = "DIR")]
    pub work_dir: Option<String>,
    /// The directory that the worker searches first for pg_dump and pg_restore
    #[arg(long, value_name = "DIR", env = "HOLDFAST_PG_TOOLS")]
    pub pg_tools: Option<String>,
    #[command(flatten)]
    pub stores: StoreArgs,
    /// Also serve a member of the embedded store; with --single it is registered as a source of
    /// that name
    #[arg(long, value_name = "NAME=DIR[@HOST:PORT]")]
    pub mvcc: Vec<MvccMember>,
    /// The coordinator's listen address for SQL over the PostgreSQL protocol; port 0 picks a free
    /// port. Disabled if omitted
    #[arg(long, value_name = "HOST:PORT")]
    pub sql_addr: Option<String>,
    /// With --secure=false: let everybody run SQL, under any name and without a password
    #[arg(long, requires = "sql_addr")]
    pub sql_trust_loopback: bool,
    /// The PEM certificate for encrypting SQL connections; reloaded when it changes
    #[arg(long, value_name = "FILE", requires = "sql_addr", requires = "sql_key")]
    pub sql_cert: Option<String>,
    /// The private key of --sql-cert, as PEM
    #[arg(long, value_name = "FILE", requires = "sql_cert")]
    pub sql_key: Option<String>,
    /// Allow unencrypted SQL from other machines. Anyone on the network path can then read and
    /// change statements, including URIs with secrets
    #[arg(long, requires = "sql_addr")]
    pub sql_allow_plaintext: bool,
    /// The coordinator's listen address for Prometheus metrics, at /metrics; port 0 picks a free
    /// port. Disabled if omitted
    #[arg(long, value_name = "HOST:PORT")]
    pub metrics_addr: Option<String>,
    /// Serve the web console here; port 0 picks a free one. Other machines need https and a login
    #[arg(long, value_name = "HOST:PORT", env = "HOLDFAST_HTTP_ADDR")]
    pub http_addr: Option<String>,
    /// Also append this coordinator's audit entries to a file, as JSON lines; `-` is stderr
    #[arg(long, value_name = "FILE")]
    pub audit_log: Option<String>,
    /// Log as JSON lines
    #[arg(long)]
    pub log_json: bool,
}

#[derive(Debug, Args)]
pub struct InitArgs {
    /// All coordinators of the new cluster. Default: only the coordinator that receives the request
    #[arg(long, value_name = "ID=HOST:PORT", value_delimiter = ',')]
    pub members: Vec<NodeAddress>,
    /// Fail if the coordinator requires no login
    #[arg(long)]
    pub secure: bool,
    /// By itself: only create a new cluster key file at this path. With --members or
    /// --secure: the cluster key to authenticate with
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<String>,
    /// A collection; other backup tools require it to be initialised
    #[arg(hide = true, conflicts_with_all = ["members", "key_file", "secure"])]
    pub collection: Option<CollectionArg>,
}

#[derive(Debug, Args)]
pub struct SourceArgs {
    /// The source's name
    pub name: String,
    /// The kind of source, mvcc or postgres. Default: inferred from the members' addresses
    #[arg(long)]
    pub kind: Option<String>,
    /// The source's only member: HOST:PORT, postgres://ROLE@HOST[:PORT]/DATABASE, or any other form
    /// that psql accepts
    #[arg(value_name = "ADDRESS[@LOCALITY]", conflicts_with = "member")]
    pub address: Option<RawAddress>,
    /// A member of the source; may be repeated
    #[arg(
        long,
        required_unless_present = "address",
        value_name = "NAME=ADDRESS[@LOCALITY]"
    )]
    pub member: Vec<RawAddress>,
    /// The password of members whose address has none; prefer PGPASSWORD or a password file
    #[arg(long, value_name = "PASSWORD")]
    pub password: Option<RawAddress>,
    /// PostgreSQL: a streaming replica from which backups read large tables; none removes it. Repeat
    /// it as NAME=ADDRESS for several members
    #[arg(long, value_name = "[NAME=]ADDRESS|none")]
    pub replica: Vec<RawAddress>,
    #[command(flatten)]
    pub limits: LimitArgs,
}

/// Resource limits for backups of each PostgreSQL member that the command names.
#[derive(Debug, Clone, Default, Args)]
pub struct LimitArgs {
    /// PostgreSQL: how many sessions of one worker read rows at once; 0 for the default
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=64))]
    pub streams: Option<u32>,
    /// PostgreSQL: how many MiB of rows one worker reads per second; 0 for no limit
    #[arg(long = "max-rate-mib", value_name = "N", value_parser = clap::value_parser!(u64).range(0..=1_048_576).map(|mib| mib << 20))]
    pub bytes_per_second: Option<u64>,
    /// PostgreSQL: how many GiB of WAL a hold may retain on the server before it is dropped; 0 for
    /// the default
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(0..=1_048_576))]
    pub wal_budget_gib: Option<u64>,
}

#[derive(Debug, Subcommand)]
pub enum SourceCommand {
    /// Register a source
    Add(SourceArgs),
    /// Replace the members of a source; a member with the same server and role keeps its password
    Update {
        #[command(flatten)]
        source: SourceArgs,
        /// Remove the stored passwords of all members
        #[arg(long)]
        clear_passwords: bool,
    },
    /// Check the members: what a backup would contain, what prevents one, and how to fix that
    Check {
        /// The source's name
        name: String,
        /// Only this member; may be repeated
        #[arg(long, value_name = "NAME")]
        member: Vec<String>,
    },
    /// End the chains before pg_upgrade; the schedules start new ones by themselves afterwards
    PrepareUpgrade {
        /// The source's name
        name: String,
    },
    /// List all sources
    #[command(alias = "ls")]
    List,
    /// Show one source, or all
    Show {
        /// The source's name
        name: Option<String>,
    },
    /// Remove a source; its backups are kept
    #[command(alias = "rm")]
    Remove {
        /// The source's name
        name: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum HoldCommand {
    /// List all holds on the history of sources
    #[command(alias = "ls")]
    List,
    /// Show one hold, or all
    Show {
        /// The hold to show
        hold: Option<u64>,
    },
    /// Remove the hold of a chain; no more incrementals can be appended to that chain
    #[command(alias = "rm")]
    Remove {
        /// The hold to remove
        hold: u64,
        /// Remove it even if a schedule needs it; that schedule's next backup is then a full
        #[arg(long)]
        force: bool,
    },
}

/// Arguments of `holdfast health`.
#[derive(Debug, Args)]
pub struct HealthArgs {
    /// Only these sources, or those whose names contain these texts
    #[arg(value_name = "SOURCE")]
    pub sources: Vec<String>,
    /// List every problem, source and database of a large fleet
    #[arg(long)]
    pub all: bool,
    /// Also report sources whose newest backup is older than this (30d, 36h, 90min)
    #[arg(long, value_name = "AGE", value_parser = times::age)]
    pub max_age: Option<Millis>,
    /// Behave as a plugin for Nagios, Icinga and similar tools: print one line, with exit codes 0
    /// OK, 1 WARNING, 2 CRITICAL
    #[arg(long)]
    pub nagios: bool,
    /// Show the id of each problem
    #[arg(long, conflicts_with = "nagios")]
    pub ids: bool,
    /// Leave the warning with this id out, until a time
    #[arg(long, value_name = "ID", requires = "until", conflicts_with = "nagios")]
    pub acknowledge: Option<String>,
    /// That time, or a delay such as 7d; now withdraws the acknowledgement
    #[arg(long, value_name = "TIME", requires = "acknowledge", value_parser = times::first_run)]
    pub until: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum WorkerCommand {
    /// List the workers, including missing ones
    #[command(alias = "ls")]
    List,
    /// Show one worker, or all
    Show {
        /// The worker's name
        #[arg(value_name = "NAME")]
        worker: Option<String>,
    },
    /// Remove a missing worker from the list
    #[command(alias = "rm")]
    Remove {
        /// The worker's name
        #[arg(value_name = "NAME")]
        worker: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// List the coordinators
    #[command(alias = "ls")]
    List,
    /// Show one coordinator, or all
    Show {
        /// The coordinator's number
        #[arg(value_name = "ID")]
        node: Option<u64>,
    },
    /// Add a coordinator that has been started and is waiting to join
    Add {
        /// The coordinator's number and address
        #[arg(value_name = "ID=HOST:PORT")]
        node: NodeAddress,
        /// Remove this coordinator in the same step
        #[arg(long, value_name = "ID")]
        replace: Option<u64>,
    },
    /// Remove a coordinator
    #[command(alias = "rm")]
    Remove {
        /// The coordinator's number
        #[arg(value_name = "ID")]
        node: u64,
        /// Remove it even if no reachable majority would remain, which halts the cluster
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum SettingCommand {
    /// List all settings and their values
    #[command(alias = "ls")]
    List,
    /// Show one setting, or all
    #[command(alias = "get")]
    Show {
        /// The setting's name, as listed
        name: Option<String>,
    },
    /// Change a setting
    Set {
        /// The setting's name, as listed
        name: String,
        /// The new value
        value: u64,
    },
}

#[derive(Debug, Subcommand)]
pub enum MvccCommand {
    /// Serve a member until SIGTERM or Ctrl-C
    Serve {
        /// The data directory; created if it does not exist
        #[arg(long, value_name = "DIR")]
        data_dir: String,
        /// The listen address; port 0 picks a free port
        #[arg(long, value_name = "HOST:PORT", default_value = DEFAULT_MEMBER)]
        listen: String,
        /// How long history is kept, in seconds
        #[arg(long, value_name = "SECONDS")]
        ttl_s: Option<u64>,
        /// The cluster key. The member then serves only its holders, and only over TLS. Workers
        /// need that, and so does any address beyond loopback
        #[arg(long, value_name = "FILE")]
        key_file: Option<String>,
        /// Your own certificates: ca.crt, node.crt and node.key
        #[arg(long, value_name = "DIR", requires = "key_file")]
        certs_dir: Option<String>,
    },
    /// Show the contents of a member
    Status {
        #[command(flatten)]
        member: MemberArg,
    },
    /// Create a database
    CreateDatabase {
        /// The database's name
        name: String,
        #[command(flatten)]
        member: MemberArg,
    },
    /// Create a table, and its database if that does not exist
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
        /// The row's key
        key: String,
        /// The row's value
        value: String,
        #[command(flatten)]
        member: MemberArg,
    },
    /// Delete a row
    Delete {
        /// The table
        #[arg(value_name = "DATABASE.TABLE")]
        table: TableName,
        /// The row's key
        key: String,
        #[command(flatten)]
        member: MemberArg,
    },
    /// Read a row
    Get {
        /// The table
        #[arg(value_name = "DATABASE.TABLE")]
        table: TableName,
        /// The row's key
        key: String,
        /// Read as of a time, an exact position, or -10s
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
        /// Read as of a time, an exact position, or -10s
        #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = times::as_of)]
        as_of: Option<AsOf>,
        /// The maximum number of rows
        #[arg(long, default_value_t = 1000)]
        limit: usize,
        #[command(flatten)]
        member: MemberArg,
    },
}

#[derive(Debug, Args)]
pub struct MemberArg {
    /// The member's address
    #[arg(long, value_name = "HOST:PORT", default_value = DEFAULT_MEMBER)]
    pub member: String,
    /// The cluster key, for a member that has one and that you have not started
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<String>,
}

#[derive(Debug, Args)]
pub struct DemoArgs {
    /// Use real child processes, killed with kill -9, instead of threads
    #[arg(long)]
    pub processes: bool,
    /// How many accounts each of the three members has
    #[arg(long, default_value_t = 60_000, value_parser = clap::value_parser!(u32).range(1000..))]
    pub accounts: u32,
}
