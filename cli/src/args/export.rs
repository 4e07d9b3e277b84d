//! Arguments of `export`, `query` and `open`.

use clap::{Args, ValueEnum, ValueHint};

use super::choice::CollectionChoice;
use super::customer::CustomerArgs;
use super::member::RawAddress;
use super::times::{self, RestoreTime};
use crate::text_file::{read_document, read_mask};

/// Selects a state of one database.
#[derive(Debug, Args)]
pub struct StateArgs {
    /// The time, as for `restore`: also the name of a point, or before:TRANSACTION. Default: the newest state
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = times::restore_time)]
    pub as_of: Option<RestoreTime>,
    /// The chain: LATEST, a subdirectory, or a backup id, as listed
    #[arg(long, default_value = "LATEST")]
    pub subdir: String,
    /// Fail for any problem, and if the state would be an earlier one
    #[arg(long)]
    pub strict: bool,
    /// Go on in spite of a shortfall, by the name that the refusal gives it
    #[arg(long, value_name = "NAME")]
    pub accept: Vec<String>,
    /// Use a scratch database on this server, instead of a private, temporary server
    #[arg(long, value_name = "postgres://ROLE@HOST")]
    pub server: Option<RawAddress>,
    /// The directory to search first for initdb, postgres and psql
    #[arg(long, value_name = "DIR", env = "HOLDFAST_PG_TOOLS", value_hint = ValueHint::DirPath)]
    pub pg_tools: Option<String>,
    /// Read the collection in this process, without a cluster
    #[arg(long)]
    pub local: bool,
    #[command(flatten)]
    pub source: CollectionChoice,
}

/// Leaves parts of a database out.
#[derive(Debug, Default, Args)]
pub struct TableChoice {
    /// Only this table: TABLE, SCHEMA.TABLE or SCHEMA.*; may be repeated
    #[arg(long, short = 't', value_name = "NAME")]
    pub table: Vec<String>,
    /// Leave out the tables that match a pattern; may be repeated
    #[arg(long, short = 'T', value_name = "PATTERN")]
    pub exclude_table: Vec<String>,
    /// Leave out the schemas that match a pattern; may be repeated
    #[arg(long, short = 'N', value_name = "PATTERN")]
    pub exclude_schema: Vec<String>,
    /// Leave out the rows of the tables that match a pattern; may be repeated
    #[arg(long, value_name = "PATTERN")]
    pub exclude_table_data: Vec<String>,
    #[command(flatten)]
    pub customer: CustomerArgs,
    /// Mask the rows by these rules; each column needs one, and an empty file gives a draft
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, value_parser = read_mask)]
    pub mask: Option<String>,
    /// Derive the masks from the secret in this file, so that each run gives the same ones
    #[arg(long, value_name = "FILE", requires = "mask", value_hint = ValueHint::FilePath, value_parser = read_document)]
    pub mask_secret: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ExportFormat {
    /// A directory for pg_restore
    #[value(alias = "d")]
    Directory,
    /// One file for pg_restore
    #[value(alias = "c")]
    Custom,
    /// A script for psql
    #[value(alias = "p")]
    Plain,
    /// A file for one --table, or else a directory with a file for each table
    Csv,
}

/// Arguments of `export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// The file or directory to create; - is standard output
    #[arg(long, short = 'o', short_alias = 'f', alias = "file", value_name = "PATH", value_hint = ValueHint::AnyPath, required_unless_present = "dry_run")]
    pub output: Option<String>,
    /// Write nothing: only check the choice, such as the links of a customer, and show the notes
    #[arg(long)]
    pub dry_run: bool,
    /// With --for: keep the customer's own passwords and tokens, and the owners, privileges and roles
    #[arg(long, requires = "for")]
    pub keep_logins: bool,
    /// Default: plain for *.sql, csv for *.csv, custom for *.dump and -, and otherwise directory
    #[arg(long, short = 'F')]
    pub format: Option<ExportFormat>,
    /// The compression level of an archive, from 0 to 9
    #[arg(long, short = 'Z', value_name = "LEVEL", default_value_t = 1, value_parser = clap::value_parser!(u32).range(0..=9))]
    pub compress: u32,
    /// The file for the server's roles. Default for a whole database: PATH.roles.sql
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub roles: Option<String>,
    #[command(flatten)]
    pub tables: TableChoice,
    /// Only the rows of --table that meet this condition, in plain or csv
    #[arg(long = "where", value_name = "CONDITION", requires = "table")]
    pub condition: Option<String>,
    /// In CSV, put an apostrophe before text that a spreadsheet would run as a formula
    #[arg(long)]
    pub spreadsheet_safe: bool,
    #[command(flatten)]
    pub state: StateArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum QueryFormat {
    Table,
    Csv,
    Json,
}

/// Arguments of `query`.
#[derive(Debug, Args)]
pub struct QueryArgs {
    /// One statement that only reads; read from stdin if omitted
    #[arg(index = 2)]
    pub statement: Option<String>,
    /// Default: table, or json with --json
    #[arg(long)]
    pub format: Option<QueryFormat>,
    /// In CSV, put an apostrophe before text that a spreadsheet would run as a formula
    #[arg(long)]
    pub spreadsheet_safe: bool,
    #[command(flatten)]
    pub tables: TableChoice,
    #[command(flatten)]
    pub state: StateArgs,
}

/// Arguments of `open`.
#[derive(Debug, Args)]
pub struct OpenArgs {
    /// Instead of starting psql, print an address for any client, and wait for Ctrl-C
    #[arg(long)]
    pub address: bool,
    #[command(flatten)]
    pub tables: TableChoice,
    #[command(flatten)]
    pub state: StateArgs,
}
