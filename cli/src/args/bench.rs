//! The arguments of the benchmarks.

use clap::{Args, Subcommand};

use super::member::RawAddress;

#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Compare backup and restore of an embedded store with copying the same bytes
    Copy {
        /// Size of the data, in MiB
        #[arg(long, default_value_t = 512, value_parser = clap::value_parser!(u64).range(1..))]
        size_mib: u64,
        /// The directory for the data and the collection. Default: a temporary directory
        #[arg(long, value_name = "DIR")]
        directory: Option<String>,
    },
    /// Measure the lag and the cost of following a PostgreSQL server's log under pgbench
    Follow(FollowBenchArgs),
    /// Measure a standby under pgbench: its lag, its server's CPU, a promotion and a cutover
    Standby(StandbyBenchArgs),
    /// Kill leaders and workers with kill -9 during backups, and measure a job's idle time and
    /// repeated work
    Kills {
        /// How many times each is killed
        #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
        rounds: u32,
        /// Size of the data, in MiB
        #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u64).range(1..))]
        size_mib: u64,
        /// Size of a part, in KiB
        #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u64).range(1..=1_048_576))]
        part_kib: u64,
        /// The directory for all files. Default: a temporary directory
        #[arg(long, value_name = "DIR")]
        directory: Option<String>,
    },
    /// Count what backups cost a PostgreSQL server under writes, at two sizes that differ tenfold
    Large(LargeBenchArgs),
    /// Measure a worker's peak memory while it backs up and restores tables of different sizes
    Memory {
        /// Sizes of the table, in MiB
        #[arg(long, value_delimiter = ',', default_values_t = [64, 256, 1024], value_parser = clap::value_parser!(u64).range(1..))]
        sizes_mib: Vec<u64>,
        /// How many tasks the worker runs at once
        #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=1024))]
        slots: u32,
        /// The directory for all files. Default: a temporary directory
        #[arg(long, value_name = "DIR")]
        directory: Option<String>,
    },
    /// Compare backup and restore of a PostgreSQL server with COPY, pg_dump, pg_restore and
    /// pgBackRest, on generated databases
    Postgres {
        /// A server on which the role may create databases. The address is parsed as in psql
        #[arg(long, value_name = "postgres://ROLE@HOST/DATABASE")]
        server: RawAddress,
        /// The role's password, if the address has none; prefer PGPASSWORD or a password file
        #[arg(long, value_name = "PASSWORD")]
        password: Option<RawAddress>,
        /// Size of the data, in MiB
        #[arg(long, default_value_t = 256, default_value_if("long", "true", "1024"), value_parser = clap::value_parser!(u64).range(1..))]
        size_mib: u64,
        /// The number of 20-row tables in a separate database, measured along with a database of 10
        /// MB in 50 tables; 0 skips both
        #[arg(long, value_name = "N", default_value_t = 500, default_value_if("long", "true", "5000"), value_parser = clap::value_parser!(u32).range(..=100_000))]
        small_tables: u32,
        /// How many times each measurement is taken; medians are shown
        #[arg(long, default_value_t = 1, default_value_if("long", "true", "3"), value_parser = clap::value_parser!(u32).range(1..=100))]
        rounds: u32,
        /// Change the defaults to 1024 MiB, 5000 small tables and 3 rounds, for steadier figures
        #[arg(long)]
        long: bool,
        /// The directory for dumps and collections. Default: a temporary directory
        #[arg(long, value_name = "DIR")]
        directory: Option<String>,
    },
    /// Measure the cost of TLS for a backup, for checkpoints and for submitting a job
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
        /// The directory for all files. Default: a temporary directory
        #[arg(long, value_name = "DIR")]
        directory: Option<String>,
    },
    /// Run a job with very many spans, with coordinators as separate processes and workers that
    /// only pretend to work
    Spans {
        /// How many spans the job has
        #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..=4_000_000))]
        spans: u32,
        /// The number of coordinators
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=5))]
        coordinators: u64,
        /// The number of workers
        #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1024))]
        workers: u32,
        /// How many tasks each worker runs at once
        #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=1024))]
        slots: u32,
        /// The directory for all files. Default: a temporary directory
        #[arg(long, value_name = "DIR")]
        directory: Option<String>,
    },
}

/// The options of `holdfast bench follow`.
#[derive(Debug, Args)]
pub struct FollowBenchArgs {
    /// A server with this machine's clock, on which the role may create databases and replicate
    #[arg(long, value_name = "postgres://ROLE@HOST/DATABASE")]
    pub server: RawAddress,
    /// The role's password, if the address has none; prefer PGPASSWORD or a password file
    #[arg(long, value_name = "PASSWORD")]
    pub password: Option<RawAddress>,
    /// The duration of each load
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..=86_400))]
    pub seconds: u32,
    /// The scale factor of pgbench
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub scale: u32,
    /// The number of pgbench's clients
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub clients: u32,
    /// The recovery point of the followed chain
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    pub recovery_point: String,
    /// Add 196 tables, 50 of them without a key, and a load with a DDL statement every 3 seconds
    #[arg(long)]
    pub points: bool,
    /// The directory for the WAL and the collections. Default: a temporary directory
    #[arg(long, value_name = "DIR")]
    pub directory: Option<String>,
}

/// The options of `holdfast bench large`.
#[derive(Debug, Args)]
pub struct LargeBenchArgs {
    /// A server on which the role may create databases and replicate
    #[arg(long, value_name = "postgres://ROLE@HOST/DATABASE")]
    pub server: RawAddress,
    /// The role's password, if the address has none; prefer PGPASSWORD or a password file
    #[arg(long, value_name = "PASSWORD")]
    pub password: Option<RawAddress>,
    /// Size of the larger table, in MiB
    #[arg(long, default_value_t = 2048, value_parser = clap::value_parser!(u64).range(1..=16_777_216))]
    pub size_mib: u64,
    /// The writer's updates in a second
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: u32,
    /// Take each backup with --split-tables
    #[arg(long)]
    pub split_tables: bool,
    /// The directory for the collections. Default: a temporary directory
    #[arg(long, value_name = "DIR")]
    pub directory: Option<String>,
}

/// The options of `holdfast bench standby`.
#[derive(Debug, Args)]
pub struct StandbyBenchArgs {
    /// The source: a server on this machine, with a superuser that needs no password
    #[arg(long, value_name = "postgres://ROLE@HOST/DATABASE")]
    pub server: RawAddress,
    /// Another such server, for the standby
    #[arg(long, value_name = "postgres://ROLE@HOST/DATABASE")]
    pub to: RawAddress,
    /// The duration of each load
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..=86_400))]
    pub seconds: u32,
    /// The scale factor of pgbench; 70 is 1 GiB
    #[arg(long, default_value_t = 70, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub scale: u32,
    /// The transactions in a second
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: u32,
    /// Leave out the subscription and the cutover, which each copy the database again
    #[arg(long)]
    pub only_promotion: bool,
    /// Measure only a cutover, through this PgBouncer in transaction mode, whose wildcard leads to the source
    #[arg(
        long,
        value_name = "postgres://ADMIN@HOST:PORT",
        conflicts_with = "only_promotion"
    )]
    pub pgbouncer: Option<RawAddress>,
    /// The directory for the backups. Default: a temporary directory
    #[arg(long, value_name = "DIR")]
    pub directory: Option<String>,
}
